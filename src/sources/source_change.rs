//! The warnings about a change to a source that alters what its handler gets: other dedupe keys, or another sink in its role.
//!
//! `provider` derives both from other keys, so the edited line need not show the effect. The effects on pending deliveries
//! are in [`sink_change`](ankusa_actors::model::sink_change).

use ankusa_actors::model::dedupe::{COMPLETE_BODY, DedupeBy, DedupePreset};
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::input::json_path;
use ankusa_actors::model::sink_spec::SinkKind;
use ankusa_actors::model::source::SourceSpec;
use serde::{Deserialize, Serialize};

use crate::config::key::child;

/// The consequence of a change to the dedupe keys.
const REPEATS_EVENTS: &str = "an event that has already arrived can be delivered again, under another \
    idempotency key, if the provider repeats it";

/// The settings of a source that the warnings compare. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SourceSummary {
    /// The place of the dedupe key in a hook, such as `the header webhook-id`.
    dedupe_by: Option<String>,
    /// Unused, but release 0.7.0 requires it in the stored summary.
    dedupe_per_endpoint: bool,
    http_sinks: Vec<SinkRoles>,
}

/// An HTTP sink, and the roles of the provider's handler that it has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SinkRoles {
    /// Its position among all sinks.
    index: usize,
    name: Option<String>,
    url_sha256: String,
    as_provider: bool,
    replies: bool,
}

impl SourceSummary {
    pub(crate) fn of(source: &SourceSpec) -> Self {
        let reply = source.protocol().ok().and_then(|protocol| protocol.answers.reply);
        let http_sinks = source.sinks.iter().enumerate().filter_map(|(index, sink)| {
            let SinkKind::Http(http) = sink.kind() else { return None };
            Some(SinkRoles {
                index,
                name: sink.name().map(str::to_owned),
                url_sha256: sha256_hex(http.url.as_bytes()),
                as_provider: http.as_provider,
                replies: reply.is_some_and(|rule| rule.sink == index),
            })
        });
        Self {
            dedupe_by: source.effective_dedupe().map(|dedupe| place_of(&dedupe.by)),
            dedupe_per_endpoint: source.dedupes_per_endpoint(),
            http_sinks: http_sinks.collect(),
        }
    }

    /// Returns the warnings about replacing `before` with this source. `key` is its path in the configuration, or empty for
    /// the API.
    pub(crate) fn warnings_since(&self, before: &Self, key: &str) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.dedupe_warning(before, key));
        for old in &before.http_sinks {
            let Some(new) = self.successor_of(old) else { continue };
            let Some(text) = self.role_warning(before, old, new) else { continue };
            warnings.push(format!("{}[{}]: {text}", child(key, "sinks"), new.index));
        }
        warnings
    }

    /// A source that had no dedupe keys knows no event, and one that has none now gets another warning.
    fn dedupe_warning(&self, before: &Self, key: &str) -> Option<String> {
        let (old, new) = (before.dedupe_by.as_ref()?, self.dedupe_by.as_ref()?);
        (old != new).then(|| {
            format!(
                "{}: this change reads the dedupe key from {new} instead of {old}, so {REPEATS_EVENTS}; to keep the \
                 keys, write the previous dedupe",
                child(key, "dedupe")
            )
        })
    }

    /// Returns the sink that `old` has become. The URL counts more than the name, because a name can pass to another sink.
    fn successor_of(&self, old: &SinkRoles) -> Option<&SinkRoles> {
        let likeness = |new: &SinkRoles| {
            let has_name = old.name.is_some() && new.name == old.name;
            (new.url_sha256 == old.url_sha256, has_name, new.index == old.index)
        };
        let alike =
            self.http_sinks.iter().filter(|new| !matches!(likeness(new), (false, false, _)));
        alike.max_by_key(|new| likeness(new))
    }

    /// Describes a role that a kept sink loses, or inherits from a sink that was removed.
    fn role_warning(&self, before: &Self, old: &SinkRoles, new: &SinkRoles) -> Option<String> {
        const OF_PROVIDER: &str =
            "the provider's signature or token, the subpath and the public host";

        if old.as_provider && !new.as_provider {
            let heir = self.http_sinks.iter().find(|sink| sink.as_provider);
            let heir = heir.map(|heir| format!(", and sinks[{}] has it", heir.index));
            return Some(format!(
                "after this change, this sink no longer has as_provider{}. It loses {OF_PROVIDER}; if it is the \
                 provider's handler, write as_provider: true in it",
                heir.unwrap_or_default()
            ));
        }

        let is_removed_handler =
            |sink: &SinkRoles| sink.as_provider && self.successor_of(sink).is_none();
        if new.as_provider && !old.as_provider && before.http_sinks.iter().any(is_removed_handler) {
            return Some(format!(
                "after this change, this sink has as_provider in place of the removed handler. It gets {OF_PROVIDER}; if \
                 it is not the provider's handler, write as_provider: false in it"
            ));
        }

        let heir = self.http_sinks.iter().find(|sink| sink.replies)?;
        (old.replies && !new.replies).then(|| {
            format!(
                "after this change, the provider gets the reply of sinks[{}] instead of this sink's; to keep it, write \
                 this sink's name in reply.sink",
                heir.index
            )
        })
    }
}

/// Returns the place of a dedupe key, in one spelling for all the ways to configure it.
fn place_of(by: &DedupeBy) -> String {
    let header = match by {
        DedupeBy::Json(path) if path == COMPLETE_BODY => return "the complete body".to_owned(),
        DedupeBy::Json(path) => {
            return format!("the field {}", json_path(path).unwrap_or_default().join("."));
        }
        DedupeBy::Preset(DedupePreset::Stripe) => return "the field id".to_owned(),
        DedupeBy::Preset(DedupePreset::Github) => "x-github-delivery",
        DedupeBy::Preset(DedupePreset::Shopify) => "x-shopify-webhook-id",
        DedupeBy::Preset(DedupePreset::StandardWebhooks) => "webhook-id",
        DedupeBy::Preset(DedupePreset::Svix) => "svix-id",
        DedupeBy::Header(name) => name,
    };
    format!("the header {}", header.to_ascii_lowercase())
}
