//! Sends the entries of the attention list to people, and a heartbeat to a service that notices when it stops.
//!
//! There is no queue, because the messages matter most while the store is down. The actor compares the current entries with
//! what each URL has confirmed, and sends the difference.
//!
//! | Module | Subject |
//! | --- | --- |
//! | `entries` | When an entry begins and ends, and which message is due |
//! | `problems` | Whether an open entry has a further problem |
//! | `record` | The file that keeps those decisions across a restart |
//! | `recipient` | The retries and the rate limit of one URL |
//! | `message`, `plain_text` | The body of a message |
//! | `public_url` | The check that providers can reach the node |
//!
//! Invariants:
//!
//! 1. A change of an entry is in the record before its message is sent, and a confirmation only afterwards. A crash therefore
//!    repeats at most one message for each URL, and loses none. If the record cannot be written, the message is sent anyway.
//! 2. Only complete readings end an entry, because a fact that cannot be read may be the one that raised it.
//! 3. No URL waits for another, and no message waits for one that its URL keeps rejecting.
//! 4. No log line, item or stored byte contains a part of a service's URL.

mod actor;
mod entries;
mod message;
mod periods;
mod plain_text;
mod problems;
mod public_url;
mod recipient;
mod record;
mod setup;
#[cfg(test)]
mod tests;

pub use self::actor::NotifierArgs;
pub use self::public_url::PublicUrl;
pub use self::record::{NotifyRecord, RecordFile};
pub use self::setup::{NotifyEndpoint, NotifyFailure, NotifySetup, NotifyTarget};
