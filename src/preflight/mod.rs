//! Validates a configuration by building what the node builds from it: certificates, sinks and object stores. It depends on
//! those adapters, so that `config` does not.

pub(crate) mod source_store;
mod stores;

use std::path::Path;
use std::sync::Arc;

use ankusa_actors::model::sink_spec::BrokerSinkSpec;
use ankusa_actors::ports::Clock;

use crate::config::key::{child, is_within};
use crate::config::sections::sources::{check_id, check_spec, report_lacking_sinks};
use crate::config::sections::{self, AdapterChecks};
use crate::config::{
    self, Config, ConfigError, ConfigErrors, Environment, LifecycleConfig, Needs, TextOrigin,
    TlsConfig,
};
use crate::front::api::hosts;
use crate::front::http::tls;
use crate::host::HostClock;
use crate::sinks::ClientTls;
use crate::sources::SourceRules;

impl Config {
    /// Reads and validates the file at `path`. Opens only that file and the files that it references.
    ///
    /// # Errors
    /// Every configuration error found, or the reason that the file cannot be read.
    pub fn load(path: &Path, environment: &Environment) -> Result<Self, ConfigErrors> {
        Ok(Self::load_with_warnings(path, environment)?.0)
    }

    /// Like [`Self::load`]. Also returns the warnings that [`Self::warnings`] cannot derive from the result, such as those
    /// about empty sections, placeholders and ignored variables.
    ///
    /// # Errors
    /// As for [`Self::load`].
    pub fn load_with_warnings(
        path: &Path,
        environment: &Environment,
    ) -> Result<(Self, Vec<String>), ConfigErrors> {
        Self::load_for(Needs::All, path, environment)
    }

    /// Like [`Self::load_with_warnings`]. The caller must not use the keys that `needs` does not cover.
    pub(crate) fn load_for(
        needs: Needs,
        path: &Path,
        environment: &Environment,
    ) -> Result<(Self, Vec<String>), ConfigErrors> {
        let origin = TextOrigin::File(path);
        let text = config::read(path).map_err(|text| origin.error(text))?;
        Self::checked(needs, &text, origin, environment)
    }

    /// Parses and validates `text`. `name` identifies the text in YAML syntax errors.
    ///
    /// # Errors
    /// Every configuration error found.
    pub fn parse(text: &str, name: &str, environment: &Environment) -> Result<Self, ConfigErrors> {
        Ok(Self::checked(Needs::All, text, TextOrigin::Named(name), environment)?.0)
    }

    /// Like [`Self::load_for`], for a text that has already been read.
    pub(crate) fn checked(
        needs: Needs,
        text: &str,
        origin: TextOrigin<'_>,
        environment: &Environment,
    ) -> Result<(Self, Vec<String>), ConfigErrors> {
        let (mut config, warnings) = Self::parse_keys(text, origin, environment, needs)?;
        let checked = sections::check(&config, &Preflight { config: &config, environment });

        // An error in a key that the caller does not use is ignored.
        let mut errors = checked.err().map(ConfigErrors::into_vec).unwrap_or_default();
        errors.retain(|error| needs.covers(error.key()));
        if needs == Needs::AllThatExists {
            config.skip_errors_of_missing(&mut errors);
        }
        config::add_causes(&mut errors, &warnings);
        let errors = errors.into_iter().map(|error| config.added_defaults.attributed(error));
        ConfigErrors::none_of(errors.collect()).map(|()| (config, warnings))
    }

    /// Removes the errors of the keys whose references are missing. Those of certificates and keys in files count as missing too.
    fn skip_errors_of_missing(&mut self, errors: &mut Vec<ConfigError>) {
        errors.retain(|error| !self.is_about_unexpanded(&error.to_string()));
        self.unexpanded.extend(errors.extract_if(.., |error| error.key().ends_with("_file")));
    }

    /// Whether an error or a warning names a key whose reference was not expanded.
    pub(crate) fn is_about_unexpanded(&self, message: &str) -> bool {
        let mut keys = message.split([' ', ':']);
        keys.any(|key| self.unexpanded.iter().any(|missing| is_within(key, missing.key())))
    }

    /// Like [`Self::checked`], in a shell that may lack the node's variables. Returns the errors of the checks instead of
    /// failing, so that the caller can compare two versions of a file.
    pub(crate) fn with_errors(
        text: &str,
        origin: TextOrigin<'_>,
        environment: &Environment,
    ) -> Result<(Self, Vec<ConfigError>), ConfigErrors> {
        let (config, _warnings) = Self::parse_keys(text, origin, environment, Needs::Store)?;
        let checked = sections::check(&config, &Preflight { config: &config, environment });
        Ok((config, checked.err().map(ConfigErrors::into_vec).unwrap_or_default()))
    }
}

struct Preflight<'a> {
    config: &'a Config,
    environment: &'a Environment,
}

impl AdapterChecks for Preflight<'_> {
    fn allowed_hosts(&self, errors: &mut Vec<ConfigError>) {
        hosts::check_config(&self.config.admin, errors);
    }

    /// Loads the TLS files as the node does, so that a mismatched certificate and key are reported here.
    fn listener_tls(&self, section: &str, tls: &TlsConfig) -> Result<(), ConfigError> {
        tls::load(tls)
            .map(drop)
            .map_err(|error| ConfigError::at(format!("{section}.tls.{}", error.key), error.problem))
    }

    fn source_store(&self) -> Result<(), ConfigError> {
        source_store::open(self.config).map(drop)
    }

    fn intake_tls(&self, spec: &BrokerSinkSpec) -> Result<(), ConfigError> {
        let tls = spec.tls_files().map(ClientTls::new).transpose();
        tls.map(drop)
            .map_err(|error| ConfigError::at(format!("intake.kafka.{}", error.key), error.problem))
    }

    fn object_stores(&self, errors: &mut Vec<ConfigError>) {
        stores::check(self.config, &self.environment.of_stores(), errors);
    }

    fn sources(&self, errors: &mut Vec<ConfigError>) {
        let config = self.config;
        let clock: Arc<dyn Clock> = Arc::new(HostClock);
        let rules = SourceRules::new(config, &clock);

        for (id, source) in &config.sources {
            let key = child("sources", id);
            errors.extend(check_id(id));
            match &rules {
                Ok(rules) => rules.check(&key, source, errors),
                // The egress guard could not be built, so the checks that depend on it are skipped.
                Err(_) => check_spec(config.http.routing, &key, source, errors),
            }
            if source.sinks.is_empty() && config.sources_lacking_sinks.contains(id) {
                report_lacking_sinks(&key, errors);
            }
        }

        let rules = match rules {
            Ok(rules) => rules,
            Err(error) => return errors.push(error),
        };
        if let Err(of_destinations) = rules.destination_addresses().map_err(ConfigErrors::into_vec)
        {
            // Every source that refers to an invalid destination would repeat its error.
            let is_repeated = |error: &ConfigError| {
                of_destinations.iter().any(|own| error.to_string().ends_with(&own.to_string()))
            };
            errors.retain(|error| !is_repeated(error));
            errors.extend(of_destinations);
        }
        if let Some(lifecycle) = &config.lifecycle {
            rules.check(LifecycleConfig::KEY, &lifecycle.as_source(), errors);
        }
        errors
            .extend(rules.notify_setup(config).err().into_iter().flat_map(ConfigErrors::into_vec));

        errors.extend(rules.node_claim_expiry());
        for (id, source) in &config.sources {
            errors.extend(rules.source_claim_expiry(&child("sources", id), source));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_fails_only_for_a_reference_or_a_file_that_it_uses() {
        let ordered = "sources: {a: {sinks: [{type: http, url: '${X}', ordered: '${X}'}]}}";
        let claims = "claim_check: {store: {type: local, local: {root: '${X}'}}}";
        for (text, unused_by, used_by) in [
            ("sources: {a: {sinks: [{type: http, url: '${X}'}]}}", Needs::Migration, Needs::Queue),
            (ordered, Needs::Backups, Needs::Migration),
            ("http: {port: '${X}'}", Needs::Store, Needs::All),
            ("http: {tls: {cert_file: /missing, key_file: /missing}}", Needs::Queue, Needs::All),
            (
                "admin: {tokens: [{name: a, token: '${file:/missing}', scopes: '*'}]}",
                Needs::Queue,
                Needs::All,
            ),
            ("secrets: {kek: '${X}'}", Needs::Backups, Needs::Keys),
            ("backup: {signing_key: '${X}'}", Needs::ObjectStores, Needs::Backups),
            (claims, Needs::Backups, Needs::ObjectStores),
            ("intake: {kafka: {brokers: '${X}'}}", Needs::Store, Needs::Intake),
        ] {
            let check = |needs| {
                Config::checked(needs, text, TextOrigin::Named("test"), &Environment::default())
                    .err()
            };
            assert_eq!(check(unused_by), None, "{text}");
            assert!(check(used_by).is_some(), "{text}");
        }
        for text in ["node: {data_dir: '${X}'}", "bakcup: {}", "http: {prot: 1}"] {
            let checked = Config::checked(
                Needs::Store,
                text,
                TextOrigin::Named("test"),
                &Environment::default(),
            );
            assert!(checked.is_err(), "{text}");
        }
    }

    #[test]
    fn an_unused_key_that_cannot_be_omitted_reports_its_variable() {
        let text = "sources: {a: {sinks: [{type: kafka, brokers: k.test, topic: t, \
                    sasl: {mechanism: '${M}', username: u, password: p}}]}}";
        let errors =
            Config::checked(Needs::Store, text, TextOrigin::Named("test"), &Environment::default())
                .err();
        let expected = ConfigError::Unset {
            key: "sources.a.sinks[0].sasl.mechanism".into(),
            variable: "M".into(),
        };
        assert_eq!(errors, Some(ConfigErrors::from(expected)));
    }
}
