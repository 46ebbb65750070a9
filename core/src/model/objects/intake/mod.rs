//! The stored formats of the intake log (`wal.type: dual`): its records, their objects in a bucket, and the store's meta rows.

mod identity;
mod meta;
mod object;
mod record;
mod state;
mod unlogged;

pub use identity::LogIdentity;
pub use meta::{
    BadIntakeRow, IntakeMarks, IntakeMeta, META_INTAKE_NODE, META_INTAKE_OFFSET,
    META_INTAKE_PARTITION, META_INTAKE_SEQ, NodeMismatch,
};
pub use object::{BadObject, LogObject, decode_floor, decode_log_id, encode_floor};
pub use record::Content;
pub use record::{
    BadRecord, FIRST_INCARNATION, LogRecord, Producer, QuarantinedRecord, RECORD_OVERHEAD_BYTES,
    Record,
};
pub use state::{LogState, META_INTAKE_LOG, META_INTAKE_WRITER, write_writer};
pub use unlogged::Unlogged;
