//! The keys of `claim_check`, except those of its stores.

use super::{GIB, Kind, MANY, MAX_BUDGET_BYTES, MAX_MS, MIB, MS, MS_OR_ZERO, over_zero};

const DAYS: Kind = Kind::WholeOrNull { min: 1, max: 36_500 };
const TEN_YEARS_MS: u64 = 3_650 * MAX_MS;

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("claim_check.placement", Kind::Word(&["ordered", "hash"])),
    ("claim_check.store_cooldown_ms", MS_OR_ZERO),
    ("claim_check.key_layout", Kind::Word(&["flat", "sharded"])),
    ("claim_check.pack_max_bytes", over_zero(GIB)),
    ("claim_check.ref_signing_keys", Kind::Secrets),
    ("claim_check.ref_ttl_ms", Kind::WholeOrNull { min: 1, max: TEN_YEARS_MS }),
    ("claim_check.accept_unsigned_refs", Kind::Flag),
    ("claim_check.retention_days", DAYS),
    ("claim_check.bucket_expiry_days", DAYS),
    ("claim_check.redeem_grace_ms", Kind::Whole { min: 0, max: TEN_YEARS_MS }),
    ("claim_check.sweep_interval_ms", MS),
    ("claim_check.sweep_max_objects", over_zero(MANY)),
    ("claim_check.port", Kind::Port),
    ("claim_check.ip", Kind::Ip),
    ("claim_check.integrity_check", Kind::Word(&["manifest", "off"])),
    ("claim_check.max_concurrent_reads", Kind::Whole { min: 0, max: MANY }),
    ("claim_check.read_deadline_ms", MS),
    ("claim_check.read_timeout_ms", MS),
    ("claim_check.read_retries", Kind::Whole { min: 0, max: 10 }),
    ("claim_check.read_max_inflight", over_zero(10_000)),
    ("claim_check.read_queue_max", Kind::Whole { min: 0, max: MANY }),
    ("claim_check.read_max_memory_bytes", Kind::Whole { min: MIB, max: MAX_BUDGET_BYTES }),
    ("claim_check.read_cache_bytes", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("claim_check.read_cache_max_entry_bytes", Kind::Whole { min: 0, max: 256 * MIB }),
    ("claim_check.auth.mode", Kind::Word(&["auto", "none", "token", "mtls"])),
    ("claim_check.auth.allow_insecure", Kind::Flag),
    ("claim_check.auth.token", Kind::SecretOrNull),
    ("claim_check.auth.tokens[].id", Kind::Text),
    ("claim_check.auth.tokens[].token", Kind::SecretOrNull),
    ("claim_check.auth.tokens[].sha256", Kind::SecretOrNull),
    ("claim_check.auth.tokens[].scopes[]", Kind::Text),
    ("claim_check.tls.cert_file", Kind::TextOrNull),
    ("claim_check.tls.key_file", Kind::TextOrNull),
    ("claim_check.tls.client_ca_file", Kind::TextOrNull),
    ("claim_check.tls.client_auth", Kind::Word(&["optional", "required"])),
    ("claim_check.tls.handshake_timeout_ms", MS),
    ("claim_check.tls.reload_interval_ms", MS),
];
