//! Parts that the drills share. [`stage`] combines a [`node`] process, its clients ([`load`]), its sink ([`worker`]) and
//! their [`journal`], and runs the checker. [`drill`] defines a drill's options and report.

pub mod archive;
pub mod backup;
mod cannot_inject;
pub mod claims;
pub(crate) mod consumers;
pub mod control;
pub mod drill;
pub(crate) mod evidence;
mod filters;
pub(crate) mod github;
pub mod http;
pub mod journal;
pub mod load;
pub mod mixed;
pub mod node;
mod plan;
pub mod ports;
pub mod reader;
pub mod recorded;
pub mod repeats;
pub mod replays;
pub mod scratch;
pub mod seaweedfs;
pub mod series;
pub(crate) mod sqs;
pub mod stage;
pub mod timings;
pub mod usage;
pub mod watch;
pub mod worker;
