//! The worker or the program of `ankusa listen`, and the signer of `--as-provider`.
//!
//! The node sends the source's scheme with each hook that it has verified, and never a secret. So the worker can have
//! another secret than the provider.

use std::sync::Arc;

use ankusa_actors::model::forward::NAMES_HEADER;
use ankusa_actors::model::sink_spec::HttpSinkSpec;
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::ports::pulled::{NAMES_ATTRIBUTE, SIGNING_ATTRIBUTE};
use ankusa_actors::ports::{Attempted, Delivery, Outcome};

use super::args::in_terms_of_options;
use super::client::Message;
use super::program::Program;
use crate::sinks::HttpSink;
use crate::sinks::as_provider::check_conflicts;

pub(super) enum Handler {
    Worker(Box<WorkerClient>),
    Program(Program),
}

/// The reason that a hook got no attempt.
pub(super) enum NotAttempted {
    /// No connection could be opened.
    Unreachable(String),
    /// `--as-provider` cannot sign.
    Unsignable(String),
    Stopped,
}

impl Handler {
    /// Makes one attempt for the delivery in `message`.
    pub(super) async fn attempt(
        &self,
        message: &Message,
        delivery: &mut Delivery,
    ) -> Result<Attempted, NotAttempted> {
        match self {
            Self::Worker(worker) => worker.attempt(message, delivery).await,
            Self::Program(program) => Ok(program.run(delivery).await),
        }
    }
}

pub(super) struct WorkerClient {
    pub(super) sink: HttpSink,
    pub(super) spec: HttpSinkSpec,
    /// Set with `--as-provider`.
    pub(super) provider_secret: Option<String>,
}

impl WorkerClient {
    async fn attempt(
        &self,
        message: &Message,
        delivery: &mut Delivery,
    ) -> Result<Attempted, NotAttempted> {
        let signer = self.signer(message, delivery).map_err(NotAttempted::Unsignable)?;
        let (attempted, is_reached) = self.sink.attempt_and_reach(delivery, signer.as_ref()).await;

        match attempted.outcome {
            Outcome::Retry(reason) | Outcome::Permanent(reason) if !is_reached => {
                Err(NotAttempted::Unreachable(reason))
            }
            Outcome::Ok
            | Outcome::Permanent(_)
            | Outcome::RetryAfter { .. }
            | Outcome::Deferred { .. }
            | Outcome::Retry(_) => Ok(attempted),
        }
    }

    /// Returns the signer for the delivery in `message`, or `None` if it is not signed as the provider. Also restores
    /// the parts of the hook that the provider's request is built from.
    ///
    /// # Errors
    /// No hook of this source can be signed.
    fn signer(
        &self,
        message: &Message,
        delivery: &mut Delivery,
    ) -> Result<Option<Resigner>, String> {
        let Some(secret) = &self.provider_secret else { return Ok(None) };
        let text = message.attributes.get(SIGNING_ATTRIBUTE);
        let text = text.ok_or("the node does not send the source's scheme; upgrade the node")?;

        let hook = Arc::make_mut(&mut delivery.envelope);
        if let Some(names) = message.attributes.get(NAMES_ATTRIBUTE) {
            hook.headers.push((NAMES_HEADER.into(), names.clone().into()));
        }

        let signer = Resigner::from_instructions(text, secret, hook)?;
        if let Some(signer) = &signer {
            check_conflicts(&self.spec, signer).map_err(|error| in_terms_of_options(&error))?;
        }
        Ok(signer)
    }
}
