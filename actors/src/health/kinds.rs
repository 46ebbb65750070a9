//! The kinds of item. Their names are a stable interface, and their order is the order within a severity.

use super::dependencies::Dependency;

/// The way in which the findings of one kind become items.
#[derive(Clone, Copy, Debug)]
pub(super) enum Grouping {
    /// An item for each of the first few, with its own title.
    Own,
    /// The same, with the title "Source X is …".
    Sources(&'static str),
    /// One item per severity: "N sinks are …".
    Sinks(&'static str),
    /// One item: "N …", with this noun and an explanation.
    Hooks(&'static str, &'static str),
}

macro_rules! kinds {
    ($($variant:ident $name:literal, $scope:literal, $view:literal, $grouping:expr, $dependency:ident, $next:expr;)*) => {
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

            /// The dependency to repair, unless a rule sets another.
            pub(super) const fn dependency(self) -> Dependency {
                match self { $(Self::$variant => Dependency::$dependency),* }
            }

            /// The next step, unless a rule sets another. `{source}` and `{name}` are replaced with the subject, and `{dismiss}` with
            /// the [dismissal](super::findings::Finding::dismissal).
            pub(super) const fn next_step(self) -> &'static str {
                match self { $(Self::$variant => $next),* }
            }

            pub(super) const fn grouping(self) -> Grouping {
                use Grouping::{Hooks, Own, Sinks, Sources};
                match self { $(Self::$variant => $grouping),* }
            }
        }
    };
}

// The steps that several kinds share. An incident shows each once.
pub(super) const BUCKET: &str = "Check the network and the credentials with `ankusa blob-check`.";
pub(super) const LOG: &str = "Check the intake log with `ankusa intake check`.";
pub(super) const SPACE: &str = "Free space on the volume, or enlarge it.";
pub(super) const DISK: &str = "Check the disk and the kernel's log.";
pub(super) const FAILED_DISK: &str = "Check the disk and the kernel's log. Then run `ankusa ctl store reopen`, which prints any error that remains.";
pub(super) const HIDDEN_SPACE: &str = "The volume reports free space, so check its quota, its inodes and, if it is \
    thin-provisioned, its pool. Then run `ankusa ctl store reopen`, which prints any error that remains.";
const TREE: &str = "Read the log and `ankusa ctl tree`. If this continues, restart the node.";
pub(super) const THEN_RETRY: &str =
    "Then run `ankusa ctl resend --outcome retrying --source {source} --sink {name}`.";
const RETRY: &str = "Repair the worker, and run `ankusa ctl resend --outcome retrying --source {source} --sink {name}`.";
const RESEND: &str = "Have the providers resend the hooks of that period.";
const RELOAD: &str = "Correct the source, and {apply}.";
const REJECTIONS: &str = "Repair the cause that `ankusa ctl rejections {source}` shows.";
const FILTER: &str = "Compare the filters with a stored hook, and correct them.";
const GITHUB: &str = "Check the token of catch_up, and this host's access to GitHub.";
const CATCH_UP: &str = "Fix the cause, then run `ankusa ctl catch-up {source} --since 7d`.";
const DRAIN_PEER: &str =
    "Start the node, or run `ankusa drain --node {name}` with the service's variables.";
const ARCHIVE: &str = ResendAdvice::Undelivered.step();

/// The way to send a sink the hooks that it has not accepted.
#[derive(Clone, Copy, Debug)]
pub(super) enum ResendAdvice {
    DeadLetters,
    /// The sink is gone, so another one takes over its dead letters.
    DeadLettersToOtherSink,
    /// The deliveries are deleted, and history shows which of the archived hooks the sink lacks.
    Undelivered,
    /// The same without history: the sink gets every hook of the period.
    CompletePeriod,
}

impl ResendAdvice {
    /// Returns the step, with the placeholders of [`Kind::next_step`].
    pub(super) const fn step(self) -> &'static str {
        match self {
            Self::DeadLetters => {
                "Once the worker accepts them, run `ankusa ctl resend --outcome dead --source {source} --sink {name}`."
            }
            Self::DeadLettersToOtherSink => {
                "Once the worker accepts them, run `ankusa ctl resend --outcome dead --source {source} --sink {name} \
                 --to-sink NAME`, because that sink is gone."
            }
            Self::Undelivered => {
                "Once the worker accepts them, run `ankusa ctl resend --undelivered --source {source} --sink {name}` \
                 with their period as --since and --until. Only the provider can resend a hook that is older than \
                 archive.retention_days. Then {dismiss}."
            }
            Self::CompletePeriod => {
                "Once the worker accepts them, run `ankusa ctl resend --source {source} --sink {name}` \
                 with their period as --since and --until. Only the provider can resend a hook that is older than \
                 archive.retention_days. Then {dismiss}."
            }
        }
    }
}

// The columns: name, scope, view, grouping, dependency, next step.
kinds! {
    StoreNotCurrent "store_not_current", "node", "backups", Own, Restore,
        "If another node has replaced this one, stop this node, and run `ankusa drain` before you delete its volume. After a \
         return to a snapshot, restart this node instead, and run `ankusa ctl backup take-over`.";
    NotReady "not_ready", "node", "", Own, Node, "Repair the check that fails in `ankusa ctl ready`.";
    NodeUnavailable "node_unavailable", "node", "", Own, Node, RESEND;
    ActorDown "actor_down", "node", "tree", Own, Node, TREE;
    ActorRestarted "actor_restarted", "node", "tree", Own, Node, TREE;
    HealthUnknown "health_unknown", "node", "", Own, Node, TREE;
    CommitsStuck "commits_stuck", "node", "", Own, Disk, DISK;
    ReloadFailed "reload_failed", "node", "", Own, Config, "Correct the error that `ankusa ctl reload` prints.";
    SocketUnused "socket_unused", "node", "", Own, Port, "Give the socket and a listener the same ip and port.";
    NotifyFailing "notify_failing", "node", "", Own, Own,
        "Check the URL, and this host's access to it. `ankusa check-config --test-notify` sends a test message to health.notify.";
    ClockAhead "clock_ahead", "node", "", Own, Own, "Correct the clock, or confirm it with `ankusa ctl attention dismiss clock_ahead`.";
    DiskLow "disk_low", "node", "", Own, Disk, SPACE;
    DiskLostWrites "disk_lost_writes", "node", "", Own, Disk,
        "Check the disk and the kernel's log. If the volume is thin-provisioned, check the free space of its pool.";
    ProxyHeadersRejected "proxy_headers_rejected", "node", "", Own, Port,
        "Make the proxy agree with http.proxy_protocol and http.trusted_proxies.";
    ConnectionsFailing "connections_failing", "node", "", Own, Port, "Check the certificate, and that both sides agree on TLS.";
    PublicUrlFailing "public_url_failing", "node", "", Own, Proxy,
        "Check that the proxy runs, and check its certificate, its route to the node and the DNS name.";
    StoreCorrupt "store_corrupt", "node", "", Own, Own, "Salvage the store.";
    IntakeGap "intake_gap", "node", "", Own, Restore, RESEND;
    IntakeRetention "intake_retention", "node", "backups", Own, Backups, "Repair the backups, or raise the retention of the log.";
    HooksOnlyLocal "hooks_only_local", "node", "backups", Own, Log, "Keep the volume until the node has copied the hooks.";
    IntakeTrimFailing "intake_trim_failing", "node", "backups", Own, Log, BUCKET;
    IntakeStuck "intake_stuck", "node", "", Own, Log, LOG;
    PeerHooksLeft "peer_hooks_left", "node", "", Own, Peer, DRAIN_PEER;
    PeerSilent "peer_silent", "node", "", Own, Peer, DRAIN_PEER;
    PeersUnknown "peers_unknown", "node", "", Own, Peer, BUCKET;
    PeersDiffer "peers_differ", "sinks", "sources", Own, Own,
        "Give every node the same file and secrets, and run `ankusa ctl reload` on each.";
    SourceUnreadable "source_unreadable", "sinks", "", Sources("unreadable"), Source,
        "Restore the key of its secrets, or define the source again and {apply}.";
    SourceMisconfigured "source_misconfigured", "sinks", "", Sources("misconfigured"), Source, RELOAD;
    SourceStoreDown "source_store_down", "node", "", Own, Own, "Check Redis and source_store.url.";
    KeysFailing "keys_failing", "sinks", "sources", Sources("failing to fetch public keys"), Secret,
        "Check the URL of the keys, and this host's access to it.";
    SnsUnsubscribed "sns_unsubscribed", "sinks", "sources", Sources("unsubscribed from an SNS topic"), Source,
        "Subscribe the source's URL to the topic again.";
    PathRejecting "path_rejecting", "sinks", "", Own, Config, "Check the provider's URL, the proxy, the routes and http.prefix.";
    SourceAcceptingNone "source_accepting_none", "sinks", "sources", Sources("accepting no hooks"), Source, REJECTIONS;
    SourceRejecting "source_rejecting", "sinks", "sources", Sources("rejecting hooks"), Source, REJECTIONS;
    SourceSilent "source_silent", "sinks", "sources", Sources("silent"), Source,
        "Check that the webhook is enabled at the provider, and its URL. If a pause this long is normal, raise expect_every_ms.";
    DedupeCollision "dedupe_collision", "sinks", "sources", Sources("dropping different hooks as duplicates"), Source,
        "If several bots, accounts or shops post to this source, give each its own source. Otherwise make the provider's event id the \
         dedupe key, without dedupe_per_endpoint: false. The dropped hooks were not stored, so have the provider resend them, unless its \
         log shows that they were retries. Then {dismiss}.";
    SourceMatchingNone "source_matching_none", "sinks", "sources", Sources("delivering no hooks"), Source, FILTER;
    SinksLate "sinks_late", "sinks", "sources", Sinks("late"), Worker, RETRY;
    SinksStalled "sinks_stalled", "sinks", "sources", Sinks("making no progress"), Worker, RETRY;
    SinksUnknown "sinks_unknown", "sinks", "sources", Sinks("in an unknown state"), Node, TREE;
    SinksFailing "sinks_failing", "sinks", "sources", Sinks("failing"), Worker, RETRY;
    SinksPaused "sinks_paused", "sinks", "sources", Sinks("paused"), Worker,
        "Run `ankusa ctl sinks resume --source {source} --sink {name}`.";
    SinksUnpolled "sinks_unpolled", "sinks", "sources", Sinks("waiting for a consumer"), Worker,
        "Start the consumer of {source}/{name}, and check its token.";
    SinksUnselected "sinks_unselected", "sinks", "sources", Sinks("not being selected"), Source, FILTER;
    SinksMisfiltered "sinks_misfiltered", "sinks", "sources", Sinks("filtered by a test that does not fit the hooks"), Source, FILTER;
    RepliesDropped "replies_dropped", "sinks", "sources", Sinks("losing replies"), Own,
        "The hooks were delivered, but their senders got no answer. Unless the worker was down or paused, make it respond sooner, \
         or raise reply.within_ms if the provider waits longer. After a burst, raise dispatch.concurrency. If the provider \
         ignores the answer, remove reply, or write reply: false next to provider.";
    CheckInFailing "check_in_failing", "node", "", Own, Claims, BUCKET;
    CatchUpDenied "catch_up_denied", "sinks", "sources", Sources("denied access to GitHub"), Source, GITHUB;
    CatchUpFailing "catch_up_failing", "sinks", "sources", Sources("failing to catch up"), Source, GITHUB;
    CatchUpLate "catch_up_late", "sinks", "sources", Sources("behind with catch-up"), Source, GITHUB;
    CatchUpMissing "catch_up_missing", "sinks", "sources", Sources("not receiving hooks that GitHub sent"), Source,
        "Check the webhook's URL, DNS, the certificate and the load balancer.";
    CatchUpAbandoned "catch_up_abandoned", "sinks", "sources", Sources("missing hooks"), Source, CATCH_UP;
    CatchUpGap "catch_up_gap", "sinks", "sources", Sources("possibly missing hooks"), Source, CATCH_UP;
    CatchUpOtherWebhook "catch_up_other_webhook", "sinks", "sources", Sources("polling the wrong webhook"), Source, RELOAD;
    LifecycleLate "lifecycle_late", "node", "", Own, Own, "Repair the sinks of the lifecycle events.";
    LifecycleDropped "lifecycle_dropped", "node", "", Own, Own, "Repair the sink. `ankusa ctl audit` lists the changes.";
    EraseLate "erase_late", "node", "", Own, Own, "Repair the cause that the log shows. The erase then continues.";
    ObjectStoreFaulty "object_store_faulty", "node", "", Own, Own,
        "Repair the object store or its proxy, until `ankusa blob-check` passes.";
    ArchiveLate "archive_late", "archive", "", Own, Archive, BUCKET;
    ArchiveMissing "archive_missing", "archive", "", Own, Own, "Restore the objects, and run `ankusa ctl archive reconcile`.";
    ArchiveFailing "archive_failing", "archive", "", Own, Archive, BUCKET;
    BackupFailing "backup_failing", "backup", "backups", Own, Backups, BUCKET;
    BackupStale "backup_stale", "backup", "backups", Own, Backups, BUCKET;
    BackupsDiverged "backups_diverged", "backup", "backups", Own, Restore,
        "Drain and discard each diverged backup in `ankusa ctl backup list`.";
    BackupCorrupt "backup_corrupt", "backup", "backups", Own, Own, "Run `ankusa ctl backup now`, and then `ankusa ctl backup verify`.";
    BackupUnverified "backup_unverified", "backup", "backups", Own, Backups, BUCKET;
    BackupKeyMissing "backup_key_missing", "backup", "backups", Own, Own,
        "If backup.signing_key was replaced, list the old key second and restart.";
    BackupAccessDenied "backup_access_denied", "backup", "backups", Own, Backups,
        "Grant the permissions that `ankusa blob-check` names.";
    RestoreNeedsResend "restore_needs_resend", "backup", "backups", Own, Restore, RESEND;
    StoreReplaced "store_replaced", "backup", "", Own, Restore, RESEND;
    RestoreUnsure "restore_unsure", "backup", "backups", Own, Restore,
        "If a sink lacks hooks, run `ankusa ctl resend --source ID --to-sink ID --since TIME`. Then {dismiss}.";
    RestoreFellBack "restore_fell_back", "backup", "backups", Own, Restore, "Repeat the administrative changes of that period.";
    RestoreIncomplete "restore_incomplete", "backup", "backups", Own, Archive, BUCKET;
    RollbackCheckFailing "rollback_check_failing", "backup", "", Own, Backups, BUCKET;
    RestoreWaiting "restore_waiting", "backup", "", Own, Backups, BUCKET;
    DeliveriesSkipped "deliveries_skipped", "queue", "",
        Hooks("skipped hook", "The store was older than its latest backup, which shows them as delivered:"), Own,
        "Was the worker's data reset too, as by a snapshot of the whole machine? If so, run `ankusa ctl resend --skipped --source \
         {source} --sink {name}`, which leaves out interactive and superseded hooks. If not, run `ankusa ctl attention dismiss \
         deliveries_skipped`.";
    DeadLetters "dead_letters", "queue", "dead-letters",
        Hooks("dead letter", "No further attempt is scheduled:"), Worker, ResendAdvice::DeadLetters.step();
    DeadLettersEvicted "dead_letters_evicted", "queue", "",
        Hooks("evicted dead letter", "Only the archive can still have an evicted hook."), Worker, ARCHIVE;
    HooksExpired "hooks_expired", "queue", "sources",
        Hooks("expired message", "A message is deleted undelivered after expire_after_ms."), Worker, ARCHIVE;
    HooksExpiredEarly "hooks_expired_early", "queue", "sources",
        Hooks("deleted message", "Disk space was short, so queues with expire_after_ms lost their oldest messages."), Disk, ARCHIVE;
    HooksMissing "hooks_missing", "queue", "",
        Hooks("missing hook", "The store had a delivery without its hook."), Own, "Check the store with `ankusa ctl scrub`.";
    HooksMisfiltered "hooks_misfiltered", "queue", "sources", Own, Source, FILTER;
    HooksDamaged "hooks_damaged", "queue", "", Own, Own,
        "Get the hooks from a backup or the archive, or have the providers resend them.";
    QuarantinedHooks "quarantined_hooks", "metrics", "quarantine", Own, Secret,
        "Repair the cause, and run `ankusa ctl quarantine release --source {source}`.";
    QuarantineExpired "quarantine_expired", "metrics", "quarantine",
        Hooks("expired quarantined hook", "A hook is deleted undelivered after quarantine.retention_days, or by default 30 days after a 401."), Secret,
        "If a provider sent them, have it resend them.";
    ReplayPaused "replay_paused", "replays", "dead-letters", Own, Own, "Run `ankusa ctl replays resume {name}`, or cancel the job.";
    ReplayStuck "replay_stuck", "replays", "dead-letters", Own, Own, "Repair what `ankusa ctl replays show {name}` waits for.";
    ReplayFailed "replay_failed", "replays", "dead-letters", Own, Own, "Repair the cause, and start the job again.";
}
