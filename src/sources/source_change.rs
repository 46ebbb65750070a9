//! The changes to a source that alter what its handler gets: other dedupe keys, or another sink in its role.
//!
//! `provider` derives both from other keys, so the edited line need not show the effect. The effects on pending deliveries
//! are in [`sink_change`](ankusa_actors::model::sink_change).

use std::fmt;

use ankusa_actors::model::dedupe::{COMPLETE_BODY, DedupeBy, DedupePreset};
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::input::json_path;
use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec};
use ankusa_actors::model::source::SourceSpec;
use serde::{Deserialize, Serialize};

use crate::config::AddedDefaults;
use crate::config::key::{child, element};

/// The consequence of a change to the dedupe keys.
const REPEATS_EVENTS: &str = "an event that has already arrived can be delivered again, under another \
    idempotency key, if the provider repeats it";

const OF_PROVIDER: &str = "the provider's signature or token, the subpath and the public host";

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

/// A role of the provider's handler that a change would give to another sink, although the source does not say so.
pub(crate) enum Handover {
    /// `key` is the one to write, and `sink` the position of the sink that would get the role.
    AsProvider {
        key: String,
        sink: usize,
    },
    Reply {
        key: String,
        sink: usize,
    },
}

impl Handover {
    /// Gives the role to no sink.
    pub(crate) fn withhold(&self, source: &mut SourceSpec) {
        match self {
            Self::AsProvider { sink, .. } => {
                source.sinks.get_mut(*sink).into_iter().for_each(SinkSpec::withhold_provider);
            }
            Self::Reply { .. } => source.reply = None,
        }
    }
}

impl fmt::Display for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AsProvider { key, .. } => write!(
                f,
                "{key}: must be written, because this sink would get {OF_PROVIDER} in place of another; write true in the \
                 provider's handler, or false here"
            ),
            Self::Reply { key, sink } => write!(
                f,
                "{key}: must be written, because the provider would get the reply of sinks[{sink}] in place of another sink's; \
                 name a sink, or remove the reply, with `reply: false` if the source has provider"
            ),
        }
    }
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
        let handlers = before.http_sinks.iter().filter(|old| old.as_provider);
        for new in handlers.filter_map(|old| self.successor_of(old)).filter(|new| !new.as_provider)
        {
            warnings.push(format!(
                "{}: after this change, this sink no longer has as_provider. It loses {OF_PROVIDER}; if it is the provider's \
                 handler, write as_provider: true in it",
                element(&child(key, "sinks"), new.index)
            ));
        }
        warnings
    }

    /// Returns the roles that a default, and not the text of `source`, moves to another sink. `added` has its defaults.
    pub(crate) fn handovers(
        &self,
        source: &SourceSpec,
        key: &str,
        added: &AddedDefaults,
    ) -> Vec<Handover> {
        let after = Self::of(source);
        let as_provider =
            |sink: &SinkRoles| child(&element(&child(key, "sinks"), sink.index), "as_provider");
        let is_written_handler =
            |sink: &SinkRoles| sink.as_provider && !added.contains(&as_provider(sink));
        let mut handovers = Vec::new();

        if let Some(heir) = after.heir(self, |sink| sink.as_provider)
            && !is_written_handler(heir)
        {
            handovers.push(Handover::AsProvider { key: as_provider(heir), sink: heir.index });
        }

        let key = child(&child(key, "reply"), "sink");
        let is_written =
            source.reply.as_ref().is_some_and(|reply| reply.names_sink()) && !added.contains(&key);
        if let Some(heir) = after.heir(self, |sink| sink.replies)
            && !is_written
            && !is_written_handler(heir)
        {
            handovers.push(Handover::Reply { key, sink: heir.index });
        }
        handovers
    }

    /// Returns the sink that has a role of another sink of `before`. A new sink in the place of a removed one is that sink.
    fn heir(&self, before: &Self, has_role: fn(&SinkRoles) -> bool) -> Option<&SinkRoles> {
        let holders = || before.http_sinks.iter().filter(|old| has_role(old));
        holders().next()?;

        let is_holder = |new: &SinkRoles| holders().any(|old| self.successor_of(old) == Some(new));
        let heir = self.http_sinks.iter().find(|new| has_role(new) && !is_holder(new))?;
        let is_kept = before.http_sinks.iter().any(|old| self.successor_of(old) == Some(heir));
        let is_holder_kept = holders().any(|old| self.successor_of(old).is_some());
        (is_kept || is_holder_kept).then_some(heir)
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
