//! `POST /v1/hooks/{id}/redeliver?known_deliveries=N`: copies a hook, unless it has a delivery that the caller has not seen.
//!
//! A browser repeats a request whose response was lost, and a page can be older than another operator's resend. The Replayer
//! runs the check and the commit in one message, so each request sees the copy of the one before, even if its client has left.

use ractor::RpcReplyPort;

use super::copy::{CopyError, CopyRequest, CopySender};
use crate::archive::FoundHook;
use crate::audit::AuditHandle;
use crate::replay::{ReplayError, ReplayerArgs};

/// The hook as the caller has seen it.
pub(crate) struct KnownDeliveries {
    pub(crate) hook: FoundHook,
    pub(crate) count: usize,
}

/// The result of a check that could read the hook's deliveries.
pub(crate) enum CheckedCopy {
    AlreadyResent,
    Attempted(Result<u64, CopyError>),
}

pub(crate) struct CheckedRedelivery {
    pub(in crate::replay) known: KnownDeliveries,
    pub(in crate::replay) copy: CopyRequest,
    pub(in crate::replay) audit: AuditHandle,
    pub(in crate::replay) reply: RpcReplyPort<Result<CheckedCopy, ReplayError>>,
}

impl CheckedRedelivery {
    pub(in crate::replay) async fn run(self, args: &ReplayerArgs) {
        let Self { known, copy, audit, reply } = self;

        // The caller has stopped waiting, so the copy would arrive after an error response.
        if reply.is_closed() {
            return;
        }

        let result = match args.search.exceeds_deliveries(&known.hook, known.count).await {
            Ok(true) => Ok(CheckedCopy::AlreadyResent),
            Ok(false) => {
                let sent = CopySender::of_replayer(args, Some(&audit)).send(copy).await;
                Ok(CheckedCopy::Attempted(sent))
            }
            Err(error) => Err(ReplayError::Unavailable(error.cause)),
        };
        drop(reply.send(result));
    }
}
