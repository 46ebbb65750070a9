//! Sends hooks again, one at a time or as a job. This is the only place that decides what that means for a hook.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `decision` | The action for each sink of one hook. No I/O |
//! | `request` | The parts of that decision that need the hook's request |
//! | `sender` | Carries out those actions |
//! | `copy` | Commits copies with their audit rows. `/redeliver` uses it without a decision |
//! | `single` | The request for one hook |
//! | `checked` | A redelivery with `known_deliveries` |
//! | `matches` | Selects the hooks of a job |
//! | `skipped` | The decisions of a job for skipped deliveries |
//! | `job` | The step of a job: selects, decides, sends and counts |
//! | `counts` | Counts the decisions |
//! | `plan` | The dry run of a job: the same without the sending |
//!
//! Invariants:
//!
//! 1. A resend sends a sink no copy while that sink has a waiting delivery or a dead letter of the hook.
//! 2. The Replayer runs one step or request at a time, and a step has each hook once. So each resend of a hook sees the
//!    deliveries of the one before.

mod checked;
mod copy;
mod counts;
mod decision;
mod job;
mod matches;
mod plan;
mod request;
mod sender;
mod single;
mod skipped;

pub(crate) use checked::{CheckedCopy, KnownDeliveries};
pub(crate) use copy::{CopyError, CopyRequest, CopySender};
pub(crate) use counts::take_retried;
pub(super) use job::ResendJob;
pub(crate) use matches::ResendInputs;
pub(crate) use plan::plan_resend;
pub(super) use single::resend_hook;
pub(crate) use {checked::CheckedRedelivery, single::HookResend};
pub use {
    counts::StillWaiting,
    plan::ResendPlan,
    single::{ResendOptions, ResendReport, SinkAction, SinkResult},
};
