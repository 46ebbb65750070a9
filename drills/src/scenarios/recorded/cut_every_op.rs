//! Simulates a power cut at every disk operation. Unsynced data is dropped, kept, torn at a sector boundary, or zeroed.
//!
//! See [`crate::harness::recorded`] for how the run is recorded and checked. `cut_reorder` covers out-of-order writeback.

use ankusa_drills_replay::Policy;

use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::recorded::ImageDrill;

/// The drill.
const DRILL: ImageDrill = ImageDrill {
    name: "cut_every_op",
    policies: &[Policy::DropUnsynced, Policy::KeepAll, Policy::Torn512, Policy::ZeroTail],
    draws: 1,
};

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    DRILL.run(options)
}
