//! Validates the section `source_store`, and builds the shared store without connecting to it.

use ankusa_actors::edge::source_store::SharedSetup;

use crate::config::{Config, ConfigError, SourceStoreConfig, SourceStoreType};

/// Returns the shared store, if the configuration has one.
///
/// # Errors
/// The section is invalid.
pub(crate) fn open(config: &Config) -> Result<Option<SharedSetup>, ConfigError> {
    let section = &config.source_store;
    if section.kind != SourceStoreType::Redis {
        let default = SourceStoreConfig::default();
        let given = [
            ("url", section.url.is_some()),
            ("tls", section.tls != default.tls),
            ("namespace", section.namespace.is_some()),
            ("tick_ms", section.tick_ms != default.tick_ms),
            ("timeout_ms", section.timeout_ms != default.timeout_ms),
            ("load_timeout_ms", section.load_timeout_ms != default.load_timeout_ms),
        ];
        return match given.into_iter().find(|(_, is_given)| *is_given) {
            Some((key, _)) => Err(invalid(key, "requires source_store.type: redis")),
            None => Ok(None),
        };
    }
    let url = section.url.as_ref().ok_or_else(|| invalid("url", "is required for type redis"))?;
    let default = || format!("ankusa:sources:{}", config.node.instance);
    let namespace = section.namespace.clone().unwrap_or_else(default);
    if !(1..=256).contains(&namespace.len()) || !namespace.bytes().all(|it| it.is_ascii_graphic()) {
        return Err(invalid(
            "namespace",
            "must be 1 to 256 printable ASCII characters without spaces",
        ));
    }
    redis(config, url.reveal(), namespace).map(Some)
}

fn invalid(key: &str, why: &str) -> ConfigError {
    ConfigError::at(format!("source_store.{key}"), why)
}

#[cfg(feature = "redis")]
fn redis(config: &Config, url: &str, namespace: String) -> Result<SharedSetup, ConfigError> {
    use ankusa_actors::model::sink_spec::SinkTls;

    use crate::config::SourceStoreTls;
    use crate::redis_sources::{RedisSettings, RedisSources};

    let (section, files) = (&config.source_store, config.credential_files.below("source_store"));
    let ms = std::time::Duration::from_millis;
    let (timeout, load_timeout) = (ms(section.timeout_ms), ms(section.load_timeout_ms));
    let SourceStoreTls { ca_file, cert_file, key_file } = section.tls.clone();
    let tls = &SinkTls { ca_file, cert_file, key_file };
    let settings = RedisSettings { url, tls, files, namespace, timeout, load_timeout };
    let port = RedisSources::new(settings).map_err(|(key, why)| invalid(key, &why))?;
    Ok(SharedSetup { port: std::sync::Arc::new(port), tick: ms(section.tick_ms) })
}

#[cfg(not(feature = "redis"))]
fn redis(_: &Config, _: &str, _: String) -> Result<SharedSetup, ConfigError> {
    Err(invalid("type", "redis is not in this build; build with `--features redis`"))
}
