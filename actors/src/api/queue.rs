//! The operations on the queue.
