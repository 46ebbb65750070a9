//! The node's actors, in one supervision tree.
//!
//! ```text
//! node                          one_for_one
//! |-- core                      rest_for_one
//! |   |-- Store
//! |   |-- queue                 one_for_all
//! |   |   |-- Syncer
//! |   |   `-- Writer
//! |   `-- services              one_for_one
//! |       |-- Backup
//! |       |-- Compactor
//! |       |-- Dispatch
//! |       |-- DlqReaper
//! |       `-- DedupeSweeper
//! `-- front                     one_for_one: the batchers and the listeners
//! ```
//!
//! Children start from top to bottom and stop in reverse. After a crash, one_for_one restarts the crashed child, rest_for_one also
//! restarts the later children, and one_for_all restarts all children. A supervisor with too many restarts fails, and its own
//! supervisor treats that as a crash. `services` and `front` back off instead. If `node` fails, the process exits.
//!
//! The diagram has the seven main actors and Dispatch. Each documents its state, its messages and its restart:
//!
//! * [`Store`](store::Store) opens, closes and reopens the database.
//! * [`Syncer`](queue::syncer::Syncer) fsyncs the WAL, and then sends the acks.
//! * [`Writer`](queue::writer::Writer) assigns seqs, and writes each group of hooks atomically.
//! * [`Backup`](backup::actor::Backup) uploads checkpoints of the store.
//! * [`Compactor`](archive::compactor::Compactor) writes hooks to the archive.
//! * [`Dispatch`](dispatch::Dispatch) delivers hooks to their sinks.
//! * [`DlqReaper`](upkeep::dlq_reaper::DlqReaper) evicts archived dead letters.
//! * [`DedupeSweeper`](upkeep::dedupe_sweeper::DedupeSweeper) finds expired dedupe keys, which the Writer deletes.
//!
//! [`tree`] builds the complete tree, with the children that the roles and the configuration select, and
//! `docs/internals/architecture.md` lists them all. To follow a hook, start at [`HookReceiver::receive`](edge::HookReceiver::receive).
//!
//! The actors are built on the [`model`] and the [`ports`]. Nothing in this package reads a clock, draws a random number, or opens a
//! file or a socket except through the ports. The entire tree can therefore run on virtual time against an in-memory disk that can
//! lose power.

pub mod admin;
pub mod api;
pub mod archive;
pub mod audit;
pub mod backup;
pub mod bulk;
mod canary;
pub mod catch_up;
pub mod claim_check;
pub mod direct;
pub mod dispatch;
pub mod drain;
pub mod edge;
pub mod erase;
pub mod fleet;
mod handles;
pub mod health;
pub mod history;
pub mod intake;
mod last_error;
pub mod lifecycle;
pub mod lifetimes;
pub mod migrate;
pub mod monitor;
pub mod node;
pub mod notify;
mod peers;
pub mod presence;
pub mod purpose;
pub mod queue;
pub mod replay;
pub mod rescue;
mod restore;
pub mod secret_ids;
mod settings;
pub mod sources;
pub mod spans;
pub mod steady;
pub mod store;
pub mod supervision;
mod survivors;
mod sync;
mod tallies;
pub mod tree;
pub mod upkeep;

pub use ankusa_core::{model, ports};
