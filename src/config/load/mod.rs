//! The loader: reads the file, expands its references, merges the layers and validates each key against the schema.

pub(super) mod body;
mod broker_url;
mod credential_files;
pub(super) mod data_dir;
pub(super) mod defaults;
mod dependent;
pub(super) mod edit;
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

use std::collections::BTreeSet;
use std::path::Path;

use figment::error::Kind as FigmentKind;
use figment::providers::Serialized;
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use serde::Deserialize;

use super::error::Findings;
use super::sections::{admin, claim_check, destinations, intake};
use super::{Config, ConfigError, ConfigErrors, Environment, LifecycleConfig, WalType, key};
use interpolate::Expansion;
use needs::Needs;
use shape::{Shaper, TreeOrigin};

/// The names of the layers that are not environment variables.
const DEFAULTS: &str = "defaults";
const FILE: &str = "file";

/// Where the text of a configuration comes from.
#[derive(Clone, Copy)]
pub(crate) enum TextOrigin<'a> {
    /// A file, to which `node.data_dir` is relative.
    File(&'a Path),
    /// A program, which gives the text this name in syntax errors.
    Named(&'a str),
}

impl TextOrigin<'_> {
    pub(crate) fn error(self, text: String) -> ConfigError {
        match self {
            Self::File(path) => ConfigError::at(path.display().to_string(), text),
            Self::Named(name) => ConfigError::at(name, text),
        }
    }
}

impl Config {
    /// Merges the layers and checks each key against the schema. Also returns the warnings about how the file and the
    /// environment are written, and about each reference that `needs` leaves unexpanded. [`Self::parse`] also runs the
    /// remaining checks.
    pub(crate) fn parse_keys(
        text: &str,
        origin: TextOrigin<'_>,
        environment: &Environment,
        needs: Needs,
    ) -> Result<(Self, Vec<String>), ConfigErrors> {
        let mut file = yaml::parse(text, "").map_err(|text| origin.error(text))?;

        let Expansion { files: references, errors: unexpanded, .. } =
            expanded(&mut file, environment, needs)?;
        let warnings = unexpanded.iter().map(ToString::to_string).collect();
        let mut findings = Findings { errors: Vec::new(), warnings, unexpanded };

        // The schema does not have these short forms.
        claim_check::nest_roots(&mut file);
        intake::rename_tls_flag(&mut file);

        overridden::warn(&file, environment, &mut findings);
        let added_defaults = defaults::add_to_sources(&mut file, environment, &mut findings);
        let has_data_dir = has_data_dir(&file);
        let mut config = Self::layered(file, environment, &mut findings)?;
        config.added_defaults = added_defaults;
        if let TextOrigin::File(path) = origin {
            data_dir::resolve(&mut config, path, has_data_dir, environment)?;
        }

        // An offline command can work without the bucket, with `ANKUSA_WAL_TYPE=disk`.
        if !matches!(needs, Needs::All | Needs::AllThatExists) && config.wal.kind != WalType::Dual {
            config.intake.peers = false;
        }

        environment.warn_about_ignored(text, config.storage.store.block.as_str(), &mut findings);
        admin::add_environment_token(&mut config, text, environment, &mut findings)?;
        config.add_trimmed_secrets(&mut findings);
        let destinations = config.resolvable_destinations();
        config.sources.values_mut().for_each(|source| source.resolve(&destinations));
        config.text = file::Text(Some(text.to_owned()));
        config.credential_files = credential_files::select(&mut config, &references, environment);
        findings.warnings.extend(admin::scope_warnings(&config));
        config.unexpanded = findings.unexpanded;
        Ok((config, findings.warnings))
    }

    fn add_trimmed_secrets(&mut self, findings: &mut Findings) {
        for (id, source) in &mut self.sources {
            shared_secrets::add_trimmed(&key::child("sources", id), source, findings);
        }
        for (name, sink) in &mut self.destinations {
            shared_secrets::add_to_sink(&key::child(destinations::KEY, name), sink, findings);
        }
        if let Some(lifecycle) = &mut self.lifecycle {
            let mut source = lifecycle.as_source();
            shared_secrets::add_trimmed(LifecycleConfig::KEY, &mut source, findings);
            lifecycle.sinks = source.sinks;
        }
    }

    /// Merges the defaults, `file` and the environment's overrides, validates the tree and deserializes it.
    fn layered(
        file: Dict,
        environment: &Environment,
        findings: &mut Findings,
    ) -> Result<Self, ConfigErrors> {
        // Once the defaults are merged in, a key that the operator has set looks like any other.
        let given = with_overrides(file, environment, findings);
        let archive_only = archive_only_sources(&given);
        warn_about_blocks_without_type(&given, findings);

        let figment = Figment::from(DefaultsLayer).merge(&given);
        let merged = figment.find_value("").map_err(|error| at_path(&error, None))?;
        let shaper = Shaper { origin: TreeOrigin::Boot, figment: &figment, findings };
        let mut tree = shaper.tree(merged, "");
        findings.check()?;

        ConfigErrors::none_of(stores::select(&mut tree))?;
        ConfigErrors::none_of(stores::complete(&mut tree, &environment.of_stores()))?;

        // The schema has checked this key, which selects nothing.
        if let Value::Dict(_, root) = &mut tree {
            root.remove("edition");
        }

        let mut config = match Self::deserialize(&tree) {
            Ok(config) => config,
            Err(error) => {
                // An unexpanded value that is invalid was omitted, and its key may be required. Report that cause.
                ConfigErrors::none_of(findings.unexpanded.clone())?;
                return Err(at_path(&error, Some(&tree)).into());
            }
        };

        for (id, source) in &config.sources {
            if source.sinks.is_empty() && !archive_only.contains(id) {
                config.sources_lacking_sinks.insert(id.clone());
            }
        }

        dependent::apply(&mut config, &given, findings);
        Ok(config)
    }
}

/// Expands the references of `file`. The errors of the result are those that the command can do without.
fn expanded(
    file: &mut Dict,
    environment: &Environment,
    needs: Needs,
) -> Result<Expansion, ConfigErrors> {
    let allows_missing = needs == Needs::AllThatExists;
    let expand =
        if allows_missing { interpolate::expand_with_stand_ins } else { interpolate::expand };
    let Expansion { files, mut errors, missing } = expand(file, environment);

    let is_needed = |key: &str| needs.covers(key) && !(allows_missing && missing.contains(key));
    ConfigErrors::none_of(errors.extract_if(.., |error| is_needed(error.key())).collect())?;
    Ok(Expansion { files, errors, missing })
}

fn has_data_dir(file: &Dict) -> bool {
    file.get("node").is_some_and(|node| node.find_ref("data_dir").is_some())
}

/// Returns the layers that the operator has given: the file, and the variables that override its keys.
fn with_overrides(file: Dict, environment: &Environment, findings: &mut Findings) -> Figment {
    let mut given = Figment::from(FileLayer(file));
    for variable in environment.overrides() {
        match variable {
            Ok(variable) => given = given.merge(variable),
            Err(text) => findings.errors.push(ConfigError::at("environment", text)),
        }
    }
    given
}

/// Returns the ids of the sources that have `sinks: []`. A missing key, a key without a value and a list of empty entries all
/// deserialize like it, but are more likely to be mistakes.
fn archive_only_sources(given: &Figment) -> BTreeSet<String> {
    let sources = given.find_value("sources").ok().and_then(Value::into_dict).unwrap_or_default();
    let has_empty_list =
        |source: &Value| source.find_ref("sinks").and_then(Value::as_array) == Some(&[]);
    sources.into_iter().filter(|(_, source)| has_empty_list(source)).map(|(id, _)| id).collect()
}

fn warn_about_blocks_without_type(given: &Figment, findings: &mut Findings) {
    if given.contains("storage.type") {
        return;
    }
    for block in ["s3", "gcs", "azure", "oci"] {
        let key = key::child("storage", block);
        if given.contains(&key) {
            let text =
                format!("has no effect unless storage.type is {block}; the default is local");
            findings.warn(&key, text);
        }
    }
}

/// Returns the text that `file` has at a dotted key, with its references unexpanded.
pub(crate) fn written_text(file: &str, key: &str) -> Option<String> {
    Value::from(yaml::parse(file, "").ok()?).find(key)?.into_string()
}

/// Converts a serde error that the schema did not catch into an error at its dotted key.
fn at_path(error: &figment::Error, root: Option<&Value>) -> ConfigError {
    // The error's path does not distinguish a list's index from a name, so follow it through the tree.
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
struct DefaultsLayer;

impl Provider for DefaultsLayer {
    fn metadata(&self) -> Metadata {
        Metadata::named(DEFAULTS)
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Serialized::defaults(Config::default()).data()
    }
}

/// The file's layer.
struct FileLayer(Dict);

impl Provider for FileLayer {
    fn metadata(&self) -> Metadata {
        Metadata::named(FILE)
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.0.clone()))
    }
}
