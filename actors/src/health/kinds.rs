//! The kinds of item. Their names are a stable interface, and their order is the order within a severity.

/// The way in which the findings of one kind become items.
#[derive(Clone, Copy, Debug)]
pub(super) enum Grouping {
    /// An item for each of the first few, with its own title.
    Own,
    /// The same, with the title "Source X is …".
    Sources(&'static str),
    /// One item per severity: "N sinks are …".
    Sinks(&'static str),
    /// One item: "N …", with this noun and the remedy.
    Hooks(&'static str, &'static str),
}

macro_rules! kinds {
    ($($variant:ident $name:literal, $scope:literal, $view:literal, $grouping:expr;)*) => {
        /// The kind of a finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Kind {
            $($variant),*
        }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),* }
            }

            /// The scope that a token needs to see it.
            pub const fn scope(self) -> &'static str {
                match self { $(Self::$variant => concat!($scope, ":read")),* }
            }

            /// The console's view that has more. It may be empty.
            pub(super) const fn view(self) -> &'static str {
                match self { $(Self::$variant => $view),* }
            }

            pub(super) const fn grouping(self) -> Grouping {
                use Grouping::{Hooks, Own, Sinks, Sources};
                match self { $(Self::$variant => $grouping),* }
            }
        }
    };
}

// The columns: name, scope, view, grouping.
kinds! {
    StoreNotCurrent "store_not_current", "node", "backups", Own;
    NotReady "not_ready", "node", "", Own;
    ActorDown "actor_down", "node", "tree", Own;
    ActorRestarted "actor_restarted", "node", "tree", Own;
    HealthUnknown "health_unknown", "node", "", Own;
    CommitsStuck "commits_stuck", "node", "", Own;
    ReloadFailed "reload_failed", "node", "", Own;
    SocketUnused "socket_unused", "node", "", Own;
    ClockAhead "clock_ahead", "node", "", Own;
    DiskLow "disk_low", "node", "", Own;
    ProxyHeadersRejected "proxy_headers_rejected", "node", "", Own;
    ConnectionsFailing "connections_failing", "node", "", Own;
    StoreCorrupt "store_corrupt", "node", "", Own;
    IntakeGap "intake_gap", "node", "", Own;
    IntakeRetention "intake_retention", "node", "backups", Own;
    HooksOnlyLocal "hooks_only_local", "node", "backups", Own;
    IntakeTrimFailing "intake_trim_failing", "node", "backups", Own;
    IntakeStuck "intake_stuck", "node", "", Own;
    SourceUnreadable "source_unreadable", "sinks", "", Sources("unreadable");
    SourceMisconfigured "source_misconfigured", "sinks", "", Sources("misconfigured");
    SourceStoreDown "source_store_down", "node", "", Own;
    KeysFailing "keys_failing", "sinks", "sources", Sources("failing to fetch public keys");
    SnsUnsubscribed "sns_unsubscribed", "sinks", "sources", Sources("unsubscribed from an SNS topic");
    PathRejecting "path_rejecting", "sinks", "", Own;
    SourceAcceptingNone "source_accepting_none", "sinks", "sources", Sources("accepting no hooks");
    SourceRejecting "source_rejecting", "sinks", "sources", Sources("rejecting hooks");
    SourceSilent "source_silent", "sinks", "sources", Sources("silent");
    SourceMatchingNone "source_matching_none", "sinks", "sources", Sources("delivering no hooks");
    SourceUnfiltered "source_unfiltered", "sinks", "sources", Sources("unable to evaluate its filters");
    SinksLate "sinks_late", "sinks", "sources", Sinks("late");
    SinksStalled "sinks_stalled", "sinks", "sources", Sinks("making no progress");
    SinksUnknown "sinks_unknown", "sinks", "sources", Sinks("in an unknown state");
    SinksFailing "sinks_failing", "sinks", "sources", Sinks("failing");
    SinksPaused "sinks_paused", "sinks", "sources", Sinks("paused");
    SinksUnpolled "sinks_unpolled", "sinks", "sources", Sinks("waiting for a consumer");
    SinksUnselected "sinks_unselected", "sinks", "sources", Sinks("not being selected");
    SinksMisfiltered "sinks_misfiltered", "sinks", "sources", Sinks("filtered by a test that does not fit the hooks");
    CheckInFailing "check_in_failing", "node", "", Own;
    CatchUpDenied "catch_up_denied", "sinks", "sources", Sources("denied access to GitHub");
    CatchUpFailing "catch_up_failing", "sinks", "sources", Sources("failing to catch up");
    CatchUpLate "catch_up_late", "sinks", "sources", Sources("behind with catch-up");
    CatchUpMissing "catch_up_missing", "sinks", "sources", Sources("not receiving hooks that GitHub sent");
    CatchUpAbandoned "catch_up_abandoned", "sinks", "sources", Sources("missing hooks");
    CatchUpGap "catch_up_gap", "sinks", "sources", Sources("possibly missing hooks");
    CatchUpOtherWebhook "catch_up_other_webhook", "sinks", "sources", Sources("polling the wrong webhook");
    LifecycleLate "lifecycle_late", "node", "", Own;
    LifecycleDropped "lifecycle_dropped", "node", "", Own;
    EraseLate "erase_late", "node", "", Own;
    ArchiveLate "archive_late", "archive", "", Own;
    ArchiveMissing "archive_missing", "archive", "", Own;
    ArchiveFailing "archive_failing", "archive", "", Own;
    BackupFailing "backup_failing", "backup", "backups", Own;
    BackupStale "backup_stale", "backup", "backups", Own;
    BackupsDiverged "backups_diverged", "backup", "backups", Own;
    BackupCorrupt "backup_corrupt", "backup", "backups", Own;
    BackupUnverified "backup_unverified", "backup", "backups", Own;
    BackupKeyMissing "backup_key_missing", "backup", "backups", Own;
    BackupAccessDenied "backup_access_denied", "backup", "backups", Own;
    RestoreNeedsResend "restore_needs_resend", "backup", "backups", Own;
    StoreReplaced "store_replaced", "backup", "", Own;
    RestoreUnsure "restore_unsure", "backup", "backups", Own;
    RestoreFellBack "restore_fell_back", "backup", "backups", Own;
    RestoreIncomplete "restore_incomplete", "backup", "backups", Own;
    RollbackCheckFailing "rollback_check_failing", "backup", "", Own;
    RestoreWaiting "restore_waiting", "backup", "", Own;
    DeadLetters "dead_letters", "queue", "dead-letters",
        Hooks("dead letter", "A dead letter is not retried until you replay it.");
    DeadLettersEvicted "dead_letters_evicted", "queue", "",
        Hooks("evicted dead letter", "Only a replay from the archive can deliver an evicted hook.");
    HooksExpired "hooks_expired", "queue", "sources",
        Hooks("expired message", "A message is deleted undelivered after expire_after_ms.");
    HooksExpiredEarly "hooks_expired_early", "queue", "sources",
        Hooks("deleted message", "Disk space was short, so queues with expire_after_ms lost their oldest messages.");
    HooksMissing "hooks_missing", "queue", "",
        Hooks("missing hook", "The store had a delivery without its hook. Check it with `ankusa ctl scrub`.");
    HooksMisfiltered "hooks_misfiltered", "queue", "sources", Own;
    HooksDamaged "hooks_damaged", "queue", "", Own;
    QuarantinedHooks "quarantined_hooks", "metrics", "quarantine", Own;
    QuarantineExpired "quarantine_expired", "metrics", "quarantine",
        Hooks("expired quarantined hook", "A hook is deleted undelivered after quarantine.retention_days.");
    ReplayPaused "replay_paused", "replays", "dead-letters", Own;
    ReplayStuck "replay_stuck", "replays", "dead-letters", Own;
    ReplayFailed "replay_failed", "replays", "dead-letters", Own;
}
