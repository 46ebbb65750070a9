//! Reloads the configuration file, one reload at a time.
//!
//! A reload first does everything that can fail or wait: it reads and validates the file, builds the changed sources and
//! checks their pending deliveries. It then publishes the result without an await, so it is never partly applied. All that
//! it publishes is held by handles that outlive the actors, so no restart brings an earlier configuration back. A dry
//! run is the first half alone, so it refuses exactly the files that the reload would.
//!
//! * **Owns:** the active configuration, which it publishes on a watch channel.
//! * **Talks to:** the source table, the source store, the rate limits, the authorizer, the log filter, the metrics, the notifier
//!   and Audit; reads the store.
//! * **Supervised by:** `front`, one_for_one, so that a reload works while the core is down.

mod runtime_sources;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::audit::AuditHandle;
use ankusa_actors::lifecycle::LifecycleSink;
use ankusa_actors::model::audit::{Caller, Entry};
use ankusa_actors::model::sink_change::{SinkChange, SinkEffect, SinkSummary};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::monitor::ReportChannels;
use ankusa_actors::notify::NotifySetup;
use ankusa_actors::sources::{SourceTable, Sources};
use ankusa_actors::supervision::told_to_crash;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::json;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{error, info, warn};

use super::{config_diff, parts, sink_history};
use crate::config::key::{child, is_within};
use crate::config::sections::destinations;
use crate::config::{Config, Environment, SourceStoreType};
use crate::front::api::auth::Authorizer;
use crate::front::api::reload::{ReloadError, Reloaded, ReloaderMsg};
use crate::sinks::SystemLookup;
use crate::sources::source_change::SourceSummary;
use crate::sources::{SourceRules, denied_workers};
use crate::telemetry::logs;
use crate::telemetry::metrics::Metrics;

/// The time limit for reading and checking the files, which may be on a network file system that hangs.
const PREPARE_WITHIN: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub(super) struct Reloader {
    /// `None` if the configuration is built in.
    pub(super) file: Option<PathBuf>,
    pub(super) active: watch::Sender<Arc<Config>>,
    pub(super) rules: Arc<SourceRules>,
    pub(super) notify: watch::Sender<NotifySetup>,
    pub(super) authorizer: Authorizer,
    pub(super) claim_authorizer: Authorizer,
    pub(super) admin: Admin,
    pub(super) reports: ReportChannels,
    pub(super) audit: AuditHandle,
    pub(super) sources: SourceTable,
    pub(super) metrics: Arc<Metrics>,
}

/// A configuration that is ready to be applied.
struct PreparedReload {
    config: Arc<Config>,
    rules: SourceRules,
    sources: Sources,
    /// `None` if they keep their connections.
    lifecycle: Option<Vec<LifecycleSink>>,
    /// `None` if nothing that it depends on has changed.
    notify: Option<NotifySetup>,
    /// The `egress` rules or the destinations have changed.
    affects_runtime_sources: bool,
    warnings: Vec<String>,
}

impl Actor for Reloader {
    type Msg = ReloaderMsg;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<ReloaderMsg>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ActorRef<ReloaderMsg>,
        message: ReloaderMsg,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ReloaderMsg::Reload { force, caller, reply } => {
                let _ = reply.send(self.reload_and_report(force, caller).await);
            }
            ReloaderMsg::DryRun { force, reply } => {
                let _ = reply.send(self.dry_run(force).await);
            }
            ReloaderMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl Reloader {
    async fn reload_and_report(
        &self,
        force: bool,
        caller: Caller,
    ) -> Result<Reloaded, ReloadError> {
        let entry = Entry::new("config.reload", "config").detail(json!({"force": force}));
        let pending = self.audit.on_behalf_of(caller).begin(entry).await;
        let result = self.reload(force).await;
        let changed = result.as_ref().ok().map(|reloaded| &reloaded.changed);
        pending.finish(result.is_ok(), json!({"changed": changed})).await;

        self.metrics.reloaded(result.is_ok());
        self.reports.note_reload(result.is_ok());
        match &result {
            Ok(Reloaded { changed, warnings }) => {
                for warning in warnings {
                    warn!("{warning}");
                }
                info!(?changed, "configuration reloaded");
            }
            Err(why) => error!("configuration reload failed; nothing was changed: {why}"),
        }
        result
    }

    async fn dry_run(&self, force: bool) -> Result<Reloaded, ReloadError> {
        let old = Arc::clone(&self.active.borrow());
        let PreparedReload { config, mut warnings, .. } = self.prepare_in_time(&old, force).await?;
        warnings.extend(denied_worker_warnings(&old, &config).await);
        Ok(Reloaded { changed: self.changed_keys(&old, &config), warnings })
    }

    async fn reload(&self, force: bool) -> Result<Reloaded, ReloadError> {
        // Everything that can fail comes first.
        let old = Arc::clone(&self.active.borrow());
        let PreparedReload {
            config,
            rules,
            sources,
            lifecycle,
            notify,
            affects_runtime_sources,
            mut warnings,
        } = self.prepare_in_time(&old, force).await?;
        let changed = self.changed_keys(&old, &config);

        // Publish without an await, so that the reload is never partly applied.
        // The metrics must know a source before its first hook.
        self.metrics.reconfigure(&config);
        self.rules.adopt(&rules);
        self.admin.apply_reloaded(parts::lifetimes(&config), lifecycle);
        self.admin.reconfigure(&sources, &config.rate_limits);
        self.authorizer.configure(&config.admin);
        self.claim_authorizer.configure_claims(&config.claim_check.auth);
        if let Some(notify) = notify {
            self.notify.send_replace(notify);
        }
        logs::set_level(config.log.level);
        self.rules.credential_files().announce_reload();
        self.active.send_replace(Arc::clone(&config));

        // The reload has succeeded, so a failure of the rest is only a warning.
        if affects_runtime_sources
            && config.source_store.kind != SourceStoreType::Static
            && timeout(PREPARE_WITHIN, self.admin.rebuild_stored_sources()).await != Ok(true)
        {
            let text = "the source store does not respond, so runtime sources may keep the previous egress rules and \
                        destinations until a restart";
            warnings.push(text.to_owned());
        }
        warnings.extend(denied_worker_warnings(&old, &config).await);

        // The record logs its own errors.
        let _ =
            timeout(PREPARE_WITHIN, spawn_blocking(move || sink_history::record(&config))).await;
        Ok(Reloaded { changed, warnings })
    }

    async fn prepare_in_time(
        &self,
        old: &Arc<Config>,
        force: bool,
    ) -> Result<PreparedReload, ReloadError> {
        let timed_out = ReloadError::Unavailable("reading the files or the queue timed out");
        timeout(PREPARE_WITHIN, self.prepare(old, force)).await.map_err(|_| timed_out)?
    }

    /// Loads the file, and checks the effect of its sinks on the pending deliveries.
    async fn prepare(&self, old: &Arc<Config>, force: bool) -> Result<PreparedReload, ReloadError> {
        let reloader = self.clone();
        let active = Arc::clone(old);
        let loaded = spawn_blocking(move || reloader.load(&active, force)).await;
        let mut prepared =
            loaded.map_err(|_| ReloadError::Unavailable("reading the file failed"))??;

        let mut ambiguous = Vec::new();
        for (id, before) in &old.sources {
            let Some(after) = prepared.config.sources.get(id) else {
                prepared.warnings.push(sink_history::removed(id));
                continue;
            };
            if before != after {
                let (old, new) = (SourceSummary::of(before), SourceSummary::of(after));
                prepared.warnings.extend(new.warnings_since(&old, &child("sources", id)));
            }
            for SinkEffect { text, is_ambiguous } in self.sink_effects(id, before, after).await? {
                let text = format!("sources.{id}.sinks: {text}");
                if is_ambiguous && !force {
                    ambiguous.push(text);
                } else {
                    prepared.warnings.push(text);
                }
            }
        }

        if ambiguous.is_empty() {
            Ok(prepared)
        } else {
            Err(ReloadError::AmbiguousSinks(ambiguous))
        }
    }

    async fn sink_effects(
        &self,
        id: &str,
        before: &SourceSpec,
        after: &SourceSpec,
    ) -> Result<Vec<SinkEffect>, ReloadError> {
        let before = SinkSummary::of_source(before);
        let after = SinkSummary::of_source(after);
        let change = SinkChange::new(&before, &after);
        self.admin.sink_effects(id, &change).await.map_err(ReloadError::Queue)
    }

    /// Returns the changed settings, and the other credentials whose files have changed.
    fn changed_keys(&self, old: &Config, new: &Config) -> Vec<String> {
        let files = self.rules.credential_files();
        let before = files.rotated_in(&old.credential_files);
        let mut after = files.rotated_in(&new.credential_files);
        after.retain(|key, value| {
            let is_of_sink = is_within(key, "sources") || is_within(key, destinations::KEY);
            !is_of_sink && before.get(key) != Some(value)
        });
        config_diff::reloadable(old, new).into_iter().chain(after.into_keys()).collect()
    }

    /// Reads the file and builds its sources. Blocks.
    fn load(&self, old: &Config, force: bool) -> Result<PreparedReload, ReloadError> {
        let file = self.file.as_deref().ok_or(ReloadError::NoFile)?;
        let (mut config, mut warnings) = read(file)?;

        // The clients that were built at the boot read their credential files themselves, so a rotation needs no restart.
        let at_boot = self.rules.credential_files();
        config.credential_files.follow(at_boot);
        let rotated = old.with_credentials(&at_boot.rotated_in(&config.credential_files));

        // The listen addresses are among these keys, so the rule that a non-loopback address needs tokens was checked for
        // the addresses that are bound.
        let keys = config_diff::needing_restart(&rotated, &config);
        if !keys.is_empty() {
            return Err(ReloadError::RestartRequired(keys));
        }
        if config.claim_check.auth.is_open() && !old.claim_check.auth.is_open() {
            warnings.push("claim_check.auth now requires no credential".to_owned());
        }

        let handovers: Vec<_> = sink_history::handovers(&config).into_values().flatten().collect();
        if !handovers.is_empty() {
            let texts: Vec<_> = handovers.iter().map(ToString::to_string).collect();
            return Err(ReloadError::Invalid(texts.join("\n")));
        }

        // New egress rules also apply to the sinks that the file does not change.
        let rules = self
            .rules
            .reloaded(&config)
            .map_err(|error| ReloadError::Invalid(error.to_string()))?;
        let affects_runtime_sources =
            old.egress != config.egress || !has_same_destinations(old, &config);
        if affects_runtime_sources {
            warnings.extend(self.check_runtime_sources(&rules, force)?);
        }

        let mut lifecycle = None;
        if let Some(section) = old.lifecycle.as_ref().filter(|_| old.egress != config.egress) {
            let sinks = parts::lifecycle_sinks(section, &rules);
            lifecycle = Some(sinks.map_err(|error| ReloadError::Invalid(error.to_string()))?);
        }

        let mut notify = None;
        if old.egress != config.egress
            || old.health != config.health
            || old.http.public_url != config.http.public_url
        {
            let setup = rules.notify_setup(&config);
            notify = Some(setup.map_err(|errors| ReloadError::Invalid(errors.to_string()))?);
        }

        let sources = self.build_sources(old, &config, &rules)?;
        let config = Arc::new(config);
        Ok(PreparedReload {
            config,
            rules,
            sources,
            lifecycle,
            notify,
            affects_runtime_sources,
            warnings,
        })
    }

    /// Builds the sources of `new`. Reuses a running source, unless it, its destination or the egress rules have changed, or
    /// the start has withheld one of its roles.
    fn build_sources(
        &self,
        old: &Config,
        new: &Config,
        rules: &SourceRules,
    ) -> Result<Sources, ReloadError> {
        let running = self.sources.now();
        let is_same_egress = old.egress == new.egress;
        let has_same_destinations = has_same_destinations(old, new);

        let build = |(id, spec): (&String, &SourceSpec)| {
            let key = child("sources", id);
            let old_files = old.credential_files.below(&key);
            let files = new.credential_files.below(&key);
            let is_same =
                old.sources.get(id) == Some(spec) && old_files.templates() == files.templates();
            if is_same
                && is_same_egress
                && (has_same_destinations || spec.references().next().is_none())
                && let Some(unchanged) = running.sources.get(id)
                && unchanged.selector().conflict().is_none()
            {
                return Ok(Arc::clone(unchanged));
            }

            match rules.build_with(id, spec, &files) {
                Ok(source) => Ok(Arc::new(source)),
                Err(error) => Err(ReloadError::Invalid(format!("sources.{id}.{error}"))),
            }
        };
        let mut sources = new.sources.iter().map(build).collect::<Result<Sources, _>>()?;
        let addresses = rules.destination_addresses();
        sources.destinations =
            addresses.map_err(|errors| ReloadError::Invalid(errors.to_string()))?;
        Ok(sources)
    }

    /// Finds the runtime sources that `rules` make unusable. They are an error, or with `force` a warning.
    fn check_runtime_sources(
        &self,
        rules: &SourceRules,
        force: bool,
    ) -> Result<Vec<String>, ReloadError> {
        let problems = runtime_sources::broken_by(rules, &self.sources.now());
        if force || problems.is_empty() {
            return Ok(problems);
        }
        Err(ReloadError::Invalid(format!(
            "{}; change those sources first, or force the reload",
            problems.join("; ")
        )))
    }
}

fn has_same_destinations(old: &Config, new: &Config) -> bool {
    let [old_files, new_files] =
        [old, new].map(|config| config.credential_files.below(destinations::KEY));
    old.resolvable_destinations() == new.resolvable_destinations()
        && old_files.templates() == new_files.templates()
}

async fn denied_worker_warnings(old: &Config, new: &Config) -> Vec<String> {
    let has_changed =
        |id: &str| old.egress != new.egress || old.sources.get(id) != new.sources.get(id);
    let denied = denied_workers::find(new, &SystemLookup, has_changed).await;
    denied.iter().map(|worker| format!("{}: {}", worker.key, worker.message)).collect()
}

/// Returns the configuration in `file`, and its warnings.
fn read(file: &Path) -> Result<(Config, Vec<String>), ReloadError> {
    match file.metadata() {
        // A pipe cannot be read twice.
        Ok(found) if !found.is_file() => return Err(ReloadError::NoFile),
        // An empty file is valid, but is more likely being rewritten than meant to remove every source.
        Ok(found) if found.len() == 0 => {
            return Err(ReloadError::Invalid(format!("{}: is empty", file.display())));
        }
        Ok(_) | Err(_) => {}
    }

    let environment = Environment::of_the_process();
    let loaded = Config::load_with_warnings(file, &environment);
    let (config, mut warnings) =
        loaded.map_err(|errors| ReloadError::Invalid(errors.to_string()))?;
    warnings.extend(config.warnings());
    warnings.extend(config.proxy_warning(&environment));
    Ok((config, warnings))
}
