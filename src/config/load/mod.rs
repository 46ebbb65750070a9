//! The loader: reads the file, expands its references, merges the layers and validates each key against the schema.

pub(super) mod body;
mod broker_url;
mod credential_files;
pub(super) mod environment;
pub(super) mod file;
pub(super) mod interpolate;
mod locate;
pub(super) mod needs;
mod overridden;
pub(super) mod placeholder;
pub(super) mod shape;
mod shared_secrets;
mod stores;
mod yaml;

use ankusa_actors::model::sink_policy::MAX_COUNT;
use figment::error::Kind as FigmentKind;
use figment::providers::Serialized;
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use serde::Deserialize;

use super::error::Findings;
use super::sections::health;
use super::sections::{admin, claim_check, dispatch, intake, wal};
use super::{
    ClientAuth, Config, ConfigError, ConfigErrors, Environment, LifecycleConfig, Role,
    SourceStoreType, WalType, key,
};
use needs::Needs;
use shape::{Origin, Shaper};

/// The names of the layers that are not environment variables.
const DEFAULTS: &str = "defaults";
const FILE: &str = "file";

impl Config {
    /// Merges the layers and checks each key against the schema. Also returns the warnings about how the file and the
    /// environment are written, and about each reference that `needs` leaves unexpanded. [`Self::parse`] also runs the
    /// remaining checks.
    pub(crate) fn parse_keys(
        text: &str,
        name: &str,
        environment: &Environment,
        needs: Needs,
    ) -> Result<(Self, Vec<String>), ConfigErrors> {
        let mut file = yaml::parse(text, "").map_err(|text| ConfigError::at(name, text))?;
        let (references, errors) = interpolate::expand(&mut file, environment);
        let (errors, unexpanded): (Vec<_>, Vec<_>) =
            errors.into_iter().partition(|error| needs.covers(error.key()));
        ConfigErrors::none_of(errors)?;
        claim_check::nest_roots(&mut file);
        intake::rename_tls_flag(&mut file);
        let warnings = unexpanded.iter().map(ToString::to_string).collect();
        let mut findings = Findings { errors: Vec::new(), warnings, unexpanded };
        overridden::warn(&file, environment, &mut findings);
        let mut config = Self::layered(file, environment, &mut findings)?;
        // An offline command can work without the bucket, with `ANKUSA_WAL_TYPE=disk`.
        config.has_peers &= needs == Needs::All || config.wal.kind == WalType::Dual;
        environment.warn_about_ignored(text, config.storage.store.block.as_str(), &mut findings);
        admin::add_environment_token(&mut config, text, environment, &mut findings)?;
        for (id, source) in &mut config.sources {
            shared_secrets::add_trimmed(&key::child("sources", id), source, &mut findings);
        }
        if let Some(lifecycle) = &mut config.lifecycle {
            let mut source = lifecycle.as_source();
            shared_secrets::add_trimmed(LifecycleConfig::KEY, &mut source, &mut findings);
            lifecycle.sinks = source.sinks;
        }
        config.text = file::Text(text.to_owned());
        config.credential_files = credential_files::select(&mut config, &references, environment);
        findings.warnings.extend(admin::scope_warnings(&config));
        Ok((config, findings.warnings))
    }

    fn layered(
        file: Dict,
        environment: &Environment,
        findings: &mut Findings,
    ) -> Result<Self, ConfigErrors> {
        let mut given = Figment::from(Layer(file));
        for variable in environment.overrides() {
            match variable {
                Ok(variable) => given = given.merge(variable),
                Err(text) => findings.errors.push(ConfigError::at("environment", text)),
            }
        }
        // A node that has no `storage` or `archive` section must not start to fill its own disk with segments.
        let names_roles = given.contains("node.roles");
        let archives = !names_roles && ["storage", "archive"].iter().any(|key| given.contains(key));
        for block in ["s3", "gcs", "azure", "oci"] {
            let key = key::child("storage", block);
            if given.contains(&key) && !given.contains("storage.type") {
                findings.warn(
                    &key,
                    format!("has no effect unless storage.type is {block}; the default is local"),
                );
            }
        }
        let has_store_type = given.contains("source_store.type");
        let has_client_auth = given.contains("pull.tls.client_auth");
        let limits_bodies = given.contains("http.max_body_bytes");
        let limits_publishes = given.contains("intake.publish_timeout_ms");
        let limits_attempts = given.contains("dispatch.retry.max_attempts");
        let figment = Figment::from(Defaults).merge(given);
        let merged = figment.find_value("").map_err(|error| at_path(&error, None))?;
        let mut shaped =
            Shaper { origin: Origin::Boot, figment: &figment, findings }.tree(merged, "");
        findings.check()?;
        ConfigErrors::none_of(stores::select(&mut shaped))?;
        let environment = environment.of_stores();
        ConfigErrors::none_of(stores::complete(&mut shaped, &environment))?;
        let max_elapsed_ms = dispatch::take_max_elapsed(&mut shaped);
        let [late_after_ms, critical_from] =
            ["late_after_ms", "critical_from"].map(|key| health::take(&mut shaped, key));
        let [when_down, peers] = ["when_down", "peers"].map(|key| intake::take(&mut shaped, key));
        let intake_bucket = intake::take_bucket(&mut shaped).unwrap_or_default();
        let mut config = Self::deserialize(&shaped).map_err(|error| {
            // An unexpanded value that is invalid was omitted, and its key may be required.
            let causes = ConfigErrors::none_of(findings.unexpanded.clone()).err();
            causes.unwrap_or_else(|| ConfigErrors::from(at_path(&error, Some(&shaped))))
        })?;
        // The layer of defaults lacks this optional section.
        if let Some(pull) = config.pull.as_mut().filter(|_| !has_client_auth) {
            pull.tls.client_auth = ClientAuth::Required;
        }
        if config.source_store.url.is_some() && !has_store_type {
            config.source_store.kind = SourceStoreType::Redis;
        }
        config.http.max_body_bytes_is_set = limits_bodies;
        (config.retry_max_elapsed_ms, config.late_after_ms) = (max_elapsed_ms, late_after_ms);
        (config.critical_from, config.intake_bucket) = (critical_from, intake_bucket);
        config.accepts_without_log = when_down.is_some_and(|it| it.as_str() == Some("accept"));
        config.has_peers = peers.is_some_and(|it| it.to_bool() == Some(true));
        intake::add_bucket_defaults(&mut config, limits_publishes);
        // The default number of attempts would end the retries before their time limit.
        if max_elapsed_ms.is_some() && !limits_attempts {
            config.dispatch.retry.max_attempts = MAX_COUNT;
        }
        config.node.roles.extend(archives.then_some(Role::Storage));
        wal::drop_queue_roles(&mut config, names_roles, findings);
        Ok(config)
    }
}

/// Converts a serde error that the schema did not catch into an error at its dotted key.
fn at_path(error: &figment::Error, root: Option<&Value>) -> ConfigError {
    let mut key = String::new();
    let mut place = root;
    for name in &error.path {
        place = match place {
            Some(Value::Array(_, values)) => {
                let at = name.parse().unwrap_or(usize::MAX);
                key = key::element(&key, at);
                values.get(at)
            }
            Some(Value::Dict(_, dict)) => {
                key = key::child(&key, name);
                dict.get(name)
            }
            _leaf => None,
        };
    }
    if let FigmentKind::MissingField(name) = &error.kind {
        ConfigError::at(key::child(&key, name), "is required")
    } else if let FigmentKind::UnknownField(name, known) = &error.kind {
        let text = format!("unknown key; expected one of: {}", known.join(", "));
        ConfigError::at(key::child(&key, name), text)
    } else {
        ConfigError::at(key, error.kind.to_string())
    }
}

/// The bottom layer, which the file and the environment override.
struct Defaults;

impl Provider for Defaults {
    fn metadata(&self) -> Metadata {
        Metadata::named(DEFAULTS)
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Serialized::defaults(Config::default()).data()
    }
}

/// The file's layer.
struct Layer(Dict);

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        Metadata::named(FILE)
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.0.clone()))
    }
}
