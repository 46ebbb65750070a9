//! The operations on the node and its store.
