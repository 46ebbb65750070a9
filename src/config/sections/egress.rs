//! Section `egress`: the destinations that sinks may use, and the way to them.

use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use ankusa_actors::model::egress::EgressConfig;
use ankusa_actors::model::sink_spec::SinkKind;
use serde::{Deserialize, Serialize};

use super::Warnings;
use super::object_store::PROXY_VARIABLES;
use crate::blob::proxy::ProxyUrl;
use crate::config::schema::Kind;
use crate::config::{Config, Environment, Role, SourceStoreType};

/// Section `egress`. It dereferences to the rules of the egress guard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EgressSection {
    #[serde(flatten)]
    pub guard: EgressConfig,
    /// The HTTP proxy for deliveries. `None` or an empty string connects directly.
    pub proxy: Option<ProxyUrl>,
    /// The hosts that bypass the proxy, in the syntax of `NO_PROXY`.
    pub no_proxy: Option<String>,
    /// Whether the proxy resolves host names. The guard then cannot check their addresses, so the proxy must.
    pub proxy_dns: bool,
    /// The directory with the files that API-managed sources may name in a sink's `tls`. With `None` they may name none.
    pub api_tls_dir: Option<PathBuf>,
}

impl Deref for EgressSection {
    type Target = EgressConfig;

    fn deref(&self) -> &EgressConfig {
        &self.guard
    }
}

impl DerefMut for EgressSection {
    fn deref_mut(&mut self) -> &mut EgressConfig {
        &mut self.guard
    }
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("allow_http", Kind::Flag),
    ("allow_private", Kind::Flag),
    ("allow[]", Kind::Text),
    ("proxy", Kind::SecretOrNull),
    ("no_proxy", Kind::TextOrNull),
    ("proxy_dns", Kind::Flag),
    ("api_tls_dir", Kind::TextOrNull),
];

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    if config.egress.proxy.is_none() {
        warnings.unused(&["egress.no_proxy", "egress.proxy_dns"], "egress.proxy is not set");
    }
}

impl Config {
    /// Returns a warning if `environment` names a proxy that deliveries do not use.
    pub(crate) fn proxy_warning(&self, environment: &Environment) -> Option<String> {
        let mut sinks = self.sinks();
        let may_use_http = self.source_store.kind != SourceStoreType::Static
            || sinks.any(|sink| matches!(sink.kind(), SinkKind::Http(_)));
        if self.egress.proxy.is_some() || !self.has_role(Role::Dispatch) || !may_use_http {
            return None;
        }
        let (variable, _) = environment.of_stores().first(&PROXY_VARIABLES)?;
        Some(format!(
            "egress: {variable} is ignored and deliveries connect directly; set proxy: \"${{{variable}}}\" to \
             use it, or proxy: \"\" to silence this warning"
        ))
    }
}
