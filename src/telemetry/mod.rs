//! Logging, Prometheus metrics and OpenTelemetry traces.

pub mod logs;
pub mod metrics;
mod rejections;
pub mod tail;
pub(crate) mod trace;
