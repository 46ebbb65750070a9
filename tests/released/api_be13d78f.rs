//! The API of release be13d78f, generated from its rustdoc JSON: every public path, and the fields, variants and methods
//! that can be named without type arguments. A pattern is exhaustive unless the manual lets its type grow.

fn actors() {
    use ankusa_actors::{SIM};
}

fn actors_admin() {
    use ankusa_actors::admin::{Admin, AdminError, Backlog, Deliveries, Dump, DumpCursor, EraseError, ReplayRequestError,
        SinkEffect, SinkError, SinkReport, SinkStatus, SourceError, TenantCursor, describe_hook, describe_run,
        recounted};
    let _ = (Admin::archive, Admin::archive_status, Admin::audit, Admin::backup_status, Admin::begin_scrub,
        Admin::change_source, Admin::counter, Admin::crash, Admin::create_replay, Admin::delete_rate_limit,
        Admin::delete_source, Admin::deliveries, Admin::deliveries_of, Admin::describe_hook, Admin::dlq, Admin::dump,
        Admin::erase_status, Admin::erase_tenant, Admin::has_store, Admin::health, Admin::hooks, Admin::ingest_health,
        Admin::lifecycle_lag_ms, Admin::most_pending, Admin::new, Admin::next_seq, Admin::oldest_unarchived_age_ms,
        Admin::on_behalf_of, Admin::preview_quarantine_purge, Admin::purge, Admin::purge_dlq, Admin::purge_quarantine,
        Admin::quarantine, Admin::quarantine_matching, Admin::queue, Admin::rate_limit, Admin::rate_limits,
        Admin::ready, Admin::reconfigure, Admin::recount, Admin::redeliver, Admin::replace_source, Admin::replay,
        Admin::replay_job, Admin::replay_matching, Admin::replays, Admin::retry, Admin::routes, Admin::scrub,
        Admin::set_paused, Admin::set_rate_limit, Admin::sink_effects, Admin::sink_report, Admin::sinks, Admin::sources,
        Admin::status, Admin::store_stats, Admin::tenant_queue, Admin::tenants, Admin::tree, Admin::trusted_proxies,
        Admin::update_replay, Admin::wal, Admin::writable_archive);
    let _ = |Admin { handles, .. }| ();
    let _ = |it| match it { AdminError::StoreUnavailable(_) | AdminError::RoleNotEnabled(_) | AdminError::CorruptValue {
        family: _, key: _, reason: _ } | AdminError::ScrubDisabled | AdminError::RoutesDisabled |
        AdminError::NoSuchChild(_) | AdminError::TenantNotFound(_) | AdminError::InvalidFilter(_) |
        AdminError::InvalidRateLimit(_) | AdminError::RateLimitNotFound | AdminError::TooManyRateLimits(_) |
        AdminError::DispatchUnavailable => () };
    let _ = |Backlog { rows, oldest_ms, .. }| ();
    let _ = |it| match it { Deliveries::Keep | Deliveries::DeadLetter => () };
    let _ = |Dump { lines, next }| ();
    let _ = |it| match it { EraseError::InvalidTenant | EraseError::DefaultTenant | EraseError::ConfiguredSources(_) |
        EraseError::Admin(_) => () };
    let _ = |it| match it { ReplayRequestError::Admin(_) | ReplayRequestError::Invalid(_) | ReplayRequestError::Job(_) |
        ReplayRequestError::NotRedeliverable(_, _) => () };
    let _ = |SinkEffect { text, misdelivers }| ();
    let _ = |it| match it { SinkError::SourceNotFound | SinkError::SinkNotFound(_) | SinkError::Paused |
        SinkError::Admin(_) => () };
    let _ = |SinkReport { sinks, backlog, counted_at_ms, now_ms, .. }| ();
    let _ = (SinkStatus::is_failing,);
    let _ = |SinkStatus { source_id, tenant_id, sink_id, kind, destination, is_disabled, paused_at_ms, health, backlog,
        .. }| ();
    let _ = |it| match it { SourceError::Store(_) | SourceError::HasDeliveries { pending: _, inflight: _ } |
        SourceError::Admin(_) => () };
}

fn actors_archive() {
    use ankusa_actors::archive::{Archive, ArchiveConfig, ArchiveError, ArchiveHandle, ArchiveSetup, BadObject,
        CompactorStatus, Fetched, FlushReport, FoundHook, HookLocation, LOCAL_SEARCH_MAX_BYTES, LocalSearch, NodeFilter,
        ReconcileReport, VerifyReport, sibling_prefixes};
    let _ = (Archive::config, Archive::reconcile, Archive::verify);
    let _ = |ArchiveConfig { key_prefix, node, roll_bytes, roll_ms, interval_ms, max_segments_per_tick,
        catalogue_retention_days, retention_days, search_siblings }| ();
    let _ = |it| match it { ArchiveError::Corrupt { key: _, reason: _ } | ArchiveError::Bucket { key: _, error: _ } |
        ArchiveError::Store(_) | ArchiveError::CorruptRow { family: _, key: _, reason: _ } |
        ArchiveError::Interrupted(_) => () };
    let _ = (ArchiveHandle::archive, ArchiveHandle::archived, ArchiveHandle::fetch, ArchiveHandle::flush,
        ArchiveHandle::slot, ArchiveHandle::status, ArchiveHandle::synced);
    let _ = |ArchiveSetup { blob, config }| ();
    let _ = |BadObject { key, reason }| ();
    let _ = |CompactorStatus { oldest_unarchived_ms, last_segment, failures, last_error }| ();
    let _ = |it| match it { Fetched::Found(_) | Fetched::Gone | Fetched::NotFound { exhaustive: _ } => () };
    let _ = |FlushReport { segments, hooks, bytes }| ();
    let _ = |FoundHook { envelope, seq, location }| ();
    let _ = |it| match it { HookLocation::Local | HookLocation::Quarantine | HookLocation::Archive(_) => () };
    let _ = |it| match it { LocalSearch::Nearby | LocalSearch::All => () };
    let _ = |it| match it { NodeFilter::Own | NodeFilter::Named(_) | NodeFilter::All => () };
    let _ = |ReconcileReport { catalogued, present, conflicts, skipped, days_done, days, highest_seq }| ();
    let _ = |VerifyReport { segments, hooks, bytes, incomplete, days_done, days, bad }| ();
}

fn actors_archive_catalogue_keeper() {
    use ankusa_actors::archive::catalogue_keeper::{CatalogueKeeper, CatalogueKeeperArgs, CatalogueKeeperMsg,
        CatalogueKeeperState};
    let _ = |CatalogueKeeperArgs { archive, events, compactor, stopping }| ();
    let _ = |it| matches!(it, CatalogueKeeperMsg::Reconcile | CatalogueKeeperMsg::ApplyRetention |
        CatalogueKeeperMsg::Crash);
}

fn actors_archive_compactor() {
    use ankusa_actors::archive::compactor::{Adopted, Compactor, CompactorArgs, CompactorMsg, CompactorState, Discarded,
        Step};
    let _ = |it| match it { Adopted::Catalogued | Adopted::Present | Adopted::Conflict => () };
    let _ = |CompactorArgs { archive, entropy, events, handle, stopping }| ();
    let _ = |it| matches!(it, CompactorMsg::Tick | CompactorMsg::Synced | CompactorMsg::Wake | CompactorMsg::Flush {
        through: _, reply: _ } | CompactorMsg::Adopt { row: _, settles: _, reply: _ } | CompactorMsg::Discard { tenant:
        _, seqs: _, reply: _ } | CompactorMsg::Crash);
    let _ = |it| match it { Step::Idle | Step::Replan | Step::Wrote { hooks: _, bytes: _ } => () };
}

fn actors_audit() {
    use ankusa_actors::audit::{Audit, AuditArgs, AuditConfig, AuditHandle, AuditMsg, AuditPage, AuditState, AuditStatus,
        Pending, StoredRow};
    let _ = |AuditConfig { retention_days, max_rows, max_bytes, outbox_max_backlog }| ();
    let _ = (AuditHandle::admits, AuditHandle::backlog, AuditHandle::begin, AuditHandle::caller,
        AuditHandle::delete_entities, AuditHandle::entity, AuditHandle::key, AuditHandle::new,
        AuditHandle::on_behalf_of, AuditHandle::publishes, AuditHandle::query, AuditHandle::record,
        AuditHandle::rows_after, AuditHandle::slot, AuditHandle::status, AuditHandle::subscribe);
    let _ = |it| matches!(it, AuditMsg::Commit(_) | AuditMsg::Begin(_, _, _) | AuditMsg::Finish(_, _) |
        AuditMsg::Admit(_) | AuditMsg::DeleteEntities(_, _) | AuditMsg::Sweep | AuditMsg::Prune | AuditMsg::Retry |
        AuditMsg::Crash);
    let _ = |AuditPage { rows, next }| ();
    let _ = |AuditStatus { is_loaded, last_seq, rows, bytes, is_blocked_by_cursor }| ();
    let _ = (Pending::discard, Pending::finish, Pending::is_stored);
}

fn actors_backup() {
    use ankusa_actors::backup::{BackupError, BackupHandle, BackupSettings, BackupSetup, BackupStatus, CheckpointSource,
        ListedBackup, Progress, RunReport, Target, TargetName, Verification, list_backups, verification_report};
    let _ = (BackupError::bad_key, BackupError::to_json);
    let _ = |it| match it { BackupError::Unreachable { key: _, error: _ } | BackupError::NoBackup { key: _ } |
        BackupError::ManifestInvalid { key: _, why: _ } | BackupError::FormatNewer(_) | BackupError::Download { key: _,
        error: _ } | BackupError::SizeMismatch { key: _, expected: _, found: _ } | BackupError::ChecksumMismatch { key:
        _ } | BackupError::Write(_) | BackupError::Upload { key: _, error: _ } | BackupError::Foreign { root: _, theirs:
        _, ours: _ } | BackupError::PrefixShared { root: _, latest: _ } | BackupError::OwnerUnknown(_) |
        BackupError::Checkpoint(_) | BackupError::NoSpace { bytes: _ } | BackupError::CheckpointIncomplete(_) |
        BackupError::Interrupted(_) | BackupError::Secondary(_) => () };
    let _ = (BackupHandle::is_fresh, BackupHandle::progress, BackupHandle::run_now, BackupHandle::settings,
        BackupHandle::slot, BackupHandle::status, BackupHandle::targets, BackupHandle::upload_again,
        BackupHandle::verify);
    let _ = |BackupSettings { key_prefix, interval, keep, timeout, final_timeout, verify_interval, max_age,
        require_fresh, signing_keys }| ();
    let _ = (BackupSetup::targets,);
    let _ = |BackupSetup { primary, secondary, settings }| ();
    let _ = (BackupStatus::age,);
    let _ = |BackupStatus { started, is_running, last, failures, last_error, published, verified }| ();
    let _ = |CheckpointSource { store, ledger, quarantine }| ();
    let _ = |ListedBackup { target, id, latest, created_at_ms, files, bytes, store_id, error }| ();
    let _ = |Progress { bytes_done, bytes_total }| ();
    let _ = |RunReport { id, files, bytes, uploaded_bytes, taken_at, took }| ();
    let _ = (Target::download, Target::latest, Target::list, Target::no_backup);
    let _ = |Target { name, .. }| ();
    let _ = (TargetName::as_str,);
    let _ = |it| match it { TargetName::Primary | TargetName::Secondary => () };
    let _ = (Verification::of,);
    let _ = |Verification { target, result }| ();
}

fn actors_backup_actor() {
    use ankusa_actors::backup::actor::{Backup, BackupArgs, BackupMsg, BackupState};
    let _ = |BackupArgs { settings, source, writer, archive_node, clock, entropy, events, handle, stopping }| ();
    let _ = |it| matches!(it, BackupMsg::Tick { timer: _ } | BackupMsg::Now(_) | BackupMsg::Finished | BackupMsg::Repair
        { target: _, key: _ } | BackupMsg::Crash);
}

fn actors_backup_verifier() {
    use ankusa_actors::backup::verifier::{BackupVerifier, BackupVerifierArgs, BackupVerifierMsg, BackupVerifierState};
    let _ = |BackupVerifierArgs { interval, backup, stopping }| ();
    let _ = |it| matches!(it, BackupVerifierMsg::Verify | BackupVerifierMsg::Crash);
}

fn actors_claim_check() {
    use ankusa_actors::claim_check::{CheckIn, CheckInError, CheckInStatus, ClaimBytes, ClaimCheckSettings,
        ClaimReaderArgs, ClaimReaderHandle, ClaimStore, ClaimStores, FoundClaim, IntegrityCheck, Location, ReadError,
        ReadSettings, StorePlacement, Upload};
    let _ = (CheckIn::begin, CheckIn::new, CheckIn::one, CheckIn::reference, CheckIn::status, CheckIn::stores);
    let _ = |it| match it { CheckInError::Store(_) | CheckInError::Collision | CheckInError::Pack(_) |
        CheckInError::InvalidTenant | CheckInError::Stopping => () };
    let _ = |CheckInStatus { uploads, error, .. }| ();
    let _ = |ClaimBytes { bytes, .. }| ();
    let _ = (ClaimCheckSettings::ref_lifetime,);
    let _ = |ClaimCheckSettings { pack_max_bytes, write_deadline, placement, store_cooldown, key_layout,
        ref_signing_keys, ref_ttl, accept_unsigned_refs, retention_days, bucket_expiry_days, sweep_interval,
        sweep_max_objects, redeem_grace, read }| ();
    let _ = |ClaimReaderArgs { stores, cpu, events }| ();
    let _ = (ClaimReaderHandle::find, ClaimReaderHandle::read, ClaimReaderHandle::with_child);
    let _ = |ClaimStore { name, blob, is_local, is_created }| ();
    let _ = (ClaimStores::all, ClaimStores::delete, ClaimStores::delete_tenant, ClaimStores::new, ClaimStores::put,
        ClaimStores::read, ClaimStores::settings);
    let _ = (FoundClaim::length,);
    let _ = |FoundClaim { sha256, .. }| ();
    let _ = |it| match it { IntegrityCheck::Manifest | IntegrityCheck::Off => () };
    let _ = (ReadError::as_str, ReadError::is_forbidden);
    let _ = |it| match it { ReadError::NotFound | ReadError::Corrupt(_) | ReadError::Overloaded | ReadError::Store {
        store: _, error: _ } | ReadError::Deadline | ReadError::Interrupted => () };
    let _ = |ReadSettings { integrity_check, deadline, timeout, retries, max_inflight, queue_max, max_memory_bytes,
        cache_bytes, cache_max_entry_bytes }| ();
    let _ = |it| match it { StorePlacement::Ordered | StorePlacement::Hash => () };
    let _ = (Upload::reusable, Upload::write);
}

fn actors_claim_check_sweeper() {
    use ankusa_actors::claim_check::sweeper::{Sweeper, SweeperArgs, SweeperHandle, SweeperMsg, SweeperState};
    let _ = (SweeperHandle::slot,);
    let _ = |it| matches!(it, SweeperMsg::Step | SweeperMsg::DeleteLeases(_, _) | SweeperMsg::Crash);
}

fn actors_direct() {
    use ankusa_actors::direct::{DirectConfig, DirectHandle};
    let _ = |DirectConfig { publish_timeout_ms, max_inflight, max_inflight_bytes, sink_concurrency, breaker_failures,
        breaker_open_ms, sink_error_window_ms }| ();
    let _ = (DirectHandle::inflight, DirectHandle::inflight_bytes);
}

fn actors_dispatch() {
    use ankusa_actors::dispatch::{DeliveryFilter, DeliveryStatus, Dispatch, DispatchArgs, DispatchConfig, DispatchError,
        DispatchHandle, DispatchMsg, DispatchSnapshot, DispatchState, DlqSize, EvictRule, EvictStep, Linger, NoCursor,
        PullStep, PurgeChunk, PurgeCursor, PurgeStep, Purgeable, Purged, ReplayChunk, ReplayCursor, ReplayOutcomes,
        ReplayReport, ReplayRequest, ReplayStep, RetryChunk, RetryConfig, RetryStep, RowCursor, ShareConfig,
        SinkFailure, SinkHealth, SinkSelection, TENANTS_SHOWN, TenantsInflight, Waiting, waiting_of};
    let _ = |DeliveryFilter { state, source_id, tenant_id, sink_id }| ();
    let _ = (DeliveryStatus::parse,);
    let _ = |it| match it { DeliveryStatus::Pending | DeliveryStatus::Scheduled | DeliveryStatus::Inflight |
        DeliveryStatus::Dead => () };
    let _ = |DispatchArgs { config, max_linger, instance, clock, cpu, entropy, events, store, mark, sources,
        url_tenants, version, handle, check_in, .. }| ();
    let _ = |DispatchConfig { batch, concurrency, max_stalled, max_inflight, max_inflight_bytes, attempt_timeout_ms,
        sink_concurrency, breaker_failures, breaker_open_ms, breaker_max_open_ms, retry, tenants }| ();
    let _ = |it| match it { DispatchError::NotRunning | DispatchError::Store(_) => () };
    let _ = (DispatchHandle::on_behalf_of, DispatchHandle::pull, DispatchHandle::purge, DispatchHandle::replay,
        DispatchHandle::retry, DispatchHandle::set_paused, DispatchHandle::slot, DispatchHandle::snapshot,
        DispatchHandle::synced, DispatchHandle::tenants_inflight, DispatchHandle::wake);
    let _ = |it| matches!(it, DispatchMsg::Wake | DispatchMsg::Timer | DispatchMsg::Finished | DispatchMsg::Purge(_, _)
        | DispatchMsg::Pull(_, _) | DispatchMsg::Replay(_, _) | DispatchMsg::ForReplay(_) | DispatchMsg::Evict(_, _) |
        DispatchMsg::Retry(_, _) | DispatchMsg::SetPaused(_, _, _) | DispatchMsg::Health(_) | DispatchMsg::Audited(_, _)
        | DispatchMsg::Crash);
    let _ = |DispatchSnapshot { running, claimed, claimed_bytes, runnable, breakers_open, resting, oldest_due_at_ms,
        linger }| ();
    let _ = (DlqSize::above, DlqSize::add, DlqSize::exceeds, DlqSize::read);
    let _ = |DlqSize { rows, bytes }| ();
    let _ = |it| match it { EvictRule::Purge | EvictRule::Limits { expired_ms: _, cap: _ } => () };
    let _ = |EvictStep { keys, rule }| ();
    let _ = (Linger::longest, Linger::until);
    let _ = |PullStep { tenant, source_id, from }| ();
    let _ = |PurgeChunk { purged, next }| ();
    let _ = (PurgeCursor::state,);
    let _ = |PurgeStep { tenant, states, cursor }| ();
    let _ = (Purgeable::ALL, Purgeable::as_str, Purgeable::parse);
    let _ = |it| match it { Purgeable::Pending | Purgeable::Inflight | Purgeable::Dead => () };
    let _ = (Purged::add, Purged::of, Purged::total);
    let _ = |Purged { pending, inflight, dead }| ();
    let _ = |ReplayChunk { id, moved, skipped, next }| ();
    let _ = |ReplayOutcomes { delivered, dead, parked, handled }| ();
    let _ = |ReplayReport { outcomes, lag_ms, has_capacity }| ();
    let _ = |it| match it { ReplayRequest::Hook(_, _, _) | ReplayRequest::Job(_, _, _) | ReplayRequest::Report(_) => ()
        };
    let _ = |ReplayStep { filter, cursor }| ();
    let _ = |RetryChunk { breakers_closed, made_due, paused, dead, next }| ();
    let _ = |RetryConfig { base_ms, max_ms, max_attempts, jitter }| ();
    let _ = |RetryStep { sinks, hook, cursor }| ();
    let _ = |ShareConfig { share_percent, start_percent, max_inflight, default_weight, weights }| ();
    let _ = |SinkFailure { at_ms, hook, error, response, .. }| ();
    let _ = |SinkHealth { breaker, succeeded, failed, consecutive_failures, last_success_ms, last_failure, .. }| ();
    let _ = |SinkSelection { source_id, sink_id }| ();
    let _ = |Waiting { pending, inflight }| ();
}

fn actors_dispatch_dlq() {
    use ankusa_actors::dispatch::dlq::{DeadCursor, DeadEntry, DeadFilter, DeadLetters, NoDeadCursor, dead};
    let _ = |DeadEntry { id, source_id, tenant_id, seq, received_at_ms, dead_lettered_at_ms, size, content_type, reason
        }| ();
    let _ = |DeadFilter { source_id, tenant_id, since_ms, until_ms, class }| ();
    let _ = |DeadLetters { total, entries, next }| ();
}

fn actors_edge() {
    use ankusa_actors::edge::{Admitted, Answer, BodyFailure, Guard, Ingest, IngestConfig, LimitSource, LimitsHandle,
        MAX_OVERRIDES, Outgoing, PenRefusal, PenSize, Promise, QuarantineConfig, QuarantineHandle, RateLimitsConfig,
        RequestHead, RouteChange, RouteStoreError, RouteStoreHandle, RouteTable, RoutesNow, RoutesSettings, Routing,
        Sender, SetError, SourceChange, SourceStoreError, SourceStoreHandle};
    let _ = (Admitted::max_body_bytes,);
    let _ = (Answer::accepted, Answer::body_read_failed, Answer::dedupe_quota, Answer::dlq_full, Answer::duplicate,
        Answer::handshake, Answer::intake_pending, Answer::intake_unavailable, Answer::invalid_header,
        Answer::ip_denied, Answer::not_found, Answer::not_published, Answer::quarantine_full,
        Answer::quarantine_rate_limited, Answer::quarantined, Answer::rate_limited, Answer::refused_head, Answer::said,
        Answer::status, Answer::tenant_erasing, Answer::tenant_limit, Answer::tenant_overload, Answer::too_large,
        Answer::unavailable, Answer::unknown_source, Answer::verification_failed);
    let _ = |it| match it { Answer::Send { status: _, body: _, retry_after_s: _, durable: _ } | Answer::Said { status:
        _, content_type: _, body: _, durable: _ } | Answer::CloseUnanswered => () };
    let _ = |it| match it { BodyFailure::TooLarge | BodyFailure::Disconnected | BodyFailure::Timeout |
        BodyFailure::Ambiguous => () };
    let _ = (Guard::new,);
    let _ = (Ingest::accept, Ingest::admit, Ingest::begin, Ingest::body_failed, Ingest::body_lost, Ingest::finish,
        Ingest::get, Ingest::max_body_bytes, Ingest::no_room);
    let _ = |Ingest { config, guard, sources, batchers, limits, quarantine, clock, entropy, events, turn }| ();
    let _ = |IngestConfig { routing, prefix, max_body_bytes, trusted_proxies }| ();
    let _ = (LimitSource::as_str,);
    let _ = |it| match it { LimitSource::Override | LimitSource::Config | LimitSource::Default | LimitSource::None => ()
        };
    let _ = (LimitsHandle::cells, LimitsHandle::charge, LimitsHandle::limits_clients, LimitsHandle::max_body_bytes,
        LimitsHandle::named, LimitsHandle::new, LimitsHandle::of_others, LimitsHandle::of_tenant,
        LimitsHandle::on_behalf_of, LimitsHandle::set, LimitsHandle::share_percent, LimitsHandle::slot);
    let _ = |Outgoing { answer, headers, durability }| ();
    let _ = |it| match it { PenRefusal::Full | PenRefusal::Unavailable(_) => () };
    let _ = |PenSize { entries, bytes }| ();
    let _ = (Promise::keep,);
    let _ = |QuarantineConfig { burst, rate, max_bytes, retention_days }| ();
    let _ = (QuarantineHandle::barrier, QuarantineHandle::new, QuarantineHandle::on_behalf_of,
        QuarantineHandle::promise, QuarantineHandle::purge, QuarantineHandle::recount, QuarantineHandle::size,
        QuarantineHandle::slot, QuarantineHandle::submit);
    let _ = |RateLimitsConfig { default, tenants, client_ip, node }| ();
    let _ = |RequestHead { method, path, query, headers, content_length, remote, peer }| ();
    let _ = |it| match it { RouteChange::Create { id: _, spec: _ } | RouteChange::Put { id: _, spec: _ } |
        RouteChange::Patch { id: _, patch: _ } | RouteChange::Delete { id: _ } | RouteChange::Rules(_) => () };
    let _ = |it| match it { RouteStoreError::NotFound | RouteStoreError::Duplicate { conflicting_id: _ } |
        RouteStoreError::TooMany { max_routes: _ } | RouteStoreError::Invalid(_) | RouteStoreError::Unreadable { id: _,
        reason: _ } | RouteStoreError::Unavailable(_) => () };
    let _ = (RouteStoreHandle::change, RouteStoreHandle::on_behalf_of, RouteStoreHandle::slot, RouteStoreHandle::table);
    let _ = (RouteTable::now,);
    let _ = (RoutesNow::is_unsure,);
    let _ = |RoutesNow { set, unreadable, rules_unreadable, is_loading }| ();
    let _ = |RoutesSettings { max_routes, log_sample, ip_denied_status, trusted_proxies, rules, seed }| ();
    let _ = |it| match it { Routing::Path | Routing::TenantPath => () };
    let _ = |Sender { tenant, source_id, source, client }| ();
    let _ = |it| match it { SetError::Store(_) | SetError::TooMany => () };
    let _ = |it| match it { SourceChange::Create { name: _, spec: _ } | SourceChange::Replace { name: _, spec: _,
        expected: _ } | SourceChange::Delete { name: _, expected: _ } => () };
    let _ = |it| match it { SourceStoreError::ReadOnly | SourceStoreError::Exists | SourceStoreError::NotFound |
        SourceStoreError::RevisionMismatch { revision: _ } | SourceStoreError::TooMany { max_sources: _ } |
        SourceStoreError::Invalid(_) | SourceStoreError::Unavailable(_) => () };
    let _ = (SourceStoreHandle::change, SourceStoreHandle::new, SourceStoreHandle::on_behalf_of,
        SourceStoreHandle::refresh, SourceStoreHandle::rewrap, SourceStoreHandle::shared_through,
        SourceStoreHandle::slot, SourceStoreHandle::table, SourceStoreHandle::takes_changes,
        SourceStoreHandle::with_secrets);
}

fn actors_edge_guard() {
    use ankusa_actors::edge::guard::{Guard, RouteTable, RoutesNow, RoutesSettings};
}

fn actors_edge_quarantine() {
    use ankusa_actors::edge::quarantine::{Quarantine, QuarantineArgs, QuarantineMsg, QuarantineState, Recorded};
    let _ = |QuarantineArgs { config, store, handle }| ();
    let _ = |it| matches!(it, QuarantineMsg::Flush | QuarantineMsg::Fence | QuarantineMsg::Count | QuarantineMsg::Remove
        { keys: _, reply: _ } | QuarantineMsg::AuditedRemove(_, _, _) | QuarantineMsg::Recount { reply: _ } |
        QuarantineMsg::Barrier(_) | QuarantineMsg::Crash);
}

fn actors_edge_rate_limiter() {
    use ankusa_actors::edge::rate_limiter::{MAX_OVERRIDES, RateLimiter, RateLimiterArgs, RateLimiterMsg,
        RateLimiterState, SetError};
    let _ = |RateLimiterArgs { events, store, handle }| ();
    let _ = |it| matches!(it, RateLimiterMsg::Set { tenant: _, limit: _, reply: _ } | RateLimiterMsg::AuditedSet(_, _,
        _, _) | RateLimiterMsg::ReadBack | RateLimiterMsg::Crash);
}

fn actors_edge_route_store() {
    use ankusa_actors::edge::route_store::{RouteChange, RouteStore, RouteStoreArgs, RouteStoreError, RouteStoreHandle,
        RouteStoreMsg, RouteStoreState};
    let _ = |RouteStoreArgs { settings, clock, entropy, store, handle }| ();
    let _ = |it| matches!(it, RouteStoreMsg::Load | RouteStoreMsg::Change(_, _) | RouteStoreMsg::AuditedChange(_, _, _)
        | RouteStoreMsg::Crash);
}

fn actors_edge_source_store() {
    use ankusa_actors::edge::source_store::{RewrapError, RewrapProgress, Rewrapped, SecretsSetup, SharedSetup,
        SourceChange, SourceStore, SourceStoreArgs, SourceStoreError, SourceStoreHandle, SourceStoreMsg,
        SourceStoreState, Undecryptable, rewrap_offline};
    let _ = |it| match it { RewrapError::NoKek | RewrapError::ReadOnly | RewrapError::Undecryptable(_) |
        RewrapError::Unavailable(_) | RewrapError::NotCompacted(_) | RewrapError::Offline(_) => () };
    let _ = (Rewrapped::to_json,);
    let _ = |Rewrapped { dry_run, key, rewrapped, current, unreadable, preserved }| ();
    let _ = |SecretsSetup { keys, allow_undecryptable }| ();
    let _ = |SharedSetup { port, tick }| ();
    let _ = |SourceStoreArgs { configured, setup, events, store, dispatch, handle }| ();
    let _ = |it| matches!(it, SourceStoreMsg::Load | SourceStoreMsg::Tick | SourceStoreMsg::Refresh(_) |
        SourceStoreMsg::Change(_, _) | SourceStoreMsg::AuditedChange(_, _, _) | SourceStoreMsg::Rewrap(_, _, _) |
        SourceStoreMsg::Crash);
    let _ = |Undecryptable { source_id, reason }| ();
}

fn actors_erase() {
    use ankusa_actors::erase::{EraseHandle, Eraser, EraserArgs, EraserMsg, EraserState, Erasing};
    let _ = (EraseHandle::erasing, EraseHandle::slot);
    let _ = |it| matches!(it, EraserMsg::Begin { tenant: _, caller: _, reply: _ } | EraserMsg::Advance |
        EraserMsg::StageEnded | EraserMsg::Crash);
    let _ = |Erasing { progress, error, .. }| ();
}

fn actors_intake() {
    use ankusa_actors::intake::{IntakeHandle, IntakeSettings, IntakeSetup, IntakeStatus, PendingTotals, read_meta,
        read_producer};
    let _ = (IntakeHandle::settings, IntakeHandle::status);
    let _ = (IntakeSettings::new,);
    let _ = |IntakeSettings { node_id, publish_timeout, reconcile_deadline, breaker_failures, retry_after_s, probe,
        offset_flush, max_pending_records, max_pending_bytes, max_record_bytes, recover_on_boot, verify_topic,
        backup_max_age }| ();
    let _ = |IntakeSetup { log, settings }| ();
    let _ = |IntakeStatus { partition, marks, pending, is_gate_open, is_down, error }| ();
    let _ = |PendingTotals { records, bytes, carried, stuck, oldest_carried, offset_lag }| ();
}

fn actors_intake_recovery() {
    use ankusa_actors::intake::recovery::{MIN_INSYNC_REPLICAS, MIN_REPLICAS, RecoveryError, RecoveryProgress,
        RecoveryRequest, RecoverySummary, ReplayFrom, min_retention_ms, topic_problems};
    let _ = |it| match it { RecoveryError::NotDual | RecoveryError::Open(_) | RecoveryError::NodeMismatch(_) |
        RecoveryError::Unverified(_) | RecoveryError::Truncated { wanted: _, earliest: _ } | RecoveryError::Recreated {
        wanted: _, end: _ } | RecoveryError::OutOfRange { from: _, earliest: _, end: _ } | RecoveryError::NotReplayed(_)
        | RecoveryError::Log(_) | RecoveryError::Store(_) | RecoveryError::Stopped => () };
    let _ = |RecoveryProgress { is_waiting, position, end, summary }| ();
    let _ = (RecoveryRequest::at_boot,);
    let _ = |RecoveryRequest { is_boot, from, dry_run, is_restored, allow_gap }| ();
    let _ = |RecoverySummary { records, applied, present, collided, unroutable, skipped, republished, lost_positions }|
        ();
    let _ = |it| match it { ReplayFrom::Stored | ReplayFrom::Earliest | ReplayFrom::Position(_) => () };
}

fn actors_lifecycle() {
    use ankusa_actors::lifecycle::{LifecycleHandle, LifecycleSink, LifecycleSinkStatus, LifecycleStatus, Publisher,
        PublisherArgs, PublisherMsg, PublisherState, Resend, Resent};
    let _ = (LifecycleHandle::slot, LifecycleHandle::status);
    let _ = (LifecycleSink::new,);
    let _ = |LifecycleSink { id, sink }| ();
    let _ = |LifecycleSinkStatus { delivered, dropped, consecutive_failures, last_error }| ();
    let _ = |LifecycleStatus { cursor, incarnation, oldest_ms, error, sinks }| ();
    let _ = |it| matches!(it, PublisherMsg::Wake | PublisherMsg::Attempt(_) | PublisherMsg::Attempted(_, _) |
        PublisherMsg::Resend(_) | PublisherMsg::Crash);
    let _ = |it| match it { Resent::Sent { delivered: _, dead: _ } | Resent::Skipped(_) => () };
}

fn actors_migrate() {
    use ankusa_actors::migrate::{ConfiguredSinks, Migrated, PAGE_ROWS, Plan, Step, is_foreign, run, write};
    let _ = |Migrated { plan, unbound, counters_corrected }| ();
    let _ = (Plan::foreign, Plan::of);
    let _ = |Plan { format, steps }| ();
    let _ = (Step::effect, Step::name);
    let _ = |it| match it { Step::Format(_) | Step::Bind | Step::Adopt => () };
}

fn actors_migrate_import() {
    use ankusa_actors::migrate::import::{Artifact, Import, ImportError, Imported, LegacyFile, Open};
    let _ = (Artifact::ALL, Artifact::name, Artifact::path);
    let _ = |it| match it { Artifact::Sources | Artifact::RateLimits | Artifact::Quarantine | Artifact::Wal |
        Artifact::Dlq | Artifact::Index => () };
    let _ = (Import::run,);
    let _ = |Import { imported, .. }| ();
    let _ = |it| match it { ImportError::DamagedWal { at: _, later: _ } | ImportError::CorruptSidecar(_) |
        ImportError::CorruptRecord { seq: _, why: _ } | ImportError::Read(_, _) | ImportError::BadMarker |
        ImportError::Abandoned | ImportError::Kv(_) => () };
    let _ = |Imported { records, warnings }| ();
}

fn actors_model_archive() {
    use ankusa_actors::model::archive::{Day, DayManifest, Directory, FORMAT, FormatError, Frame, HEADER_BYTES, Index,
        Layout, Location, MAX_OBJECT_BYTES, Segment, SegmentName, SegmentRow, SegmentWriter, decode_frame, decode_hook,
        is_same_node, node_name};
    let _ = (Day::of_ms, Day::previous, Day::start_ms);
    let _ = (DayManifest::add, DayManifest::decode, DayManifest::empty, DayManifest::encode, DayManifest::excludes);
    let _ = |DayManifest { bytes, dt, first_seq, format, last_seq, max_id, min_id, node, segments }| ();
    let _ = (Directory::key_after, Directory::manifest_key, Directory::parse, Directory::segment);
    let _ = |Directory { prefix, day, node }| ();
    let _ = (FormatError::as_str,);
    let _ = |it| match it { FormatError::BadMagic | FormatError::UnsupportedFormat | FormatError::Truncated |
        FormatError::ShaMismatch | FormatError::CrcMismatch | FormatError::Malformed | FormatError::BadIndex |
        FormatError::BadManifest | FormatError::IndexMismatch | FormatError::ManifestMismatch | FormatError::Missing =>
        () };
    let _ = (Frame::length,);
    let _ = |Frame { offset, payload }| ();
    let _ = (Index::decode, Index::encode, Index::frames_end, Index::id_range);
    let _ = |Index { entries }| ();
    let _ = (Layout::day, Layout::days, Layout::directory, Layout::parse_day, Layout::undated);
    let _ = |Layout { key_prefix }| ();
    let _ = |Location { offset, length, seq }| ();
    let _ = (Segment::check_index, Segment::decode, Segment::format_of, Segment::object_bytes);
    let _ = |Segment { format, sha256, frames }| ();
    let _ = (SegmentName::directory, SegmentName::index_key, SegmentName::key, SegmentName::parse);
    let _ = |SegmentName { first, last, .. }| ();
    let _ = (SegmentRow::decode, SegmentRow::encode, SegmentRow::may_hold, SegmentRow::new, SegmentRow::newest_ms);
    let _ = |SegmentRow { key, idx_key, first_seq, last_seq, min_id, max_id, count, bytes, format, codec, node, dt,
        sha256 }| ();
    let _ = (SegmentWriter::finish, SegmentWriter::push, SegmentWriter::with_capacity);
}

fn actors_model_audit() {
    use ankusa_actors::model::audit::{AuditFilter, AuditRow, AuditRowError, Caller, Entry, Outcome, Usage};
    let _ = (AuditFilter::ends_at, AuditFilter::matches);
    let _ = |AuditFilter { since_ms, until_ms, actor, action, tenant }| ();
    let _ = (AuditRow::decode, AuditRow::encode, AuditRow::to_json);
    let _ = |AuditRow { seq, at_ms, actor, remote_ip, request_id, action, tenant, resource, before_hash, after_hash,
        result, revision, detail, publish, event }| ();
    let _ = |it| match it { AuditRowError::UnsupportedVersion(_) | AuditRowError::Undecodable => () };
    let _ = (Caller::system,);
    let _ = |Caller { actor, remote_ip, request_id }| ();
    let _ = (Entry::detail, Entry::entity, Entry::entity_json, Entry::outcome, Entry::revision, Entry::row,
        Entry::subjects);
    let _ = (Outcome::as_str,);
    let _ = |it| match it { Outcome::Ok | Outcome::Failed | Outcome::Interrupted => () };
    let _ = (Usage::decode, Usage::encode);
    let _ = |Usage { rows, bytes, newest_seq }| ();
}

fn actors_model_backup() {
    use ankusa_actors::model::backup::{BackupFile, BackupId, CURRENT, FileKind, LATEST_KEY, MANIFEST_MAX_BYTES,
        MANIFEST_NAME, Manifest, ManifestError, Parsed, SHARED_DIRECTORY, SIGNING_KEY_MIN_BYTES, SigningKeys,
        random_token};
    let _ = (BackupFile::relative_key,);
    let _ = |BackupFile { kind, name, key, sha256, size }| ();
    let _ = (BackupId::after,);
    let _ = (FileKind::of,);
    let _ = |it| match it { FileKind::Shared | FileKind::Private => () };
    let _ = (Manifest::bytes, Manifest::decode, Manifest::encode);
    let _ = |Manifest { id, created_at_ms, store_id, writer, format_version, intake_offset, next_seq, archive_node,
        files }| ();
    let _ = |it| match it { ManifestError::BadId | ManifestError::NotFound | ManifestError::TooLarge |
        ManifestError::Json(_) | ManifestError::NotAnObject | ManifestError::UnsupportedVersion(_) |
        ManifestError::Malformed(_) | ManifestError::BadFileEntry(_, _) | ManifestError::NoCurrent |
        ManifestError::BadFormatVersion | ManifestError::Unsigned | ManifestError::BadSignature => () };
    let _ = (Parsed::check_signature, Parsed::is_signed);
    let _ = |Parsed { manifest, .. }| ();
    let _ = (SigningKeys::is_empty,);
}

fn actors_model_batch() {
    use ankusa_actors::model::batch::{Batch, Change};
    let _ = (Batch::bytes, Batch::changes, Batch::delete, Batch::is_empty, Batch::len, Batch::put, Batch::put_shared,
        Batch::with_capacity);
    let _ = |it| match it { Change::Put { cf: _, key: _, value: _ } | Change::Delete { cf: _, key: _ } | Change::Merge {
        cf: _, key: _, operand: _ } => () };
}

fn actors_model_certificate() {
    use ankusa_actors::model::certificate::{AltNames, BadCertificate, Certificate};
    let _ = (AltNames::is_empty, AltNames::len);
    let _ = |AltNames { dns, uris, emails, ips }| ();
    let _ = |it| match it { BadCertificate::Short | BadCertificate::Encoding | BadCertificate::Structure |
        BadCertificate::Date | BadCertificate::Names => () };
    let _ = (Certificate::from_der,);
    let _ = |Certificate { subject, common_names, alt_names, public_key_sha256, not_before_s, not_after_s }| ();
}

fn actors_model_cf() {
    use ankusa_actors::model::cf::{Cf};
    let _ = (Cf::ALL, Cf::index, Cf::name);
    let _ = |it| match it { Cf::Default | Cf::Hooks | Cf::Deliveries | Cf::Index | Cf::Archive | Cf::Quarantine |
        Cf::Audit | Cf::Tenants | Cf::Counters => () };
}

fn actors_model_claim() {
    use ankusa_actors::model::claim::{ClaimId, ClaimRef, ClaimRow, InvalidClaimId, InvalidClaimRef, KeyLayout,
        LeaseValue, PREFIX, PackId, PackKey, REF_KEY_MIN_BYTES, RefKeys, RefRejection, Signature, tenant_prefix};
    let _ = (ClaimId::pack, ClaimId::position, ClaimId::text);
    let _ = (ClaimRef::path,);
    let _ = |ClaimRef { tenant, id, signature }| ();
    let _ = (ClaimRow::decode, ClaimRow::encode, ClaimRow::lease);
    let _ = |ClaimRow { tenant, id, sha256 }| ();
    let _ = (KeyLayout::key, KeyLayout::other);
    let _ = |it| match it { KeyLayout::Flat | KeyLayout::Sharded => () };
    let _ = (LeaseValue::decode, LeaseValue::encode);
    let _ = |it| match it { LeaseValue::Live | LeaseValue::Until(_) => () };
    let _ = (PackId::at_ms, PackId::claim, PackId::new, PackId::random, PackId::shard, PackId::text);
    let _ = (PackKey::parse,);
    let _ = |PackKey { tenant, day, pack }| ();
    let _ = (RefKeys::is_empty, RefKeys::reference, RefKeys::verify);
    let _ = |it| match it { RefRejection::Unsigned | RefRejection::BadSignature | RefRejection::Expired => () };
    let _ = (Signature::parse,);
    let _ = |Signature { exp_s, text }| ();
}

fn actors_model_claim_pack() {
    use ankusa_actors::model::claim::pack::{HEAD_BYTES, Item, MANIFEST_HEAD_BYTES, MAX_BYTES, MAX_CLAIMS, Manifest,
        ManifestRow, Pack, PackError, Placement, claim_count, index_bytes, locate, split};
    let _ = (Item::cost, Item::of);
    let _ = |Item { id, body, content_type, received_at }| ();
    let _ = (Manifest::decode, Manifest::entry_bytes, Manifest::row);
    let _ = |Manifest { claims, v }| ();
    let _ = (ManifestRow::placement,);
    let _ = |ManifestRow { claim_id, content_type, id, length, offset, received_at, sha256 }| ();
    let _ = (Pack::build, Pack::bytes, Pack::decode);
    let _ = |Pack { pieces, manifest }| ();
    let _ = |it| match it { PackError::TooLarge | PackError::Truncated | PackError::BadIndex | PackError::BadManifest |
        PackError::Mismatch(_) | PackError::BadZip => () };
    let _ = (Placement::end,);
    let _ = |Placement { offset, length }| ();
}

fn actors_model_client_ip() {
    use ankusa_actors::model::client_ip::{Unreadable, client_ip};
}

fn actors_model_conventions() {
    use ankusa_actors::model::conventions::{BodyLimits, Conventions, HookMethod};
    let _ = (BodyLimits::of,);
    let _ = |BodyLimits { ceiling_bytes, is_global_set }| ();
    let _ = (Conventions::accepts,);
    let _ = |Conventions { methods, max_body_bytes, success_status, answers_head, answers_ssl_check }| ();
    let _ = (HookMethod::as_str,);
    let _ = |it| match it { HookMethod::Post | HookMethod::Put | HookMethod::Patch | HookMethod::Delete |
        HookMethod::Get => () };
}

fn actors_model_counters() {
    use ankusa_actors::model::counters::{Field, Folded, OPERATOR_NAME, clamped, correction, fold, fold_operands, number,
        operand, read, value};
    let _ = (Field::ALL, Field::COUNT, Field::as_str, Field::from_number, Field::index, Field::number);
    let _ = |it| match it { Field::Pending | Field::Scheduled | Field::Inflight | Field::Dead | Field::Bytes |
        Field::ArchivePending | Field::Dedupe | Field::DeadBytes | Field::ClaimLeases | Field::Lanes |
        Field::LanesBlocked | Field::LaneMembers => () };
    let _ = |Folded { bytes, unreadable }| ();
}

fn actors_model_dedupe() {
    use ankusa_actors::model::dedupe::{DEFAULT_TTL_SECONDS, DedupeBy, DedupePreset, DedupeRule, DedupeSpec,
        DedupeSpecError, EXPECTED, JsonPath, MAX_KEY_BYTES, MAX_TTL_SECONDS, PATH_EXPECTED};
    let _ = |it| match it { DedupeBy::Preset(_) | DedupeBy::Header(_) | DedupeBy::Json(_) => () };
    let _ = (DedupePreset::ALL, DedupePreset::as_str);
    let _ = |it| match it { DedupePreset::Github | DedupePreset::StandardWebhooks | DedupePreset::Svix |
        DedupePreset::Shopify | DedupePreset::Stripe => () };
    let _ = (DedupeRule::key, DedupeRule::ttl_ms);
    let _ = (DedupeSpec::build,);
    let _ = |DedupeSpec { by, ttl_seconds }| ();
    let _ = |DedupeSpecError { key, sentence }| ();
    let _ = (JsonPath::find, JsonPath::parse);
}

fn actors_model_delivery() {
    use ankusa_actors::model::delivery::{DeliveryRow, DeliveryRowError, MAX_RESPONSE_TEXT_BYTES, PendingRow, RowState,
        response_text};
    let _ = (DeliveryRow::decode, DeliveryRow::encode, DeliveryRow::encode_into, DeliveryRow::is_of_copy,
        DeliveryRow::pending, DeliveryRow::response, DeliveryRow::sink_name, DeliveryRow::unmark_copy,
        DeliveryRow::with_response, DeliveryRow::with_sink_name);
    let _ = |DeliveryRow { module, state, attempts, at_ms, error, lane, size, source_id, replay, unknown }| ();
    let _ = (DeliveryRowError::as_str,);
    let _ = |it| match it { DeliveryRowError::UnsupportedDeliveryRowVersion(_) | DeliveryRowError::Undecodable(_) => ()
        };
    let _ = (PendingRow::bytes, PendingRow::in_lane, PendingRow::lane, PendingRow::named, PendingRow::new,
        PendingRow::replayed, PendingRow::write_stamped);
    let _ = (RowState::as_str,);
    let _ = |it| match it { RowState::Pending | RowState::Dead => () };
}

fn actors_model_digest() {
    use ankusa_actors::model::digest::{hex, sha256_hex};
}

fn actors_model_egress() {
    use ankusa_actors::model::egress::{AddressKind, Denied, Egress, EgressConfig, EgressConfigError};
    let _ = (AddressKind::new,);
    let _ = |it| match it { AddressKind::Public | AddressKind::Private | AddressKind::Loopback | AddressKind::Shared |
        AddressKind::LinkLocal | AddressKind::Metadata | AddressKind::Unspecified | AddressKind::Multicast |
        AddressKind::Benchmarking | AddressKind::Documentation | AddressKind::Embedding | AddressKind::Reserved => () };
    let _ = |Denied { address, kind }| ();
    let _ = (Egress::allows_http, Egress::check, Egress::new);
    let _ = |EgressConfig { allow_http, allow_private, allow }| ();
    let _ = |EgressConfigError { index, entry, problem }| ();
}

fn actors_model_envelope() {
    use ankusa_actors::model::envelope::{Envelope, EnvelopeError, VerificationStatus, VerificationTerm};
    let _ = (Envelope::decode, Envelope::decode_shared, Envelope::encode, Envelope::encode_into, Envelope::header,
        Envelope::idempotency_key, Envelope::tenant);
    let _ = |Envelope { id, source_id, tenant_id, received_at_ms, method, path, query, headers, content_type, body,
        dedupe_key, verification }| ();
    let _ = (EnvelopeError::as_str,);
    let _ = |it| match it { EnvelopeError::UnsupportedEnvelopeVersion(_) | EnvelopeError::Undecodable(_) => () };
    let _ = (VerificationStatus::ALL, VerificationStatus::as_str);
    let _ = |it| match it { VerificationStatus::Ok | VerificationStatus::Failed | VerificationStatus::Skipped => () };
    let _ = (VerificationTerm::decode, VerificationTerm::encode);
    let _ = |VerificationTerm { status, provider, scheme, reason_text, flagged }| ();
}

fn actors_model_erase() {
    use ankusa_actors::model::erase::{EraseKey, EraseProgress, Erased, Stage};
    let _ = (EraseKey::all, EraseKey::all_progress, EraseKey::decode, EraseKey::encode, EraseKey::erases_through,
        EraseKey::tenant);
    let _ = |it| match it { EraseKey::Progress(_) | EraseKey::Tombstone(_) => () };
    let _ = (EraseProgress::count, EraseProgress::decode, EraseProgress::encode, EraseProgress::new);
    let _ = |EraseProgress { tenant, stage, started_at_ms, counts, caller }| ();
    let _ = (Erased::EVERYTHING, Erased::closed, Erased::covers, Erased::is_empty, Erased::raise, Erased::remove);
    let _ = (Stage::ALL, Stage::as_str, Stage::next);
    let _ = |it| match it { Stage::Sources | Stage::Routes | Stage::RateLimit | Stage::Queue | Stage::Archive |
        Stage::Quarantine | Stage::Claims | Stage::Dedupe | Stage::Entities | Stage::Commit => () };
}

fn actors_model_etf() {
    use ankusa_actors::model::etf::{EtfError, MAX_ATOM_CHARS, MAX_DEPTH, MapWriter, Reader, Term, TermWriter, VERSION};
    let _ = |it| match it { EtfError::NoVersion | EtfError::Truncated { at: _ } | EtfError::UnknownTag { tag: _, at: _ }
        | EtfError::Malformed { what: _, at: _ } | EtfError::TooDeep { at: _ } | EtfError::DuplicateKey { at: _ } |
        EtfError::Trailing { bytes: _ } | EtfError::Unexpected { wanted: _, at: _ } | EtfError::MissingKey(_) => () };
    let _ = (MapWriter::binary_key, MapWriter::key, MapWriter::raw_pair);
    let _ = (Reader::atom, Reader::bare, Reader::binary, Reader::bool, Reader::end, Reader::int, Reader::optional_atom,
        Reader::optional_binary, Reader::optional_text, Reader::raw, Reader::skip, Reader::term, Reader::text,
        Reader::tuple, Reader::uint, Reader::uint32, Reader::unexpected, Reader::versioned);
    let _ = (Term::as_atom, Term::as_binary, Term::as_u64, Term::canonical, Term::decode, Term::get, Term::text);
    let _ = |it| match it { Term::Int(_) | Term::BigInt { negative: _, magnitude: _ } | Term::Float(_) | Term::Atom(_) |
        Term::Binary(_) | Term::Bits { bytes: _, bits: _ } | Term::List(_) | Term::ImproperList(_) | Term::Tuple(_) |
        Term::Map(_) | Term::Opaque(_) => () };
    let _ = (TermWriter::atom, TermWriter::bare, TermWriter::binary, TermWriter::bool, TermWriter::int, TermWriter::nil,
        TermWriter::optional_atom, TermWriter::optional_binary, TermWriter::optional_text, TermWriter::raw,
        TermWriter::text, TermWriter::tuple, TermWriter::uint, TermWriter::versioned);
}

fn actors_model_failure() {
    use ankusa_actors::model::failure::{FailureClass, SALVAGE_ADVICE};
    let _ = (FailureClass::ALL, FailureClass::as_str);
    let _ = |it| match it { FailureClass::NoSpace | FailureClass::IoError | FailureClass::ReadOnly |
        FailureClass::Corruption | FailureClass::Busy | FailureClass::Timeout | FailureClass::NotRunning |
        FailureClass::Other => () };
}

fn actors_model_forward() {
    use ankusa_actors::model::forward::{CONTENT_ENCODING, DropReason, ForwardPolicy, dropped, headers};
    let _ = (DropReason::ALL, DropReason::as_str);
    let _ = |it| match it { DropReason::HopByHop | DropReason::Credential | DropReason::Replaced | DropReason::Policy |
        DropReason::NotStored | DropReason::Invalid | DropReason::Count => () };
    let _ = (ForwardPolicy::new,);
    let _ = |it| match it { ForwardPolicy::All | ForwardPolicy::Only(_) => () };
}

fn actors_model_gcra() {
    use ankusa_actors::model::gcra::{Bucket, Gcra, MAX_FILL_NS, Rate, give_back, retry_after_s};
    let _ = (Bucket::is_idle, Bucket::keep, Bucket::promise, Bucket::release);
    let _ = (Gcra::CLOSED, Gcra::many, Gcra::many_within_burst, Gcra::of_many, Gcra::of_ones, Gcra::one, Gcra::take);
    let _ = (Rate::MIN, Rate::as_f64, Rate::as_whole, Rate::from_f64, Rate::from_millionths, Rate::whole);
}

fn actors_model_handshake() {
    use ankusa_actors::model::handshake::{FullReply, Handshake, HandshakeRefusal, HandshakeSpec, HandshakeType,
        MAX_CHALLENGE_BYTES, MAX_HANDSHAKE_BODY_BYTES, MAX_RESPONSE_BYTES, Reply, Response, ResponseSpec,
        slack_ssl_check};
    let _ = |FullReply { reply, headers }| ();
    let _ = (Handshake::answers_get, Handshake::has_unsigned_body, Handshake::may_have_signed, Handshake::method,
        Handshake::on_get, Handshake::on_post, Handshake::on_verified);
    let _ = |it| matches!(it, Handshake::Discord | Handshake::Meta(_) | Handshake::MicrosoftGraph | Handshake::Slack |
        Handshake::TwitterCrc(_) | Handshake::Asana | Handshake::Cloudevents | Handshake::Dropbox | Handshake::EventGrid
        | Handshake::Mailchimp | Handshake::Okta | Handshake::StandardWebhooks(_) | Handshake::Trello |
        Handshake::Woocommerce | Handshake::Zoom(_));
    let _ = |it| match it { HandshakeRefusal::Malformed | HandshakeRefusal::Forbidden => () };
    let _ = (HandshakeSpec::build,);
    let _ = |HandshakeSpec { kind, verify_token }| ();
    let _ = (HandshakeType::as_str,);
    let _ = |it| matches!(it, HandshakeType::Discord | HandshakeType::Meta | HandshakeType::MicrosoftGraph |
        HandshakeType::Slack | HandshakeType::TwitterCrc | HandshakeType::Asana | HandshakeType::Cloudevents |
        HandshakeType::Dropbox | HandshakeType::EventGrid | HandshakeType::Mailchimp | HandshakeType::Okta |
        HandshakeType::StandardWebhooks | HandshakeType::Trello | HandshakeType::Woocommerce | HandshakeType::Zoom);
    let _ = (Reply::empty,);
    let _ = |Reply { status, content_type, body }| ();
    let _ = |Response { status, content_type, body }| ();
    let _ = (ResponseSpec::build,);
    let _ = |ResponseSpec { status, body, content_type }| ();
}

fn actors_model_http_answer() {
    use ankusa_actors::model::http_answer::{PERMANENT_STATUSES, Verdict, retry_after_ms};
    let _ = (Verdict::new, Verdict::with_permanent);
    let _ = |it| match it { Verdict::Delivered | Verdict::Permanent | Verdict::RetryAfter { ms: _ } | Verdict::Retry =>
        () };
}

fn actors_model_idempotency() {
    use ankusa_actors::model::idempotency::{dedupe_key, header_form, idempotency_key, idempotency_key_header};
}

fn actors_model_ids() {
    use ankusa_actors::model::ids::{DEFAULT_TENANT, HookId, LIFECYCLE_SOURCE, Seq, TenantOrd, is_name};
    let _ = (HookId::SIZE, HookId::as_str, HookId::at_ms, HookId::parse, HookId::parse_typed, HookId::v7, HookId::v8);
    let _ = (Seq::FIRST, Seq::plus);
    let _ = |Seq(_)| ();
    let _ = (TenantOrd::FIRST, TenantOrd::NODE);
    let _ = |TenantOrd(_)| ();
}

fn actors_model_input() {
    use ankusa_actors::model::input::{JSON_PATH_FORMS, decode_text, duration_ms, format_instant, instant_ms, json_path,
        size_bytes, trimmed};
}

fn actors_model_intake() {
    use ankusa_actors::model::intake::{BadIntakeRow, BadRecord, FIRST_INCARNATION, IntakeMarks, IntakeMeta, LogRecord,
        META_INTAKE_NODE, META_INTAKE_OFFSET, META_INTAKE_PARTITION, META_INTAKE_SEQ, NodeMismatch, Producer,
        RECORD_OVERHEAD_BYTES, Record};
    let _ = |BadIntakeRow(_)| ();
    let _ = |it| match it { BadRecord::Unknown | BadRecord::Header(_) | BadRecord::Value(_) => () };
    let _ = (IntakeMarks::write,);
    let _ = |IntakeMarks { offset, watermark }| ();
    let _ = (IntakeMeta::KEYS, IntakeMeta::check_node, IntakeMeta::decode, IntakeMeta::stamp);
    let _ = |IntakeMeta { node, partition, marks }| ();
    let _ = (LogRecord::decode, LogRecord::is_of);
    let _ = |LogRecord { key, headers, value }| ();
    let _ = |NodeMismatch { stamped, configured }| ();
    let _ = (Producer::new, Producer::record);
    let _ = |Record { seq, envelope, value }| ();
}

fn actors_model_invariants() {
    use ankusa_actors::model::invariants::{Counts, Dump, Miscount, SizeOf, Violation, check, named_tenant, recount,
        row_of};
    let _ = (Counts::add_all,);
    let _ = |Counts { counts, filed, nameless }| ();
    let _ = |Miscount { key, stored, recounted }| ();
    let _ = |it| match it { SizeOf::Row(_) | SizeOf::Waiting(_) | SizeOf::Archive => () };
    let _ = |it| matches!(it, Violation::Unreadable { cf: _, key: _ } | Violation::Counter { tenant: _, field: _,
        stored: _, recounted: _ } | Violation::HookWithoutObligation(_) | Violation::RowWithoutHook(_) |
        Violation::ArchiveWithoutHook(_) | Violation::ClearedWithoutHook(_) | Violation::ClaimRefWithoutHook(_) |
        Violation::Claim { seq: _, what: _ } | Violation::DueWithoutRow(_) | Violation::ClaimedWithoutRow(_) |
        Violation::MemberWithoutRow(_) | Violation::DeadWithoutRow(_) | Violation::DeadByTenantWithoutRow(_) |
        Violation::Misplaced { row: _, state: _, waiting: _, dead: _, by_tenant: _ } | Violation::DeadKeysDiffer(_) |
        Violation::Size { seq: _, of: _, says: _, stored: _ } | Violation::DueWithoutMarker(_) |
        Violation::LaneHeadIdle(_) | Violation::LaneHeadKind(_) | Violation::LaneStalled(_) | Violation::Held {
        received_at_ms: _, id: _, what: _ } | Violation::KeyWithoutExpiry { key: _, expires_at_ms: _ } |
        Violation::ExpiryWithoutKey { key: _, expires_at_ms: _ } | Violation::UnknownTenant(_) |
        Violation::UnknownTenantName(_) | Violation::ForeignTenant { seq: _, named: _, filed: _ } |
        Violation::ErasedHook(_) | Violation::OrdinalMissing(_) | Violation::TenantNotBack { tenant: _, id: _, back: _ }
        | Violation::NameNotBack { id: _, tenant: _, back: _ } | Violation::NextOrd { stored: _, last: _ } |
        Violation::NextSeq { stored: _, last: _ });
}

fn actors_model_kek() {
    use ankusa_actors::model::kek::{EnvelopeError, Iv, Kek, KekError, Keyring, Plaintext, decrypt, is_envelope};
    let _ = |it| match it { EnvelopeError::NoKek(_) | EnvelopeError::UnknownKey(_) | EnvelopeError::Tampered(_) |
        EnvelopeError::Malformed | EnvelopeError::UnsupportedVersion(_) => () };
    let _ = (Kek::parse,);
    let _ = |it| match it { KekError::NotBase64 | KekError::WrongSize(_) | KekError::BadId | KekError::DuplicateId => ()
        };
    let _ = (Keyring::add_previous, Keyring::current_id, Keyring::encrypt, Keyring::new);
    let _ = |Plaintext { text, is_current }| ();
}

fn actors_model_keys() {
    use ankusa_actors::model::keys::{ActiveKey, ArchiveKey, ArchiveValue, AuditEntityKey, AuditKey, AuditPendingKey,
        ClaimRefKey, ClaimedKey, ClearedKey, ClearedKind, CounterKey, DeadByTenantKey, DeadKey, DeadValue, DedupeKey,
        DedupeValue, DeliveryKey, DueKey, DueKind, DueValue, EarlyClaimedKey, EarlyDueKey, ExpiryKey, Held, HookKey,
        LaneHeadKey, LaneHeadValue, LaneKey, LaneMarkerKey, LaneMemberKey, LeaseKey, LegacyLocationKey,
        META_ARCHIVE_RECONCILE, META_ARCHIVE_UPLOAD, META_AUDIT_KEY, META_AUDIT_SEQ, META_AUDIT_USAGE,
        META_FORMAT_VERSION, META_INCARNATION, META_INCARNATION_PENDING, META_LIFECYCLE_CURSOR, META_MIGRATION,
        META_NEXT_ORD, META_NEXT_SEQ, META_READY_PROBE, META_ROUTE_RULES, META_SOURCE_CHANGE, META_STORE_ID,
        META_SYNCED_THROUGH, META_UNBOUND_ROWS, QuarantineKey, QuarantinePart, RateLimitKey, ReplayKey, RouteKey,
        SegmentKey, SizeValue, SourceKey, SourceRevisionKey, TenantKey, TenantNameKey, decimal_value,
        erase_progress_key, erased_key, imported_key, is_sentinel, migrating_key, read_tolerant, read_u64, u32_value,
        u64_value};
    let _ = (ActiveKey::SIZE, ActiveKey::TAG, ActiveKey::after, ActiveKey::all, ActiveKey::at, ActiveKey::decode,
        ActiveKey::encode, ActiveKey::up_to);
    let _ = |ActiveKey { second, tenant }| ();
    let _ = (ArchiveKey::SIZE, ArchiveKey::TAG, ArchiveKey::after, ArchiveKey::all, ArchiveKey::decode,
        ArchiveKey::encode);
    let _ = |ArchiveKey(_)| ();
    let _ = (ArchiveValue::SIZE, ArchiveValue::decode, ArchiveValue::encode);
    let _ = |ArchiveValue { size, tenant }| ();
    let _ = (AuditEntityKey::SIZE, AuditEntityKey::TAG, AuditEntityKey::all, AuditEntityKey::decode,
        AuditEntityKey::encode);
    let _ = |AuditEntityKey { audit_seq }| ();
    let _ = (AuditKey::SIZE, AuditKey::TAG, AuditKey::all, AuditKey::decode, AuditKey::encode);
    let _ = |AuditKey { audit_seq, at_ms }| ();
    let _ = (AuditPendingKey::SIZE, AuditPendingKey::TAG, AuditPendingKey::all, AuditPendingKey::decode,
        AuditPendingKey::encode);
    let _ = |AuditPendingKey { audit_seq }| ();
    let _ = (ClaimRefKey::SIZE, ClaimRefKey::TAG, ClaimRefKey::all, ClaimRefKey::decode, ClaimRefKey::encode);
    let _ = |ClaimRefKey(_)| ();
    let _ = (ClaimedKey::SIZE, ClaimedKey::TAG, ClaimedKey::all, ClaimedKey::decode, ClaimedKey::encode,
        ClaimedKey::of_tenant, ClaimedKey::row);
    let _ = |ClaimedKey { tenant, seq, sink }| ();
    let _ = (ClearedKey::SIZE, ClearedKey::TAG, ClearedKey::all, ClearedKey::archive, ClearedKey::decode,
        ClearedKey::delivery, ClearedKey::encode, ClearedKey::of_hook);
    let _ = |ClearedKey { seq, kind, sink }| ();
    let _ = (ClearedKind::code,);
    let _ = |it| match it { ClearedKind::Delivery | ClearedKind::Archive => () };
    let _ = (CounterKey::SIZE, CounterKey::all, CounterKey::decode, CounterKey::encode, CounterKey::of_tenant);
    let _ = |CounterKey { tenant, field }| ();
    let _ = (DeadByTenantKey::SIZE, DeadByTenantKey::TAG, DeadByTenantKey::all, DeadByTenantKey::dead,
        DeadByTenantKey::decode, DeadByTenantKey::died_between, DeadByTenantKey::encode, DeadByTenantKey::of_tenant);
    let _ = |DeadByTenantKey { tenant, at_ms, seq, sink }| ();
    let _ = (DeadKey::SIZE, DeadKey::TAG, DeadKey::all, DeadKey::by_tenant, DeadKey::decode, DeadKey::died_between,
        DeadKey::encode, DeadKey::row);
    let _ = |DeadKey { at_ms, seq, sink }| ();
    let _ = (DeadValue::decode, DeadValue::encode);
    let _ = |DeadValue { source_id, hook_id, tenant }| ();
    let _ = (DedupeKey::TAG, DedupeKey::all, DedupeKey::decode, DedupeKey::encode, DedupeKey::key, DedupeKey::new,
        DedupeKey::source_id, DedupeKey::tenant);
    let _ = (DedupeValue::SIZE, DedupeValue::decode, DedupeValue::encode);
    let _ = |DedupeValue { expires_at_ms, original }| ();
    let _ = (DeliveryKey::SIZE, DeliveryKey::all, DeliveryKey::decode, DeliveryKey::encode, DeliveryKey::of_hook);
    let _ = |DeliveryKey { seq, sink }| ();
    let _ = (DueKey::SIZE, DueKey::TAG, DueKey::active, DueKey::all, DueKey::decode, DueKey::due_between,
        DueKey::due_by, DueKey::encode, DueKey::of_active, DueKey::of_tenant, DueKey::row);
    let _ = |DueKey { tenant, at_ms, seq, sink }| ();
    let _ = (DueKind::ALL, DueKind::after_attempts, DueKind::code, DueKind::is_lane_head, DueKind::put_back,
        DueKind::recovered);
    let _ = |it| match it { DueKind::First | DueKind::Retry | DueKind::LaneHeadFirst | DueKind::LaneHeadRetry => () };
    let _ = (DueValue::SIZE, DueValue::decode, DueValue::encode);
    let _ = |DueValue { size, kind }| ();
    let _ = (EarlyClaimedKey::TAG, EarlyClaimedKey::all, EarlyClaimedKey::decode);
    let _ = |EarlyClaimedKey(_)| ();
    let _ = (EarlyDueKey::SIZE, EarlyDueKey::TAG, EarlyDueKey::all, EarlyDueKey::decode, EarlyDueKey::encode);
    let _ = |EarlyDueKey { at_ms, row }| ();
    let _ = (ExpiryKey::TAG, ExpiryKey::all, ExpiryKey::decode, ExpiryKey::encode, ExpiryKey::expired_by);
    let _ = |ExpiryKey { expires_at_ms, dedupe }| ();
    let _ = (Held::live_at, Held::read);
    let _ = |it| match it { Held::Nothing | Held::Unreadable | Held::By(_) => () };
    let _ = (HookKey::SIZE, HookKey::after, HookKey::all, HookKey::between, HookKey::decode, HookKey::encode);
    let _ = |HookKey(_)| ();
    let _ = (LaneHeadKey::SIZE, LaneHeadKey::TAG, LaneHeadKey::all, LaneHeadKey::decode, LaneHeadKey::encode,
        LaneHeadKey::of, LaneHeadKey::of_tenant);
    let _ = |LaneHeadKey { tenant, lane }| ();
    let _ = (LaneHeadValue::SIZE, LaneHeadValue::decode, LaneHeadValue::encode, LaneHeadValue::row);
    let _ = |LaneHeadValue { seq, sink }| ();
    let _ = (LaneKey::head, LaneKey::marker, LaneKey::members_from);
    let _ = |LaneKey { tenant, lane }| ();
    let _ = (LaneMarkerKey::SIZE, LaneMarkerKey::TAG, LaneMarkerKey::all, LaneMarkerKey::decode, LaneMarkerKey::encode,
        LaneMarkerKey::of);
    let _ = |LaneMarkerKey { tenant, lane }| ();
    let _ = (LaneMemberKey::SIZE, LaneMemberKey::TAG, LaneMemberKey::all, LaneMemberKey::decode, LaneMemberKey::encode,
        LaneMemberKey::of, LaneMemberKey::of_lane, LaneMemberKey::of_tenant, LaneMemberKey::row);
    let _ = |LaneMemberKey { tenant, lane, seq, sink }| ();
    let _ = (LeaseKey::TAG, LeaseKey::all, LeaseKey::decode, LeaseKey::encode, LeaseKey::of_pack, LeaseKey::of_tenant);
    let _ = |LeaseKey { tenant, pack_id, seq }| ();
    let _ = (LegacyLocationKey::TAG, LegacyLocationKey::decode, LegacyLocationKey::encode);
    let _ = |LegacyLocationKey(_)| ();
    let _ = (QuarantineKey::between, QuarantineKey::decode, QuarantineKey::encode);
    let _ = |QuarantineKey { part, received_at_ms, id }| ();
    let _ = (QuarantinePart::tag,);
    let _ = |it| match it { QuarantinePart::Body | QuarantinePart::Summary => () };
    let _ = (RateLimitKey::PREFIX, RateLimitKey::all, RateLimitKey::decode, RateLimitKey::encode);
    let _ = |RateLimitKey(_)| ();
    let _ = (ReplayKey::PREFIX, ReplayKey::all, ReplayKey::decode, ReplayKey::encode);
    let _ = |ReplayKey(_)| ();
    let _ = (RouteKey::PREFIX, RouteKey::all, RouteKey::decode, RouteKey::encode);
    let _ = |RouteKey(_)| ();
    let _ = (SegmentKey::SIZE, SegmentKey::TAG, SegmentKey::all, SegmentKey::decode, SegmentKey::encode);
    let _ = |SegmentKey(_)| ();
    let _ = (SizeValue::SIZE, SizeValue::decode, SizeValue::encode);
    let _ = |SizeValue(_)| ();
    let _ = (SourceKey::PREFIX, SourceKey::all, SourceKey::decode, SourceKey::encode);
    let _ = |SourceKey { tenant, name }| ();
    let _ = (SourceRevisionKey::PREFIX, SourceRevisionKey::all, SourceRevisionKey::decode, SourceRevisionKey::encode);
    let _ = |SourceRevisionKey { tenant, name }| ();
    let _ = (TenantKey::SIZE, TenantKey::TAG, TenantKey::all, TenantKey::decode, TenantKey::encode);
    let _ = |TenantKey(_)| ();
    let _ = (TenantNameKey::TAG, TenantNameKey::all, TenantNameKey::decode, TenantNameKey::encode,
        TenantNameKey::read_value, TenantNameKey::value);
    let _ = |TenantNameKey(_)| ();
}

fn actors_model_lifecycle() {
    use ankusa_actors::model::lifecycle::{BadIncarnation, ERASE_ACTION, EVENT_TYPES, EventOrigin, Incarnations,
        RESTORE_ACTION, event_type};
    let _ = (EventOrigin::event, EventOrigin::event_id);
    let _ = |EventOrigin { instance, key, incarnations }| ();
    let _ = (Incarnations::begin, Incarnations::decode, Incarnations::encode, Incarnations::of);
}

fn actors_model_message() {
    use ankusa_actors::model::message::{Draft, ErrorClass, Message, PublishError, throttle_ms};
    let _ = (Draft::message, Draft::needs_claim);
    let _ = |Draft { sink, instance, envelope, replay_id, forwarded }| ();
    let _ = |it| match it { ErrorClass::Permanent | ErrorClass::Config | ErrorClass::Throttled | ErrorClass::Transient
        => () };
    let _ = |Message { destination, key, body, metadata, id, delivery_id, received_at_ms, ordering_key, size_bytes, ..
        }| ();
    let _ = |PublishError { class, reason }| ();
}

fn actors_model_network() {
    use ankusa_actors::model::network::{Network};
    let _ = (Network::contains, Network::parse);
}

fn actors_model_ops() {
    use ankusa_actors::model::ops::{Claimed, FencedHook, FencedRow, LaneWas, Member, NewHook, NewRow, Ops, RowPlace,
        STORE_FORMAT, stored_size};
    let _ = (Claimed::key, Claimed::new, Claimed::row);
    let _ = |Claimed { tenant, seq, sink, size }| ();
    let _ = |FencedHook { seq, tenant, size, rows, archive }| ();
    let _ = |FencedRow { sink, at_ms, lane }| ();
    let _ = |it| match it { LaneWas::Idle | LaneWas::Busy => () };
    let _ = (Member::decode,);
    let _ = |Member { key, size }| ();
    let _ = (Ops::batch_mut, Ops::bytes, Ops::claim, Ops::clear_archive, Ops::correct_counter, Ops::count_migrated,
        Ops::dead, Ops::dead_member, Ops::delivered, Ops::drop_archive, Ops::drop_claim, Ops::drop_dead, Ops::drop_due,
        Ops::drop_member, Ops::drop_member_key, Ops::drop_row, Ops::end_expiry, Ops::end_key, Ops::end_lane,
        Ops::end_lease, Ops::expire_lease, Ops::fence_hook, Ops::finish, Ops::index_row, Ops::is_empty,
        Ops::mark_active, Ops::mark_lane, Ops::marked_lanes, Ops::move_due, Ops::new_tenant, Ops::park, Ops::promote,
        Ops::promote_claimed, Ops::purge_claimed, Ops::purge_dead, Ops::purge_due, Ops::put_claim, Ops::recover,
        Ops::restore_hook, Ops::retire_tenant, Ops::retry, Ops::revive, Ops::set_next_seq, Ops::set_synced_through,
        Ops::stamp_format, Ops::take_key, Ops::unindex_row, Ops::unmark_active, Ops::unmark_cleared, Ops::unmark_lane,
        Ops::with_capacity);
    let _ = |it| match it { RowPlace::Due { at_ms: _, kind: _ } | RowPlace::Claimed | RowPlace::Member { lane: _ } |
        RowPlace::Dead { at_ms: _, source_id: _, hook_id: _ } => () };
}

fn actors_model_ordering() {
    use ankusa_actors::model::ordering::{EXPECTED, LaneRules, OrderBy, deserialize, fold_ordering_keys, lane,
        serialize};
    let _ = (LaneRules::any, LaneRules::lanes, LaneRules::of);
    let _ = (OrderBy::check, OrderBy::delivered_key);
    let _ = |it| match it { OrderBy::Source | OrderBy::Header(_) | OrderBy::Json(_) => () };
}

fn actors_model_pause() {
    use ankusa_actors::model::pause::{Pause, PauseKey};
    let _ = (Pause::decode, Pause::encode);
    let _ = |Pause { is_resuming, at_ms }| ();
    let _ = (PauseKey::PREFIX, PauseKey::all, PauseKey::decode, PauseKey::encode);
    let _ = |PauseKey { source_id, sink_id }| ();
}

fn actors_model_peer_identity() {
    use ankusa_actors::model::peer_identity::{PeerIdentity};
    let _ = (PeerIdentity::from_certificate,);
    let _ = |PeerIdentity { subject, common_names, dns_names, emails, uris, ips, certificate_sha256, public_key_sha256
        }| ();
}

fn actors_model_percent() {
    use ankusa_actors::model::percent::{decode, encode, encode_path};
}

fn actors_model_phash2() {
    use ankusa_actors::model::phash2::{partition};
}

fn actors_model_quarantine() {
    use ankusa_actors::model::quarantine::{HeldFilter, HeldKey, StoredSummary, Summary, says_its_size, size_of};
    let _ = (HeldFilter::is_by_time, HeldFilter::takes);
    let _ = |HeldFilter { source_id, id, since_ms, until_ms }| ();
    let _ = (HeldKey::delete, HeldKey::of, HeldKey::put);
    let _ = |HeldKey { received_at_ms, id }| ();
    let _ = (StoredSummary::decode,);
    let _ = |StoredSummary { id, source_id, tenant_id, received_at_ms, reason, size }| ();
    let _ = (Summary::encode, Summary::key);
    let _ = |Summary { id, source_id, tenant_id, received_at_ms, reason }| ();
}

fn actors_model_rate_limit() {
    use ankusa_actors::model::rate_limit::{LimitError, Limits, MAX_BYTES_BURST, MAX_BYTES_RATE, MAX_HOOKS, RateLimit,
        TenantLimit};
    let _ = |LimitError { field, text }| ();
    let _ = (Limits::is_none,);
    let _ = |Limits { hooks, bytes }| ();
    let _ = (RateLimit::is_none, RateLimit::limits);
    let _ = |RateLimit { rate, burst, bytes_rate, bytes_burst }| ();
    let _ = (TenantLimit::is_none, TenantLimit::limits, TenantLimit::stored);
    let _ = |TenantLimit { limit, overload_share_percent }| ();
}

fn actors_model_reason() {
    use ankusa_actors::model::reason::{ReasonClass};
    let _ = (ReasonClass::ALL, ReasonClass::as_str, ReasonClass::of, ReasonClass::parse);
    let _ = |it| match it { ReasonClass::SourceGone | ReasonClass::SinkGone | ReasonClass::Disabled |
        ReasonClass::Unreadable | ReasonClass::Timeout | ReasonClass::Panicked | ReasonClass::Sink => () };
}

fn actors_model_replay() {
    use ankusa_actors::model::replay::{InvalidField, JobCounts, JobCursor, JobFilter, JobKind, JobPatch, JobSpec,
        JobStatus, MAX_LIVE_JOBS, ReplayJob, SkipReason};
    let _ = |InvalidField { field, message }| ();
    let _ = (JobCounts::skip, JobCounts::skipped_for);
    let _ = |JobCounts { moved, scanned, total, skipped, skipped_by, delivered, dead }| ();
    let _ = (JobCursor::audit_seqs, JobCursor::in_audit_trail);
    let _ = |it| match it { JobCursor::Start | JobCursor::After(_) | JobCursor::Segment { first_seq: _, offset: _ } =>
        () };
    let _ = (JobFilter::matches, JobFilter::names_tenant);
    let _ = |JobFilter { source_id, id, tenant, since, until, from, to, sinks, force }| ();
    let _ = (JobKind::ALL, JobKind::as_str, JobKind::parse);
    let _ = |it| match it { JobKind::Dlq | JobKind::Archive | JobKind::Quarantine | JobKind::Lifecycle => () };
    let _ = (JobPatch::parse,);
    let _ = |JobPatch { state, rate, max_lag_ms }| ();
    let _ = (JobSpec::parse,);
    let _ = |JobSpec { kind, filter, rate, max_lag_ms }| ();
    let _ = (JobStatus::ALL, JobStatus::as_str, JobStatus::is_live, JobStatus::parse);
    let _ = |it| match it { JobStatus::Running | JobStatus::Paused | JobStatus::Done | JobStatus::Cancelled |
        JobStatus::Failed => () };
    let _ = (ReplayJob::decode, ReplayJob::encode, ReplayJob::has_valid_cursor, ReplayJob::needs, ReplayJob::new,
        ReplayJob::put, ReplayJob::selects, ReplayJob::set_state, ReplayJob::until_ms);
    let _ = |ReplayJob { id, kind, filter, rate, max_lag_ms, state, created_at_ms, updated_at_ms, finished_at_ms,
        cursor, upto_ms, counts, error, unknown }| ();
    let _ = (SkipReason::ALL, SkipReason::as_str, SkipReason::explanation);
    let _ = |it| match it { SkipReason::Unreadable | SkipReason::CorruptSegment | SkipReason::UnknownSource |
        SkipReason::SourceDisabled | SkipReason::NoSink | SkipReason::Unverified | SkipReason::Handshake |
        SkipReason::Duplicate | SkipReason::TenantLimit | SkipReason::DedupeQuota | SkipReason::TenantErased => () };
}

fn actors_model_retry() {
    use ankusa_actors::model::retry::{Next, RETRY_AFTER_MAX_MS, RetryPolicy};
    let _ = |it| match it { Next::RetryIn(_) | Next::GiveUp => () };
    let _ = (RetryPolicy::after, RetryPolicy::after_asked, RetryPolicy::horizon_ms);
    let _ = |RetryPolicy { base_ms, max_ms, max_attempts, jitter }| ();
}

fn actors_model_route() {
    use ankusa_actors::model::route::{Access, DRY_RUN_ID, Decision, Invalid, IpRule, IpRuleFields, IpRules,
        MAX_GLOBAL_RULES, MAX_METADATA_BYTES, MAX_PATH_BYTES, MAX_RULES, MAX_SEGMENTS, MatchedRule, PathPattern, Reason,
        Route, RouteFields, RoutePatch, RouteSet, RouteSpec, Scope, StoredRouteError, decide_on, decode, decode_rules,
        encode, encode_rules, is_route_id, new_id, question, segments};
    let _ = (Access::as_str,);
    let _ = |it| match it { Access::Allow | Access::Deny => () };
    let _ = (Decision::is_allowed, Decision::to_json);
    let _ = |Decision { reason, route, ip_rule }| ();
    let _ = |Invalid { field, message }| ();
    let _ = (IpRule::cidr,);
    let _ = |IpRule { action, .. }| ();
    let _ = |IpRuleFields { action, cidr }| ();
    let _ = (IpRules::new, IpRules::read);
    let _ = |IpRules { default, rules }| ();
    let _ = |MatchedRule { rule, scope }| ();
    let _ = (PathPattern::as_str, PathPattern::parse);
    let _ = (Reason::as_str,);
    let _ = |it| match it { Reason::Matched | Reason::NoRoute | Reason::Method | Reason::IpDenied => () };
    let _ = (Route::to_json,);
    let _ = |Route { id, spec, inserted_at_ms, updated_at_ms, revision }| ();
    let _ = (RouteFields::read,);
    let _ = |RouteFields { id, path, methods, enabled, ip_rules, metadata }| ();
    let _ = (RoutePatch::read,);
    let _ = |RoutePatch { enabled, methods, ip_rules, metadata }| ();
    let _ = (RouteSet::conflicting, RouteSet::decide, RouteSet::insert_new, RouteSet::new, RouteSet::routes,
        RouteSet::rules, RouteSet::with, RouteSet::with_rules, RouteSet::without);
    let _ = (RouteSpec::new, RouteSpec::patched, RouteSpec::to_fields);
    let _ = |RouteSpec { path, methods, enabled, ip_rules, metadata }| ();
    let _ = |it| match it { Scope::Global | Scope::Route => () };
    let _ = |it| match it { StoredRouteError::Key | StoredRouteError::TooLarge(_) | StoredRouteError::Value(_) => () };
}

fn actors_model_secret_fields() {
    use ankusa_actors::model::secret_fields::{REDACTED, each_secret, redact, redacted_url};
}

fn actors_model_shared_source() {
    use ankusa_actors::model::shared_source::{MAX_REVISION, PendingChange, decode, encode, name_of};
    let _ = (PendingChange::decode, PendingChange::encode);
    let _ = |PendingChange { source_id, revision, counter, before, after, entity, actor, remote_ip, request_id }| ();
}

fn actors_model_sink_binding() {
    use ankusa_actors::model::sink_binding::{RowSink};
    let _ = (RowSink::of,);
    let _ = |RowSink { index, module, name }| ();
}

fn actors_model_sink_change() {
    use ankusa_actors::model::sink_change::{SinkChange, SinkSummary};
    let _ = (SinkChange::displaced_sink, SinkChange::may_affect_rows, SinkChange::may_redirect_rows,
        SinkChange::possible_warnings, SinkChange::redirects, SinkChange::warning);
    let _ = |SinkChange { before, after }| ();
    let _ = (SinkSummary::of_source,);
}

fn actors_model_sink_policy() {
    use ankusa_actors::model::sink_policy::{MAX_COUNT, MAX_RETRY_MS, SinkPolicy, SinkRateLimit, SinkRetry,
        timeout_conflict};
    let _ = |SinkPolicy { concurrency, rate_limit, retry, timeout_ms, is_pipelined, .. }| ();
    let _ = (SinkRateLimit::limiter,);
    let _ = |SinkRateLimit { rate, burst }| ();
    let _ = (SinkRetry::over,);
    let _ = |SinkRetry { base_ms, max_ms, max_attempts, jitter }| ();
}

fn actors_model_sink_spec() {
    use ankusa_actors::model::sink_spec::{BrokerSinkSpec, FAILURE_STATUSES, HTTP_MODULE, HttpSinkMethod, HttpSinkSpec,
        LOG_MODULE, LogSinkSpec, MAX_HEADERS, MAX_RESPONSE_BYTES, MAX_SECRETS, MAX_TIMEOUT_MS, SinkSecret, SinkSpec,
        SinkSpecError, SinkTls};
    let _ = (BrokerSinkSpec::check, BrokerSinkSpec::check_own_credentials, BrokerSinkSpec::limits,
        BrokerSinkSpec::policy, BrokerSinkSpec::tls_files);
    let _ = |BrokerSinkSpec { batch, broker, name, enabled, ordered, inline_max_bytes, idle_timeout_ms, tls,
        concurrency, rate_limit, retry, .. }| ();
    let _ = |it| match it { HttpSinkMethod::Post | HttpSinkMethod::Put | HttpSinkMethod::Patch => () };
    let _ = (HttpSinkSpec::check_bounds, HttpSinkSpec::policy, HttpSinkSpec::signer);
    let _ = |HttpSinkSpec { name, url, enabled, method, headers, timeout_ms, secret, allow_unsigned, max_response_bytes,
        ordered, tls, concurrency, rate_limit, permanent_statuses, retry, .. }| ();
    let _ = |LogSinkSpec { name, enabled, ordered, .. }| ();
    let _ = (SinkSecret::secrets,);
    let _ = |it| match it { SinkSecret::One(_) | SinkSecret::List(_) => () };
    let _ = (SinkSpec::is_durable, SinkSpec::is_enabled, SinkSpec::module, SinkSpec::name, SinkSpec::ordered,
        SinkSpec::tls);
    let _ = |it| match it { SinkSpec::Log(_) | SinkSpec::Http(_) | SinkSpec::Broker(_) => () };
    let _ = |SinkSpecError { key, problem }| ();
    let _ = (SinkTls::check_confined, SinkTls::is_empty);
    let _ = |SinkTls { ca_file, cert_file, key_file }| ();
}

fn actors_model_sink_spec_broker() {
    use ankusa_actors::model::sink_spec::broker::{Address, BatchLimits, BatchSpec, Broker, BrokerSinkSpec, Credential,
        ExchangeType, KafkaSasl, KafkaSpec, MAX_MESSAGE_BYTES, NatsAuth, NatsSpec, Partitioner, PubSubAuth, PubSubSpec,
        RabbitMqSpec, RedisSpec, SaslMechanism, SqsSpec, TYPES};
    let _ = |Address { key, host, port, is_tls }| ();
    let _ = |BatchLimits { linger_ms, max_entries, max_bytes, queue_max, queue_max_bytes, queue_tenant_max, max_inflight
        }| ();
    let _ = |BatchSpec { batch, batch_linger_ms, batch_max_entries, batch_max_bytes, batch_queue_max,
        batch_queue_max_bytes, batch_queue_tenant_max, batch_max_inflight }| ();
    let _ = (Broker::addresses, Broker::connection, Broker::destination, Broker::is_durable, Broker::kind,
        Broker::location, Broker::max_message_bytes, Broker::module, Broker::timeout_ms);
    let _ = |it| match it { Broker::Kafka(_) | Broker::Nats(_) | Broker::RabbitMq(_) | Broker::Redis(_) | Broker::Sqs(_)
        | Broker::PubSub(_) => () };
    let _ = (Credential::expose,);
    let _ = |it| match it { ExchangeType::Topic | ExchangeType::Direct | ExchangeType::Fanout | ExchangeType::Headers =>
        () };
    let _ = |KafkaSasl { mechanism, username, password }| ();
    let _ = |KafkaSpec { brokers, topic, key, partitioner, publish_timeout_ms, max_record_bytes, ssl, sasl, .. }| ();
    let _ = |NatsAuth { username, password, token, nkey_seed, jwt }| ();
    let _ = |NatsSpec { servers, subject, publish_timeout_ms, max_message_bytes, auth, .. }| ();
    let _ = |it| match it { Partitioner::Murmur2 | Partitioner::Phash2 => () };
    let _ = |it| match it { PubSubAuth::Metadata | PubSubAuth::ServiceAccount | PubSubAuth::Token | PubSubAuth::None =>
        () };
    let _ = (PubSubSpec::auth, PubSubSpec::endpoint_url);
    let _ = |PubSubSpec { project, topic, endpoint, ordering_key, timeout_ms, max_message_bytes, auth, token,
        service_account_key, .. }| ();
    let _ = |RabbitMqSpec { url, exchange, exchange_type, routing_key, max_inflight, publish_timeout_ms,
        max_message_bytes, .. }| ();
    let _ = |RedisSpec { url, channel, publish_timeout_ms, max_message_bytes, .. }| ();
    let _ = |it| match it { SaslMechanism::Plain | SaslMechanism::ScramSha256 | SaslMechanism::ScramSha512 => () };
    let _ = (SqsSpec::endpoint_url, SqsSpec::is_fifo, SqsSpec::signing_region);
    let _ = |SqsSpec { queue_url, region, endpoint, message_group_id, timeout_ms, max_message_bytes, access_key_id,
        secret_access_key, session_token, .. }| ();
}

fn actors_model_source() {
    use ankusa_actors::model::source::{Answers, OnVerifyFailure, Protocol, SourceSpec};
    let _ = |Answers { handshake, response, conventions, .. }| ();
    let _ = |it| match it { OnVerifyFailure::Reject | OnVerifyFailure::Quarantine | OnVerifyFailure::AcceptFlag => () };
    let _ = |Protocol { verifier, answers }| ();
    let _ = (SourceSpec::is_shared, SourceSpec::open, SourceSpec::protocol, SourceSpec::verifies_nothing);
    let _ = |SourceSpec { tenant, enabled, verify, on_verify_failure, handshake, response, methods, max_body_bytes,
        sinks, dedupe, forward_headers, store_headers, trust_url_tenant, rate_limit, .. }| ();
}

fn actors_model_standard_webhooks() {
    use ankusa_actors::model::standard_webhooks::{BadSecret, Signer};
    let _ = |it| match it { BadSecret::Empty | BadSecret::NotBase64 => () };
    let _ = (Signer::sign,);
}

fn actors_model_stored_headers() {
    use ankusa_actors::model::stored_headers::{MAX_NAMES, StoreHeadersConfig, StoreHeadersError, StoreHeadersSpec,
        StoredHeaders};
    let _ = (StoreHeadersConfig::errors,);
    let _ = |StoreHeadersConfig { drop, hash, drop_query }| ();
    let _ = |StoreHeadersError { key, problem }| ();
    let _ = (StoreHeadersSpec::errors,);
    let _ = |StoreHeadersSpec { drop, hash, drop_query }| ();
    let _ = (StoredHeaders::headers, StoredHeaders::kept_token_header, StoredHeaders::new, StoredHeaders::query,
        StoredHeaders::withholds);
}

fn actors_model_stored_secrets() {
    use ankusa_actors::model::stored_secrets::{Decrypted, IS_ENVELOPE, Protection, decrypt, encrypt, find_envelope,
        has_plaintext};
    let _ = |Decrypted { json, protection }| ();
    let _ = |it| match it { Protection::Current | Protection::Stale | Protection::Unreadable => () };
}

fn actors_model_stored_source() {
    use ankusa_actors::model::stored_source::{MAX_VALUE_BYTES, SourceName, StoredSourceError, decode, encode};
    let _ = (SourceName::new, SourceName::source_id);
    let _ = |SourceName { tenant, name }| ();
    let _ = |it| match it { StoredSourceError::Key | StoredSourceError::TooLarge(_) | StoredSourceError::Spec(_) => ()
        };
}

fn actors_model_trace() {
    use ankusa_actors::model::trace::{OWN_PARENT, PARENT, STATE, context, own_parent};
}

fn actors_model_value_version() {
    use ankusa_actors::model::value_version::{ValueVersion};
    let _ = |it| match it { ValueVersion::V0 | ValueVersion::V1 => () };
}

fn actors_model_verify() {
    use ankusa_actors::model::verify::{Algorithm, BearerVerifier, BodyForm, CUSTOM_SCHEME, DEFAULT_TOLERANCE_SECONDS,
        Descriptor, Encoding, HMAC_PROVIDER, HashFunction, Judge, Keys, MAX_CANDIDATES, MAX_FORM_FIELDS,
        MAX_PUBLIC_KEYS, MAX_SECRETS, MAX_SIGNATURES, MtlsVerifier, Parse, ParseName, Peer, PeerError, Piece,
        PublicKeyError, PublicKeys, Reason, Request, RsaPadding, SecretDecode, SecretError, SecretSpec, Secrets,
        Separator, SignError, SignatureVerifier, Template, TemplateError, TestHook, TextsSpec, Timestamp,
        TimestampFormat, TimestampSource, Tokens, Verifier, VerifySpec, VerifySpecError, VerifyType, rfc3339_unix_s,
        verdict};
    let _ = |it| match it { Algorithm::Ed25519 | Algorithm::EcdsaP256 | Algorithm::Rsa(_) => () };
    let _ = |BearerVerifier { header, tokens }| ();
    let _ = |it| match it { BodyForm::Received | BodyForm::Inflated => () };
    let _ = (Descriptor::is_consistent,);
    let _ = |Descriptor { signature_header, parse, signed, encoding, timestamp, body }| ();
    let _ = |it| match it { Encoding::Hex | Encoding::Base64 => () };
    let _ = |it| match it { HashFunction::Sha256 | HashFunction::Sha512 | HashFunction::Sha1 => () };
    let _ = |Judge { now_unix_s, max_inflated_bytes }| ();
    let _ = |it| match it { Keys::Hmac(_) | Keys::Public(_) => () };
    let _ = |MtlsVerifier { peers }| ();
    let _ = |it| match it { Parse::Whole { prefix: _ } | Parse::Pairs { key: _, separator: _ } | Parse::SpaceVersions {
        version: _ } => () };
    let _ = |it| match it { ParseName::Whole | ParseName::CsvPairs | ParseName::SpaceVersions => () };
    let _ = (Peer::parse,);
    let _ = |it| match it { Peer::Subject(_) | Peer::CommonName(_) | Peer::Dns(_) | Peer::Email(_) | Peer::Uri(_) |
        Peer::Certificate(_) | Peer::PublicKey(_) => () };
    let _ = |it| match it { PeerError::UnknownKind | PeerError::Empty | PeerError::NotADigest => () };
    let _ = |it| match it { Piece::Literal(_) | Piece::Body | Piece::Timestamp | Piece::Header(_) | Piece::Method |
        Piece::Path | Piece::Query | Piece::Url | Piece::UrlUnescaped | Piece::Form => () };
    let _ = |it| match it { PublicKeyError::Empty | PublicKeyError::Private | PublicKeyError::NotEncoded |
        PublicKeyError::NotAKey(_) => () };
    let _ = (PublicKeys::algorithm,);
    let _ = (Reason::ALL, Reason::as_str, Reason::as_term_text);
    let _ = |it| match it { Reason::MissingSignature | Reason::MalformedSignature | Reason::BadScheme |
        Reason::BadSecret | Reason::TimestampOutOfTolerance | Reason::NoMatch | Reason::MalformedBody |
        Reason::InflatedBodyTooLarge => () };
    let _ = |it| match it { RsaPadding::Pkcs1v15 | RsaPadding::Pss => () };
    let _ = |it| match it { SecretDecode::Raw | SecretDecode::WhsecBase64 | SecretDecode::Base64 | SecretDecode::Hex =>
        () };
    let _ = |it| match it { SecretError::Empty | SecretError::NotWhsecBase64 | SecretError::NotBase64 |
        SecretError::NotHex => () };
    let _ = |it| match it { SecretSpec::One(_) | SecretSpec::List(_) => () };
    let _ = (Secrets::unusable,);
    let _ = |it| match it { Separator::Comma | Separator::Semicolon => () };
    let _ = |it| match it { SignError::PublicKey | SignError::ClientCertificate | SignError::Unusable => () };
    let _ = |SignatureVerifier { scheme, descriptor, keys, tolerance_seconds, url }| ();
    let _ = (Template::covers_body, Template::covers_timestamp, Template::covers_url, Template::parse);
    let _ = |Template { pieces }| ();
    let _ = |it| match it { TemplateError::UnknownPlaceholder(_) | TemplateError::NotAHeaderName(_) |
        TemplateError::Unclosed | TemplateError::TooManyParts => () };
    let _ = (TestHook::new, TestHook::sign);
    let _ = |TestHook { method, path, query, headers, body, .. }| ();
    let _ = |it| match it { TextsSpec::One(_) | TextsSpec::List(_) => () };
    let _ = |Timestamp { source, format }| ();
    let _ = |it| match it { TimestampFormat::Seconds | TimestampFormat::Milliseconds | TimestampFormat::Rfc3339 => () };
    let _ = |it| match it { TimestampSource::Header(_) | TimestampSource::Pair(_) | TimestampSource::Json(_) => () };
    let _ = (Tokens::contains,);
    let _ = (Verifier::challenge, Verifier::passed, Verifier::preset_name, Verifier::provider, Verifier::scheme_name,
        Verifier::verification);
    let _ = |it| match it { Verifier::None | Verifier::Signature(_) | Verifier::Bearer(_) | Verifier::Mtls(_) => () };
    let _ = (VerifySpec::build,);
    let _ = |VerifySpec { kind, secret, public_key, tolerance_seconds, url, signed_body, signature_header, signed,
        parse, sig_prefix, sig_key, separator, version, hash, encoding, secret_decode, padding, timestamp_header,
        timestamp_pair, timestamp_json, timestamp_format, token_header, peers }| ();
    let _ = |VerifySpecError { key, sentence }| ();
    let _ = (VerifyType::ALL, VerifyType::as_str, VerifyType::preset);
    let _ = |it| matches!(it, VerifyType::None | VerifyType::Adyen | VerifyType::Discord | VerifyType::Github |
        VerifyType::Hubspot | VerifyType::Intercom | VerifyType::Linear | VerifyType::Meta | VerifyType::Paddle |
        VerifyType::Sendgrid | VerifyType::Shopify | VerifyType::Slack | VerifyType::Square |
        VerifyType::StandardWebhooks | VerifyType::Stream | VerifyType::Stripe | VerifyType::Svix | VerifyType::Twilio |
        VerifyType::Twitter | VerifyType::Zendesk | VerifyType::Hmac | VerifyType::Ed25519 | VerifyType::EcdsaP256 |
        VerifyType::Rsa | VerifyType::Bearer | VerifyType::Mtls | VerifyType::Basic);
}

fn actors_model_verify_presets() {
    use ankusa_actors::model::verify::presets::{Preset, Signer, adyen, discord, github, hubspot, intercom, linear, meta,
        paddle, sendgrid, shopify, slack, square, standard_webhooks, stream, stripe, svix, twilio, twitter, zendesk};
    let _ = |Preset { descriptor, signer }| ();
    let _ = |it| match it { Signer::Hmac(_, _) | Signer::Key(_) => () };
}

fn actors_node() {
    use ankusa_actors::node::{Handles, Liveness, Mode, Node, NodeBuilder, NodeOptions, NodeSettings, Ports,
        PrepareError, Roles, StoreOrigin, prepare_store, recover};
    let _ = (Handles::on_behalf_of, Handles::receive);
    let _ = |Handles { mode, role_names, board, store, audit, ledger, mark, writer, syncer, direct, dispatch, archive,
        backup, check_in, claim_sweeper, lifecycle, dlq, erases, replays, scrub, recount, backlogs, batchers, limits,
        quarantine, reaper, ingest, sources, routes, readiness, stopping, .. }| ();
    let _ = (Liveness::responds,);
    let _ = |it| matches!(it, Mode::Disk | Mode::Dual | Mode::Direct(_));
    let _ = (Node::announce_stop, Node::gave_up, Node::handles, Node::liveness, Node::stop, Node::stop_limit);
    let _ = (NodeBuilder::EPOCH_MS, NodeBuilder::clock, NodeBuilder::cpu, NodeBuilder::default_settings,
        NodeBuilder::entropy, NodeBuilder::events, NodeBuilder::front, NodeBuilder::on, NodeBuilder::options,
        NodeBuilder::settings);
    let _ = |NodeOptions { mode, serves_claims, archive, audit, backup, intake, claims, lifecycle, dlq, shared_sources,
        secrets, .. }| ();
    let _ = |NodeSettings { instance, roles, value_version, ingest, rate_limits, quarantine, routes, batcher, tenants,
        dedupe, store, dispatch }| ();
    let _ = |Ports { engine, clock, cpu, entropy, events }| ();
    let _ = |it| match it { PrepareError::Open(_) | PrepareError::Reconcile(_) | PrepareError::Store(_) |
        PrepareError::Stopped => () };
    let _ = (Roles::names,);
    let _ = |Roles { edge, dispatch, storage }| ();
    let _ = |it| match it { StoreOrigin::New | StoreOrigin::Restored { archive_node: _ } => () };
}

fn actors_ports() {
    use ankusa_actors::ports::{ArchiveEvent, AuditEvent, BLOB_KEY_MAX_BYTES, BLOB_KEY_PART_MAX_BYTES, BackupEvent, Blob,
        BlobAdvice, BlobBody, BlobEntry, BlobError, BlobEvent, BlobKey, BlobKeyError, BlobListing, BlobMeta, BlobPage,
        BlobPager, BlobReader, BlobScope, BlobSource, BlobStores, BlobVerb, BrokerEvent, Checkpoint, ClaimEvent,
        ClaimReadEvent, Clock, Cpu, Damaged, Delivery, DeliveryResult, DirectEvent, DirectFailure, Direction, DiskRoom,
        DiskUsage, DispatchEvent, DlqEviction, Engine, Entropy, EraseEvent, Event, Events, GET_MAX_BYTES, HookEvent,
        HookStep, IngestOutcome, IntakeClass, IntakeError, IntakeEvent, IntakeHalf, IntakeLog, IntakeRefusal, Kv,
        KvError, Lane, LifecycleEvent, LogPage, LogPositions, Look, Moment, MultipartConditions, OpenError, OpenReport,
        Outcome, Page, Pair, PeerResponder, PeerResponses, QuarantineDeletion, READ_CHUNK_BYTES, RefusedReason,
        Rejection, ReopenResult, ReplayEvent, ReplayWait, RestoreDir, RestoreFile, Scan, SharedEntry, SharedError,
        SharedHead, SharedSources, SharedSourcesEvent, SharedSubscription, SharedVolume, SharedWrite, Sink, StoreCut,
        StoreEvent, StoreStats, TopicSettings, Verified, is_range_asked, is_unfinished, wal_limit_bytes};
    let _ = |it| match it { ArchiveEvent::Compacted { hooks: _, bytes: _ } | ArchiveEvent::Failed |
        ArchiveEvent::Skipped { hooks: _ } | ArchiveEvent::Pruned => () };
    let _ = |it| match it { AuditEvent::Pruned { rows: _ } | AuditEvent::Refused | AuditEvent::Dropped => () };
    let _ = |it| match it { BackupEvent::Succeeded { bytes: _, took: _ } | BackupEvent::Failed | BackupEvent::Uploaded {
        target: _, bytes: _ } | BackupEvent::PurgeFailed { target: _ } | BackupEvent::Verified { target: _, ok: _ } =>
        () };
    let _ = |it| match it { BlobAdvice::Answer | BlobAdvice::Retry { after: _ } | BlobAdvice::Operator |
        BlobAdvice::Distrust => () };
    let _ = (BlobBody::bytes, BlobBody::of_source, BlobBody::read);
    let _ = |BlobEntry { key, bytes }| ();
    let _ = (BlobError::advice, BlobError::as_str, BlobError::replaced, BlobError::too_much);
    let _ = |it| match it { BlobError::NotFound | BlobError::AlreadyExists | BlobError::Integrity(_) |
        BlobError::Throttled { seconds: _ } | BlobError::Deadline | BlobError::BreakerOpen | BlobError::Forbidden(_) |
        BlobError::ClockSkew { ahead_s: _ } | BlobError::WrongRegion { region: _ } | BlobError::Misconfigured(_) |
        BlobError::Transport(_) => () };
    let _ = |it| match it { BlobEvent::Done { scope: _, verb: _, outcome: _, bytes: _, took: _ } | BlobEvent::Retried {
        scope: _ } | BlobEvent::Breaker { endpoint: _, bucket: _, state: _ } => () };
    let _ = (BlobKey::as_str, BlobKey::parts);
    let _ = |it| match it { BlobKeyError::Length | BlobKeyError::PartLength | BlobKeyError::Part | BlobKeyError::Control
        | BlobKeyError::Unfinished => () };
    let _ = (BlobListing::group_of, BlobListing::includes);
    let _ = |BlobListing { prefix, delimited, start_after, token }| ();
    let _ = |BlobMeta { bytes, version }| ();
    let _ = (BlobPage::names,);
    let _ = |BlobPage { entries, prefixes, next }| ();
    let _ = (BlobPager::new, BlobPager::next);
    let _ = (BlobReader::bytes, BlobReader::next, BlobReader::open, BlobReader::open_range);
    let _ = (BlobScope::ALL, BlobScope::as_str);
    let _ = |it| match it { BlobScope::Segments | BlobScope::Backup | BlobScope::Claims => () };
    let _ = |BlobStores { segments, backup, claims }| ();
    let _ = (BlobVerb::ALL, BlobVerb::as_str);
    let _ = |it| match it { BlobVerb::Put | BlobVerb::PutIfAbsent | BlobVerb::Get | BlobVerb::GetRange |
        BlobVerb::Delete | BlobVerb::List => () };
    let _ = |it| match it { BrokerEvent::ConfigError | BrokerEvent::Clients { change: _, is_batcher: _ } |
        BrokerEvent::Queued { entries: _, bytes: _ } | BrokerEvent::Refused | BrokerEvent::Request { entries: _ } |
        BrokerEvent::Bisected => () };
    let _ = |it| match it { ClaimEvent::CheckedIn { claims: _, bytes: _ } | ClaimEvent::CheckInFailed |
        ClaimEvent::Deferred { rows: _ } | ClaimEvent::LeasesPruned { leases: _ } | ClaimEvent::Pruned { objects: _ } |
        ClaimEvent::SweepLeft { backlog: _, partitions: _ } | ClaimEvent::SweepFailed | ClaimEvent::Swept { deleted: _ }
        => () };
    let _ = |it| match it { ClaimReadEvent::Read { kind: _, source: _, result: _ } | ClaimReadEvent::Load { store: _,
        limit: _, inflight: _, queued: _ } | ClaimReadEvent::Cooldown { store: _, state: _ } | ClaimReadEvent::Cache {
        bytes: _ } => () };
    let _ = |Damaged { file, detail }| ();
    let _ = |Delivery { envelope, attempt, replay_id, forwarded }| ();
    let _ = |it| match it { DeliveryResult::Ok | DeliveryResult::Error | DeliveryResult::Timeout => () };
    let _ = |it| match it { DirectEvent::Failed(_) | DirectEvent::Partial => () };
    let _ = (DirectFailure::ALL, DirectFailure::as_str);
    let _ = |it| match it { DirectFailure::MaxInflight | DirectFailure::MaxInflightBytes |
        DirectFailure::SinkConcurrency | DirectFailure::BreakerOpen | DirectFailure::TenantErasing |
        DirectFailure::CheckIn | DirectFailure::Sink | DirectFailure::NotRunning => () };
    let _ = |it| match it { Direction::Forward | Direction::Reverse => () };
    let _ = (DiskRoom::recovery_bytes,);
    let _ = |DiskRoom { free_bytes, total_bytes, reserve_bytes, wal_bytes, memtable_bytes }| ();
    let _ = (DiskUsage::working_bytes,);
    let _ = |DiskUsage { room, compaction_bytes }| ();
    let _ = |it| match it { DispatchEvent::Limited { sink: _, reason: _ } | DispatchEvent::Completed { sink: _,
        latency_ms: _ } | DispatchEvent::HeadersDropped { reason: _, headers: _ } | DispatchEvent::Broker { sink: _,
        event: _ } => () };
    let _ = (DlqEviction::ALL, DlqEviction::as_str);
    let _ = |it| match it { DlqEviction::Retention | DlqEviction::MaxRows | DlqEviction::MaxBytes | DlqEviction::Purge
        => () };
    let _ = |it| match it { EraseEvent::Erasing { tenants: _ } | EraseEvent::Retried | EraseEvent::Erased { tenant_id: _
        } => () };
    let _ = |it| matches!(it, Event::IngestAnswered { source_id: _, outcome: _, took: _ } | Event::IngestRefused {
        reason: _ } | Event::VerifyFailed { source_id: _, provider: _, scheme: _ } | Event::LoadShed |
        Event::RateLimited { tenant_id: _ } | Event::TenantLimited { tenant_id: _ } | Event::QuarantineDeleted { reason:
        _, entries: _ } | Event::CommitApplied { hooks: _, bytes: _, took: _ } | Event::WalSynced { groups: _, took: _ }
        | Event::StoreWriteFailed { class: _ } | Event::StoreReopened { result: _, took: _ } | Event::StoreUnavailable {
        for_: _ } | Event::CountersRepaired { counters: _ } | Event::ScrubRead { bytes: _ } | Event::ScrubFound |
        Event::ScrubFinished | Event::StoreAccepting { accepting: _ } | Event::Delivered { sink: _, result: _, took: _ }
        | Event::BreakerMoved { sink: _, state: _ } | Event::DeadLettered { source_id: _, sink: _ } | Event::Purged {
        state: _, rows: _ } | Event::Replayed { rows: _ } | Event::DlqEvicted { tenant_id: _, reason: _, rows: _ } |
        Event::Sources { ids: _, unreadable: _ } | Event::SourcesNeedingRewrap { sources: _ } | Event::SourceChanged {
        source_id: _, what: _ } | Event::SharedSources(_) | Event::DedupePruned { keys: _ } | Event::Store(_) |
        Event::Direct(_) | Event::Dispatch(_) | Event::Erase(_) | Event::Archive(_) | Event::Claim(_) | Event::Replay(_)
        | Event::Audit(_) | Event::Backup(_) | Event::Intake(_) | Event::Blob(_) | Event::ClaimRead(_) |
        Event::Lifecycle(_) | Event::ChildRestarted { child: _ } | Event::SubtreeDown { domain: _ });
    let _ = |HookEvent { step, source_id, id, attempt, reason }| ();
    let _ = (HookStep::as_str,);
    let _ = |it| match it { HookStep::Accepted | HookStep::Duplicate | HookStep::Quarantined | HookStep::Rejected |
        HookStep::Delivered | HookStep::Failed | HookStep::Dead => () };
    let _ = (IngestOutcome::as_str,);
    let _ = |it| matches!(it, IngestOutcome::Committed | IngestOutcome::Duplicate | IngestOutcome::Rejected |
        IngestOutcome::Overload | IngestOutcome::StoreUnavailable | IngestOutcome::Unknown | IngestOutcome::TenantLimit
        | IngestOutcome::RateLimited | IngestOutcome::TenantOverload | IngestOutcome::Quarantined |
        IngestOutcome::QuarantineRateLimited | IngestOutcome::QuarantineFull | IngestOutcome::Handshake |
        IngestOutcome::DedupeQuota | IngestOutcome::DlqFull | IngestOutcome::TenantErasing |
        IngestOutcome::IntakeUnavailable | IngestOutcome::IntakePending);
    let _ = (IntakeClass::ALL, IntakeClass::as_str);
    let _ = |it| match it { IntakeClass::Permanent | IntakeClass::NotFound | IntakeClass::Throttled |
        IntakeClass::Unavailable => () };
    let _ = |IntakeError { class, detail }| ();
    let _ = |it| match it { IntakeEvent::Published { failure: _, took: _ } | IntakeEvent::Reconciled { half: _, records:
        _ } | IntakeEvent::Refused(_) | IntakeEvent::Sampled { is_ready: _, records: _, bytes: _, stuck: _,
        oldest_carried: _, offset_lag: _ } => () };
    let _ = (IntakeHalf::ALL, IntakeHalf::as_str);
    let _ = |it| match it { IntakeHalf::Local | IntakeHalf::Log => () };
    let _ = (IntakeRefusal::ALL, IntakeRefusal::as_str);
    let _ = |it| match it { IntakeRefusal::Breaker | IntakeRefusal::Backlog | IntakeRefusal::PendingDedupe |
        IntakeRefusal::RecordTooLarge => () };
    let _ = |KvError { class, op, detail }| ();
    let _ = |it| match it { Lane::Commit | Lane::Background => () };
    let _ = |it| match it { LifecycleEvent::Delivered { kind: _, sink: _, sink_id: _ } | LifecycleEvent::AttemptFailed {
        sink_id: _ } | LifecycleEvent::GaveUp { kind: _ } | LifecycleEvent::Unreadable { kind: _ } => () };
    let _ = |LogPage { records, next }| ();
    let _ = |LogPositions { earliest, end }| ();
    let _ = |it| match it { MultipartConditions::NotUsed | MultipartConditions::Enforced |
        MultipartConditions::NotEnforced => () };
    let _ = |OpenError { path, class, detail }| ();
    let _ = |OpenReport { closed_cleanly, cut }| ();
    let _ = |it| match it { Outcome::Ok | Outcome::Permanent(_) | Outcome::RetryAfter { ms: _, reason: _ } |
        Outcome::Retry(_) => () };
    let _ = |Page { pairs, more }| ();
    let _ = |PeerResponses { bodies, missing }| ();
    let _ = (QuarantineDeletion::ALL, QuarantineDeletion::as_str);
    let _ = |it| match it { QuarantineDeletion::Retention | QuarantineDeletion::Purge => () };
    let _ = (RefusedReason::as_str,);
    let _ = |it| match it { RefusedReason::UnknownSource | RefusedReason::PayloadTooLarge |
        RefusedReason::BodyReadFailed | RefusedReason::InvalidHeader | RefusedReason::StoreUnavailable |
        RefusedReason::NoRoute | RefusedReason::RouteMethod | RefusedReason::IpDenied => () };
    let _ = |Rejection { source_id, reason, detail, status, remote, stored_as }| ();
    let _ = |it| match it { ReopenResult::Ok | ReopenResult::Error | ReopenResult::Deferred => () };
    let _ = |it| match it { ReplayEvent::Moved { kind: _, count: _ } | ReplayEvent::Skipped { reason: _, count: _ } |
        ReplayEvent::Throttled(_) | ReplayEvent::AutoPaused | ReplayEvent::Jobs { running: _, paused: _ } => () };
    let _ = (ReplayWait::ALL, ReplayWait::as_str);
    let _ = |it| match it { ReplayWait::Lag | ReplayWait::WindowFull | ReplayWait::Backlog | ReplayWait::NotAccepting |
        ReplayWait::Error => () };
    let _ = |Scan { cf, range, direction, max_rows, max_bytes }| ();
    let _ = |SharedEntry { value, counter }| ();
    let _ = |SharedError { message, is_timeout }| ();
    let _ = |SharedHead { version, entries }| ();
    let _ = |it| match it { SharedSourcesEvent::Synced { version: _ } | SharedSourcesEvent::Failed |
        SharedSourcesEvent::Refilled => () };
    let _ = |SharedVolume { archive, primary_backup, secondary_backup }| ();
    let _ = |it| match it { SharedWrite::Written(_) | SharedWrite::Conflict | SharedWrite::Full => () };
    let _ = |StoreCut { file, at_byte, bytes, records, why, kept_in }| ();
    let _ = |it| match it { StoreEvent::Reclaimed { bytes: _ } => () };
    let _ = |StoreStats { hooks, deliveries, disk_bytes, wal_bytes, write_stopped, delayed_write_bytes_per_s,
        background_errors, wal_oldest_age_ms, pending_compaction_bytes, running_compactions, running_flushes }| ();
    let _ = |TopicSettings { partitions, replicas, min_insync_replicas, unclean_leader_election, retention_ms,
        retention_bytes, is_compacted, max_message_bytes }| ();
    let _ = |Verified { rows, bytes, next, damage }| ();
}

fn actors_ports_contract() {
    use ankusa_actors::ports::contract::{a_batch_lands_although_its_caller_gave_up,
        a_batch_lands_in_the_order_it_was_written, a_bounded_scan_says_whether_there_is_more,
        a_clean_close_loses_nothing, a_moment_stays_as_it_was, a_new_store_is_empty,
        a_range_that_holds_nothing_is_an_empty_page, a_scan_goes_on_where_the_last_one_stopped,
        a_scan_sees_its_range_in_both_directions, any_bytes_are_a_key_or_a_value, big_values_come_back_whole,
        commits_land_in_the_order_they_were_handed_over, counters_add_up_what_was_merged, families_do_not_share_keys,
        holds_for, keys_are_answered_in_the_order_asked, the_disk_can_be_probed_open_or_closed,
        the_statistics_count_rows, there_is_one_open_at_a_time, what_was_synced_is_there_after_a_reopen};
}

fn actors_ports_contract_blob() {
    use ankusa_actors::ports::contract::blob::{BLOB_CONTRACT, BlobProperty, BlobTrial, Elsewhere, ODD_KEYS,
        a_body_elsewhere_is_one_object, a_body_in_pieces_is_one_object, a_body_that_cannot_be_read_is_not_written,
        a_create_leaves_another_object_alone, a_create_of_the_same_bytes_has_succeeded,
        a_create_writes_where_nothing_is, a_delimiter_groups_keys, a_large_create_is_a_create,
        a_large_object_comes_back, a_listing_goes_on_to_its_end, a_listing_is_in_the_order_of_bytes,
        a_listing_starts_after_a_name, a_missing_object_is_not_found, a_prefix_is_any_text, a_put_object_comes_back,
        a_put_replaces_what_is_there, a_range_is_what_lies_within, a_range_too_long_is_refused,
        a_reader_never_mixes_versions, a_reader_returns_its_range, a_reader_sees_one_whole_object,
        a_stepwise_write_is_a_write, an_empty_object_is_an_object, every_character_of_a_key_is_kept,
        head_returns_a_version, head_returns_the_size, holds_for, nothing_is_done_past_the_deadline,
        of_creates_at_once_one_wins, the_longest_key_is_kept, what_is_deleted_is_gone,
        what_keys_begin_with_is_no_object};
    let _ = (BlobTrial::below, BlobTrial::of);
    let _ = |BlobTrial { store, prefix, many_objects, large_bytes, creates_are_atomic, keys_not_kept }| ();
}

fn actors_ports_sim() {
    use ankusa_actors::ports::sim::{BlobFault, Fault, JournalEvents, LogFault, SimBlob, SimClock, SimCounts, SimCpu,
        SimDisk, SimEngine, SimEntropy, SimKv, SimLog, SimOp, SimSink};
    let _ = (BlobFault::after, BlobFault::answer_lost, BlobFault::below, BlobFault::listing_breaks_off,
        BlobFault::refuse, BlobFault::times, BlobFault::until_healed);
    let _ = (Fault::after, Fault::apply_landed, Fault::apply_logged_unseen, Fault::on, Fault::refuse,
        Fault::sync_drops_pages, Fault::sync_landed, Fault::sync_lands_and_drops_what_follows, Fault::times,
        Fault::until_healed, Fault::until_reopened);
    let _ = (JournalEvents::lines, JournalEvents::take);
    let _ = |it| match it { LogFault::Reject(_) | LogFault::ResponseLost | LogFault::Partial | LogFault::Hang |
        LogFault::Late | LogFault::Slow(_) => () };
    let _ = (SimBlob::damage, SimBlob::empty, SimBlob::fail, SimBlob::heal, SimBlob::journal, SimBlob::keys,
        SimBlob::lose, SimBlob::objects, SimBlob::page_names, SimBlob::script_pages, SimBlob::slow,
        SimBlob::take_journal);
    let _ = (SimClock::at, SimClock::step_ms);
    let _ = |SimCounts { opens, probes, applies, syncs, reads }| ();
    let _ = (SimCpu::busy_percent, SimCpu::dispatch_on);
    let _ = (SimDisk::counts, SimDisk::cut_power, SimDisk::cut_power_keeping, SimDisk::durable_rows, SimDisk::empty,
        SimDisk::fail, SimDisk::fail_compaction, SimDisk::fail_writes, SimDisk::heal, SimDisk::is_open, SimDisk::kill,
        SimDisk::resize, SimDisk::room, SimDisk::rows, SimDisk::slow, SimDisk::unsynced_batches);
    let _ = (SimEngine::on, SimEngine::sharing_volume);
    let _ = (SimEntropy::seeded,);
    let _ = (SimLog::append, SimLog::fail_once, SimLog::fail_until_healed, SimLog::heal, SimLog::records,
        SimLog::recreate, SimLog::set_latency, SimLog::stop, SimLog::truncate);
    let _ = |it| match it { SimOp::Open | SimOp::Probe | SimOp::Apply | SimOp::Sync | SimOp::Read => () };
    let _ = (SimSink::answer_otherwise, SimSink::deliveries, SimSink::in_flight_max, SimSink::journal, SimSink::new,
        SimSink::slow);
}

fn actors_queue() {
    use ankusa_actors::queue::{Admission, Arrivals, BatcherConfig, BatcherHandle, CommitAnswer, DedupeConfig, Ended,
        ExpiredKey, ExpiredKeys, Hints, Joined, JoinedLanes, Ledger, LedgerTotals, NewHook, Refusal, Reply, SoleRows,
        Subscriber, Synced, SyncedMark, SyncerHandle, TenantsConfig, Waiting, WriterHandle};
    let _ = (Admission::admit, Admission::bytes, Admission::new, Admission::records, Admission::tenants);
    let _ = (Arrivals::add, Arrivals::in_batch, Arrivals::lose, Arrivals::take);
    let _ = (BatcherConfig::max_linger,);
    let _ = |BatcherConfig { partitions, max_batch, max_delay_ms, busy_delay_ms, max_queue, max_queue_bytes,
        tenant_share_percent, group_commit_max_bytes, group_commit_max_records, group_commit_delay_ms,
        start_deadline_ms, stall_ms, max_unsynced_groups }| ();
    let _ = (BatcherHandle::admission, BatcherHandle::new, BatcherHandle::slot, BatcherHandle::submit,
        BatcherHandle::submit_within);
    let _ = |it| match it { CommitAnswer::Committed(_) | CommitAnswer::Duplicate(_) | CommitAnswer::Refused(_) |
        CommitAnswer::Unknown => () };
    let _ = |DedupeConfig { max_entries, max_entries_per_tenant, sweep_interval_ms, sweep_chunk }| ();
    let _ = |Ended { looked, keys, entries, unreadable }| ();
    let _ = |ExpiredKey { entry, key, expires_at_ms, held }| ();
    let _ = |Hints { due, lanes, sole_rows }| ();
    let _ = |Joined { lanes, lost }| ();
    let _ = (JoinedLanes::lose, JoinedLanes::take);
    let _ = (Ledger::abandon_callers, Ledger::admits, Ledger::applied, Ledger::enter, Ledger::fail, Ledger::fence,
        Ledger::fenced, Ledger::intake, Ledger::is_clean, Ledger::is_failed, Ledger::join, Ledger::open_groups,
        Ledger::stamp, Ledger::syncable, Ledger::take_synced, Ledger::totals);
    let _ = |LedgerTotals { entered, resolved, fences, is_failed }| ();
    let _ = |NewHook { envelope, sinks, lanes, key_ttl_ms }| ();
    let _ = |it| matches!(it, Refusal::Overload | Refusal::StoreUnavailable | Refusal::TenantLimit |
        Refusal::TenantOverload | Refusal::DedupeQuota | Refusal::DlqFull | Refusal::TenantErasing |
        Refusal::IntakeUnavailable { retry_after_s: _ } | Refusal::IntakePending);
    let _ = (Reply::send, Reply::start);
    let _ = (SoleRows::add, SoleRows::forget_through);
    let _ = |Synced { first, last, hints }| ();
    let _ = (SyncedMark::get, SyncedMark::raise);
    let _ = (SyncerHandle::slot,);
    let _ = |TenantsConfig { max }| ();
    let _ = (Waiting::answer,);
    let _ = (WriterHandle::blocked, WriterHandle::commit, WriterHandle::end_expired, WriterHandle::look_at_keys,
        WriterHandle::new, WriterHandle::slot);
}

fn actors_queue_batcher() {
    use ankusa_actors::queue::batcher::{Batcher, BatcherArgs, BatcherHandle, BatcherMsg, BatcherState, NewHook};
    let _ = |BatcherArgs { config, version, handle, dispatch, writer }| ();
    let _ = |it| matches!(it, BatcherMsg::Flush | BatcherMsg::Crash);
}

fn actors_queue_reclaim() {
    use ankusa_actors::queue::reclaim::{Cleared, Owed, Sweep, clear_archive, reclaim};
    let _ = (Owed::look, Owed::recheck);
    let _ = (Sweep::begin, Sweep::is_under_way, Sweep::step);
}

fn actors_queue_syncer() {
    use ankusa_actors::queue::syncer::{Syncer, SyncerArgs, SyncerHandle, SyncerMsg, SyncerState};
    let _ = |SyncerArgs { events, store, ledger, mark, writer, subscribers, handle }| ();
    let _ = |it| matches!(it, SyncerMsg::Sync | SyncerMsg::Crash);
}

fn actors_queue_writer() {
    use ankusa_actors::queue::writer::{Writer, WriterArgs, WriterMsg, WriterState};
    let _ = |WriterArgs { config, tenants, dedupe, store_config, archive, clock, events, store, ledger, mark, syncer,
        handle }| ();
    let _ = |it| matches!(it, WriterMsg::Commit | WriterMsg::ReadBack | WriterMsg::Fence { after_generation: _ } |
        WriterMsg::Rewrite | WriterMsg::NoteSynced | WriterMsg::RemoveExpired(_) | WriterMsg::CloseTenants(_, _) |
        WriterMsg::Crash);
}

fn actors_replay() {
    use ankusa_actors::replay::{Created, JobView, ReplayError, ReplayHandle, Replayer, ReplayerArgs, ReplayerMsg,
        ReplayerState};
    let _ = |Created { job, is_new }| ();
    let _ = |JobView { job, waiting }| ();
    let _ = |it| match it { ReplayError::NotFound | ReplayError::Finished(_) | ReplayError::TooMany |
        ReplayError::Unavailable(_) => () };
    let _ = (ReplayHandle::create, ReplayHandle::get, ReplayHandle::list, ReplayHandle::on_behalf_of,
        ReplayHandle::slot, ReplayHandle::update);
    let _ = |it| matches!(it, ReplayerMsg::Tick | ReplayerMsg::Create(_, _, _) | ReplayerMsg::Update(_, _, _, _) |
        ReplayerMsg::Forget(_, _) | ReplayerMsg::Crash);
}

fn actors_sources() {
    use ankusa_actors::sources::{Answers, BuildSource, Found, LaneRules, OnVerifyFailure, Source, SourceSet,
        SourceSetup, SourceTable, Sources, StoreSetup, StoredSource, Switches};
    let _ = |it| match it { Found::Source(_) | Found::Unknown | Found::Unreadable => () };
    let _ = (Source::forwarded_headers, Source::modules_of, Source::sink_names, Source::tenant_of);
    let _ = |Source { id, tenant, verifier, passed, on_verify_failure, answers, sinks, modules, lanes, dedupe, forward,
        stored_headers, trust_url_tenant, rate_limit, switches }| ();
    let _ = (SourceSet::find, SourceSet::loading, SourceSet::new);
    let _ = |SourceSet { sources, stored, unreadable, is_loading, .. }| ();
    let _ = |SourceSetup { configured, store }| ();
    let _ = (SourceTable::new, SourceTable::now);
    let _ = (Sources::get, Sources::is_empty, Sources::iter, Sources::len);
    let _ = |StoreSetup { builder, max_sources }| ();
    let _ = |StoredSource { name, revision, spec, source }| ();
    let _ = (Switches::of,);
    let _ = |Switches { is_off, sinks_off }| ();
}

fn actors_spans() {
    use ankusa_actors::spans::{Attributes, TARGET, describe, ingest, turn_on};
    let _ = (Attributes::fail,);
}

fn actors_steady() {
    use ankusa_actors::steady::{SteadyClock};
    let _ = (SteadyClock::over,);
}

fn actors_store() {
    use ankusa_actors::store::{BootError, Demand, LOOK_EVERY, Lease, OfflineError, OfflineRecount, OpenNotes,
        PROBE_RETRY, RECOUNT_ROWS_MAX, Recount, Recounted, Recovery, ReopenPlan, RoomLimits, RowWriter, Store,
        StoreActorState, StoreArgs, StoreConfig, StoreFailure, StoreHandle, StoreMsg, StoreState, after, check_current,
        format_of, next_seq_offline, not_settled, recount_offline, scan};
    let _ = (BootError::class,);
    let _ = |it| match it { BootError::Newer(_) | BootError::Older(_) | BootError::Unstamped | BootError::FamilyLost(_,
        _) | BootError::Kv(_) => () };
    let _ = |it| match it { Demand::Hooks(_) | Demand::Segment(_) | Demand::Backup(_) => () };
    let _ = (Lease::generation, Lease::kv);
    let _ = |it| match it { OfflineError::Open(_) | OfflineError::Refused(_) => () };
    let _ = (OfflineRecount::is_right,);
    let _ = |OfflineRecount { counted, names, repaired }| ();
    let _ = |OpenNotes { closed_cleanly, cut, recount }| ();
    let _ = |it| match it { Recount::NotNeeded | Recount::Right { rows: _ } | Recount::Repaired { rows: _, counters: _ }
        | Recount::Skipped => () };
    let _ = |Recounted { rows, wrong }| ();
    let _ = (Recovery::on,);
    let _ = |it| match it { Recovery::Fits | Recovery::FitsWithReserve | Recovery::Needs(_) => () };
    let _ = (ReopenPlan::after_failed_open, ReopenPlan::after_report, ReopenPlan::opened);
    let _ = (RoomLimits::accepts, RoomLimits::lacks_reserve, RoomLimits::of, RoomLimits::usable_bytes);
    let _ = |RoomLimits { reserve_bytes, min_free_bytes, resume_free_bytes }| ();
    let _ = (RowWriter::apply, RowWriter::apply_on, RowWriter::apply_synced, RowWriter::can_settle,
        RowWriter::check_reopened, RowWriter::failed_in, RowWriter::is_settled, RowWriter::new, RowWriter::settled,
        RowWriter::store);
    let _ = |StoreArgs { config, engine, entropy, events, handle }| ();
    let _ = |StoreConfig { open_deadline_ms, reopen_min_interval_ms, reopen_backoff_ms, reopen_max_backoff_ms,
        fence_deadline_ms, scrub_bytes_per_s, scrub_interval_ms, reserve_bytes, min_free_bytes, resume_free_bytes }| ();
    let _ = |StoreFailure { class, op, at }| ();
    let _ = (StoreHandle::apply, StoreHandle::apply_synced, StoreHandle::checkpoint, StoreHandle::correct,
        StoreHandle::get, StoreHandle::lease, StoreHandle::multi_get, StoreHandle::notes, StoreHandle::recount,
        StoreHandle::reopen, StoreHandle::rewrite_files, StoreHandle::scan, StoreHandle::slot, StoreHandle::state,
        StoreHandle::stats, StoreHandle::sync, StoreHandle::verify);
    let _ = |it| matches!(it, StoreMsg::WriteFailed { class: _, op: _, generation: _ } | StoreMsg::ProbeTimedOut |
        StoreMsg::Wake { turn: _ } | StoreMsg::Look | StoreMsg::Space { demand: _, reply: _ } | StoreMsg::Reopen(_) |
        StoreMsg::Crash);
    let _ = (StoreState::takes_hooks,);
    let _ = |StoreState { generation, open, failing, since, accepting, last_failure, next_attempt, room, limits }| ();
}

fn actors_store_ready() {
    use ankusa_actors::store::ready::{Readiness};
    let _ = (Readiness::child, Readiness::new, Readiness::store_failure);
}

fn actors_supervision() {
    use ankusa_actors::supervision::{Backoff, Board, ChildReport, ChildSpec, ChildState, Crash, Doorbell, Exhausted,
        Intensity, RestartLog, Shutdown, Slot, Strategy, Supervisor, SupervisorArgs, SupervisorMsg, Wait,
        told_to_crash};
    let _ = |Backoff { first, max, reset_after }| ();
    let _ = (Board::crash, Board::report);
    let _ = |ChildReport { id, parent, strategy, state, restarts, downs, last_failure, since }| ();
    let _ = (ChildSpec::on,);
    let _ = (ChildState::as_str,);
    let _ = |it| match it { ChildState::Starting | ChildState::Running | ChildState::Stopped | ChildState::Down => () };
    let _ = |it| match it { Exhausted::Fail | Exhausted::RetryLater(_) => () };
    let _ = |Intensity { restarts, within }| ();
    let _ = (RestartLog::admit,);
    let _ = |it| match it { Shutdown::Stop(_) | Shutdown::Drain(_) => () };
    let _ = (Strategy::affected, Strategy::as_str);
    let _ = |it| match it { Strategy::OneForOne | Strategy::OneForAll | Strategy::RestForOne => () };
    let _ = (SupervisorArgs::stop_limit,);
    let _ = |SupervisorArgs { id, board, strategy, intensity, exhausted, retry_delay, children }| ();
    let _ = |it| matches!(it, SupervisorMsg::Start { first: _ } | SupervisorMsg::StartOne { ix: _ } |
        SupervisorMsg::Ping(_) | SupervisorMsg::Crash);
    let _ = (Wait::next, Wait::was_up);
}

fn actors_tree() {
    use ankusa_actors::tree::{Front, MakeFront};
    let _ = |Front { before, after }| ();
}

fn actors_upkeep() {
    use ankusa_actors::upkeep::{DlqConfig, DlqHandle, Evictor, Finding, LastScrub, RecountHandle, RecountReport,
        ScrubHandle, ScrubSnapshot, Unevictable};
    let _ = |DlqConfig { max_rows, max_bytes, retention_days }| ();
    let _ = (DlqHandle::full,);
    let _ = |Evictor { store, dispatch, archive }| ();
    let _ = |Finding { family, file, detail }| ();
    let _ = |LastScrub { took, rows, bytes, findings }| ();
    let _ = (RecountHandle::recount, RecountHandle::slot);
    let _ = |RecountReport { counted, repaired, took }| ();
    let _ = (ScrubHandle::begin, ScrubHandle::slot, ScrubHandle::snapshot);
    let _ = |ScrubSnapshot { reading, rows, bytes, disk_bytes, findings, last }| ();
    let _ = (Unevictable::advice, Unevictable::as_str);
    let _ = |it| match it { Unevictable::ArchiveDisabled | Unevictable::AwaitingArchive | Unevictable::NotArchived => ()
        };
}

fn actors_upkeep_backlog_counter() {
    use ankusa_actors::upkeep::backlog_counter::{BacklogCounter, BacklogCounterArgs, BacklogCounterMsg,
        BacklogCounterState, BacklogHandle};
    let _ = |BacklogCounterArgs { clock, store, handle }| ();
    let _ = |it| matches!(it, BacklogCounterMsg::Count(_) | BacklogCounterMsg::Crash);
    let _ = (BacklogHandle::slot,);
}

fn actors_upkeep_dedupe_sweeper() {
    use ankusa_actors::upkeep::dedupe_sweeper::{DedupeSweeper, DedupeSweeperArgs, DedupeSweeperMsg, DedupeSweeperState};
    let _ = |DedupeSweeperArgs { config, clock, events, store, writer }| ();
    let _ = |it| matches!(it, DedupeSweeperMsg::Sweep | DedupeSweeperMsg::Crash);
}

fn actors_upkeep_dlq_reaper() {
    use ankusa_actors::upkeep::dlq_reaper::{DlqReaper, DlqReaperArgs, DlqReaperMsg, DlqReaperState};
    let _ = |DlqReaperArgs { config, archives, clock, evictor, handle }| ();
    let _ = |it| matches!(it, DlqReaperMsg::Tick | DlqReaperMsg::Crash);
}

fn actors_upkeep_quarantine_reaper() {
    use ankusa_actors::upkeep::quarantine_reaper::{QuarantineReaper, QuarantineReaperArgs, QuarantineReaperMsg,
        QuarantineReaperState};
    let _ = |QuarantineReaperArgs { retention_days, clock, events, quarantine }| ();
    let _ = |it| matches!(it, QuarantineReaperMsg::Sweep | QuarantineReaperMsg::Crash);
}

fn actors_upkeep_recounter() {
    use ankusa_actors::upkeep::recounter::{Recounter, RecounterArgs, RecounterMsg, RecounterState};
    let _ = |RecounterArgs { events, store, handle }| ();
    let _ = |it| matches!(it, RecounterMsg::Recount { repair: _, reply: _ } | RecounterMsg::Crash);
}

fn actors_upkeep_scrubber() {
    use ankusa_actors::upkeep::scrubber::{Scrubber, ScrubberArgs, ScrubberMsg, ScrubberState};
    let _ = |ScrubberArgs { config, events, store, handle }| ();
    let _ = |it| matches!(it, ScrubberMsg::Begin | ScrubberMsg::Read(_) | ScrubberMsg::Crash);
}

fn blob() {
    use ankusa_blob::{SINGLE_CREATE_MAX_BYTES, uploads_ended};
}

fn blob_advice() {
    use ankusa_blob::advice::{what_to_do};
}

fn blob_answer() {
    use ankusa_blob::answer::{Answer, Refusal};
    let _ = (Answer::ahead_s, Answer::error, Answer::header);
    let _ = |Answer { status, headers, body }| ();
    let _ = |Refusal { code, message, region, .. }| ();
}

fn blob_azure() {
    use ankusa_blob::azure::{AzureAuth, AzureSpec, Environment, Page, Sas, error, is_range, open, open_in, parse_error,
        parse_listing, parse_token, refusal, refused, report};
    let _ = |it| match it { AzureAuth::Sas | AzureAuth::ManagedIdentity | AzureAuth::None | AzureAuth::WorkloadIdentity
        => () };
    let _ = (AzureSpec::inferred_auth,);
    let _ = |AzureSpec { account_name, container, endpoint, auth, sas_token, client_id, sse, transport }| ();
    let _ = (Environment::of_process,);
    let _ = |Environment { identity_endpoint, identity_header, metadata_host, federated_token_file, client_id,
        tenant_id, authority_host }| ();
    let _ = |Page { entries, next, this }| ();
    let _ = (Sas::append, Sas::is_in, Sas::lapse, Sas::new);
}

fn blob_body() {
    use ankusa_blob::body::{PiecesBody, read_in_time, total};
    let _ = (PiecesBody::new,);
}

fn blob_breaker() {
    use ankusa_blob::breaker::{Breaker, BreakerOptions, BreakerState, Breakers, Ended, Pass};
    let _ = (Breaker::ask, Breaker::state);
    let _ = |BreakerOptions { failures, slow, open }| ();
    let _ = (BreakerState::as_str,);
    let _ = |it| match it { BreakerState::Closed | BreakerState::Open | BreakerState::HalfOpen => () };
    let _ = (Breakers::of,);
    let _ = |it| match it { Ended::Answered { small: _ } | Ended::Unsaid | Ended::Failed => () };
    let _ = (Pass::ended,);
}

fn blob_cached() {
    use ankusa_blob::cached::{Cached, Fetched};
}

fn blob_checksum() {
    use ankusa_blob::checksum::{DigestKind, RunningMd5, base64_digest, check, digest};
    let _ = |it| match it { DigestKind::Sha256 | DigestKind::Md5 => () };
    let _ = (RunningMd5::add, RunningMd5::base64);
}

fn blob_cloud() {
    use ankusa_blob::cloud::{AwsSigner, BlobSpecError, Environment, GcsAuth, GcsSpec, GoogleAuthorizer, S3Spec};
    let _ = (AwsSigner::check, AwsSigner::forget, AwsSigner::new, AwsSigner::sign);
    let _ = |BlobSpecError { key, text }| ();
    let _ = (Environment::first, Environment::get, Environment::is_true, Environment::of, Environment::of_process);
    let _ = |it| matches!(it, GcsAuth::Metadata | GcsAuth::Token | GcsAuth::None | GcsAuth::ServiceAccount);
    let _ = (GcsSpec::inferred_auth,);
    let _ = |GcsSpec { bucket, endpoint, auth, token, service_account_key, sse, transport }| ();
    let _ = (GoogleAuthorizer::authorize, GoogleAuthorizer::check, GoogleAuthorizer::forget, GoogleAuthorizer::new,
        GoogleAuthorizer::uses_google_token_uri);
    let _ = (S3Spec::locate,);
    let _ = |S3Spec { bucket, region, region_is_inferred, endpoint, path_style, auth, profile, access_key_id,
        secret_access_key, session_token, sse, transport, .. }| ();
}

fn blob_environment() {
    use ankusa_blob::environment::{CredentialReport, Environment};
    let _ = |CredentialReport { source, warnings }| ();
}

fn blob_file_source() {
    use ankusa_blob::file_source::{FileSource};
    let _ = (FileSource::new,);
}

fn blob_gcs() {
    use ankusa_blob::gcs::{About, GcsAuth, GcsSpec, Page, Places, Uploaded, content_range, error, md5_of, open, open_at,
        open_in, parse_error, parse_listing, parse_token, parse_uploaded, part_of, persisted, reached, report};
    let _ = |it| match it { About::Object | About::Bucket => () };
    let _ = |Page { entries, next }| ();
    let _ = (Places::new, Places::session);
    let _ = |Uploaded { bytes, md5, generation }| ();
}

fn blob_local_fs() {
    use ankusa_blob::local_fs::{LocalFs, LocalFsSpec, open};
    let _ = (LocalFs::existing, LocalFs::new, LocalFs::root);
    let _ = |LocalFsSpec { root }| ();
}

fn blob_multipart() {
    use ankusa_blob::multipart::{PARTS_AT_ONCE, PART_STEP_BYTES, parts};
}

fn blob_observed() {
    use ankusa_blob::observed::{Observed};
    let _ = (Observed::new,);
}

fn blob_oci() {
    use ankusa_blob::oci::{OciAuth, OciSpec, certificates, error, open, parse_error, parse_listing, parse_token,
        parse_token_end_ms, parse_upload_id, part_of, region_of, report, tenancy};
    let _ = |it| match it { OciAuth::ApiKey | OciAuth::InstancePrincipal | OciAuth::SessionToken => () };
    let _ = |OciSpec { region, namespace, bucket, endpoint, auth, tenancy_ocid, user_ocid, key_fingerprint, private_key,
        key_id, sse, metadata_endpoint, federation_endpoint, transport }| ();
}

fn blob_oci_listing() {
    use ankusa_blob::oci::listing::{Page, Pages, parse_listing};
    let _ = |Page { entries, next_start }| ();
    let _ = (Pages::add, Pages::into_entries, Pages::start);
}

fn blob_oci_refused() {
    use ankusa_blob::oci::refused::{error, parse_error};
}

fn blob_oci_signing() {
    use ankusa_blob::oci::signing::{BadKey, CONTENT_SHA256, GENERIC, GENERIC_FEDERATION, Identity, SigningKey,
        authorization, names, sign, signing_string};
    let _ = |it| match it { BadKey::Pem | BadKey::Rsa => () };
    let _ = |Identity { key_id, key }| ();
    let _ = (SigningKey::from_pem, SigningKey::generate, SigningKey::public_der, SigningKey::sign);
}

fn blob_options() {
    use ankusa_blob::options::{SMALL_MAX_BYTES, Sse, TransportOptions};
    let _ = |it| match it { Sse::Aes256 {  } | Sse::Kms { key_id: _ } => () };
    let _ = (TransportOptions::active_proxy, TransportOptions::op_deadline, TransportOptions::timeout);
    let _ = |TransportOptions { op_deadline_ms, timeout_ms, upload_timeout_ms, retries, breaker_failures,
        breaker_slow_ms, breaker_open_ms, multipart_threshold_bytes, multipart_part_bytes, pool_size, pool_count,
        pool_timeout, cacertfile, proxy, no_proxy, .. }| ();
}

fn blob_pool() {
    use ankusa_blob::pool::{Pool, Pools};
    let _ = (Pools::of,);
}

fn blob_probe() {
    use ankusa_blob::probe::{Check, Finding, PROBE_FOLDER, Report, Verdict, multipart_warning, probe, probe_key};
    let _ = (Check::as_str,);
    let _ = |it| match it { Check::Create | Check::CreateAgain | Check::Get | Check::Range | Check::List | Check::Delete
        => () };
    let _ = |it| match it { Finding::Kept | Finding::Broken(_) | Finding::Failed(_) => () };
    let _ = (Report::verdict,);
    let _ = |Report(_)| ();
    let _ = |it| match it { Verdict::Safe | Verdict::Unsafe { check: _, why: _ } | Verdict::Unknown { check: _, error: _
        } => () };
}

fn blob_proxy() {
    use ankusa_blob::proxy::{ProxyUrl};
    let _ = (ProxyUrl::url,);
    let _ = |ProxyUrl(_)| ();
}

fn blob_retry() {
    use ankusa_blob::retry::{is_transient, retry_after, wait};
}

fn blob_s3() {
    use ankusa_blob::s3::{Keys, ListPage, Pages, S3Auth, S3Spec, completion_status, error, is_aws_endpoint, list_of,
        open, open_in, parse_error, parse_listing, parse_upload_id, part_of, refusal};
    let _ = |Keys { access_key_id, secret_access_key, session_token }| ();
    let _ = |ListPage { entries, next, asked_for }| ();
    let _ = (Pages::add, Pages::into_listing);
    let _ = |it| match it { S3Auth::Auto | S3Auth::Instance => () };
}

fn blob_s3_credentials() {
    use ankusa_blob::s3::credentials::{Environment, parse_instance_keys, parse_role, parse_sts_keys, report};
}

fn blob_side() {
    use ankusa_blob::side::{SideChannel};
    let _ = (SideChannel::ask, SideChannel::new);
}

fn blob_spec_error() {
    use ankusa_blob::spec_error::{BlobSpecError};
}

fn blob_transport() {
    use ankusa_blob::transport::{Ask, Dialect, PAGE_MAX_BYTES, Transport, Tries, World};
    let _ = (Ask::new,);
    let _ = |Ask { method, url, headers, body, moves_bytes, answer_max_bytes }| ();
    let _ = (Transport::clock, Transport::deadline, Transport::new, Transport::now_ms, Transport::options,
        Transport::send, Transport::try_once);
    let _ = |World { clock, entropy, events, pools, breakers }| ();
}

fn blob_xml() {
    use ankusa_blob::xml::{XmlError, elements};
    let _ = |it| match it { XmlError::NotUtf8 | XmlError::Malformed(_) | XmlError::TooDeep | XmlError::TooLong |
        XmlError::CutOff | XmlError::Unexpected(_) => () };
}

fn node() {
    use ankusa_node::{blob, run};
}

fn node_config() {
    use ankusa_node::config::{AdminConfig, ArchiveRetention, BackupConfig, Block, ClaimAuthConfig, ClaimAuthMode,
        ClaimCheckConfig, ClaimTokenConfig, ClientAuth, CompactionStyle, Config, ConfigError, ConfigErrors,
        ControlConfig, DEFAULT_PATH, EXIT_CONFIG, EgressSection, Environment, HealthConfig, Http2Config, HttpConfig,
        IntakeConfig, IntakeKafka, IntakePending, IntakeSasl, IntakeTls, IntakeType, IpRulesConfig, LifecycleConfig,
        LocalConfig, LogConfig, LogFormat, LogLevel, MetricsConfig, MetricsDetail, NamedStore, NodeConfig, ObjectStore,
        QueueConfig, REDACTED, RocksdbConfig, Role, RoutesAdminConfig, RoutesConfig, Secret, SecretTexts, SecretsConfig,
        ShutdownConfig, SigningKeyConfig, SourceStoreConfig, SourceStoreTls, SourceStoreType, StorageConfig, TlsConfig,
        TokenConfig, TracingConfig, WalConfig, WalType, WriteBuffersConfig, config_schema, redacted, source_schema};
    let _ = |AdminConfig { enabled, port, ip, gauge_interval_ms, tokens, allowed_hosts, tls, .. }| ();
    let _ = |ArchiveRetention { retention_days, search_siblings }| ();
    let _ = |BackupConfig { enabled, interval_ms, keep, timeout_ms, final_timeout_ms, verify_interval_ms, max_age_ms,
        require_fresh, signing_key, store, secondary, .. }| ();
    let _ = (Block::as_str, Block::transport);
    let _ = |it| match it { Block::Local(_) | Block::S3(_) | Block::Gcs(_) | Block::Azure(_) | Block::Oci(_) => () };
    let _ = |ClaimAuthConfig { mode, allow_insecure, token, tokens }| ();
    let _ = |it| matches!(it, ClaimAuthMode::Auto | ClaimAuthMode::None | ClaimAuthMode::Token | ClaimAuthMode::Mtls);
    let _ = |ClaimCheckConfig { store, stores, placement, store_cooldown_ms, key_layout, pack_max_bytes,
        ref_signing_keys, ref_ttl_ms, accept_unsigned_refs, retention_days, bucket_expiry_days, redeem_grace_ms,
        sweep_interval_ms, sweep_max_objects, port, ip, integrity_check, max_concurrent_reads, read_deadline_ms,
        read_timeout_ms, read_retries, read_max_inflight, read_queue_max, read_max_memory_bytes, read_cache_bytes,
        read_cache_max_entry_bytes, auth, tls, .. }| ();
    let _ = |ClaimTokenConfig { id, token, sha256, scopes }| ();
    let _ = |it| match it { ClientAuth::Optional | ClientAuth::Required => () };
    let _ = |it| match it { CompactionStyle::Level | CompactionStyle::Universal => () };
    let _ = (Config::archive_config, Config::backup_settings, Config::claim_check_settings, Config::control_socket,
        Config::direct, Config::has_role, Config::has_store, Config::instance_dir, Config::intake_settings,
        Config::load, Config::load_with_warnings, Config::local_root, Config::locate, Config::locate_socket,
        Config::object_stores, Config::parse, Config::proxy_warning, Config::store_warnings, Config::warnings);
    let _ = |Config { node, log, http, admin, control, metrics, tracing, wal, health, batcher, queue, store, tenants,
        dedupe, rate_limits, quarantine, audit, dispatch, egress, shutdown, source_store, secrets, routes, lifecycle,
        storage, archive, intake, backup, claim_check, sources, .. }| ();
    let _ = |it| match it { ConfigError::Bound { key: _, constraint: _, got: _ } | ConfigError::At { key: _, text: _ }
        => () };
    let _ = (ConfigErrors::none_of,);
    let _ = |ControlConfig { socket, allow_crash }| ();
    let _ = |EgressSection { guard, proxy, no_proxy, proxy_dns, api_tls_dir }| ();
    let _ = (Environment::of_the_process,);
    let _ = |HealthConfig { sink_error_window_ms }| ();
    let _ = |Http2Config { enabled, max_streams, stream_window_bytes, connection_window_bytes, max_frame_bytes,
        max_resets }| ();
    let _ = (HttpConfig::ingest,);
    let _ = |HttpConfig { port, ip, max_body_bytes, max_body_bytes_is_set, routing, prefix, header_timeout_ms,
        body_timeout_ms, idle_timeout_ms, max_connections, max_body_memory_bytes, max_headers, max_header_bytes,
        trusted_proxies, store_headers, http2, tls, .. }| ();
    let _ = (IntakeConfig::kafka_spec, IntakeConfig::topic);
    let _ = |IntakeConfig { node_id, kind, fleet, topic, kafka, publish_timeout_ms, reconcile_deadline_ms,
        breaker_failures, retry_after_s, probe_ms, offset_flush_ms, pending, max_record_bytes, recover_on_boot,
        verify_topic }| ();
    let _ = |IntakeKafka { brokers, ssl, tls, sasl }| ();
    let _ = |IntakePending { max_records, max_bytes }| ();
    let _ = |IntakeSasl { mechanism, username, password }| ();
    let _ = |IntakeTls { ca_file, cert_file, key_file }| ();
    let _ = |it| match it { IntakeType::Kafka => () };
    let _ = |IpRulesConfig { default, rules }| ();
    let _ = |LifecycleConfig { sinks }| ();
    let _ = |LocalConfig { root }| ();
    let _ = |LogConfig { level, format }| ();
    let _ = |it| match it { LogFormat::Text | LogFormat::Json => () };
    let _ = |it| match it { LogLevel::Debug | LogLevel::Info | LogLevel::Warning | LogLevel::Error => () };
    let _ = |MetricsConfig { detail }| ();
    let _ = |it| match it { MetricsDetail::None | MetricsDetail::Tenant | MetricsDetail::Source => () };
    let _ = |NamedStore { key, scope, name, prefix, store }| ();
    let _ = |NodeConfig { roles, instance, data_dir, runtime_workers, dispatch_workers }| ();
    let _ = (ObjectStore::credentials, ObjectStore::local_root, ObjectStore::open, ObjectStore::probes,
        ObjectStore::shown);
    let _ = |ObjectStore { probe, block }| ();
    let _ = (QueueConfig::value_version,);
    let _ = |QueueConfig { value_version, dlq, rocksdb }| ();
    let _ = (RocksdbConfig::MIN_WRITE_BUFFER_BYTES, RocksdbConfig::write_buffer_of);
    let _ = |RocksdbConfig { block_cache_bytes, bloom_bits_per_key, max_open_files, write_buffer_bytes, write_buffers,
        compaction_style, rate_limit_bytes_per_s, max_background_jobs }| ();
    let _ = (Role::as_str,);
    let _ = |it| matches!(it, Role::Edge | Role::Dispatch | Role::Storage | Role::ClaimCheck);
    let _ = |RoutesAdminConfig { port, ip }| ();
    let _ = (RoutesConfig::settings,);
    let _ = |RoutesConfig { enabled, max_routes, log_sample, ip_denied_status, trusted_proxies, ip_rules, seed, admin }|
        ();
    let _ = (Secret::reveal,);
    let _ = |it| match it { SecretTexts::One(_) | SecretTexts::List(_) => () };
    let _ = |SecretsConfig { kek, kek_previous, kek_provider, kek_provider_timeout_ms, allow_undecryptable }| ();
    let _ = |ShutdownConfig { lame_duck_ms, drain_ms, .. }| ();
    let _ = |it| match it { SigningKeyConfig::One(_) | SigningKeyConfig::List(_) => () };
    let _ = |SourceStoreConfig { kind, max_sources, url, tls, namespace, tick_ms, timeout_ms, load_timeout_ms, .. }| ();
    let _ = |SourceStoreTls { ca_file, cert_file, key_file }| ();
    let _ = |it| matches!(it, SourceStoreType::Static | SourceStoreType::Persistent | SourceStoreType::Redis);
    let _ = |StorageConfig { key_prefix, roll_bytes, roll_ms, interval_ms, max_segments_per_tick,
        catalogue_retention_days, store }| ();
    let _ = |TlsConfig { cert_file, key_file, client_ca_file, client_auth, handshake_timeout_ms, reload_interval_ms }|
        ();
    let _ = |TokenConfig { name, token, scopes }| ();
    let _ = |TracingConfig { enabled, otlp_endpoint, sample_ratio, max_queue_spans, flush_timeout_ms, .. }| ();
    let _ = |WalConfig { kind, publish_timeout_ms, max_inflight, max_inflight_bytes, sink_concurrency, breaker_failures,
        breaker_open_ms, .. }| ();
    let _ = (WalType::as_str,);
    let _ = |it| matches!(it, WalType::Disk | WalType::Dual | WalType::None);
    let _ = |WriteBuffersConfig { default_bytes, hooks_bytes, deliveries_bytes, index_bytes, archive_bytes,
        quarantine_bytes, audit_bytes, tenants_bytes, counters_bytes }| ();
}

fn node_config_schema() {
    use ankusa_node::config::schema::{KEYS, Kind};
    let _ = |it| match it { Kind::Flag | Kind::FlagOrNull | Kind::Whole { min: _, max: _ } | Kind::WholeOrNull { min: _,
        max: _ } | Kind::Port | Kind::Text | Kind::TextOrNull | Kind::Secret | Kind::SecretOrNull | Kind::Secrets |
        Kind::Word(_) | Kind::Ip | Kind::Ordered | Kind::Dedupe | Kind::Rate { max: _ } | Kind::Limit |
        Kind::TenantLimit | Kind::Object => () };
}

fn node_front_admin() {
    use ankusa_node::front::admin::{AdminServer, AdminServerArgs, AdminServerMsg, AdminServerState};
    let _ = |AdminServerArgs { socket, terms, drain, routes, stopping }| ();
    let _ = |it| matches!(it, AdminServerMsg::Crash);
}

fn node_front_api_admin() {
    use ankusa_node::front::api::admin::{AdminServer, AdminServerArgs, AdminServerMsg, AdminServerState};
}

fn node_front_api_auth() {
    use ankusa_node::front::api::auth::{Authorizer, Refused};
    let _ = (Authorizer::check, Authorizer::new);
    let _ = |it| match it { Refused::Unauthorized | Refused::Forbidden(_) => () };
}

fn node_front_api_blob() {
    use ankusa_node::front::api::blob::{RANGE_MAX_BYTES};
}

fn node_front_api_control() {
    use ankusa_node::front::api::control::{ControlServer, ControlServerArgs, ControlServerMsg, ControlServerState,
        bind};
    let _ = |ControlServerArgs { socket, path, terms, drain, control }| ();
    let _ = |it| matches!(it, ControlServerMsg::Crash);
}

fn node_front_api_route_guard() {
    use ankusa_node::front::api::route_guard::{OPENAPI, RoutesApi, listener_routes, routes_endpoints};
    let _ = |RoutesApi { admin, authorizer }| ();
}

fn node_front_api_router() {
    use ankusa_node::front::api::router::{Api, Control, OPENAPI, Routes, admin_endpoints, admin_routes, control_routes};
    let _ = |Api { admin, metrics, config, sources, authorizer }| ();
    let _ = |Control { api, allow_crash, stop, stores, spool }| ();
    let _ = |Routes(_)| ();
}

fn node_front_api_sources() {
    use ankusa_node::front::api::sources::{SourcesApi};
}

fn node_front_api_spool() {
    use ankusa_node::front::api::spool::{Spool};
    let _ = |Spool { folder, leave_bytes }| ();
}

fn node_front_api_table() {
    use ankusa_node::front::api::table::{Endpoint};
    let _ = |Endpoint { path, method, statuses }| ();
}

fn node_front_auth() {
    use ankusa_node::front::auth::{Authorizer, Refused};
}

fn node_front_blob() {
    use ankusa_node::front::blob::{RANGE_MAX_BYTES};
}

fn node_front_body() {
    use ankusa_node::front::body::{BodyMemory};
    let _ = (BodyMemory::new,);
}

fn node_front_control() {
    use ankusa_node::front::control::{ControlServer, ControlServerArgs, ControlServerMsg, ControlServerState, bind};
}

fn node_front_gauges() {
    use ankusa_node::front::gauges::{Gauges, GaugesArgs, GaugesMsg, GaugesState};
    let _ = |GaugesArgs { interval, data_dir, clock, admin, metrics }| ();
    let _ = |it| matches!(it, GaugesMsg::Sample | GaugesMsg::Crash);
}

fn node_front_http_body() {
    use ankusa_node::front::http::body::{BodyMemory};
}

fn node_front_http_http2() {
    use ankusa_node::front::http::http2::{Http2Limits};
    let _ = |Http2Limits { max_streams, stream_window_bytes, connection_window_bytes, max_frame_bytes, max_resets }| ();
}

fn node_front_http_listener() {
    use ankusa_node::front::http::listener::{Acceptor, Ambiguous, Limits, Origin, Serve, Server, Terms};
    let _ = (Acceptor::tcp, Acceptor::unix);
    let _ = |it| match it { Acceptor::Tcp(_) | Acceptor::Unix(_) => () };
    let _ = |Limits { header_timeout, idle_timeout, max_connections, max_headers, max_header_bytes, http2 }| ();
    let _ = |Origin { remote, peer }| ();
    let _ = (Server::stop,);
    let _ = |Terms { limits, tls, series }| ();
}

fn node_front_http_tls() {
    use ankusa_node::front::http::tls::{Tls, TlsError, load};
    let _ = (Tls::open,);
    let _ = |TlsError { key, problem }| ();
}

fn node_front_http2() {
    use ankusa_node::front::http2::{Http2Limits};
}

fn node_front_ingest() {
    use ankusa_node::front::ingest::{IngestServer, IngestServerArgs, IngestServerMsg, IngestServerState, OPENAPI,
        Unanswered, ingest_endpoints};
    let _ = |IngestServerArgs { socket, terms, body_timeout, body_memory, drain, ingest, admin }| ();
    let _ = |it| matches!(it, IngestServerMsg::Crash);
}

fn node_front_listener() {
    use ankusa_node::front::listener::{Acceptor, Ambiguous, Limits, Origin, Serve, Server, Terms};
}

fn node_front_routes() {
    use ankusa_node::front::routes::{Api, Control, OPENAPI, Routes, admin_endpoints, admin_routes, control_routes};
}

fn node_front_routes_admin() {
    use ankusa_node::front::routes_admin::{OPENAPI, RoutesApi, listener_routes, routes_endpoints};
}

fn node_front_sources() {
    use ankusa_node::front::sources::{SourcesApi};
}

fn node_front_spool() {
    use ankusa_node::front::spool::{Spool};
}

fn node_front_table() {
    use ankusa_node::front::table::{Endpoint};
}

fn node_front_tls() {
    use ankusa_node::front::tls::{Tls, TlsError, load};
}

fn node_host() {
    use ankusa_node::host::{HostClock, HostCpu, HostEntropy, NoEvents};
    let _ = |HostCpu { main, dispatch }| ();
}

fn node_node() {
    use ankusa_node::node::{start};
}

fn node_rocks() {
    use ankusa_node::rocks::{Admit, Compaction, Contents, FileDamage, HookState, MEMTABLES_MAX_BYTES, RESTORE_MARKER,
        RestoreDirectory, RestoreMarker, RocksEngine, RocksKv, RocksOptions, SalvageReport, SeqRanges, StoreReader,
        WriteBuffers, create_synced, ingest, read_only, remove_checkpoint};
    let _ = |it| match it { Compaction::Level | Compaction::Universal => () };
    let _ = (Contents::of,);
    let _ = |it| match it { Contents::Empty | Contents::Database | Contents::Restored(_) | Contents::Interrupted(_) |
        Contents::Unrecognized(_) => () };
    let _ = |FileDamage { file, problem, column_families, .. }| ();
    let _ = (HookState::as_str,);
    let _ = |it| matches!(it, HookState::Intact | HookState::Rebuilt | HookState::Undecided | HookState::Quarantined);
    let _ = (RestoreDirectory::begin_fresh, RestoreDirectory::commit, RestoreDirectory::finish,
        RestoreDirectory::leaving_free, RestoreDirectory::lock, RestoreDirectory::path, RestoreDirectory::revert);
    let _ = (RestoreMarker::of,);
    let _ = |RestoreMarker { backup, next_seq, archive_node }| ();
    let _ = (RocksEngine::admitting, RocksEngine::backed_up, RocksEngine::path, RocksEngine::sharing_volume,
        RocksEngine::with_events);
    let _ = (RocksKv::path,);
    let _ = (RocksOptions::of_family,);
    let _ = |RocksOptions { block_cache_bytes, bloom_bits_per_key, max_open_files, write_buffers, compaction,
        rate_limit_bytes_per_s, max_background_jobs, open_deadline_ms }| ();
    let _ = |SalvageReport { damage, hooks, lost, possibly_lost, undecided, rebuilt, quarantined, quarantined_lost,
        dedupe_keys, dedupe_keys_dropped, next_seq, .. }| ();
    let _ = (SeqRanges::contains, SeqRanges::is_empty);
    let _ = (StoreReader::is_store, StoreReader::open, StoreReader::salvage);
}

fn node_sinks() {
    use ankusa_node::sinks::{HttpSink, LogSink, Lookup, Outbound, ProxyOptions, SystemLookup, build, build_guarded,
        check_url};
    let _ = (HttpSink::for_backlog, HttpSink::new);
    let _ = (Outbound::new, Outbound::with_events, Outbound::with_lookup, Outbound::with_node, Outbound::with_proxy);
    let _ = |ProxyOptions { url, no_proxy, resolves_names }| ();
}

fn node_telemetry_logs() {
    use ankusa_node::telemetry::logs::{start};
}

fn node_telemetry_metrics() {
    use ankusa_node::telemetry::metrics::{ArchiveSeries, AuditSeries, BackupSeries, CONTENT_TYPE, ClaimSeries, Cut,
        DirectSeries, DispatchGauges, DlqGauges, Gauges, HandshakeFailure, LifecycleSeries, ListenerSeries, Listeners,
        Metrics, ParseFailure, QueueGauges, RoomGauges, SinkSeries};
    let _ = (ArchiveSeries::set_oldest_age_ms,);
    let _ = (AuditSeries::set,);
    let _ = (BackupSeries::set_age,);
    let _ = (ClaimSeries::set_leases,);
    let _ = |it| match it { Cut::Idle | Cut::SlowHead | Cut::SlowReader | Cut::Resets => () };
    let _ = (DirectSeries::sample,);
    let _ = |DispatchGauges { running, claimed, claimed_bytes, runnable, breakers_open, resting, linger_ms }| ();
    let _ = (DlqGauges::set,);
    let _ = (Gauges::set_disk, Gauges::set_dispatch, Gauges::set_quarantine, Gauges::set_queue, Gauges::set_room,
        Gauges::set_store, Gauges::set_wal_limit);
    let _ = |it| match it { HandshakeFailure::Timeout | HandshakeFailure::Closed | HandshakeFailure::Protocol |
        HandshakeFailure::ClientCertificate => () };
    let _ = (LifecycleSeries::set_lag_ms,);
    let _ = (ListenerSeries::at_limit, ListenerSeries::certificate_ends, ListenerSeries::closed, ListenerSeries::cut,
        ListenerSeries::handshake_failed, ListenerSeries::opened, ListenerSeries::parse_failed,
        ListenerSeries::reloaded);
    let _ = |Listeners { ingest, admin, control, routes }| ();
    let _ = (Metrics::encode, Metrics::new, Metrics::restarts_counted, Metrics::set_tenants_pending);
    let _ = |Metrics { gauges, dlq, sinks, direct, listeners, body_memory, archive, audit, backup, tail, lifecycle,
        claims, .. }| ();
    let _ = |it| match it { ParseFailure::Invalid | ParseFailure::Ambiguous | ParseFailure::UriTooLong |
        ParseFailure::HeadersTooLarge => () };
    let _ = |QueueGauges { pending, scheduled, inflight, dead, lanes, lanes_blocked, lane_members, archive_pending,
        dedupe_keys, oldest_due_age_ms }| ();
    let _ = |RoomGauges { accepting, free_bytes, reserve_bytes, reserve_wanted_bytes, min_free_bytes, resume_free_bytes
        }| ();
    let _ = (SinkSeries::set,);
}

fn node_telemetry_tail() {
    use ankusa_node::telemetry::tail::{MAX_READERS, Tail, TailReader};
    let _ = (Tail::read,);
    let _ = (TailReader::next,);
}
