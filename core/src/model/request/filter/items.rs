//! A JSON path with `[*]`, which has one value for each item of a list. The items are visited one at a time, and none is kept.

use super::field::spelled;
use super::reader::{Mismatch, Seen, json_value};
use crate::model::input::json_path;
use crate::model::json_lookup::{Found, Paths};

#[derive(Clone, Debug)]
pub(super) struct ItemPath {
    /// The steps before the first `[*]`, between two of them, and after the last.
    pub(super) parts: Vec<Vec<String>>,
    /// Each part after the first, with the slot 0.
    below: Vec<Paths>,
}

impl PartialEq for ItemPath {
    fn eq(&self, other: &Self) -> bool {
        self.parts == other.parts
    }
}

impl Eq for ItemPath {}

impl ItemPath {
    /// Returns `None` unless `text` has a `[*]`, and is otherwise a path.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (first, rest) = text.split_once("[*]")?;
        let part = |text: &str| match text {
            "" => Some(Vec::new()),
            _ if text.starts_with(['.', '[']) => json_path(&format!("${text}")),
            _ => None,
        };
        let first = if first == "$" { Some(Vec::new()) } else { json_path(first) };
        let parts = [first].into_iter().chain(rest.split("[*]").map(part));
        let parts: Vec<_> = parts.collect::<Option<_>>()?;
        let below = parts.iter().skip(1).map(|steps| {
            let mut paths = Paths::default();
            paths.add(steps, 0);
            paths
        });
        Some(Self { below: below.collect(), parts })
    }

    /// Calls `visit` with each value until it returns true, and returns whether it did. `list` is the value of the first part.
    pub(super) fn any(&self, list: Found<'_>, visit: &mut dyn FnMut(Seen<'_>) -> bool) -> bool {
        self.any_below(0, list, visit)
    }

    fn any_below(
        &self,
        part: usize,
        found: Found<'_>,
        visit: &mut dyn FnMut(Seen<'_>) -> bool,
    ) -> bool {
        let (Some(paths), Found::Raw(raw)) = (self.below.get(part), found) else {
            return visit(json_value(found, part));
        };
        if !raw.starts_with('[') {
            let mismatch = Seen::Mismatch(Mismatch::NotList { part });
            return visit(if json_value(found, part) == Seen::Absent {
                Seen::Absent
            } else {
                mismatch
            });
        }
        let has_ended = paths.any_item(raw, |found| self.any_below(part + 1, found, visit));
        has_ended.unwrap_or_else(|| visit(Seen::Unparsed))
    }
}

impl Mismatch {
    /// Describes the mismatch of the path with these parts, and proposes its right spelling. Has no text of the hook.
    pub(super) fn advice(self, parts: &[Vec<String>]) -> String {
        let mut right = parts.to_vec();
        let (at, problem) = match self {
            Self::InList { part, remaining } => {
                let steps = &mut right[part];
                let after = steps.split_off(steps.len().saturating_sub(remaining));
                let list = spelled(&right[..=part]);
                right.insert(part + 1, after);
                (list, "a list")
            }
            Self::List => {
                right.push(Vec::new());
                (spelled(parts), "a list")
            }
            Self::Object => {
                right.last_mut().into_iter().for_each(|steps| steps.push("NAME".to_owned()));
                (spelled(parts), "an object")
            }
            Self::NotList { part } => {
                let after = right.remove(part + 1);
                right[part].extend(after);
                (spelled(&parts[..=part]), "not a list")
            }
        };
        format!("{at} is {problem}, so the value counts as absent; write {}", spelled(&right))
    }
}
