//! Translates a configuration into the inputs of the supervision tree: settings, options and sources.

use std::sync::Arc;

use ankusa_actors::archive::ArchiveSetup;
use ankusa_actors::catch_up::CatchUpSetup;
use ankusa_actors::edge::source_store::SecretsSetup;
use ankusa_actors::lifecycle::LifecycleSink;
use ankusa_actors::lifetimes::Lifetimes;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::node::{Mode, NodeOptions, NodeSettings, Roles};
use ankusa_actors::sources::{BuildSource, Source, SourceSetup, Sources, StoreSetup};

use super::{SetupError, sink_history, stores};
use crate::config::{CompactionStyle, Config, LifecycleConfig, Role, SourceStoreType, WalType};
use crate::rocks::{Compaction, RocksOptions, WriteBuffers};
use crate::sources::SourceRules;
use crate::sources::source_change::Handover;

/// Returns the settings for `Node::start`, for a program that embeds the actors.
pub fn settings(config: &Config) -> NodeSettings {
    NodeSettings {
        instance: config.node.instance.clone(),
        roles: Roles {
            edge: config.has_role(Role::Edge),
            dispatch: config.has_role(Role::Dispatch),
            storage: config.has_role(Role::Storage),
        },
        value_version: match config.queue.value_version {
            0 => ValueVersion::V0,
            _one => ValueVersion::V1,
        },
        ingest: config.http.ingest(),
        rate_limits: config.rate_limits.clone(),
        quarantine: config.quarantine.clone(),
        routes: config.routes.settings(),
        batcher: config.batcher.clone(),
        tenants: config.tenants.clone(),
        dedupe: config.dedupe.clone(),
        store: config.store.clone(),
        dispatch: config.dispatch.clone(),
    }
}

/// Returns the options of the tree, without the intake log, which the caller opens if it needs one.
pub(super) fn options(
    config: &Config,
    objects: &stores::OpenedStores,
    secrets: SecretsSetup,
    rules: &Arc<SourceRules>,
) -> Result<NodeOptions, SetupError> {
    let mode = match config.direct() {
        Some(direct) => Mode::Direct(direct),
        None if config.wal.kind == WalType::Dual => Mode::Dual,
        None => Mode::Disk,
    };
    let lifecycle = match &config.lifecycle {
        Some(lifecycle) => Some(lifecycle_sinks(lifecycle, rules)?),
        None => None,
    };
    let archive_in = |blob| ArchiveSetup { blob, config: config.archive_config() };

    Ok(NodeOptions {
        mode,
        serves_claims: config.has_role(Role::ClaimCheck),
        lifecycle,
        archive: Some(archive_in(Arc::clone(&objects.stores.segments))),
        codecs: config.codecs.clone(),
        read_ahead: objects.read_ahead.clone().map(archive_in),
        local_archive: super::boot::predecessor::local_archive(config).map(archive_in),
        audit: config.audit.clone(),
        catch_up: Some(CatchUpSetup::new(Arc::clone(rules) as _, config.archive_config().node)),
        history: config.history,
        health: config.health_settings(),
        backup: (config.backup.enabled && config.has_store()).then(|| objects.backup.clone()),
        backup_places: super::boot::predecessor::backup_places(config),
        accepts_without_log: config.intake.accepts_without_log(),
        fleet_name: config.intake.peers.then(|| config.intake.fleet.clone()),
        backup_keep_days: config.backup.keep_days,
        claims: Some(objects.claims.clone()),
        key_client: Some(rules.key_client()),
        dlq: config.queue.dlq.clone(),
        max_elapsed_is_default: config.retries().max_elapsed_is_default,
        max_connections: Some(config.http.max_connections),
        longest_attempt_ms: Some(config.longest_attempt_ms()),
        shared_sources: crate::preflight::source_store::open(config)?,
        secrets,
        ..NodeOptions::default()
    })
}

/// Returns the retry and retention settings, which a reload can change.
pub(super) fn lifetimes(config: &Config) -> Lifetimes {
    let history = config.history.unwrap_or_default();
    Lifetimes {
        retry: config.retries(),
        archive_days: config.archive.retention_days,
        catalogue_days: config.storage.catalogue_retention_days,
        quarantine_days: config.quarantine.retention_days,
        dlq_days: config.queue.dlq.retention_days,
        audit_days: config.audit.retention_days,
        history_days: history.retention_days,
        history_max_bytes: history.max_bytes,
        backup_count: config.backup.keep,
        backup_days: config.backup.keep_days,
    }
}

/// Builds the enabled sinks of lifecycle events.
pub(super) fn lifecycle_sinks(
    config: &LifecycleConfig,
    rules: &SourceRules,
) -> Result<Vec<LifecycleSink>, SetupError> {
    let files = rules.credential_files().below(LifecycleConfig::KEY);
    let source = rules.build_with(LifecycleConfig::KEY, &config.as_source(), &files);
    let sinks = source
        .map_err(|problem| SetupError::Source { key: LifecycleConfig::KEY.to_owned(), problem })?
        .sinks;

    // A disabled sink still counts for the indexes of the later ones.
    let mut enabled = Vec::new();
    for (index, (sink, spec)) in sinks.into_iter().zip(&config.sinks).enumerate() {
        if spec.is_enabled() {
            enabled.push(LifecycleSink::new(index, sink));
        }
    }
    Ok(enabled)
}

/// Returns the RocksDB options for a node's store.
pub(crate) fn rocks_options(config: &Config) -> RocksOptions {
    let rocksdb = &config.queue.rocksdb;
    RocksOptions {
        block_cache_bytes: rocksdb.block_cache_bytes,
        bloom_bits_per_key: rocksdb.bloom_bits_per_key,
        max_open_files: rocksdb.max_open_files,
        write_buffers: WriteBuffers::of_each(|cf| rocksdb.write_buffer_of(cf)),
        compaction: match rocksdb.compaction_style {
            CompactionStyle::Level => Compaction::Level,
            CompactionStyle::Universal => Compaction::Universal,
        },
        rate_limit_bytes_per_s: rocksdb.rate_limit_bytes_per_s,
        max_background_jobs: rocksdb.max_background_jobs,
        open_deadline_ms: config.store.open_deadline_ms,
    }
}

fn build(rules: &SourceRules, id: &str, spec: &SourceSpec) -> Result<Source, SetupError> {
    let invalid = |problem| SetupError::Source { key: format!("sources.{id}"), problem };
    rules.build(id, spec).map_err(invalid)
}

/// Builds a source without the roles of `handovers`, which then make it misconfigured.
fn build_withholding(
    rules: &SourceRules,
    id: &str,
    mut spec: SourceSpec,
    handovers: &[Handover],
) -> Result<Source, SetupError> {
    handovers.iter().for_each(|handover| handover.withhold(&mut spec));
    let mut source = build(rules, id, &spec)?;
    source.answers.secrets.assume_handler();
    source.answers.selector.set_conflict(handovers.first().map(ToString::to_string));
    Ok(source)
}

/// Builds the sources from the configuration, and the settings of the store for sources created through the API.
pub(super) fn sources(
    config: &Config,
    rules: &Arc<SourceRules>,
) -> Result<SourceSetup, SetupError> {
    let previous = sink_history::previous_lineages(config);
    let handovers = sink_history::handovers(config);
    let source = |(id, spec): (&String, &SourceSpec)| -> Result<_, SetupError> {
        let source = match handovers.get(id) {
            Some(handovers) => build_withholding(rules, id, spec.clone(), handovers)?,
            None => build(rules, id, spec)?,
        };
        Ok(match previous.get(id) {
            Some(earlier) => source.following(earlier),
            None => source,
        })
    };
    let mut configured = config.sources.iter().map(source).collect::<Result<Sources, _>>()?;
    configured.destinations = rules.destination_addresses().map_err(|errors| {
        SetupError::Source { key: "destinations".to_owned(), problem: errors.to_string() }
    })?;

    let store = match config.source_store.kind {
        SourceStoreType::Static => None,
        SourceStoreType::Persistent | SourceStoreType::Redis => Some(StoreSetup {
            builder: Arc::clone(rules) as _,
            max_sources: config.source_store.max_sources,
        }),
    };
    Ok(SourceSetup { configured: Arc::new(configured), store })
}
