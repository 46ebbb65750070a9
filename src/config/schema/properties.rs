//! Properties of keys that follow from their rows in the schema.

use super::{KEYS, Kind, LIMIT_FIELDS};

/// The pattern of one source.
pub(in crate::config) const SOURCE: &str = "sources.*";

impl Kind {
    pub(in crate::config) const fn is_secret(self) -> bool {
        matches!(self, Self::Secret | Self::SecretOrNull | Self::Secrets)
    }
}

/// Returns the pattern of the key `name` in the section at `pattern`.
pub(in crate::config) fn join(pattern: &str, name: &str) -> String {
    if pattern.is_empty() { name.to_owned() } else { format!("{pattern}.{name}") }
}

/// Returns whether one of the section's own keys is a secret.
pub(in crate::config) fn holds_secret(section: &str) -> bool {
    let is_inside = |key: &str| key.rsplit_once('.').is_some_and(|(parent, _)| parent == section);
    KEYS.iter().any(|(key, kind)| kind.is_secret() && is_inside(key))
}

/// Returns whether `null` is a value of the key at `pattern`.
pub(in crate::config) fn is_nullable(pattern: &str, kind: Kind) -> bool {
    // Null is the default of these keys. Any other secret that is null is an error.
    ["backup.signing_key", "secrets.kek_previous", "secrets.kek_provider"].contains(&pattern)
        || pattern == "claim_check.ref_signing_keys"
        || matches!(
            kind,
            Kind::WholeOrNull { .. }
                | Kind::TextOrNull
                | Kind::FlagOrNull
                | Kind::SecretOrNull
                | Kind::Limit
                | Kind::TenantLimit
        )
}

/// Returns the fields of a rate limit. Only a tenant's limit has the last one.
pub(in crate::config) fn limit_fields(kind: Kind) -> &'static [(&'static str, Kind)] {
    let without_share = LIMIT_FIELDS.split_last().filter(|_| kind != Kind::TenantLimit);
    without_share.map_or(LIMIT_FIELDS, |(_, fields)| fields)
}
