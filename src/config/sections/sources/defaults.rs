//! The warning about a default of `provider` that a source probably does not want. Writing the key ends it.

use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkKind};
use ankusa_actors::model::source::SourceSpec;

use crate::config::AddedDefaults;
use crate::config::key::{child, element};

/// Returns the warning about a disabled handler. `key` is the source's path in the configuration, or empty for the API.
pub(crate) fn default_warning(
    key: &str,
    source: &SourceSpec,
    added: &AddedDefaults,
) -> Option<String> {
    let as_provider =
        child(&element(&child(key, "sinks"), disabled_handler(source)?), "as_provider");
    added.contains(&as_provider).then(|| {
        format!(
            "{as_provider}: this sink is disabled, but still counts as the provider's handler, so no enabled sink gets \
             the provider's signature or token, the subpath or the public host; write as_provider: true in the sink \
             that is the handler"
        )
    })
}

/// Returns the index of a disabled sink with `as_provider`, if an enabled sink could have that key instead.
fn disabled_handler(source: &SourceSpec) -> Option<usize> {
    let (index, _) = http_sinks(source, false).find(|(_, sink)| sink.as_provider)?;
    let has_successor = http_sinks(source, true).any(|(_, sink)| sink.transform.is_none());
    (source.enabled && has_successor).then_some(index)
}

/// Returns the HTTP sinks that are enabled, or else those that are disabled, with their positions among all sinks.
fn http_sinks(
    source: &SourceSpec,
    is_enabled: bool,
) -> impl Iterator<Item = (usize, &HttpSinkSpec)> {
    source.sinks.iter().enumerate().filter_map(move |(index, sink)| {
        let SinkKind::Http(http) = sink.kind() else { return None };
        (sink.is_enabled() == is_enabled).then_some((index, http))
    })
}
