//! Parses YAML into an untyped tree of values, before the schema is applied.

mod message;
mod node;

use figment::value::{Dict, Value};
use serde_saphyr::options::DuplicateKeyPolicy;
use serde_saphyr::{NonFiniteFloatPolicy, Spanned, TagPolicy};

use node::YamlNode;

/// Parser limits, far above any hand-written configuration.
const MAX_EVENTS: usize = 200_000;
const MAX_ALIASES: usize = 1_000;
const MAX_DEPTH: usize = 32;

fn parse_documents(text: &str) -> Result<Vec<Spanned<YamlNode>>, serde_saphyr::Error> {
    let options = serde_saphyr::options! {
        duplicate_keys: DuplicateKeyPolicy::Error,
        // `no` is a string, as in YAML 1.2. The schema converts it where a boolean is expected.
        strict_booleans: true,
        // A hex secret such as 12e4567 looks like an infinite number.
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        // As in YAML 1.2, `0XFF` is text.
        lowercase_radix_prefixes_only: true,
        tag_policy: TagPolicy::RejectUnsupported,
        with_snippet: false,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_EVENTS },
        budget: serde_saphyr::budget! {
            max_events: MAX_EVENTS,
            max_aliases: MAX_ALIASES,
            // A thousand sources may alias one list of sinks. `alias_limits` above already bounds the expansion.
            enforce_alias_anchor_ratio: false,
            max_depth: MAX_DEPTH,
        },
    };
    serde_saphyr::from_multiple_with_options(text, options)
}

/// Parses a file with one document, whose root has the schema pattern `root`. Empty documents are skipped, and so are
/// the root's `x-` keys, which only hold anchors.
///
/// # Errors
/// The text is not YAML, has a duplicate key, or exceeds the parser limits. The message is one line with the position.
pub(super) fn parse(text: &str, root: &str) -> Result<Dict, String> {
    let text = text.trim_start_matches('\u{feff}');
    let documents = parse_documents(text).map_err(|error| message::of(&error, text))?;

    let mut documents = documents.into_iter();
    let Some(document) = documents.next() else { return Ok(Dict::new()) };
    if let Some(second) = documents.next() {
        let line = second.referenced.line();
        return Err(format!(
            "line {line}: a second YAML document starts here; remove the --- above it"
        ));
    }

    let Value::Dict(_, mut dict) = node::value(document, root, text) else {
        return Err(
            "the document must be a mapping of sections, written as `key: value`".to_owned()
        );
    };
    dict.retain(|name, _| !name.starts_with("x-"));
    Ok(dict)
}
