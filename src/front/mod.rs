//! The node's listeners: [`ingest`] receives hooks, [`api`] serves operators, `claims` serves claims to
//! consumers, `pull` serves their queues, `console` serves the web console, and all use the [`http`] transport.

pub mod api;
pub(crate) mod claims;
mod console;
pub mod gauges;
pub mod pull;
pub(crate) mod starting;

use ankusa_io::front::inherited::close_socket;
pub use ankusa_io::front::{http, ingest, inherited};
use ankusa_io::front::{json, ready, unavailable};
