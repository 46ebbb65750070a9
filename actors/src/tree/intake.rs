//! The child that publishes to the intake log in dual mode.

use std::time::Duration;

use super::Tree;
use crate::intake::actor::{Intake, IntakeArgs};
use crate::supervision::{ChildSpec, Shutdown};

/// Added to `intake.publish_timeout_ms`, for the last write of the marks.
const STOP_MARGIN: Duration = Duration::from_secs(2);

impl Tree {
    pub(super) fn intake(&self) -> Option<ChildSpec> {
        let handle = self.handles.ledger.intake()?;
        let args = IntakeArgs { store: self.handles.store.clone(), handle: handle.clone() };
        let stop = Shutdown::Stop(handle.settings().publish_timeout + STOP_MARGIN);
        Some(ChildSpec::new("intake", stop, handle.slot(), move || (Intake, args.clone())))
    }
}
