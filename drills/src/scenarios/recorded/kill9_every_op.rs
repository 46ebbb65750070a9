//! Simulates SIGKILL at every disk operation. The page cache outlives the process, so all earlier writes survive.
//!
//! Random kills (`kill9`) almost never fall between two related writes, or between a delete and the send that should have
//! preceded it. This drill checks every such point. See [`crate::harness::recorded`] for how the run is recorded and
//! checked.

use ankusa_drills_replay::Policy;

use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::recorded::ImageDrill;

/// The drill.
const DRILL: ImageDrill =
    ImageDrill { name: "kill9_every_op", policies: &[Policy::KeepAll], draws: 1 };

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    DRILL.run(options)
}
