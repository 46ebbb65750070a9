//! The stored formats of the intake log (`wal.type: dual`): its records, and the store's four meta rows.

mod identity;
mod meta;
mod record;

pub use identity::LogIdentity;
pub use meta::{
    BadIntakeRow, IntakeMarks, IntakeMeta, META_INTAKE_NODE, META_INTAKE_OFFSET,
    META_INTAKE_PARTITION, META_INTAKE_SEQ, NodeMismatch,
};
pub use record::{
    BadRecord, FIRST_INCARNATION, LogRecord, Producer, RECORD_OVERHEAD_BYTES, Record,
};
