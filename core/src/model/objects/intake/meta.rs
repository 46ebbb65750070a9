//! The rows of the `default` column family that relate a store to its intake log. Numbers are big-endian.

use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
pub use crate::model::keys::meta::{
    META_INTAKE_NODE, META_INTAKE_OFFSET, META_INTAKE_PARTITION, META_INTAKE_SEQ,
};
use crate::model::keys::{read_u64, u32_value, u64_value};

/// The points up to which the store and the log are known to agree. A lower value is always safe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IntakeMarks {
    /// Every record of this node at or below this log position has been durable in the store. Recovery replays the
    /// positions above it, or the entire partition if it is `None`.
    pub offset: Option<u64>,
    /// Every seq at or below this one is confirmed in the log or has no record. Recovery republishes the hooks above it.
    pub watermark: Seq,
}

impl IntakeMarks {
    /// The first position that a recovery replays.
    pub fn next(self) -> u64 {
        self.offset.map_or(0, |offset| offset.saturating_add(1))
    }

    pub fn write(self, batch: &mut Batch) {
        match self.offset {
            Some(offset) => batch.put(Cf::Default, META_INTAKE_OFFSET, &u64_value(offset)),
            None => batch.delete(Cf::Default, META_INTAKE_OFFSET),
        }
        batch.put(Cf::Default, META_INTAKE_SEQ, &u64_value(self.watermark.0));
    }
}

/// The four rows. A store that was never in dual mode has the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntakeMeta {
    pub node: Option<String>,
    pub partition: Option<u32>,
    pub marks: IntakeMarks,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("bad_intake_row: the store's row {} is malformed", .0.escape_ascii())]
pub struct BadIntakeRow(pub &'static [u8]);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "intake_node_mismatch: this store belongs to node {stamped:?}, but intake.node_id is {configured:?}. \
     Set intake.node_id to {stamped:?}, or start on an empty volume with another storage.key_prefix"
)]
pub struct NodeMismatch {
    pub stamped: String,
    pub configured: String,
}

impl IntakeMeta {
    /// The keys, in the order that [`Self::decode`] expects their values.
    pub const KEYS: [&'static [u8]; 4] =
        [META_INTAKE_NODE, META_INTAKE_PARTITION, META_INTAKE_OFFSET, META_INTAKE_SEQ];

    /// # Errors
    /// A row is malformed. It is never treated as absent.
    pub fn decode(values: [Option<&[u8]>; 4]) -> Result<Self, BadIntakeRow> {
        fn row<T>(
            key: &'static [u8],
            value: Option<&[u8]>,
            read: impl Fn(&[u8]) -> Option<T>,
        ) -> Result<Option<T>, BadIntakeRow> {
            value.map(|value| read(value).ok_or(BadIntakeRow(key))).transpose()
        }

        let [node, partition, offset, watermark] = values;
        let read_text = |value: &[u8]| String::from_utf8(value.to_vec()).ok();
        let read_u32 = |value: &[u8]| value.try_into().ok().map(u32::from_be_bytes);
        Ok(Self {
            node: row(META_INTAKE_NODE, node, read_text)?,
            partition: row(META_INTAKE_PARTITION, partition, read_u32)?,
            marks: IntakeMarks {
                offset: row(META_INTAKE_OFFSET, offset, read_u64)?,
                watermark: Seq(row(META_INTAKE_SEQ, watermark, read_u64)?.unwrap_or(0)),
            },
        })
    }

    /// Writes the node id and the partition.
    pub fn stamp(node: &str, partition: u32, batch: &mut Batch) {
        batch.put(Cf::Default, META_INTAKE_NODE, node.as_bytes());
        batch.put(Cf::Default, META_INTAKE_PARTITION, &u32_value(partition));
    }

    /// # Errors
    /// The store is stamped with another node id.
    pub fn check_node(&self, configured: &str) -> Result<(), NodeMismatch> {
        match &self.node {
            Some(stamped) if stamped != configured => {
                Err(NodeMismatch { stamped: stamped.clone(), configured: configured.to_owned() })
            }
            Some(_) | None => Ok(()),
        }
    }
}
