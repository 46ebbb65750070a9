//! Sends hooks again, one at a time or as a job. This is the only place that decides what that means for a hook.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `decision` | The action for each sink of one hook. No I/O |
//! | `sender` | Carries out those actions |
//! | `single` | The request for one hook |
//! | `matches` | Finds the hooks of a job |
//! | `skipped` | The decisions of a job for skipped deliveries |
//! | `job` | The step of a job |
//! | `plan` | Counts what a job would do |
//!
//! Invariants:
//!
//! 1. A sink gets no copy while it has a waiting delivery or a dead letter of the hook.
//! 2. The Replayer decides and acts for one hook at a time, so each resend sees the deliveries of the one before.

mod decision;
mod job;
mod matches;
mod plan;
mod sender;
mod single;
mod skipped;

pub(crate) use job::RETRIED;
pub(super) use job::ResendJob;
pub(crate) use plan::plan_resend;
pub(super) use single::resend_hook;
#[doc(hidden)]
pub use {
    plan::ResendPlan,
    single::{HookResend, ResendOptions, ResendReport, SinkResult},
};
