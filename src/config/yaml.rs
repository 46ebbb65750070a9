//! Parses YAML into an untyped tree of values, before the schema is applied.

use figment::value::{Dict, Value};
use serde_saphyr::options::DuplicateKeyPolicy;

/// Parser limits, far above any hand-written configuration.
const MAX_EVENTS: usize = 200_000;
const MAX_ALIASES: usize = 1_000;
const MAX_DEPTH: usize = 32;

/// Parses one document. An empty document is an empty tree.
///
/// # Errors
/// The text is not YAML, has a duplicate key, or exceeds the parser limits. The message is one line with the position.
pub(super) fn parse(text: &str) -> Result<Dict, String> {
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::Error,
        // `no` is a string, as in YAML 1.2. The schema reports an error where a boolean is expected.
        strict_booleans: true,
        reject_unsupported_tags: true,
        with_snippet: false,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_EVENTS },
        budget: serde_saphyr::budget! {
            max_events: MAX_EVENTS,
            max_aliases: MAX_ALIASES,
            // A thousand sources may alias one list of sinks. `alias_limits` above already bounds the expansion.
            enforce_alias_anchor_ratio: false,
            max_depth: MAX_DEPTH,
            max_documents: 1,
        },
    };
    match serde_saphyr::from_str_with_options(text, options) {
        Ok(Value::Dict(_, dict)) => Ok(dict),
        Ok(Value::Empty(..)) => Ok(Dict::new()),
        Ok(_) => Err("the document must be a mapping of sections".to_owned()),
        Err(error) => Err(one_line(&error.to_string())),
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
