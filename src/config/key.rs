//! Dotted keys, as they appear in configuration errors: `sources.a.verify.secret[1]`.

pub(crate) use ankusa_actors::model::key_path::{child, element};

/// Returns the part of `key` inside a sink: `auth.token` for `sources.a.sinks[0].auth.token` or `destinations.a.auth.token`.
pub(super) fn within_sink(key: &str) -> Option<&str> {
    if let Some(destination) = key.strip_prefix("destinations.") {
        return Some(destination.split_once('.')?.1);
    }
    let (_source, rest) = key.split_once(".sinks[")?;
    let (_index, name) = rest.split_once("].")?;
    Some(name)
}

/// Returns whether `key` is `section`, or a key or a list element inside it.
pub(crate) fn is_within(key: &str, section: &str) -> bool {
    key.strip_prefix(section).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}
