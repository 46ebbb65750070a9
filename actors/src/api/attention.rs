//! The operations on what needs attention, and on the peers.
