//! Finds the changes to a configuration that would dead-letter pending deliveries, or
//! [alter what a handler gets](crate::sources::source_change).
//!
//! Each start and reload records a summary of the configured sources in the instance directory, and the next start compares its
//! configuration with it. The record is outside the store, so that `check-config` can warn before the restart, while
//! the old node still has the store open. It also begins the lineages of a store that has none. A missing or corrupt file
//! is ignored.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use ankusa_actors::model::sink_change::{SinkChange, SinkSummary};
use ankusa_actors::model::sink_lineage::SinkLineage;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::config::Config;
use crate::config::key::child;
use crate::sources::source_change::{Handover, SourceSummary};

/// The sinks of each configured source, by source id.
type SinksBySource = BTreeMap<String, Vec<SinkSummary>>;

/// Returns the warnings about changes to sources since the node last started or reloaded.
pub(crate) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    for (id, before) in read::<SourceSummary>(&sources_path(config)) {
        if let Some(after) = config.sources.get(&id).map(SourceSummary::of) {
            warnings.extend(after.warnings_since(&before, &child("sources", &id)));
        }
    }

    warnings.extend(handovers(config).values().flatten().map(ToString::to_string));

    let previous: SinksBySource = read(&path(config));
    for (id, after) in &summaries(config) {
        let before = previous.get(id).map(Vec::as_slice).unwrap_or_default();
        let effects = SinkChange::new(before, after).possible_effects();
        warnings
            .extend(effects.iter().map(|effect| format!("sources.{id}.sinks: {}", effect.text)));
    }

    let gone = previous.keys().filter(|id| !config.sources.contains_key(*id));
    warnings.extend(gone.map(|id| removed(id)));
    warnings
}

/// Returns the roles that would pass to another sink unasked, for each source that has any. A reload refuses those, and a start
/// withholds them.
pub(super) fn handovers(config: &Config) -> BTreeMap<String, Vec<Handover>> {
    let of_source = |(id, before): (String, SourceSummary)| {
        let handovers = before.handovers(
            config.sources.get(&id)?,
            &child("sources", &id),
            &config.added_defaults,
        );
        (!handovers.is_empty()).then_some((id, handovers))
    };
    read(&sources_path(config)).into_iter().filter_map(of_source).collect()
}

/// Returns the sinks of the last start or reload, by source id. The rows of an earlier release were written for those, so they
/// follow their sinks even if the list changes together with the upgrade.
pub(super) fn previous_lineages(config: &Config) -> BTreeMap<String, SinkLineage> {
    let previous: SinksBySource = read(&path(config));
    previous.into_iter().map(|(id, sinks)| (id, SinkLineage::of(&sinks))).collect()
}

/// Returns the warning about a source that the configuration no longer has.
pub(super) fn removed(id: &str) -> String {
    format!(
        "sources.{id} was removed: any pending deliveries move to the dead-letter queue, a release skips any \
         quarantined hooks, and its URL returns 404. To deliver them, keep the source until `ankusa ctl sinks --source {id}` \
         shows no backlog and `ankusa ctl quarantine list --source {id}` is empty"
    )
}

/// Records the configured sources and their sinks.
pub(super) fn record(config: &Config) {
    write_if_changed(&path(config), &summaries(config));

    // The record of a source with a withheld role stays, so that the next start withholds it too.
    let withheld = handovers(config);
    let mut sources: BTreeMap<String, SourceSummary> = read(&sources_path(config));
    sources.retain(|id, _| withheld.contains_key(id));
    for (id, source) in &config.sources {
        sources.entry(id.clone()).or_insert_with(|| SourceSummary::of(source));
    }
    write_if_changed(&sources_path(config), &sources);
}

fn write_if_changed<T>(path: &Path, current: &BTreeMap<String, T>)
where
    T: PartialEq + Serialize + DeserializeOwned,
{
    if *current == read(path) {
        return;
    }

    let write = || {
        // Private, because a digest of a URL lets a reader test guesses of the credentials in it.
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
        file.write_all(&serde_json::to_vec(current)?)
    };
    if let Err(error) = write() {
        warn!(%error, path = %path.display(), "cannot record the sinks; the next start cannot warn about changes to them");
    }
}

fn summaries(config: &Config) -> SinksBySource {
    config.sources.iter().map(|(id, source)| (id.clone(), SinkSummary::of_source(source))).collect()
}

fn read<T: DeserializeOwned>(path: &Path) -> BTreeMap<String, T> {
    let file = File::open(path).ok();
    file.and_then(|file| serde_json::from_reader(BufReader::new(file)).ok()).unwrap_or_default()
}

pub(super) fn path(config: &Config) -> PathBuf {
    config.instance_dir().join("sinks.json")
}

/// These summaries have their own file, so that a release that knows only the sinks can still read those.
fn sources_path(config: &Config) -> PathBuf {
    config.instance_dir().join("source-summaries.json")
}
