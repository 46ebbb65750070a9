//! Assigns hooks to lanes for ordered sinks.
//!
//! A lane is a sequence that must stay in order: all hooks of one source for one sink, or those that share a header or body
//! value. The lane is computed at ingest and stored with the row, so a configuration change never moves a waiting row.

mod latest;
mod options;
mod spelling;

use std::borrow::Cow;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::options::{LaneOptions, MAX_LANE_VALUES, Ordered, deserialize, serialize};
pub use self::spelling::fold_ordering_keys;
use super::header_name::is_header_name;
use crate::model::digest::sha256_hex;
use crate::model::envelope::Envelope;
use crate::model::input::{JSON_PATH_FORMS, json_path};
use crate::model::json_lookup::Lookup;
use crate::model::sink_lineage::SinkLineage;
use crate::model::sink_spec::{SinkSpec, SinkSpecError};
use crate::model::verify::fields;

/// The maximum length of a key that is delivered as it is, in bytes.
const DELIVERED_KEY_MAX_BYTES: usize = 128;

const LOOKUP: Lookup = Lookup {
    enters_arrays: true,
    first_duplicate_wins: false,
    allows_invalid_names: false,
    allows_trailing_text: false,
};

/// The value that hooks must share to be delivered in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OrderBy {
    /// Only the source and tenant.
    Source,
    /// The value of this header. Hooks where it is missing or empty share one lane.
    Header(String),
    /// The string, number or boolean at this path in a JSON body. Hooks without one share one lane.
    Json(String),
}

/// Describes the valid forms, for error messages.
pub const EXPECTED: &str =
    "true, false, {by: source}, {by: {header: NAME}} or {by: {json: /pointer}}";

impl OrderBy {
    /// Validates the header name or JSON path.
    ///
    /// # Errors
    /// The invalid key, relative to the sink, and the reason.
    pub(crate) fn check(&self) -> Result<(), SinkSpecError> {
        match self {
            Self::Source => Ok(()),
            Self::Header(name) if is_header_name(name) => Ok(()),
            Self::Header(name) => Err(SinkSpecError::new(
                "ordered.by.header",
                format!("must be the name of a header, got {name:?}"),
            )),
            Self::Json(path) if json_path(path).is_some() => Ok(()),
            Self::Json(path) => Err(SinkSpecError::new(
                "ordered.by.json",
                format!("must be {JSON_PATH_FORMS}, got {path:?}"),
            )),
        }
    }

    /// Returns the ordering key that a sink receives: the value, `sha256:<hex>` for a long one, or `<tenant>/<source>` if
    /// the hook has none.
    pub fn delivered_key(&self, hook: &Envelope) -> Vec<u8> {
        let mut key = self.key(&hook.headers, &hook.body).into_owned();

        // The key of a JSON string is its JSON text. A sink gets it without the quotes and escapes.
        if let Self::Json(_) = self
            && let Ok(text) = serde_json::from_slice::<String>(&key)
        {
            key = text.into_bytes();
        }

        match key.len() {
            0 => format!("{}/{}", hook.tenant(), hook.source_id).into_bytes(),
            1..=DELIVERED_KEY_MAX_BYTES => key,
            _long => format!("sha256:{}", sha256_hex(&key)).into_bytes(),
        }
    }

    /// Returns the hook's ordering key, or an empty one if it has none.
    fn key<'h>(&self, headers: &'h [(Bytes, Bytes)], body: &[u8]) -> Cow<'h, [u8]> {
        match self {
            Self::Source => Cow::default(),
            Self::Header(name) => joined_header(headers, name),
            Self::Json(path) => {
                let scalar = json_path(path).and_then(|steps| LOOKUP.scalar(body, &steps));
                scalar.map(|value| Cow::Owned(value.to_string().into_bytes())).unwrap_or_default()
            }
        }
    }
}

/// The ordering rule of each sink of one source, in sink order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneRules {
    rules: Vec<Option<OrderBy>>,
    /// The number and the name from which each sink's lanes are derived, in the same order. If it is empty, the positions are.
    origins: Vec<(u16, Option<String>)>,
    /// In the same order. May be empty if no sink has any.
    options: Vec<LaneOptions>,
}

impl LaneRules {
    pub fn new(of_sinks: impl IntoIterator<Item = Option<OrderBy>>) -> Self {
        Self { rules: of_sinks.into_iter().collect(), ..Self::default() }
    }

    /// Reads the rules of `sinks`.
    pub fn of(sinks: &[SinkSpec]) -> Self {
        Self {
            rules: sinks.iter().map(|sink| Some(sink.ordered()?.by.clone())).collect(),
            origins: (0..).zip(sinks.iter().map(|sink| sink.name().map(str::to_owned))).collect(),
            options: sinks
                .iter()
                .map(|sink| {
                    sink.ordered().map(|ordered| ordered.options.clone()).unwrap_or_default()
                })
                .collect(),
        }
    }

    /// Gives each sink the lanes that it has had since its beginning, whatever its position and its name are now.
    pub fn follow(&mut self, lineage: &SinkLineage) {
        let origins = lineage.origins().map(|(number, name)| (number, name.map(str::to_owned)));
        self.origins = origins.collect();
    }

    /// Returns the rule of the sink at this position, if it is ordered.
    pub fn of_sink(&self, at: usize) -> Option<&OrderBy> {
        self.rules.get(at)?.as_ref()
    }

    /// Whether any sink is ordered.
    pub fn any(&self) -> bool {
        self.rules.iter().any(Option::is_some)
    }

    /// Returns a hook's lane for each sink, in sink order. Empty if no sink is ordered.
    pub fn lanes(
        &self,
        source_id: &str,
        headers: &[(Bytes, Bytes)],
        body: &[u8],
    ) -> Vec<Option<u128>> {
        if !self.any() {
            return Vec::new();
        }

        let mut lanes = Vec::with_capacity(self.rules.len());
        for (sink, rule) in (0_u16..).zip(&self.rules) {
            lanes.push(rule.as_ref().map(|first| {
                let values = self.values(sink.into(), first, headers, body);
                self.lane_of_values(source_id, sink, &values)
            }));
        }
        lanes
    }

    /// Returns the hook's value for each entry of a sink's `by`, which starts with `first`. A missing value is empty.
    fn values(
        &self,
        sink: usize,
        first: &OrderBy,
        headers: &[(Bytes, Bytes)],
        body: &[u8],
    ) -> Vec<Vec<u8>> {
        // A rule without options keeps the lanes that it has in earlier releases, where a form has no values.
        let options = self.options.get(sink).filter(|options| !options.is_default());
        let json = if options.is_some() { json_of(body) } else { body.into() };

        let others = options.into_iter().flat_map(|options| &options.also_by);
        [first].into_iter().chain(others).map(|by| by.key(headers, &json).into_owned()).collect()
    }

    /// Neither a header nor JSON text can contain NUL, so it separates the values.
    fn lane_of_values(&self, source_id: &str, sink: u16, values: &[Vec<u8>]) -> u128 {
        match values {
            [only] => self.lane_of_sink(source_id, sink, only),
            several => self.lane_of_sink(source_id, sink, &several.join(&0)),
        }
    }

    fn lane_of_sink(&self, source_id: &str, sink: u16, key: &[u8]) -> u128 {
        match self.origins.get(usize::from(sink)) {
            Some((_, Some(name))) => named_lane(source_id, name, key),
            Some((number, None)) => lane(source_id, *number, key),
            None => lane(source_id, sink, key),
        }
    }
}

/// Returns the first 16 bytes of the SHA-256 of source id, 00, sink index, 00 and key, so no two sinks share a lane. A
/// named sink has 01 and its name instead of the first 00 and the index.
pub fn lane(source_id: &str, sink: u16, key: &[u8]) -> u128 {
    hash(&[source_id.as_bytes(), &[0], &sink.to_be_bytes(), &[0], key])
}

/// Like [`lane`], for a sink with a name.
fn named_lane(source_id: &str, sink_name: &str, key: &[u8]) -> u128 {
    hash(&[source_id.as_bytes(), &[1], sink_name.as_bytes(), &[0], key])
}

/// Returns the first 16 bytes of the SHA-256 of the concatenated parts, as a big-endian number.
fn hash(parts: &[&[u8]]) -> u128 {
    let mut digest = Context::new(&SHA256);
    for part in parts {
        digest.update(part);
    }
    digest.finish().as_ref().iter().take(16).fold(0, |lane, byte| lane << 8 | u128::from(*byte))
}

/// Returns the JSON text of a body. By default, GitHub sends it as the only field of a form.
fn json_of(body: &[u8]) -> Cow<'_, [u8]> {
    let payload = body.starts_with(b"payload=").then(|| fields(body).next()).flatten();
    payload.map_or(body.into(), |(_, value)| value)
}

/// Returns a header's value. Repeated values are joined as they are when forwarded to a sink.
fn joined_header<'h>(headers: &'h [(Bytes, Bytes)], name: &str) -> Cow<'h, [u8]> {
    let mut found = headers.iter().filter(|(key, _)| key.eq_ignore_ascii_case(name.as_bytes()));
    let Some((_, first)) = found.next() else { return Cow::default() };

    let mut joined = Cow::Borrowed(&**first);
    for (_, value) in found {
        let joined = joined.to_mut();
        joined.extend_from_slice(b", ");
        joined.extend_from_slice(value);
    }
    joined
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(spec: Value) -> Result<Option<OrderBy>, String> {
        deserialize(spec).map(|ordered| Some(ordered?.by)).map_err(|error| error.to_string())
    }

    fn headers(all: &[(&'static str, &'static str)]) -> Vec<(Bytes, Bytes)> {
        all.iter().map(|(name, value)| (Bytes::from(*name), Bytes::from(*value))).collect()
    }

    fn json_key(pointer: &str, body: &str) -> String {
        let key = OrderBy::Json(pointer.to_owned()).key(&[], body.as_bytes()).into_owned();
        String::from_utf8(key).unwrap()
    }

    #[test]
    fn it_is_written_as_a_flag_or_with_what_it_goes_by() {
        let header = OrderBy::Header("x-order".to_owned());
        let json = OrderBy::Json("/order/id".to_owned());
        assert_eq!(read(json!(false)), Ok(None));
        assert_eq!(read(json!(true)), Ok(Some(OrderBy::Source)));
        for (spec, by) in [
            (json!({"by": "source"}), OrderBy::Source),
            (json!({"by": {"header": "x-order"}}), header),
            (json!({"by": {"json": "/order/id"}}), json),
        ] {
            assert_eq!(read(spec.clone()), Ok(Some(by.clone())));
            assert_eq!(serialize(&Some(by.into()), serde_json::value::Serializer).unwrap(), spec);
        }
        assert_eq!(serialize(&None, serde_json::value::Serializer).unwrap(), json!(false));
    }

    #[test]
    fn anything_else_is_refused() {
        for (spec, why) in [
            (json!("yes"), format!("invalid type: string \"yes\", expected {EXPECTED}")),
            (json!(null), format!("invalid type: null, expected {EXPECTED}")),
            (json!({}), "missing field `by`".to_owned()),
            (
                json!({"by": "source", "x": 1}),
                "unknown field `x`, expected `by` or `latest`".to_owned(),
            ),
            (
                json!({"by": "tenant"}),
                "unknown variant `tenant`, expected one of `source`, `header`, `json`".to_owned(),
            ),
        ] {
            assert_eq!(read(spec), Err(why));
        }
    }

    #[test]
    fn a_header_needs_a_name_and_a_pointer_its_form() {
        let header = |name: &str| OrderBy::Header(name.to_owned()).check();
        let json = |pointer: &str| OrderBy::Json(pointer.to_owned()).check();
        assert_eq!(header("X-Order-Id"), Ok(()));
        for name in ["", "x order", "x:"] {
            assert_eq!(header(name).unwrap_err().key, "ordered.by.header", "{name}");
        }
        for pointer in ["", "/", "/a/0", "/a~1b/~0"] {
            assert_eq!(json(pointer), Ok(()), "{pointer}");
        }
        for pointer in ["a.*", "a/b", "/~", "/~2", "/a~"] {
            assert_eq!(json(pointer).unwrap_err().key, "ordered.by.json", "{pointer}");
        }
        assert_eq!(OrderBy::Source.check(), Ok(()));
    }

    #[test]
    fn a_header_is_found_whatever_its_case_and_repeats_are_joined() {
        let key = |all: &[(&'static str, &'static str)]| {
            OrderBy::Header("x-order".to_owned()).key(&headers(all), b"").into_owned()
        };
        assert_eq!(key(&[("a", "1"), ("X-Order", "7")]), b"7");
        assert_eq!(key(&[("x-order", "7"), ("X-ORDER", "8")]), b"7, 8");
        assert_eq!(key(&[("a", "1")]), b"");
    }

    #[test]
    fn a_pointer_finds_texts_numbers_and_booleans_as_json_writes_them() {
        let body = r#"{"a": {"b/c": [1, "x\u0041", true, null, {}, 1.50, -3]}, "~": 7, "": "e"}"#;
        for (pointer, key) in [
            ("/a/b~1c/0", "1"),
            ("/a/b~1c/1", r#""xA""#),
            ("/a/b~1c/2", "true"),
            ("/a/b~1c/3", ""),
            ("/a/b~1c/4", ""),
            ("/a/b~1c/5", "1.5"),
            ("/a/b~1c/6", "-3"),
            ("/a/b~1c/7", ""),
            ("/a/b~1c/01", ""),
            ("/a/b~1c/-", ""),
            ("/a", ""),
            ("/~0", "7"),
            ("/", r#""e""#),
            ("", ""),
            ("/a/b~1c/0/x", ""),
        ] {
            assert_eq!(json_key(pointer, body), key, "{pointer}");
        }
        assert_eq!(json_key("", "12"), "12");
        assert_eq!(json_key("/a", r#"{"a": 1, "a": 2}"#), "2");
    }

    #[test]
    fn what_is_no_json_has_no_value() {
        for body in ["", "{", r#"{"a": 1"#, r#"{"a": 1} x"#, r#"{"\ud800": 0, "a": 1}"#, "\u{ff}"] {
            assert_eq!(json_key("/a", body), "", "{body}");
        }
        let deep = format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(json_key("/0", &deep), "");
    }

    #[test]
    fn no_two_sinks_and_no_two_keys_share_a_lane() {
        let rules = LaneRules::new([
            Some(OrderBy::Source),
            None,
            Some(OrderBy::Source),
            Some(OrderBy::Header("k".to_owned())),
        ]);
        let lanes = |value| rules.lanes("src", &headers(&[("k", value)]), b"");
        let (one, other) = (lanes("1"), lanes("2"));
        assert_eq!(
            one,
            [
                Some(lane("src", 0, b"")),
                None,
                Some(lane("src", 2, b"")),
                Some(lane("src", 3, b"1")),
            ]
        );
        assert_eq!(one[..3], other[..3]);
        assert_ne!(one[0], one[2]);
        assert_ne!(one[3], other[3]);
        assert_eq!(rules.lanes("src", &[], b"")[3], Some(lane("src", 3, b"")));
        assert!(rules.any());
        let none = LaneRules::new([None, None]);
        assert_eq!((none.any(), none.lanes("src", &[], b"")), (false, vec![]));
    }

    #[test]
    fn the_lane_of_a_named_sink_depends_on_its_name_and_not_on_its_index() {
        let sinks = json!([{"type": "log"}, {"type": "log", "name": "billing", "ordered": true}]);
        let rules = LaneRules::of(&serde_json::from_value::<Vec<SinkSpec>>(sinks).unwrap());
        // printf 'src\1billing\0' | sha256sum
        assert_eq!(
            rules.lanes("src", &[], b""),
            [None, Some(0xa086_12b8_7062_865e_6381_ed79_6d70_e586)]
        );
    }

    #[test]
    fn a_lane_is_half_a_sha256() {
        // printf 'src\0\0\2\0key' | sha256sum
        assert_eq!(lane("src", 2, b"key"), 0xd9c4_7c91_33a3_38ba_b2b4_d410_08d4_8cec);
    }
}
