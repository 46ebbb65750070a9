//! The commands that open a store without running a node. Each [opens](crate::node::open) it for its purpose, and reuses steps of
//! the [boot](crate::node::boot).
//!
//! | Module | Command |
//! | --- | --- |
//! | [`drain`] | `ankusa drain` delivers the backlog of a store or of a backup |
//! | [`rescue`] | `ankusa drain --node` delivers the backlog of another node, for an operator or as the child of a node |
//! | [`recovery`] | `ankusa recover` replays the intake log into a store |
//! | [`rehearsal`] | `ankusa backup rehearse` boots a copy of a backup |
//! | [`stored_settings`] | `ankusa migrate` checks the stored sources and rate limits |

pub(crate) mod drain;
mod error;
pub(crate) mod recovery;
pub(crate) mod rehearsal;
pub(crate) mod rescue;
pub(crate) mod stored_settings;

use tokio::runtime::Handle;

pub(crate) use self::error::CommandError;
use crate::host::HostCpu;

/// An offline command has only one runtime.
fn cpu() -> HostCpu {
    HostCpu { main: Handle::current(), dispatch: None }
}
