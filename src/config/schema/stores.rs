//! The schema of an object store, which is the same wherever a store is configured.

use super::{Kind, MAX_MS, MIB, MS, MS_OR_ZERO, over_zero};

/// The keys at which an object store can be configured.
pub(in crate::config) const STORES: [&str; 5] =
    ["storage", "backup.store", "backup.secondary", "claim_check.store", "claim_check.stores[]"];

/// The blocks of stores that are reached over HTTP.
const REMOTE: [&str; 4] = ["s3", "gcs", "azure", "oci"];

/// The maximum part size. S3 allows 5 GiB, but each part in flight is held in memory.
const MAX_PART_BYTES: u64 = 256 * MIB;

#[rustfmt::skip]
const KEYS: &[(&str, Kind)] = &[
    ("type", Kind::Word(&["local", "s3", "gcs", "azure", "oci"])),
    ("probe", Kind::FlagOrNull),
    ("local.root", Kind::TextOrNull),
    ("s3.bucket", Kind::Text),
    ("s3.region", Kind::Text),
    ("s3.endpoint", Kind::TextOrNull),
    ("s3.path_style", Kind::Flag),
    ("s3.auth", Kind::Word(&["auto", "instance"])),
    ("s3.profile", Kind::TextOrNull),
    ("s3.access_key_id", Kind::SecretOrNull),
    ("s3.secret_access_key", Kind::SecretOrNull),
    ("s3.session_token", Kind::SecretOrNull),
    ("gcs.bucket", Kind::Text),
    ("gcs.endpoint", Kind::Text),
    ("gcs.auth", Kind::Word(&["metadata", "service_account", "token", "none"])),
    ("gcs.token", Kind::SecretOrNull),
    ("gcs.service_account_key", Kind::SecretOrNull),
    ("azure.account_name", Kind::Text),
    ("azure.container", Kind::Text),
    ("azure.endpoint", Kind::TextOrNull),
    ("azure.auth", Kind::Word(&["sas", "managed_identity", "workload_identity", "none"])),
    ("azure.sas_token", Kind::SecretOrNull),
    ("azure.client_id", Kind::TextOrNull),
    ("oci.region", Kind::TextOrNull),
    ("oci.namespace", Kind::Text),
    ("oci.bucket", Kind::Text),
    ("oci.endpoint", Kind::TextOrNull),
    ("oci.auth", Kind::Word(&["api_key", "instance_principal", "session_token"])),
    ("oci.tenancy_ocid", Kind::TextOrNull),
    ("oci.user_ocid", Kind::TextOrNull),
    ("oci.key_fingerprint", Kind::TextOrNull),
    ("oci.private_key", Kind::SecretOrNull),
    ("oci.key_id", Kind::SecretOrNull),
    ("oci.metadata_endpoint", Kind::TextOrNull),
    ("oci.federation_endpoint", Kind::TextOrNull),
];

/// The keys that all blocks of [`REMOTE`] share.
#[rustfmt::skip]
pub(super) const TRANSPORT: &[(&str, Kind)] = &[
    ("sse.type", Kind::Word(&["aes256", "kms"])),
    ("sse.key_id", Kind::Text),
    ("op_deadline_ms", MS),
    ("timeout_ms", MS),
    ("upload_timeout_ms", MS),
    ("retries", Kind::Whole { min: 0, max: 100 }),
    ("breaker_failures", Kind::Whole { min: 0, max: 1_000_000 }),
    ("breaker_slow_ms", MS),
    ("breaker_open_ms", MS),
    ("multipart_threshold_bytes", Kind::Whole { min: 5 * MIB, max: MAX_PART_BYTES }),
    ("multipart_part_bytes", Kind::Whole { min: 5 * MIB, max: MAX_PART_BYTES }),
    ("pool_size", over_zero(10_000)),
    ("pool_count", over_zero(100)),
    ("pool_timeout", over_zero(MAX_MS)),
    ("cacertfile", Kind::TextOrNull),
    ("proxy", Kind::SecretOrNull),
    ("no_proxy", Kind::TextOrNull),
];

/// The keys of the archive and of backups. A segment of the largest `roll_bytes` plus the largest hook must stay readable.
#[rustfmt::skip]
const SECTIONS: &[(&str, Kind)] = &[
    ("storage.key_prefix", Kind::Text),
    ("storage.roll_bytes", over_zero(512 * MIB)),
    ("storage.roll_ms", MS_OR_ZERO),
    ("storage.interval_ms", MS_OR_ZERO),
    ("storage.max_segments_per_tick", over_zero(10_000)),
    ("storage.catalogue_retention_days", over_zero(MAX_DAYS)),
    ("archive.search_siblings", Kind::Flag),
    ("archive.retention_days", Kind::WholeOrNull { min: 1, max: MAX_DAYS }),
    ("backup.enabled", Kind::Flag),
    ("backup.interval_ms", MS),
    ("backup.keep", over_zero(1_000)),
    ("backup.timeout_ms", MS),
    ("backup.final_timeout_ms", MS),
    ("backup.verify_interval_ms", Kind::WholeOrNull { min: 1, max: 30 * MAX_MS }),
    ("backup.max_age_ms", Kind::WholeOrNull { min: 1, max: 30 * MAX_MS }),
    ("backup.require_fresh", Kind::Flag),
    ("backup.signing_key", Kind::Secrets),
];

const MAX_DAYS: u64 = 36_500;

/// Returns the keys of every store, of the archive and of backups, section by section.
pub(super) fn keys() -> impl Iterator<Item = (String, Kind)> {
    let stores = STORES.into_iter().flat_map(|store| {
        let own = |(key, kind): &(&str, Kind)| (format!("{store}.{key}"), *kind);
        let local = KEYS.iter().filter(|(key, _)| !REMOTE.iter().any(|name| key.starts_with(name)));
        let remote = REMOTE.into_iter().flat_map(move |name| {
            let block = KEYS.iter().filter(move |(key, _)| {
                key.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'))
            });
            let shared = TRANSPORT.iter();
            block
                .map(own)
                .chain(shared.map(move |(key, kind)| (format!("{store}.{name}.{key}"), *kind)))
        });
        let local: Vec<_> = local.map(own).collect();
        let remote: Vec<_> = remote.collect();
        local.into_iter().chain(remote)
    });
    let archive = SECTIONS.iter().map(|(key, kind)| ((*key).to_owned(), *kind));
    let (storage, sections): (Vec<_>, Vec<_>) =
        archive.partition(|(key, _)| key.starts_with("storage."));
    storage.into_iter().chain(stores).chain(sections)
}
