//! Dual mode (`wal.type: dual`): a hook is acked once it is durable in the store and replicated in the intake log.

mod settings;
mod stored;

pub use settings::{IntakeSettings, IntakeSetup};
pub use stored::{read_meta, read_producer};
