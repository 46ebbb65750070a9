//! Simulates a power cut at every operation, with out-of-order writeback: any subset of a file's unsynced 4 KiB pages may
//! have reached the disk.
//!
//! The WAL can therefore have a corrupt region followed by valid records. That resembles bit rot, but nothing after the
//! region was synced. Such an image is checked up to the corruption, and every acked hook must precede it. A real node is
//! started on some of the images, and must reach the same conclusion and boot without intervention.
//!
//! See [`crate::harness::recorded`] for how the run is recorded and checked.

use ankusa_drills_replay::Policy;

use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::recorded::ImageDrill;

/// The drill.
const DRILL: ImageDrill =
    ImageDrill { name: "cut_reorder", policies: &[Policy::PageReorder], draws: 3 };

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    DRILL.run(options)
}
