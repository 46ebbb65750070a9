//! The turn of the log floor.

use std::path::Path;

use super::turn::{Load, Measured, Start};
use crate::bench::clients::on_this_thread;
use crate::bench::floor::LogFloor;
use crate::bench::queue::sink::Sink;
use crate::harness::drill::CannotInject;

/// With `full`, the floor also delivers and archives.
pub(super) fn measure(full: bool, directory: &Path, load: &Load) -> Result<Measured, CannotInject> {
    let sink = Sink::bind()?;
    let floor = LogFloor::start(directory, full.then_some(sink.port))?;
    let figures = on_this_thread(async {
        sink.serve()?;
        let start = Start::now(&floor.process)?;
        let figures = load.drive(floor.port, Some(&floor.process)).await?;
        if !full {
            return Ok(figures);
        }
        let acked = load.requests.acked();
        sink.wait_for(acked).await?;
        start.until_now(&floor.process, acked, figures)
    })?;
    let settings = "one fdatasync per group, no database".to_owned();
    Ok(Measured { figures, settings, samples: Vec::new() })
}
