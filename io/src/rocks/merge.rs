//! The merge operator of the `counters` column family: adapts the model's fold to RocksDB's interface.

use ankusa_actors::model::counters::{self, Folded, OPERATOR_NAME};
use rocksdb::{MergeOperands, Options};
use tracing::warn;

/// Installs the operator. RocksDB stores its name, which must match that of the Elixir implementation of Ankusa.
pub(super) fn install(options: &mut Options) {
    options.set_merge_operator(OPERATOR_NAME, full, partial);
}

/// Never returns `None`, because a failed merge makes its key unreadable.
fn full(key: &[u8], existing: Option<&[u8]>, operands: &MergeOperands) -> Option<Vec<u8>> {
    Some(log_unreadable(key, counters::fold(existing, operands)))
}

fn partial(key: &[u8], _existing: Option<&[u8]>, operands: &MergeOperands) -> Option<Vec<u8>> {
    Some(log_unreadable(key, counters::fold_operands(operands)))
}

fn log_unreadable(key: &[u8], Folded { bytes, unreadable }: Folded) -> Vec<u8> {
    if unreadable > 0 {
        warn!(?key, unreadable, "corrupt counter value; treating it as 0");
    }
    bytes
}
