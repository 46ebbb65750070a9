//! The encoding of an [`ExportPage`]: JSON with each hook on a line of its own, so that `ankusa ctl export` can copy the hooks
//! without parsing them.
//!
//! ```text
//! {"hooks":[
//! {"id":"…",…},
//! {"id":"…",…}
//! ],"next_cursor":…}
//! ```

use serde::de::Error;

use super::history::{ExportPage, ExportReport, ExportedHook};

const START: &str = r#"{"hooks":["#;

/// Consecutive hooks of a page, each after a line break and followed by a comma.
#[derive(Default)]
pub struct HookLines(Vec<u8>);

impl HookLines {
    pub fn push(&mut self, hook: &ExportedHook) {
        self.0.push(b'\n');
        // Every key is text, so this cannot fail.
        drop(serde_json::to_writer(&mut self.0, hook));
        self.0.push(b',');
    }

    /// Returns the page with the hooks of all parts.
    pub fn page(parts: &[Self], report: ExportReport) -> Vec<u8> {
        let without_hooks =
            serde_json::to_string(&ExportPage { hooks: Vec::new(), report }).unwrap_or_default();
        let length: usize = parts.iter().map(|part| part.0.len()).sum();

        let mut page = Vec::with_capacity(length + without_hooks.len() + 1);
        page.extend(START.as_bytes());
        parts.iter().for_each(|part| page.extend(&part.0));
        page.pop_if(|last| *last == b',');
        page.push(b'\n');
        page.extend(without_hooks.trim_prefix(START).as_bytes());
        page
    }
}

/// A received page.
pub struct LinePage<'a> {
    /// The JSON of each hook. `id` is its first member.
    pub hooks: Vec<&'a str>,
    pub report: ExportReport,
}

impl<'a> LinePage<'a> {
    /// # Errors
    /// The body is not a page in this encoding.
    pub fn parse(body: &'a [u8]) -> serde_json::Result<Self> {
        let mut lines = str::from_utf8(body).map_err(Error::custom)?.split('\n');
        let (Some(START), Some(end)) = (lines.next(), lines.next_back()) else {
            return Err(Error::custom(
                "the export does not have one hook on each line; use the `ankusa` of the node's own release",
            ));
        };

        let report = serde_json::from_str(&[START, end].concat())?;
        Ok(Self { hooks: lines.map(|line| line.trim_suffix(',')).collect(), report })
    }
}
