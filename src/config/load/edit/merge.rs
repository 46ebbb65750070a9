//! Merges settings into the text of a configuration, one key at a time.

use figment::value::{Dict, Value};

use super::outline::{Outline, OutlineEntry, ValueLayout};
use super::{ConfigText, comments_above, indent_of, yaml};
use crate::config::key::is_within;

/// The settings to merge, and the keys that already had another value.
struct SettingsMerge<'a> {
    text: &'a str,
    required: &'a [&'a str],
    outcome: MergedKeys,
}

/// The dotted keys for which the configuration had another value than the settings.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MergedKeys {
    pub(crate) kept: Vec<String>,
    pub(crate) replaced: Vec<String>,
}

impl ConfigText {
    /// Adds the keys of `settings`, which has each section on one line. A new section gets its comments too. A key that the
    /// text already has keeps its value, unless it is within one of the `required` keys.
    pub(crate) fn merge(
        &mut self,
        settings: &str,
        required: &[&str],
    ) -> Result<MergedKeys, String> {
        let mut merge = SettingsMerge { text: settings, required, outcome: MergedKeys::default() };
        let outline = Outline::of(settings).ok_or("there are no settings to add")?;
        self.merge_mapping(&mut merge, &[], &outline, &yaml::parse(settings, "")?)?;
        Ok(merge.outcome)
    }

    /// Merges the mapping that the settings have at `parent`.
    fn merge_mapping(
        &mut self,
        merge: &mut SettingsMerge<'_>,
        parent: &[&str],
        outline: &Outline,
        values: &Dict,
    ) -> Result<(), String> {
        let mut previous = None;
        for entry in &outline.entries {
            let Some(new) = values.get(&entry.key) else { continue };
            let path = [parent, &[entry.key.as_str()]].concat();
            let key = path.join(".");
            let old = self.tree.get(path[0]).and_then(|section| section.find_ref(&path[1..]));

            match (old, new) {
                (Some(Value::Dict(..)), Value::Dict(_, values)) => {
                    self.merge_mapping(merge, &path, &entry.value, values)?;
                }
                (None, _) => {
                    let text = self.with_entry(parent, previous, entry, merge.text);
                    self.set(&path, new, text)?;
                }
                (Some(old), _) if old == new => {}
                (Some(old), _) => {
                    let is_unset = matches!(old, Value::Empty(..));
                    let is_required = merge.required.iter().any(|name| is_within(&key, name));
                    if is_unset || is_required {
                        let text = self.with_value(&path, &merge.text[entry.value.range.clone()]);
                        self.set(&path, new, text)?;
                        merge.outcome.replaced.extend((!is_unset).then_some(key));
                    } else {
                        merge.outcome.kept.push(key);
                    }
                }
            }
            previous = Some(entry.key.as_str());
        }
        Ok(())
    }

    /// Accepts `text` if its only difference in meaning is `value` at `path`.
    fn set(&mut self, path: &[&str], value: &Value, text: Option<String>) -> Result<(), String> {
        let mut expected = self.tree.clone();
        insert(&mut expected, path, value);
        text.and_then(|text| self.replace(text, expected).ok()).ok_or_else(|| {
            format!(
                "cannot set {} in this layout; start each section on its own line, and write {} without an anchor, an alias or `<<`",
                path.join("."),
                path[0]
            )
        })
    }

    fn with_value(&self, path: &[&str], value: &str) -> Option<String> {
        let range = self.outline()?.find(path)?.range.clone();
        let space = if range.is_empty() { " " } else { "" };
        let mut text = self.text.clone();
        text.replace_range(range, &format!("{space}{value}"));
        Some(text)
    }

    /// Returns the text with an `entry` of `settings` in the mapping at `parent`, after the key `previous` or else at its end.
    fn with_entry(
        &self,
        parent: &[&str],
        previous: Option<&str>,
        entry: &OutlineEntry,
        settings: &str,
    ) -> Option<String> {
        let root = self.outline()?;
        let mapping = root.find(parent)?;
        let neighbour = previous.and_then(|key| mapping.entry(key)).or(mapping.entries.last());
        let line = &settings[entry.start..entry.value.range.end];

        let (at, inserted) = match (mapping.layout, neighbour) {
            (ValueLayout::Braces, Some(neighbour)) => {
                (neighbour.value.range.end, format!(", {line}"))
            }
            (ValueLayout::Braces, None) => (mapping.range.start + 1, line.to_owned()),
            (ValueLayout::Lines, Some(neighbour)) => {
                let comments =
                    if parent.is_empty() { comments_above(&settings[..entry.start]) } else { "" };
                self.lines_after(neighbour, comments.lines().chain([line]))
            }
            (ValueLayout::Lines | ValueLayout::Other, _) => return None,
        };
        Some(format!("{}{inserted}{}", &self.text[..at], &self.text[at..]))
    }

    /// Returns the position of the line after `neighbour`, and the text to insert there.
    fn lines_after<'a>(
        &self,
        neighbour: &OutlineEntry,
        lines: impl Iterator<Item = &'a str>,
    ) -> (usize, String) {
        let before_key = self.text[..neighbour.start].rsplit('\n').next().unwrap_or_default();
        let indent = before_key.matches(' ').count();

        // The comments that are indented below the neighbour belong to it.
        let end = neighbour.value.range.end;
        let mut rest = self.text[end..].split_inclusive('\n');
        let at = end + rest.next().map_or(0, str::len);
        let is_inner = |line: &&str| line.trim_start().starts_with('#') && indent_of(line) > indent;
        let at = at + rest.take_while(is_inner).map(str::len).sum::<usize>();

        let line_break = if self.text[..at].ends_with('\n') { "" } else { self.line_break() };
        (at, format!("{line_break}{}", self.indented(lines, indent)))
    }

    /// Returns `None` for a file in braces, which would no longer be JSON after an edit.
    fn outline(&self) -> Option<Outline> {
        Outline::of(&self.text).filter(|root| root.layout == ValueLayout::Lines)
    }
}

fn insert(tree: &mut Dict, path: &[&str], value: &Value) {
    match path {
        [] => {}
        [key] => drop(tree.insert((*key).to_owned(), value.clone())),
        [key, rest @ ..] => {
            if let Some(Value::Dict(_, inner)) = tree.get_mut(key) {
                insert(inner, rest, value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &str = "a: {type: new, b: {c: 1}, d: 2}\n# About e.\ne: {f: 3}\n";

    fn merged(text: &str) -> Result<(String, MergedKeys), String> {
        let mut text = ConfigText::read(text.as_bytes())?;
        let keys = text.merge(SETTINGS, &["a.type"])?;
        Ok((text.text, keys))
    }

    #[test]
    fn settings_are_merged_in_the_style_of_the_file_and_every_comment_stays() {
        for (text, expected) in [
            ("z: [é]  # last", format!("z: [é]  # last\n{SETTINGS}")),
            ("a: {type: 'old' }  # mine\nz: 1\n", SETTINGS.replacen("}\n", " }  # mine\n", 1) + "z: 1\n"),
            ("a: {}\ne:  # empty\n", "a: {type: new, b: {c: 1}, d: 2}\ne: {f: 3}  # empty\n".into()),
            ("a: ~\ne: {g: [1], } # }\n", "a: {type: new, b: {c: 1}, d: 2}\ne: {g: [1], f: 3, } # }\n".into()),
            (
                "\u{feff}\"a\":\r\n    type: \"old\" # why\r\n    b:\r\n      x: |\r\n        y\r\n    #d: 5\r\n\r\n# z\r\nz:\r\n",
                "\u{feff}\"a\":\r\n    type: new # why\r\n    b:\r\n      x: |\r\n        y\r\n      c: 1\r\n    d: 2\r\n    #d: 5\r\n\
                 # About e.\r\ne: {f: 3}\r\n\r\n# z\r\nz:\r\n"
                    .into(),
            ),
        ] {
            assert_eq!(merged(text).map(|(text, _)| text), Ok(expected));
        }
    }

    #[test]
    fn only_a_required_key_loses_its_value() {
        let (text, keys) = merged("a: {d: 7, type: old}\ne: {f: 3}\n").unwrap();
        assert_eq!(text, "a: {d: 7, type: new, b: {c: 1}}\ne: {f: 3}\n");
        assert_eq!(keys, MergedKeys { kept: vec!["a.d".into()], replaced: vec!["a.type".into()] });
    }

    #[test]
    fn an_edit_that_would_change_another_value_is_rejected() {
        for text in ["a: &a {type: old}\nz: *a\n", "x-a: &a {d: 1}\na: *a\n", "{\"z\": 1}", ""] {
            assert!(merged(text).unwrap_err().starts_with("cannot set a"), "{text}");
        }
    }
}
