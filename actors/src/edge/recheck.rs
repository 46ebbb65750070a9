//! Verifies a quarantined hook again, from its stored envelope.

use bytes::Bytes;

use super::handshake;
use super::keys::RemoteVerdict;
use super::request_head::RequestHead;
use crate::model::envelope::{Envelope, VerificationTerm};
use crate::model::ids::HookId;
use crate::model::replay::SkipReason;
use crate::model::units::DAY_MS;
use crate::model::verify::{Content, EVIDENCE_HEADER, Judge, Reason, Request, Verifier};
use crate::sources::Source;

/// The period in which a request arrived by a correct clock: `margin_s` before and after `unix_s`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(super) unix_s: i64,
    pub(super) margin_s: u64,
}

impl Arrival {
    pub(super) const fn at(at_ms: u64) -> Self {
        Self { unix_s: (at_ms / 1_000).cast_signed(), margin_s: 0 }
    }

    /// Allows for a clock that was wrong at `received_ms`. `error_ms` is the operator's estimate of its error.
    ///
    /// A timestamp after the receive time shows a slow clock, so it needs no other evidence, up to a day. An earlier one
    /// looks like the replay of a captured request, so it needs `error_ms`. A step back of the clock proves nothing: the
    /// step may be the fault.
    pub(crate) fn of_quarantined(received_ms: u64, now_ms: u64, error_ms: u64) -> Self {
        let first_s = received_ms.saturating_sub(error_ms) / 1_000;
        // The period ends now at the latest, but never before the receive time.
        let last_ms = received_ms.saturating_add(error_ms.max(DAY_MS)).min(now_ms).max(received_ms);
        let margin_s = (last_ms / 1_000 - first_s).div_ceil(2);
        Self { unix_s: (first_s + margin_s).cast_signed(), margin_s }
    }
}

/// Returns the headers that identify a hook's token, which is not stored. A handler behind `as_provider` depends on them
/// in the quarantine, to get a token once the source is corrected, and in a rotation, to get the one that it expects.
///
/// Evidence lets its reader test guesses of the token, so it must not leave the quarantine for the archive or the intake log.
pub(super) fn evidence(
    source: &Source,
    head: &RequestHead,
    id: HookId,
    is_quarantined: bool,
) -> Vec<(Bytes, Bytes)> {
    let request = head.with_body(&[]);
    match (&source.verifier, &source.answers.resigner) {
        (Verifier::Bearer(bearer), Some(_)) if is_quarantined => bearer.evidence(&request, id),
        (Verifier::Bearer(_), Some(signer)) => {
            let judge =
                Judge { now_unix_s: (id.at_ms() / 1_000).cast_signed(), max_inflated_bytes: 0 };
            signer
                .hint(id, |verifier| verifier.check(&request, &judge).is_ok())
                .into_iter()
                .collect()
        }
        _other => Vec::new(),
    }
}

/// Whether the evidence of a quarantined hook shows that it had the token of `verifier`.
fn had_token(verifier: &Verifier, hook: &Envelope) -> bool {
    matches!(verifier, Verifier::Bearer(bearer) if bearer.has_evidence(hook))
}

/// Gives the hook the headers that an accepted hook has: a hint for the evidence, and no false mark of a test.
fn released(source: &Source, mut hook: Envelope) -> Envelope {
    let signer = source.answers.resigner.as_ref();
    let hint =
        signer.and_then(|signer| signer.hint(hook.id, |verifier| had_token(verifier, &hook)));
    hook.headers.retain(|(name, _)| name != EVIDENCE_HEADER);
    hook.headers.extend(hint);
    source.verifier.remove_false_test_marks(&mut hook.headers, &hook.body);
    hook
}

/// Returns the envelope that ingest would have stored if `source` had had its current settings when the hook arrived.
/// The client certificate and dropped headers are not stored, so a check that needs them fails.
///
/// `remote` is the result for a source whose keys are fetched. The caller
/// [completes](crate::model::dedupe::DedupeRule::complete_key) the dedupe key.
pub(crate) fn verified_again(
    source: &Source,
    hook: Envelope,
    arrival: Arrival,
    remote: Option<RemoteVerdict>,
    max_body_bytes: usize,
) -> Result<Envelope, SkipReason> {
    let request = Request::of_stored(&hook);
    let max_inflated_bytes = source.answers.conventions.max_body_bytes.unwrap_or(max_body_bytes);
    let judge = Judge { now_unix_s: arrival.unix_s, max_inflated_bytes };

    let checked = match remote {
        None if had_token(&source.verifier, &hook) => Ok(()),
        None => source.verifier.check_around(&request, &judge, arrival.margin_s),
        Some(Ok(Content::Hook)) => Ok(()),
        Some(Ok(_)) => return Err(SkipReason::Handshake),
        Some(Err(reason)) => Err(reason),
    };
    let checked = checked.and_then(|()| handshake::is_no_forgery(source, &request));
    checked.map_err(|_| SkipReason::Unverified)?;

    if handshake::of_verified(source, &request).is_some() {
        return Err(SkipReason::Handshake);
    }

    // The id is read from the headers as they were quarantined.
    let dedupe_key = source.dedupe.as_ref().and_then(|rule| rule.key(&hook.headers, &hook.body));
    let hook = released(source, hook);
    Ok(Envelope { dedupe_key, verification: Some(source.passed.clone()), ..hook })
}

/// Returns the envelope that `on_verify_failure: accept_flag` would have stored. It has no dedupe key, so that a forgery
/// cannot suppress the real hook.
pub(crate) fn flagged(source: &Source, hook: Envelope) -> Envelope {
    let stored = hook.verification.as_deref().and_then(|term| VerificationTerm::decode(term).ok());
    let failure = stored.unwrap_or_else(|| source.verifier.verification(Err(Reason::NoMatch)));
    let result = VerificationTerm { flagged: true, ..failure };

    // The release removes the evidence, so only the stored result can show later that the token was right.
    let verification = match &source.answers.resigner {
        Some(signer) if had_token(&source.verifier, &hook) => signer.with_right_token(&result),
        Some(_) | None => result.encode().into(),
    };
    Envelope { dedupe_key: None, verification: Some(verification), ..released(source, hook) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_operator_can_move_an_arrival_before_its_receive_time() {
        for now_ms in [0, 9_000_000, 9_001_000, 2 * DAY_MS] {
            let arrivals =
                [0, 900_000].map(|error_ms| Arrival::of_quarantined(9_000_000, now_ms, error_ms));
            assert_eq!(arrivals.map(|it| it.unix_s - it.margin_s.cast_signed()), [9_000, 8_100]);
        }
    }
}
