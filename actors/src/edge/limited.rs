//! Ingest's use of the rate limits and of the quarantine.

use std::net::IpAddr;

use bytes::Bytes;

use super::admit::Admitted;
use super::answer::Answer;
use super::ingest::{AckPath, Decision, Ingest};
use super::limits::Sender;
use super::quarantine_handle::{PenRefusal, Promise};
use super::request_head::RequestHead;
use crate::model::batch::Batch;
use crate::model::client_ip::client_ip;
use crate::model::envelope::{Envelope, VerificationTerm};
use crate::model::ids::DEFAULT_TENANT;
use crate::model::quarantine::RequestFacts;
use crate::model::source::OnVerifyFailure;
use crate::model::verify::Reason;
use crate::ports::{Event, IngestOutcome, Lane};
use crate::queue::CommitAnswer;
use crate::queue::dual::IntakeHandle;
use crate::sources::Source;
use crate::store::StoreHandle;

/// The admission of a hook that failed verification, and will be quarantined or flagged.
pub(super) struct Unverified {
    pub(super) reason: Reason,
    /// The token in its source's bucket. Dropping it releases the token.
    token: Promise,
}

impl Unverified {
    /// Consumes the token of a flagged hook that has been accepted. Returns the reason that it failed verification.
    pub(super) fn consume_token(self) -> Reason {
        self.token.keep();
        self.reason
    }
}

/// The part of a quarantined hook's commit that follows its fsync in dual mode.
struct LogHalf<'a> {
    intake: &'a IntakeHandle,
    store: &'a StoreHandle,
    /// The hook's stored form; `None` if it bypasses the log.
    value: Option<Bytes>,
}

impl Ingest {
    /// Charges a verified hook to every limit that applies to it.
    pub(super) fn charge(
        &self,
        source: &Source,
        tenant_id: Option<&str>,
        head: &RequestHead,
        bytes: usize,
    ) -> Result<(), Decision> {
        let tenant = tenant_id.unwrap_or(DEFAULT_TENANT);
        let client = if self.limits.limits_clients() { self.client(head) } else { None };
        let sender = Sender { tenant, source_id: &source.id, source: source.rate_limit, client };
        self.limits.charge(sender, bytes).map_err(|retry_after_s| {
            self.events.emit(&Event::RateLimited { tenant_id: tenant });
            Decision::new(IngestOutcome::RateLimited, Answer::rate_limited(retry_after_s))
        })
    }

    /// Returns the client's address. If a trusted proxy's header cannot be parsed, the peer is charged.
    pub(super) fn client(&self, head: &RequestHead) -> Option<IpAddr> {
        let remote = head.remote?;

        // Proxies append to the header, so its last line is that of the nearest proxy.
        let mut client = remote.to_canonical();
        for (name, value) in head.headers.iter().rev() {
            if name.eq_ignore_ascii_case(b"x-forwarded-for") {
                match client_ip(client, &[value], &self.config.trusted_proxies) {
                    Ok(forwarded) => client = forwarded,
                    Err(_) => return Some(remote),
                }
            }
        }
        Some(client)
    }

    /// Handles a hook that failed verification: rejects it, or reserves a token in its source's bucket of quarantined and
    /// flagged hooks. It is not charged to any other rate limit.
    pub(super) fn admit_unverified(
        &self,
        source: &Source,
        reason: Reason,
        policy: OnVerifyFailure,
    ) -> Result<(VerificationTerm, Unverified), Decision> {
        let mut verification = source.verifier.verification(Err(reason));
        self.events.emit(&Event::VerifyFailed {
            source_id: &source.id,
            provider: verification.provider.as_deref().unwrap_or("none"),
            scheme: verification.scheme.as_deref().unwrap_or("none"),
        });

        match policy {
            OnVerifyFailure::Reject => {
                let answer = Answer::verification_failed(reason.as_term_text());
                return Err(Decision::new(IngestOutcome::Rejected, answer));
            }
            OnVerifyFailure::Quarantine => {}
            OnVerifyFailure::AcceptFlag => verification.flagged = true,
        }

        let token = self.quarantine.promise(&source.id).map_err(|retry_after_s| {
            let answer = Answer::quarantine_rate_limited(retry_after_s);
            Decision::new(IngestOutcome::QuarantineRateLimited, answer)
        })?;
        Ok((verification, Unverified { reason, token }))
    }

    /// Puts a hook into the quarantine and waits until it is durable. `path` becomes the one that the hook took.
    ///
    /// In dual mode its record is published only after its fsync. The quarantine may reject a hook up to that point, and no
    /// 503 may follow a record.
    pub(super) async fn quarantine_hook(
        &self,
        path: &mut AckPath<'_>,
        admitted: &Admitted,
        envelope: &Envelope,
        unverified: Unverified,
        needs_401: bool,
    ) -> Decision {
        let Unverified { reason, token } = unverified;

        // Check the intake log while nothing is stored, and a 503 is still true.
        let mut log_half = None;
        if let AckPath::StoreAndLog(intake, store) = *path {
            let value = self.quarantine.encode(envelope);
            let value = match intake.allowance().admit(value.len()) {
                Ok(true) => Some(value),
                Ok(false) => None,
                Err(refusal) => return self.refused(refusal),
            };
            log_half = Some(LogHalf { intake, store, value });
        }

        let facts = RequestFacts {
            is_plausible: admitted.traits.is_missing_if_refused(),
            is_acknowledged: !needs_401 && !admitted.source.answers.quarantines_with_401,
        };
        let queued = self.quarantine.submit(envelope, reason.as_str(), facts, token);
        let answer = match queued {
            Ok((waiting, deadline)) => waiting.answer(deadline).await,
            Err(PenRefusal::Full) => {
                return Decision::new(IngestOutcome::QuarantineFull, Answer::quarantine_full());
            }
            Err(PenRefusal::Unavailable(refusal)) => return self.refused(refusal),
        };
        match answer {
            // The quarantine does not deduplicate, so `Duplicate` never occurs.
            CommitAnswer::Committed(_) | CommitAnswer::Duplicate(_) => {}
            CommitAnswer::Refused(refusal) => return self.refused(refusal),
            CommitAnswer::Unknown => return Decision::unknown(),
        }

        // The hook is durable. Without its record, it gets an ack only if the local copy suffices.
        if let Some(LogHalf { intake, store, value }) = log_half
            && !intake.publish_quarantined(reason.as_str(), value).await
        {
            if !intake.accepts_local() {
                return Decision::unknown();
            }
            let mut batch = Batch::default();
            intake.note_unlogged(&[envelope.received_at_ms], &mut batch);
            // The hook is durable either way, and the store reports a failure.
            let _ = store.apply_synced(batch, Lane::Commit).await;
            *path = AckPath::Store;
        }
        Decision::new(IngestOutcome::Quarantined, Answer::quarantined(reason.as_term_text()))
    }
}
