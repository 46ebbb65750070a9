//! The configuration of a node under test.

use std::ffi::OsStr;
use std::path::Path;

use serde_json::{Value, json};

use crate::canary;
use crate::harness::load::{
    CROWDED, HOLDING, KEY_HEADER, LANE_HEADER, ORDERED_SOURCE, PREFIX, SECRET, SOURCES,
};

/// Base retry delay in milliseconds, shorter than in production.
const RETRY_BASE_MS: u64 = 20;

/// Initial and maximum open time of a sink's circuit breaker in milliseconds, also shorter than in production.
const BREAKER_OPEN_MS: u64 = 200;
const BREAKER_MAX_OPEN_MS: u64 = 1_000;

/// Quarantine rate and burst, high enough to admit every forged request.
const HELD_AT_ONCE: u64 = 1_000_000;

/// Rate (hooks per second) and burst for one source's tenant. Both are below the load, so some requests are rejected, and
/// those must not be stored or delivered.
const LIMITED_PER_S: u64 = 100;
const LIMITED_BURST: u64 = 50;

/// The retention of history, longer than any jump of the clock.
const HISTORY_DAYS: u64 = 3_650;

/// Configures a tenant limit that the load exceeds and a node limit that it does not, for drills that check rejections.
#[must_use]
pub fn limits() -> Value {
    let [_, limited, _] = SOURCES;
    json!({"rate_limits": {
        "node": {"rate": 100_000, "burst": 100_000},
        "tenants": {limited.tenant: {"rate": LIMITED_PER_S, "burst": LIMITED_BURST}},
    }})
}

/// A worker that hangs must not hold its hooks for the rest of a drill.
const SINK_TIMEOUT_MS: u64 = 5_000;

/// Configures the load's sources to deliver to `sink_url`. With `lanes`, two of them are ordered.
pub(super) fn configuration(
    data_dir: &Path,
    http_port: u16,
    admin_port: u16,
    sink_url: &str,
    lanes: bool,
) -> Value {
    let sources: serde_json::Map<String, Value> = SOURCES
        .iter()
        .chain([&CROWDED])
        .map(|source| {
            let ordered = if lanes && source.id == ORDERED_SOURCE {
                json!({"by": {"header": LANE_HEADER}})
            } else {
                json!(lanes && source.id == CROWDED.id)
            };
            let mut spec = json!({
                "tenant": source.tenant,
                "verify": {"type": "github", "secret": SECRET},
                "sinks": [{
                    "type": "http",
                    "url": sink_url,
                    "allow_unsigned": true,
                    "timeout_ms": SINK_TIMEOUT_MS,
                    "ordered": ordered,
                }],
            });
            if source.dedupes {
                spec["dedupe"] = json!({"header": KEY_HEADER});
            }
            (source.id.to_owned(), spec)
        })
        .collect();
    let mut sources = sources;
    sources.insert(
        HOLDING.id.to_owned(),
        json!({
            "tenant": HOLDING.tenant,
            "verify": {"type": "github", "secret": SECRET},
            "on_verify_failure": "quarantine",
            "sinks": [{"type": "http", "url": sink_url, "allow_unsigned": true}],
        }),
    );
    json!({
        "node": {"data_dir": data_dir},
        "http": {"port": http_port, "routing": "path", "prefix": PREFIX},
        "admin": {"port": admin_port},
        "control": {"allow_crash": true},
        "egress": {"allow_private": true, "allow_http": true},
        "dispatch": {
            "retry": {"base_ms": RETRY_BASE_MS},
            "breaker_open_ms": BREAKER_OPEN_MS,
            "breaker_max_open_ms": BREAKER_MAX_OPEN_MS,
        },
        "quarantine": {"burst": HELD_AT_ONCE, "rate": HELD_AT_ONCE},
        "history": {"retention_days": HISTORY_DAYS},
        // The checkers must know whether hooks are archived, so a drill asks for that together with its bucket.
        "archive": false,
        "sources": sources,
    })
}

/// Returns whether the node would read this environment variable as configuration.
pub(super) fn is_configuration(variable: &OsStr) -> bool {
    if variable == canary::VARIABLE {
        return false;
    }
    let name = variable.as_encoded_bytes();
    name == b"PORT" || name.starts_with(b"ANKUSA_") || name.starts_with(b"OTEL_")
}
