//! Stray bytes around a secret that is shared with a provider or a worker.
//!
//! The other side usually has the secret without the newline or byte order mark. But a worker that reads the same
//! Kubernetes Secret has it too, and trimming would break that working pair. So both forms are used.

use ankusa_actors::model::input::trimmed;
use ankusa_actors::model::sink_spec::{SinkSecret, SinkSpec};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::verify::SecretSpec;

use crate::config::error::Findings;
use crate::config::key::{child, element};

/// The keys that this module handles. Every other secret is trimmed when it is read.
pub(super) const PATTERNS: [&str; 4] = [
    "sources.*.verify.secret",
    "sources.*.sinks[].secret",
    "destinations.*.secret",
    "lifecycle.sinks[].secret",
];

const WARNING: &str = "starts or ends with whitespace, a line break or a byte order mark; it is used both with and \
                       without them. Remove them unless the other side has them too";

/// Adds the trimmed form of each secret of the source at `key`. A form that cannot be decoded is dropped.
pub(super) fn add_trimmed(key: &str, source: &mut SourceSpec, findings: &mut Findings) {
    add_to_verify(&child(key, "verify"), source, findings);
    for (at, sink) in source.sinks.iter_mut().enumerate() {
        add_to_sink(&element(&child(key, "sinks"), at), sink, findings);
    }
}

fn add_to_verify(key: &str, source: &mut SourceSpec, findings: &mut Findings) {
    let written = match &source.verify.secret {
        Some(SecretSpec::One(secret)) => vec![secret.clone()],
        Some(SecretSpec::List(secrets)) => secrets.clone(),
        None => Vec::new(),
    };
    let Some(clean) = without_stray_bytes(&written) else { return };

    source.verify.secret = Some(SecretSpec::List(union(&clean, &written)));
    if source.verify.build().is_ok() {
        findings.warn(&child(key, "secret"), WARNING);
    } else {
        source.verify.secret = Some(SecretSpec::List(clean));
    }
}

pub(super) fn add_to_sink(key: &str, sink: &mut SinkSpec, findings: &mut Findings) {
    let SinkSpec::Http(sink) = sink else { return };
    let written = sink.secret.as_ref().map(SinkSecret::secrets).unwrap_or_default().to_vec();
    let Some(clean) = without_stray_bytes(&written) else { return };

    // The form as written signs first, for a worker that checks only the first signature.
    sink.secret = Some(SinkSecret::List(union(&written, &clean)));
    if sink.signer().is_ok() {
        findings.warn(&child(key, "secret"), WARNING);
    } else {
        sink.secret = Some(SinkSecret::List(clean));
    }
}

/// Returns `None` if there is nothing to trim, or if a secret is blank, which validation reports.
fn without_stray_bytes(written: &[String]) -> Option<Vec<String>> {
    let clean: Vec<String> = written.iter().map(|secret| trimmed(secret).to_owned()).collect();
    if clean == written || clean.iter().any(String::is_empty) {
        return None;
    }
    Some(clean)
}

fn union(first: &[String], second: &[String]) -> Vec<String> {
    first.iter().chain(second.iter().filter(|secret| !first.contains(secret))).cloned().collect()
}
