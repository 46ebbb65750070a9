//! The operations on deliveries and sinks.
