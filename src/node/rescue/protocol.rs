//! The messages between a node and the child that runs one turn. Both are the same binary, so the protocol has no version.
//!
//! | Stream | Lines of JSON |
//! | --- | --- |
//! | Standard input | A [`RescueRequest`], and then each change of the [`Orders`]. Its end kills the child |
//! | Standard output | An empty line after progress, and then the result |
//! | Standard error | The log |

use std::time::Duration;

use ankusa_actors::drain::DrainScope;
use ankusa_actors::model::fleet::Outcome;
use ankusa_actors::rescue::Orders;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct RescueRequest {
    /// The text of the node's active configuration. The file may have been edited since.
    pub(crate) config: String,
    /// The node's `node.data_dir`, which the text may give relative to its file.
    pub(crate) data_dir: std::path::PathBuf,
    pub(crate) task: RescueTask,
    pub(crate) orders: Orders,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RescueTask {
    pub(crate) node: String,
    pub(crate) prefix: String,
    pub(crate) after: Option<Outcome>,
    pub(crate) patience: Option<Duration>,
    pub(crate) scope: DrainScope,
    /// The rescuer's key prefix, if it archives. An operator's run writes no segment.
    pub(crate) archive_prefix: Option<String>,
    pub(crate) is_archive_only: bool,
    /// The free space that the local node needs.
    pub(crate) floor_bytes: u64,
}
