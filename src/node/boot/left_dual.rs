//! Reports a store that was used in dual mode, when the node runs in another one.
//!
//! Its intake rows are kept. The next boot in dual mode continues from them, and so publishes the hooks that were accepted
//! meanwhile and are still stored.

use ankusa_actors::intake::read_meta;
use ankusa_actors::node::Node;
use tracing::{info, warn};

pub(super) fn report(node: &Node, was_restored: bool) {
    let addresses = node.addresses();
    let Ok(meta) = read_meta(&addresses.store) else { return };
    if addresses.ledger.intake().is_some() {
        return;
    }
    let Some(node_id) = meta.node else { return };

    if was_restored {
        warn!(
            node_id,
            "the restored store has been used with wal.type dual, and the intake log was NOT replayed. If the lost node \
             ran in dual mode, restart with wal.type dual to recover the hooks that it acked after its last backup"
        );
    } else {
        info!(
            node_id,
            "the store has been used with wal.type dual; new hooks are not written to the intake log"
        );
    }
}
