//! A YAML tree with source positions, so that an unquoted value keeps its spelling where the schema expects text:
//! `1.10`, `007` and `+1555` are not turned into other digits.

use std::fmt;

use figment::value::{Dict, Empty, Value};
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_saphyr::Spanned;

use crate::config::schema::{self, FILTER, INTERACTIVE, Kind, Place};

pub(super) enum YamlNode {
    Scalar(Value),
    List(Vec<Spanned<YamlNode>>),
    Mapping(Vec<(String, Spanned<YamlNode>)>),
}

/// Converts the node at the schema pattern `pattern`. `text` is the file that it was parsed from.
pub(super) fn value(node: Spanned<YamlNode>, pattern: &str, text: &str) -> Value {
    let spelling = spelling_of(&node, text);
    match node.value {
        YamlNode::Scalar(scalar) => scalar_value(scalar, spelling, pattern),
        YamlNode::List(nodes) => {
            let is_list = schema::place(pattern) == Place::List;
            let below = if is_list { format!("{pattern}[]") } else { pattern.to_owned() };
            Value::from(nodes.into_iter().map(|node| value(node, &below, text)).collect::<Vec<_>>())
        }
        YamlNode::Mapping(entries) => {
            let is_map = schema::place(pattern) == Place::Map;
            let mut dict = Dict::new();
            for (name, node) in entries {
                let below = schema::join(pattern, if is_map { "*" } else { &name });
                dict.insert(name, value(node, &below, text));
            }
            Value::from(dict)
        }
    }
}

/// Returns the part of `text` that defines `node`.
fn spelling_of<'t>(node: &Spanned<YamlNode>, text: &'t str) -> Option<&'t str> {
    let span = node.defined.span();
    let start = usize::try_from(span.byte_offset()?).ok()?;
    let length = usize::try_from(span.byte_len()?).ok()?;
    text.get(start..start + length)
}

fn scalar_value(scalar: Value, spelling: Option<&str>, pattern: &str) -> Value {
    let Some(spelling) = spelling else { return scalar };

    // A key without a value stays `Empty::Unit`, for which the schema check has a warning.
    let is_explicit_null =
        matches!(scalar, Value::Empty(..)) && matches!(spelling, "null" | "Null" | "NULL" | "~");
    if is_explicit_null && schema::is_protection(pattern) {
        return Empty::None.into();
    }

    if keeps_spelling(&scalar, spelling, pattern) { Value::from(spelling) } else { scalar }
}

/// Whether a scalar that YAML has read as a number or a boolean must be text instead.
fn keeps_spelling(scalar: &Value, spelling: &str, pattern: &str) -> bool {
    let is_number = matches!(scalar, Value::Num(..));
    if !is_number && scalar.to_bool().is_none() {
        return false;
    }

    // A filter compares text, so only the spelling that JSON would have means the value.
    if pattern.contains(FILTER) || pattern.starts_with(INTERACTIVE) {
        let is_plain = spelling.parse().is_ok_and(|whole: i64| whole.to_string() == spelling);
        return !is_plain && !["true", "false"].contains(&spelling.to_ascii_lowercase().as_str());
    }

    let Place::Leaf(kind) = schema::place(pattern) else {
        return scalar.to_f64().is_some_and(|float| !float.is_finite());
    };
    if matches!(kind, Kind::Whole { .. } | Kind::WholeOrNull { .. } | Kind::Port) {
        // `5.000` may mean five thousand. The schema check rejects the spelling.
        return spelling.split_once('.').is_some_and(|(_, fraction)| fraction.len() == 3);
    }

    // Elsewhere, `secret: false` or `socket: false` is an attempt to turn something off.
    let is_header = pattern.ends_with(".headers.*");
    (is_number || is_header) && (kind.is_secret() || matches!(kind, Kind::Text | Kind::TextOrNull))
}

impl<'de> Deserialize<'de> for YamlNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = YamlNode;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a YAML value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(value.into()))
    }

    /// No key takes a number of this size, but a secret can look like one. Serde's own error would quote it.
    fn visit_i128<E>(self, value: i128) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar((value as f64).into()))
    }

    fn visit_u128<E>(self, value: u128) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar((value as f64).into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(value.into()))
    }

    fn visit_unit<E>(self) -> Result<YamlNode, E> {
        Ok(YamlNode::Scalar(Empty::Unit.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<YamlNode, A::Error> {
        let nodes = std::iter::from_fn(|| seq.next_element().transpose());
        nodes.collect::<Result<_, _>>().map(YamlNode::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<YamlNode, A::Error> {
        let entries = std::iter::from_fn(|| map.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(YamlNode::Mapping)
    }
}
