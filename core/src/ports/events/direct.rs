//! Events of direct mode.

#[derive(Clone, Copy, Debug)]
pub enum DirectEvent {
    /// A hook got 503.
    Failed(DirectFailure),
    /// A hook got 503 although a sink confirmed it, so the provider's retry is a duplicate for that sink.
    Partial,
}

/// The reason that a hook got 503: the `reason` label of `ankusa_direct_failures_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DirectFailure {
    MaxInflight,
    MaxInflightBytes,
    SinkConcurrency,
    BreakerOpen,
    TenantErasing,
    /// The claim stores did not accept a large body.
    CheckIn,
    /// A sink did not confirm the hook.
    Sink,
    /// The actor is restarting.
    NotRunning,
    /// A sink's filter could not decide the hook.
    Filter,
}

impl DirectFailure {
    pub const ALL: [Self; 9] = [
        Self::MaxInflight,
        Self::MaxInflightBytes,
        Self::SinkConcurrency,
        Self::BreakerOpen,
        Self::TenantErasing,
        Self::CheckIn,
        Self::Sink,
        Self::NotRunning,
        Self::Filter,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Filter => "filter",
            Self::MaxInflight => "max_inflight",
            Self::MaxInflightBytes => "max_inflight_bytes",
            Self::SinkConcurrency => "sink_concurrency",
            Self::BreakerOpen => "breaker_open",
            Self::TenantErasing => "tenant_erasing",
            Self::CheckIn => "check_in",
            Self::Sink => "sink",
            Self::NotRunning => "not_running",
        }
    }
}
