//! Request paths and route patterns.
//!
//! Both are split at slashes, and one function decodes their segments, so a pattern matches a request however either is
//! escaped. A path that other software could interpret differently (an escaped slash, `.`, `..` or an empty segment) is
//! invalid.

use std::borrow::Cow;

use crate::model::percent;

/// The maximum number of segments in a pattern.
pub(crate) const MAX_SEGMENTS: usize = 32;
/// The maximum length of a pattern, in bytes.
pub(crate) const MAX_PATH_BYTES: usize = 1_024;

/// One segment of a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Segment {
    /// Matches exactly this text.
    Literal(String),
    /// Matches any one segment.
    Param,
    /// Matches all remaining segments, at least one. Always last in a pattern.
    Rest,
}

/// `/hooks/:tenant/*`: literals, `:param` for one segment, `*` at the end for one or more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathPattern {
    text: String,
    segments: Vec<Segment>,
}

impl PathPattern {
    /// # Errors
    /// The problem, phrased to follow the field's name in a sentence.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.len() > MAX_PATH_BYTES {
            return Err(format!("must have at most {MAX_PATH_BYTES} bytes"));
        }
        let rest = text.strip_prefix('/').ok_or("must begin with /")?;
        if text.contains(['?', '#']) {
            return Err("must have no query and no fragment".to_owned());
        }
        let raw_segments: Vec<&str> = rest.split('/').collect();
        if raw_segments.len() > MAX_SEGMENTS {
            return Err(format!("must have at most {MAX_SEGMENTS} segments"));
        }

        // The names of parameters are only validated. A match does not depend on them.
        let mut param_names = Vec::new();
        let mut segments = Vec::with_capacity(raw_segments.len());
        for (at, raw) in raw_segments.iter().copied().enumerate() {
            if let Some(name) = raw.strip_prefix(':') {
                if !is_param_name(name) {
                    return Err(format!("has no parameter name in {raw:?}: letters, digits and _"));
                }
                if param_names.contains(&name) {
                    return Err(format!("names the parameter {name:?} twice"));
                }
                param_names.push(name);
                segments.push(Segment::Param);
            } else if raw == "*" {
                if at + 1 < raw_segments.len() {
                    return Err("can have * only as its last segment".to_owned());
                }
                segments.push(Segment::Rest);
            } else {
                segments.push(parse_literal(raw)?);
            }
        }

        Ok(Self { text: text.to_owned(), segments })
    }

    /// Returns the pattern as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub(super) fn segments(&self) -> &[Segment] {
        &self.segments
    }
}

fn parse_literal(raw: &str) -> Result<Segment, String> {
    if raw.contains('*') {
        return Err(
            "can have * only as a complete segment: write %2A for a literal asterisk".to_owned()
        );
    }
    if raw.is_empty() {
        return Err("must have no empty segment".to_owned());
    }
    if !raw.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("must be visible ASCII: escape everything else with %".to_owned());
    }

    match decode_segment(raw) {
        Some(segment) => Ok(Segment::Literal(segment.into_owned())),
        None => Err(format!("cannot have the segment {raw:?}: %2F, . and .. are not allowed")),
    }
}

fn is_param_name(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_';
    name.bytes().next().is_some_and(is_letter)
        && name.bytes().all(|byte| is_letter(byte) || byte.is_ascii_digit())
}

/// Returns the decoded segments of a request path without its query; `None` if the path is invalid or ambiguous.
pub fn segments(path: &str) -> Option<Vec<Cow<'_, str>>> {
    path.strip_prefix('/')?.split('/').map(decode_segment).collect()
}

/// Returns `None` if the segment has an invalid escape, or if other software could interpret it differently.
fn decode_segment(raw: &str) -> Option<Cow<'_, str>> {
    let decoded = percent::decode(raw)?;
    let is_forbidden = |character: char| character.is_control() || character == '/';
    if matches!(decoded.as_ref(), "" | "." | "..") || decoded.contains(is_forbidden) {
        return None;
    }
    Some(decoded)
}
