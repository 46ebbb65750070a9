//! The page of the configuration keys. Types, descriptions and `x-reload` come from the JSON Schema, and defaults from
//! `config/reference.yml`. The tests in `tests/config` tie both files to the code.

use std::cmp::Reverse;

use serde_json::Value;

use crate::{check, codes, elements, members, read, table, text};

const INTRODUCTION: &str = "\
[Configuration](configuration.md) describes the syntax. In a key, `*` is a name that you choose, and `[]` is an element of a list.
If the column \"Default\" is empty, the description states the default or the key has none. A `*_ms` value is at most one day,
unless its description gives another bound. The end of `reference.yml` lists the environment variables that override keys.

A source's `provider` [changes the defaults](provider-defaults.md) of that source and its sinks.

The column \"Change\" shows whether a [reload](configuration.md#reload) applies a new value, or only a restart does. A reload also
applies the new content of a credential file. Turning `history` or `pull` on or off needs a restart.
";

/// A nested mapping with this many keys gets a table of its own.
const LARGE: usize = 17;
/// This many keys without descriptions are a repeated shape, if another mapping has them all.
const SHAPE: usize = 3;

#[derive(Default)]
struct Key<'a> {
    path: String,
    name: &'a str,
    /// The key's schema, and the alternatives in it.
    forms: Vec<&'a Value>,
    /// The key's values in `config/reference.yml`, which shows several sources and sinks.
    shown: Vec<&'a Value>,
    is_required: bool,
    reloads: bool,
    children: Vec<Self>,
}

#[test]
fn the_keys_page_is_current() {
    let schema: Value = serde_json::from_str(&read("config/ankusa.schema.json")).unwrap();
    let reference: Value = serde_saphyr::from_str(&read("config/reference.yml")).unwrap();
    let mut root = Key { forms: vec![&schema], shown: vec![&reference], ..Key::default() };
    root.add_children();
    let all: Vec<&Key<'_>> = root.children.iter().flat_map(Key::with_descendants).collect();
    let sections: Vec<String> = root.children.iter().map(|section| section.link(&all)).collect();
    let mut page = format!("{INTRODUCTION}\nSections: {}.\n", sections.join(", "));
    for key in all.iter().filter(|key| key.has_table()) {
        page += &format!("\n## `{}`\n", key.path);
        page.extend(key.description().map(|description| format!("\n{}\n", text(description))));
        page += &table(["Key", "Type", "Default", "Change", "Description"], key.rows(&all));
    }
    let source = "[`reference.yml`](../../config/reference.yml) and the JSON Schema";
    check("keys", "Configuration keys", source, &page);
}

impl<'a> Key<'a> {
    /// Adds the keys of this mapping, or of the mappings in this list or map.
    fn add_children(&mut self) {
        let (mut path, mut shown) = (self.path.clone(), self.shown.clone());
        let mut mappings = self.forms.clone();
        let [items, values] = ["items", "additionalProperties"].map(|it| &self.forms[0][it]);
        if items.is_object() {
            (path, mappings) = (path + "[]", vec![items]);
            shown = shown.into_iter().flat_map(elements).collect();
        } else if values.is_object() {
            (path, mappings) = (path + ".*", vec![values]);
            shown = shown.into_iter().flat_map(members).map(|(_, value)| value).collect();
        }
        for mapping in mappings {
            for (name, schema) in members(&mapping["properties"]) {
                let mut child = Key {
                    path: format!("{path}.{name}").trim_start_matches('.').to_owned(),
                    name,
                    forms: forms(schema),
                    shown: shown.iter().filter_map(|value| value.get(name)).collect(),
                    is_required: elements(&mapping["required"]).any(|it| it == name),
                    reloads: self.reloads || schema["x-reload"] == true,
                    children: Vec::new(),
                };
                child.add_children();
                self.children.push(child);
            }
        }
    }

    fn with_descendants(&self) -> Vec<&Self> {
        [self].into_iter().chain(self.children.iter().flat_map(Self::with_descendants)).collect()
    }

    fn description(&self) -> Option<&'a str> {
        self.forms.iter().find_map(|form| form["description"].as_str())
    }

    fn is_described(&self) -> bool {
        self.with_descendants().iter().any(|key| key.description().is_some())
    }

    fn has_table(&self) -> bool {
        let described = self.children.iter().filter(|child| child.is_described());
        !self.path.contains('.') || described.count() >= LARGE
    }

    /// A link to the table that has this key's children.
    fn link(&self, all: &[&Self]) -> String {
        let is_within = |key: &&&Self| key.with_descendants().iter().any(|it| it.path == self.path);
        let table = all.iter().filter(|key| key.has_table()).rfind(is_within).unwrap();
        format!("[`{}`](#{})", self.path, table.path.replace(['.', '*', '[', ']'], ""))
    }

    /// The rows of the keys below this one. The keys of a repeated shape share one row, which links to the shape.
    fn rows(&self, all: &[&Self]) -> Vec<[String; 5]> {
        let bare: Vec<&Self> = self.children.iter().filter(|child| !child.is_described()).collect();
        let is_bare = |key: &&Self| bare.iter().any(|it| it.name == key.name);
        let has_all = |key: &&&Self| key.children.iter().filter(is_bare).count() == bare.len();
        let described = |key: &&&Self| {
            Reverse(key.children.iter().filter(is_bare).filter(|it| it.is_described()).count())
        };
        let shape = all.iter().filter(has_all).min_by_key(described);
        let shape = shape.filter(|shape| bare.len() >= SHAPE && shape.path != self.path);
        let mut rows = Vec::new();
        for child in self.children.iter().filter(|child| shape.is_none() || !is_bare(child)) {
            if child.description().is_some() || !child.is_described() {
                rows.push(child.row(all));
            }
            if !child.has_table() {
                rows.extend(child.rows(all));
            }
        }
        rows.extend(shape.map(|shape| {
            let path = format!("`{}…`", bare[0].path.strip_suffix(bare[0].name).unwrap());
            let names = codes(bare.iter().map(|key| key.name));
            let same = format!("As in {}: {names}.", shape.link(all));
            [path, String::new(), String::new(), bare[0].change(), same]
        }));
        rows
    }

    /// Names the key whose comment covers this key: an earlier sibling that mentions it, or else the nearest ancestor.
    fn referral(&self, all: &[&Self]) -> String {
        let is_this = |key: &Self| key.path == self.path;
        let mut found = None;
        for key in all.iter().take_while(|key| !is_this(key)) {
            let Some(description) = key.description() else { continue };
            let is_sibling = key.path.strip_suffix(key.name) == self.path.strip_suffix(self.name);
            let is_ancestor = key.with_descendants().into_iter().any(is_this);
            if is_ancestor || (is_sibling && description.contains(self.name)) {
                found = Some(&key.path);
            }
        }
        found.map_or_else(String::new, |path| format!("See `{path}`."))
    }

    fn row(&self, all: &[&Self]) -> [String; 5] {
        let plain = self.description().unwrap_or_default();
        let mut description = if plain.is_empty() { self.referral(all) } else { text(plain) };
        let value =
            self.shown.first().filter(|it| members(it).count() == 0 || self.children.is_empty());
        let value = value.filter(|value| !elements(value).any(Value::is_object));
        let mut default = value.map_or(String::new(), |value| format!("`{value}`"));
        if self.is_required {
            default = "required".to_owned();
        } else if self.path.starts_with("sources.") {
            // The reference's sources are examples. A value is a default only if its comment states no other,
            // and if it is not free text.
            let is_word = self.forms.iter().any(|form| form["enum"].is_array());
            let is_text = default.contains('"') && !is_word;
            if is_text && !default.contains("\\n") {
                description += &format!(" Example: {default}.");
            }
            if is_text || plain.contains("Default") || plain.contains("Required") {
                default.clear();
            }
        }
        let name = if self.has_table() { self.link(all) } else { format!("`{}`", self.path) };
        [name, kind(&self.forms), default, self.change(), description]
    }

    /// "reload" or "restart". Nothing for a mapping that has keys of both kinds.
    fn change(&self) -> String {
        let is_mixed = self.with_descendants().iter().any(|key| key.reloads != self.reloads);
        let change = if self.reloads { "reload" } else { "restart" };
        if is_mixed { String::new() } else { change.to_owned() }
    }
}

fn forms(schema: &Value) -> Vec<&Value> {
    [schema].into_iter().chain(elements(&schema["anyOf"]).flat_map(forms)).collect()
}

/// Names the type of a value. The first type of a form is its own; the others allow references and other spellings.
fn kind(forms: &[&Value]) -> String {
    let name = |form: &&Value| match form["type"].get(0).unwrap_or(&form["type"]).as_str() {
        None => codes(elements(&form["enum"]).chain(form.get("const")).filter_map(Value::as_str)),
        Some("string") if form["pattern"].is_string() => String::new(),
        Some("string") if form["items"].is_object() => "text or list".to_owned(),
        Some("string") => "text".to_owned(),
        Some("array") => "list".to_owned(),
        Some("object") => "mapping".to_owned(),
        Some(other) => other.to_owned(),
    };
    forms.iter().map(name).filter(|name| !name.is_empty()).collect::<Vec<_>>().join(" or ")
}
