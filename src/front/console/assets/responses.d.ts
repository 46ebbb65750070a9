// The responses of the admin API, for the JSDoc comments. `make docs` generates this file. Do not edit it. It is not served.

declare namespace Api {
  type ApiError = { error: string; field?: string; message?: string; header?: string; reason?: string; scope?: string; id?: string; sinks?: Array<string>; destinations?: Array<string>; tenant_id?: string; role?: string; keys?: Array<string>; pending?: number; inflight?: number; max_sources?: number; state?: string; max?: number; sources?: Array<string>; revision?: number; limit?: number; family?: string; key?: string };
  type ArchiveMove = { phase: ArchiveMovePhase; segments: number; segments_done: number; last_error: string | null; message: string };
  type ArchiveMovePhase = "copying" | "backing_up" | "deleting";
  type ArchiveStatus = { enabled: boolean; node: string | null; key_prefix: string | null; pending: number; oldest_unarchived_age_ms: number | null; last_segment: LastSegment | null; failures: number; last_error: string | null; trimmed: ArchiveTrim | null };
  type ArchiveTrim = { until: string; message: string };
  type AsProvider = { scheme: Record<string, unknown> | null; header_names: string | null; forward_headers: Array<string> | null };
  type AsyncApiComponents = { messages: Record<string, unknown>; schemas: Record<string, unknown> };
  type AsyncApiDocument = { asyncapi: string; info: AsyncApiInfo; defaultContentType: string; servers: Record<string, unknown>; channels: Record<string, unknown>; operations: Record<string, unknown>; components: AsyncApiComponents };
  type AsyncApiInfo = { title: string; version: string };
  type AttentionItem = { severity: Severity; kind: string; title: string; detail: string; view: string | null; source_id: string | null; id: string; dismissible: boolean; thing: string; next: string; hooks: number };
  type AttentionList = { items: Array<AttentionItem>; incidents: Array<Incident>; unchecked: Array<string>; fleet?: Fleet };
  type AuditEntry = { seq: number; at: string; actor: string; remote_ip: string; request_id: string; action: string; tenant: string | null; resource: string; before_hash: string; after_hash: string; result: string; revision: number | null; detail: Record<string, unknown> };
  type AuditPage = { entries: Array<AuditEntry>; next_cursor: string | null };
  type BackupList = { backups: Array<ListedBackup>; errors: Array<BackupTargetFailure> };
  type BackupOverview = { enabled: boolean; targets: Array<BackupTarget>; age_ms: number | null; fresh: boolean | null; current: boolean | null; advice: string | null; diverged: number; running: boolean; last: BackupRun | null; failures: number; last_error: string | null; restore: RestoreReport | null; new_store: NewStoreReport | null; verified: Record<string, LastVerification> };
  type BackupRun = { id: string; files: number; bytes: number; uploaded_bytes: number; took_ms: number };
  type BackupSummary = { age_ms: number; current: boolean | null; advice: string | null; diverged: number; failures: number };
  type BackupTarget = "primary" | "secondary";
  type BackupTargetFailure = { error: string; message: string; target: BackupTarget };
  type CatchUpActivity = "ok" | "failing" | "rate_limited" | "starting" | "denied" | "disabled" | "other_node";
  type CatchUpHook = { guid: string; event: string; delivered_at: number; status: number; tries: number; abandoned: boolean };
  type CatchUpList = { sources: Array<CatchUpStatus> };
  type CatchUpResult = { hooks: Array<CatchUpHook>; total: number; dry_run: boolean; unchecked: UncheckedPeriod | null; retained_since: number | null };
  type CatchUpStatus = { source_id: string; state: CatchUpActivity; listed_at: number | null; missing: number; failed_again: number; requested: number; abandoned: number; gap_from_at: number | null; gap_to_at: number | null; error: string | null };
  type CheckResult = "ok" | "failing" | "none";
  type ClaimsReport = { leases: number | null; uploads: number; last_error: string | null };
  type Configuration = Record<string, unknown>;
  type CountUnit = "hook" | "event" | "delivery";
  type CountedUnit = "hooks" | "deliveries" | "attempts";
  type CoveredNodes = { node: string; inherited: Array<string>; elsewhere: Record<string, string>; silent_since?: Record<string, number> };
  type DeadLetterEntry = { id: string; source_id: string; tenant_id: string; seq: number; received_at: number | null; dead_lettered_at: number; size: number; content_type: string | null; event_type: string | null; sink: string; destination: string | null; attempts: number; reason_class: string; reason: string; response: string | null };
  type DeadLetterPage = { total: number; total_is_partial?: boolean; entries: Array<DeadLetterEntry>; next_cursor: string | null };
  type DeliveriesByState = { pending?: number; inflight?: number; dead?: number };
  type Delivery = { id: string | null; source_id: string; tenant_id: string | null; seq: number; received_at: number | null; sink: string; destination: string | null; state: DeliveryStatus; attempts: number; next_attempt_at: number | null; held_by: HeldBy | null; replay_id: string | null; last_error: string | null; response: string | null };
  type DeliveryPage = { deliveries: Array<Delivery>; next_cursor: string | null };
  type DeliveryStatus = "inflight" | "dead" | "pending" | "scheduled";
  type DestinationList = { destinations: Array<DestinationStatus>; backlog_counted_at: number | null };
  type DestinationPause = { destination_name: string; paused: boolean };
  type DestinationState = "paused" | "ok" | "idle" | "unknown" | "missing" | "failing" | "impaired";
  type DestinationStatus = { destination_name: string; type: string | null; destination: string | null; state: DestinationState; paused_at: number | null; sinks: number; failing_sinks: number; backlog: number | null; oldest_age_ms: number | null; dead: number | null; last_success_at: number | null; last_error_at: number | null; last_error: string | null };
  type DirectReport = { inflight: number; inflight_bytes: number };
  type DismissedItems = { dismissed: Array<string>; total: number; hooks: number };
  type DispatchReport = { running: number; claimed: number; breakers_open: number; backlogs_resting: number; busy_delay_ms: number };
  type DlqReplayCounts = { moved: number; skipped: number };
  type EffectiveRateLimit = { rate: number | null; burst: number | null; bytes_rate?: number; bytes_burst?: number };
  type EraseBegun = { tenant: string; state?: EraseState; dry_run?: boolean };
  type EraseResult = { matched: number; matched_by: Record<string, number>; ids: Array<string>; not_found: Array<string>; unsearched: Array<Gap>; undecided: number; fleet: CoveredNodes | null; erase: HookErase | null; unfinished: Array<HookErase> };
  type EraseStage = "sources" | "routes" | "rate_limit" | "queue" | "archive" | "quarantine" | "claims" | "dedupe" | "entities" | "commit";
  type EraseState = "erasing" | "erased";
  type EraseStatus = { tenant: string; state: EraseState; stage?: EraseStage; started_at?: string; counts?: Record<string, number>; last_error?: string; erased_at?: string; copies?: Array<RemainingCopy> };
  type EraseStep = "rows" | "markers" | "archive" | "claims" | "files";
  type ExplainedDelivery = { id: string | null; source_id: string; tenant_id: string | null; seq: number; received_at: number | null; sink: string; destination: string | null; state: DeliveryStatus; attempts: number; next_attempt_at: number | null; held_by: HeldBy | null; replay_id: string | null; last_error: string | null; response: string | null; wait: string | null; wait_until: number | null };
  type ExplainedRejection = { reason: string; status: number | null; at: number; message: string };
  type ExportPage = { hooks: Array<ExportedHook>; next_cursor: string | null; unreadable: Array<Gap>; missing: Array<Gap>; oldest_at: number | null; fleet?: CoveredNodes; discarding_sources: Array<string>; undecided: number; without_history: WithoutHistory; warnings: Array<string>; scanned_bytes: number; position?: string; has_more?: boolean };
  type ExportedHook = { id: string; seq: number | null; source_id: string; tenant_id: string; received_at: number; event_type: string | null; subpath?: string; dedupe_key: string | null; idempotency_key: string; size: number; verification: Verification | null; outcome: Outcome; deliveries: Array<HistoryDelivery>; method: string; path: string; query: string | null; content_type: string | null; headers: Array<HookHeader>; body?: string; body_base64?: string; masked?: Array<string>; as_provider?: AsProvider };
  type FilterCounts = { unmatched_archived: number; unmatched_discarded: number; undecided: number };
  type FilterTrial = { id: string; source_id: string; event_type: string | null; sinks: Array<TriedSink>; unmatched: UnmatchedFate | null; warnings: Array<string> };
  type Fleet = { id: string; nodes: Array<NodeReport>; incidents: Array<Incident>; unchecked: Array<string> };
  type Gap = { from: number; to: number; reason: string; retained_since?: number; hooks_remain?: boolean; lost?: boolean };
  type HeldBy = "pause" | "lane" | "consumer";
  type HistoryAttempt = { number: number; at: number; took_ms: number; is_delivered: boolean; status: number | null; error: string | null; response: string | null; replay_id: string | null; reply?: string };
  type HistoryDelivery = { sink: string; replayed_to?: string; seq: number; replay_id: string | null; outcome: Outcome; superseded_by?: string; skipped?: boolean; ended_at: number | null; last_error: string | null; attempts: Array<HistoryAttempt> };
  type HistoryEntry = { id: string; seq: number | null; source_id: string; tenant_id: string; received_at: number; event_type: string | null; subpath?: string; dedupe_key: string | null; idempotency_key: string; size: number; verification: Verification | null; outcome: Outcome; deliveries: Array<HistoryDelivery> };
  type HistoryPage = { hooks: Array<HistoryEntry>; next_cursor: string | null; unreadable: Array<Gap>; missing: Array<Gap>; oldest_at: number | null; fleet?: CoveredNodes; discarding_sources?: Array<string>; undecided?: number; without_history?: WithoutHistory; warnings?: Array<string>; scanned_bytes?: number; searched_at: number };
  type HistoryTraffic = { since: number | null; until: number | null; counted_at: number; time_zone: string; unit: CountedUnit; rows: Array<TrafficRow>; total: TrafficFigures; begins_before_history: boolean; oldest_at: number | null; unreadable: Array<Gap>; missing: Array<Gap>; fleet?: CoveredNodes };
  type HistoryValues = { sources: Array<string>; tenants: Array<string>; event_types: Array<string>; sinks: Array<string> };
  type Hook = { seq: number | null; id: string; source_id: string; tenant_id: string; received_at: number; method: string | null; path: string | null; content_type: string | null; size: number; query: string | null; dedupe_key: string | null; headers: Array<HookHeader>; event_type: string | null; verification: Verification | null; deliveries: Array<ExplainedDelivery>; location: HookStorage; segment: string | null; history: HistoryEntry | null; masked?: Array<string>; as_provider?: AsProvider };
  type HookErase = { id: string; state: HookEraseState; hooks: number; started_at: number; finished_at: number | null; remaining_steps: Array<EraseStep>; last_error: string | null; copies: Array<RemainingCopy> };
  type HookEraseState = "running" | "done";
  type HookErases = { erases: Array<HookErase> };
  type HookHeader = { name: string; value: string };
  type HookList = { hooks: Array<ListedHook>; more: boolean };
  type HookStorage = "local" | "quarantine" | "archive" | "history";
  type HooksToErase = { ids: Array<string> };
  type Incident = { severity: Severity; thing: string; title: string; effects: Array<string>; next: string; view: string | null; items: Array<string>; dismiss: Array<string> };
  type IntakeGateState = "open" | "closed";
  type IntakeLogState = "up" | "down";
  type IntakePending = { records: number; bytes: number; carried: number; stuck: number };
  type IntakeReport = { type: "bucket" | "kafka"; node: string; cluster_id: string | null; topic_id: string | null; partition: number | null; offset: number | null; watermark: number; pending: IntakePending; state: IntakeLogState; gate: IntakeGateState; hold: "log_replaced" | "recovering" | "awaiting_backup" | "replaying" | null; is_bypassed: boolean; only_local_since_ms: number | null; retention: "ok" | "at_risk" | "passed"; gaps: number; last_gap_at: number | null; error: string | null };
  type LastSegment = { key: string; hooks: number; bytes: number; ago_ms: number };
  type LastStoreFailure = { class: string; op: string; ago_ms: number };
  type LastVerification = { ago_ms: number; id: string | null; error: string | null };
  type LifecycleReport = { cursor: number | null; backlog: number | null; lag_ms: number; incarnation: string | null; error: string | null; sinks: Record<string, LifecycleSinkStatus> };
  type LifecycleSinkStatus = { delivered: number; dropped: number; consecutive_failures: number; last_error: string | null };
  type LimitSource = "override" | "config" | "default" | "none";
  type ListedBackup = { target: BackupTarget; id: string; latest: boolean; created_at_ms: number | null; files: number | null; bytes: number | null; store_id: string | null; error: string | null; diverged: boolean; kept_as: string | null };
  type ListedHook = { seq: number; id: string; source_id: string; tenant_id: string; received_at: number; method: string; path: string; content_type: string | null; size: number };
  type LivenessReport = { status: LivenessStatus; instance: string; version: string; roles: Array<string> };
  type LivenessStatus = "ok";
  type LostWritesReport = { count: number; ago_ms: number };
  type MissingHooks = { event_id: string | null; hooks: number; first_at: number; last_at: number; tenant_id: string | null; path: string | null; reason: string; message: string };
  type NewStoreReport = { created_at: string; searched: Array<string>; evidence: string | null; message: string };
  type NodeQueue = { instance: string; next_seq: number; synced_through: number; hooks: number; deliveries: number; disk_bytes: number; tenants: number; queue: QueueCounters };
  type NodeReport = { node: string; is_self: boolean; state: NodeState; status_at: number | null; backlog: PeerBacklog | null; incidents: Array<Incident>; note: string | null };
  type NodeState = "silent" | "unready" | "unknown" | "stopped" | "ready" | "retired";
  type NodeStatus = { instance: string; version: string; roles: Array<string>; uptime_ms: number; draining: boolean; store: StoreReport; opened: StoreOpening; scrub: ScrubStatus; next_seq: number | null; synced_through: number; unsynced_groups: number; fencing: boolean; buffered_hooks: number; queue: StatusCounters; dispatch: DispatchReport | null; backup: BackupSummary | null; claims: ClaimsReport | null; lifecycle: LifecycleReport | null; restore: RestoreReport | null; new_store: NewStoreReport | null; intake?: IntakeReport; skipped_deliveries?: number; archive_move?: ArchiveMove; archive_trimmed?: ArchiveTrim; direct?: DirectReport };
  type Outcome = "filtered" | "delivered" | "superseded" | "skipped" | "pending" | "retrying" | "unknown" | "purged" | "evicted" | "expired" | "dead" | "erased";
  type PausedSinks = { source_id: string; paused: Array<string> };
  type PeerBacklog = { deliveries: number; dead: number; quarantined: number; unarchived: number };
  type ProviderList = { providers: Array<string>; file: string | null; source?: SuggestedSource };
  type PullQueueReport = { leases: number; waiting_requests: number; last_poll_at: number | null; expired: number };
  type PurgedDeadLetters = { deleted: number; bytes: number; unarchived: number; more: boolean; next_cursor: string | null; dry_run?: boolean };
  type PurgedDeliveries = { tenant_id: string; purged: DeliveriesByState; left: QueueCounters; next_cursor: string | null; dry_run?: boolean };
  type PurgedQuarantine = { deleted: number; bytes: number; more?: boolean; next_cursor?: string; dry_run?: boolean };
  type QuarantineEntry = { id: string; source_id: string | null; tenant_id: string | null; received_at: number; reason: string; message: string; size: number; dedupe_key?: string; event_type?: string; user_agent?: string; forwarded_for?: string };
  type QuarantineList = { entries: Array<QuarantineEntry>; more?: boolean; stopped_at?: number };
  type QueueCounters = { pending: number; scheduled: number; inflight: number; dead: number; bytes: number; archive_pending: number; dedupe: number; dead_bytes: number; claim_leases: number; lanes: number; lanes_blocked: number; lane_members: number };
  type RateLimitList = { default: EffectiveRateLimit | null; tenants: Array<TenantRateLimit> };
  type Ready = { status: ReadyStatus; instance: string; store: CheckResult; disk?: CheckResult; intake?: CheckResult; sinks?: CheckResult; ingest?: CheckResult; dlq?: CheckResult; backup?: CheckResult; reasons?: Record<string, string>; advice?: string; startup?: Startup };
  type ReadyStatus = "ready" | "unavailable" | "draining";
  type RecentRejection = { reason: string; status: number | null; at: number; message: string; peer: string | null; client: string | null; quarantined: boolean };
  type RecentSummary = { attempts: number; succeeded: number; p50_ms: number; p95_ms: number };
  type Redelivery = { id: string; replay_id: string; deliveries: number };
  type ReloadReport = { status: ReloadStatus; changed: Array<string>; warnings: Array<string> };
  type ReloadStatus = "reloaded" | "unchanged" | "would_reload";
  type RemainingCopy = { kind: string; until: number | null; message: string };
  type Replay = { id: string; kind: ReplayKind; state: ReplayState; filter: ReplayFilter; rate: number; max_lag_ms: number; created_at: number; updated_at: number; finished_at: number | null; unit: CountUnit; moved: number; scanned: number; total: number; skipped: number; skipped_by: Record<string, number>; delivered: number; dead: number; queued_deliveries: number; paused_deliveries?: number; retried?: number; still_waiting?: StillWaiting; waiting: string | null; error: string | null; missing?: Array<Gap>; fleet?: CoveredNodes };
  type ReplayFilter = { source_id?: string; id?: string; tenant?: string; since?: number; until?: number; from?: number; to?: number; sinks?: Array<number | string>; force?: boolean; tenant_id?: string; event_type?: string; key?: string; outcome?: string; sink?: string; status?: string; text?: string; ids?: Array<string>; undelivered_only?: boolean; skipped?: boolean; to_sink?: string; keep_dead_letters?: boolean; filter?: Record<string, unknown>; clock_error_ms?: number };
  type ReplayKind = "dlq" | "archive" | "quarantine" | "lifecycle" | "search" | "resend";
  type ReplayList = { replays: Array<Replay> };
  type ReplayPatch = { state?: RequestedReplayState; rate?: number; max_lag_ms?: number | string };
  type ReplaySpec = { kind: ReplayKind; source_id?: string; id?: string; since?: number | string; until?: number | string; from?: number | string; to?: number | string; force?: boolean; clock_error_ms?: number; rate?: number; max_lag_ms?: number | string; sinks?: Array<number | string>; filter?: Record<string, unknown> | string; tenant?: string; tenant_id?: string; event_type?: string; key?: string; outcome?: string; sink?: string; status?: string; text?: string; ids?: Array<string>; to_sink?: string; searched_at?: number; undelivered_only?: boolean; keep_dead_letters?: boolean; skipped?: boolean };
  type ReplayState = "running" | "paused" | "cancelled" | "done" | "failed";
  type ReplayedDeadLetters = { replay_id: string; replayed: DlqReplayCounts; interactive?: number; next_cursor: string | null; dry_run?: boolean };
  type RequestedReplayState = "running" | "paused" | "cancelled";
  type ResendAction = "retry" | "replay" | "copy" | "none";
  type ResendPlan = { searched_at: number; since: number | null; until: number | null; matched: number; more: boolean; retry: number; replay: number; copy: number; repeats: number; unchecked: number; moved: number; queued_deliveries: number; retried: number; skipped_by: Record<string, number>; still_waiting: StillWaiting; paused: boolean; sinks: Array<string>; incomplete: boolean; fleet?: CoveredNodes };
  type ResendReport = { id: string; searched_at: number; sinks: Array<ResendResult> };
  type ResendResult = { sink: string; action: ResendAction; repeats: boolean; paused: boolean; reason: string | null; message: string };
  type RestoreArchiveState = "none" | "pending" | "read";
  type RestoreLogState = "none" | "pending" | "replayed" | "gap";
  type RestoreReport = { backup_id: string | null; backup_at: string | null; target: BackupTarget | null; restored_at: string | null; hooks_from_archive: number; hooks_from_log: number; unsure_deliveries: number; archive: RestoreArchiveState; unread_segments: number; unread_keys: Array<string>; log: RestoreLogState; resend: RestoreWindow | null; earlier: Array<RestoreWindow>; unconfirmed: Array<RestoreWindow>; advice: string; corrupt_backup_id?: string };
  type RestoreWindow = { from: string; to: string; from_ms: number; to_ms: number };
  type RetiredPeer = { retired: string; unarchived: number | null; warning?: string };
  type RetriedDeliveries = { breakers_closed: number; made_due: number; paused: number; dead: number; next_cursor: string | null; dry_run?: boolean };
  type ScrubFinding = { family: string; file: string; detail: string };
  type ScrubStatus = { reading: string | null; rows: number; bytes: number; disk_bytes: number; findings: Array<ScrubFinding>; last: ScrubTotals | null };
  type ScrubTotals = { took_ms: number; rows: number; bytes: number; findings: number };
  type SecretUse = { last_used_at: number | null };
  type Severity = "critical" | "warning";
  type Sink = { type?: SinkType | string; name?: string; url?: string; enabled?: boolean; method?: SinkMethod | string; headers?: SinkHeaders; timeout_ms?: number; secret?: string | Array<string>; allow_unsigned?: boolean; as_provider?: boolean; keep_host?: boolean; auth?: SinkAuth | SinkAuthName | string; max_response_bytes?: number; ordered?: boolean | SinkOrdered; filter?: SinkFilter; delay_ms?: number; transform?: SinkTransform; tls?: SinkTls | boolean; concurrency?: number; rate_limit?: SinkRateLimit; permanent_statuses?: Array<number>; accepted_responses?: Array<SinkAcceptedResponses>; retry?: SinkRetry; visibility_timeout_ms?: number; expire_after_ms?: number; inline_max_bytes?: number; idle_timeout_ms?: number; publish_timeout_ms?: number; max_message_bytes?: number; brokers?: Array<string>; topic?: string; key?: string; partitioner?: SinkPartitioner | string; max_record_bytes?: number; ssl?: boolean; sasl?: SinkSasl; servers?: Array<string>; subject?: string; exchange?: string; exchange_type?: SinkExchangeType | string; routing_key?: string; max_inflight?: number; channel?: string; queue_url?: string; region?: string; endpoint?: string; message_group_id?: string; access_key_id?: string; secret_access_key?: string; session_token?: string; project?: string; token?: string; service_account_key?: string; batch?: boolean; batch_linger_ms?: number; batch_max_entries?: number; batch_max_bytes?: number; batch_queue_max?: number; batch_queue_max_bytes?: number; batch_queue_tenant_max?: number; batch_max_inflight?: number; destination?: string; ordering_key?: Record<string, unknown> | string };
  type SinkAcceptedResponses = { status?: number; contains?: string };
  type SinkAuth = { type?: SinkAuthType | string; token_url?: string; client_id?: string; client_secret?: string; client_auth?: SinkAuthClientAuth | string; scopes?: Array<string>; audience?: string; resource?: string; tls?: SinkAuthTls; service?: string; region?: string; access_key_id?: string; secret_access_key?: string; session_token?: string; service_account_key?: string; username?: string; password?: string; token?: string; nkey_seed?: string; jwt?: string };
  type SinkAuthClientAuth = "basic" | "post";
  type SinkAuthName = "metadata" | "service_account" | "token" | "none";
  type SinkAuthTls = { ca_file?: string; cert_file?: string; key_file?: string };
  type SinkAuthType = "oauth2" | "aws_sigv4" | "google_id_token";
  type SinkExchangeType = "topic" | "direct" | "fanout" | "headers";
  type SinkFilter = Record<string, unknown>;
  type SinkHeaders = Record<string, string | number | boolean>;
  type SinkList = { sinks: Array<SinkStatus>; backlog_counted_at: number | null };
  type SinkMethod = "post" | "put" | "patch";
  type SinkOrdered = { latest?: boolean; by?: SinkOrderedByName | SinkOrderedBy | Array<SinkOrderedBy> };
  type SinkOrderedBy = { header?: string; json?: string };
  type SinkOrderedByName = "source";
  type SinkPartitioner = "murmur2" | "phash2";
  type SinkRateLimit = { rate?: number; burst?: number };
  type SinkRetry = { base_ms?: number; max_ms?: number; max_attempts?: number; jitter?: boolean; max_elapsed_ms?: number };
  type SinkSasl = { mechanism?: SinkSaslMechanism | string; username?: string; password?: string };
  type SinkSaslMechanism = "plain" | "scram_sha_256" | "scram_sha_512";
  type SinkState = "ok" | "failing" | "idle" | "paused" | "disabled" | "unknown" | "unpolled" | "late" | "stalled" | "impaired";
  type SinkStatus = { source_id: string; tenant_id: string; sink: string; type: string; destination: string | null; destination_name: string | null; state: SinkState; paused_at: number | null; breaker: "closed" | "open" | "half_open" | null; reduced_concurrency: number | null; backlog: number | null; oldest_age_ms: number | null; consecutive_failures: number | null; recent: RecentSummary | null; last_success_at: number | null; last_error_at: number | null; last_error: string | null; last_response: string | null; pull: PullQueueReport | null; selected: number | null; dead: number | null; attention: Array<string> };
  type SinkTls = { ca_file?: string; cert_file?: string; key_file?: string };
  type SinkTransform = { body?: string; content_type?: string; headers?: SinkTransformHeaders };
  type SinkTransformHeaders = Record<string, string | number | boolean>;
  type SinkType = "http" | "log" | "kafka" | "nats" | "rabbitmq" | "redis" | "sqs" | "google_pubsub" | "pull";
  type Source = { tenant: string; name: string; source_id: string; ingest_path: string; origin: SourceOrigin; revision: number | null; enabled: boolean; warnings?: Array<string>; verify: Verify; on_verify_failure: SourceOnVerifyFailure | string; quarantine_status?: number; handshake?: SourceHandshake | boolean; response?: SourceResponse | boolean; reply?: SourceReply | boolean; subpaths?: boolean; methods?: Array<SourceMethods | string>; max_body_bytes?: number; dedupe?: SourceDedupeName | string | SourceDedupe | boolean; dedupe_per_endpoint?: boolean; catch_up?: SourceCatchUp; forward_headers?: Array<string>; keep_header_case?: boolean; store_headers?: SourceStoreHeaders | boolean; trust_url_tenant: boolean; rate_limit?: SourceRateLimit; expect_every_ms?: number; event_type?: SourceEventTypeName | string | SourceEventType | boolean; unmatched?: SourceUnmatched | string; sinks: Array<Sink> };
  type SourceCatchUp = { type?: SourceCatchUpType | string; hook?: string; token?: string; app_id?: string; private_key?: string; api_url?: string; node_id?: string };
  type SourceCatchUpType = "github";
  type SourceDedupe = { header?: string; json?: string; ttl_seconds?: number; preset?: SourceDedupePreset | string };
  type SourceDedupeName = "github" | "standard_webhooks" | "svix" | "shopify" | "stripe";
  type SourceDedupePreset = "github" | "standard_webhooks" | "svix" | "shopify" | "stripe";
  type SourceEventType = { header?: string; json?: string; form?: string; query?: string };
  type SourceEventTypeName = "adyen" | "bitbucket" | "cloudevents" | "discord" | "github" | "gitlab" | "intercom" | "linear" | "mailchimp" | "paddle" | "shopify" | "slack" | "square" | "standard_webhooks" | "stream" | "stripe" | "svix" | "trello" | "woocommerce" | "zendesk" | "zoom";
  type SourceHandshake = { type?: SourceHandshakeType | string; verify_token?: string | Array<string> };
  type SourceHandshakeType = "asana" | "cloudevents" | "discord" | "dropbox" | "event_grid" | "linkedin" | "mailchimp" | "meta" | "microsoft_graph" | "monday" | "okta" | "slack" | "standard_webhooks" | "strava" | "trello" | "twitch" | "twitter_crc" | "woocommerce" | "zoom";
  type SourceHealth = { source_id: string; tenant_id: string; state: SourceState; accepted: number; duplicate: number; rejected: number; quarantined: number; last_accepted_at: number | null; expect_every_ms: number | null; expected_since: number | null; last_rejection: ExplainedRejection | null; owed: number; failed_in_a_row: number; recent: number; recent_failed: number; filters: FilterCounts | null; secrets: Array<SecretUse>; attention: Array<string> };
  type SourceHealthList = { sources: Array<SourceHealth>; total: number; rejections?: Array<RecentRejection>; owed?: Array<MissingHooks> };
  type SourceList = { tenant: string; entries: Array<Source>; unreadable: Array<UnreadableSource> };
  type SourceMethods = "POST" | "PUT" | "PATCH" | "DELETE" | "GET";
  type SourceOnVerifyFailure = "reject" | "quarantine" | "accept_flag";
  type SourceOrigin = "api" | "config";
  type SourcePage = { entries: Array<Source>; total: number; unreadable: Array<UnreadableSource>; next_cursor: string | null };
  type SourcePatch = Record<string, unknown>;
  type SourceProvider = "adyen" | "asana" | "aws_sns" | "basic" | "bearer" | "bitbucket" | "calendly" | "clerk" | "cloudevents" | "discord" | "docusign" | "dropbox" | "event_grid" | "forgejo" | "fusionauth" | "gitea" | "github" | "gitlab" | "google_pubsub" | "hmac" | "hubspot" | "intercom" | "jira" | "jwt" | "linear" | "linkedin" | "livekit" | "mailchimp" | "mailgun" | "meta" | "microsoft_graph" | "monday" | "netlify" | "none" | "notion" | "okta" | "openai" | "paddle" | "paypal" | "polar" | "polar_legacy" | "qstash" | "razorpay" | "replicate" | "resend" | "sendgrid" | "shopify" | "slack" | "square" | "standard_webhooks" | "strava" | "stream" | "stripe" | "svix" | "telegram" | "trello" | "twilio" | "twitch" | "twitter" | "typeform" | "vercel" | "woocommerce" | "workos" | "xero" | "zendesk" | "zoom";
  type SourceRateLimit = { rate?: number; burst?: number; bytes_rate?: number; bytes_burst?: number };
  type SourceReply = { sink?: string; within_ms?: number; interactive?: SourceReplyInteractive | boolean };
  type SourceReplyInteractive = Record<string, unknown>;
  type SourceResponse = { status?: number; body?: string; content_type?: string };
  type SourceSpec = { name?: string; tenant?: unknown; source_id?: unknown; ingest_path?: unknown; origin?: unknown; revision?: unknown; warnings?: unknown; provider?: SourceProvider | string; enabled?: boolean; verify?: Verify; on_verify_failure?: SourceOnVerifyFailure | string; quarantine_status?: number; handshake?: SourceHandshake | boolean; response?: SourceResponse | boolean; reply?: SourceReply | boolean; subpaths?: boolean; methods?: Array<SourceMethods | string>; max_body_bytes?: number; dedupe?: SourceDedupeName | string | SourceDedupe | boolean; dedupe_per_endpoint?: boolean; catch_up?: SourceCatchUp; forward_headers?: Array<string>; keep_header_case?: boolean; store_headers?: SourceStoreHeaders | boolean; trust_url_tenant?: boolean; rate_limit?: SourceRateLimit; expect_every_ms?: number; event_type?: SourceEventTypeName | string | SourceEventType | boolean; unmatched?: SourceUnmatched | string; sinks: Array<Sink> };
  type SourceState = "accepting_none" | "rejecting" | "silent" | "matching_none" | "ok" | "idle" | "disabled" | "impaired";
  type SourceStoreHeaders = { drop?: Array<string>; hash?: Array<string>; drop_query?: Array<string> };
  type SourceUnmatched = "archive" | "discard";
  type Startup = { phase: StartupPhase; waiting_for_previous_node?: boolean; bytes_done?: number; bytes_total?: number; segments?: number; days_done?: number; days?: number; waiting_for_log?: boolean; position?: number; end?: number; wal_bytes?: number; elapsed_ms: number };
  type StartupPhase = "preparing" | "restoring" | "reconciling" | "recovering" | "opening";
  type StatusCounters = { pending: number | null; scheduled: number | null; inflight: number | null; dead: number | null; bytes: number | null; archive_pending: number | null; dedupe: number | null; dead_bytes: number | null; lanes: number | null; lanes_blocked: number | null; lane_members: number | null };
  type StillWaiting = { delay: number; pause: number; rate_limit: number };
  type StoreOpening = { closed_cleanly: boolean; recount: string; cut: WalCut | null };
  type StoreReport = { open: boolean; generation: number; accepting: boolean; failing: string | null; writer_blocked: string | null; closed_for_ms: number | null; next_attempt_in_ms: number | null; last_failure: LastStoreFailure | null; free_bytes: number | null; wal_bytes: number | null; reserve_bytes: number | null; reserve_wanted_bytes: number; min_free_bytes: number; resume_free_bytes: number; lost_writes?: LostWritesReport };
  type SuggestedSource = { text: string; instructions: Array<string>; exists: boolean; egress?: string };
  type SupervisionTree = { instance: string; children: Array<TreeChild>; store: StoreReport };
  type TailEvent = { at?: number; event: TailEventKind; source_id?: string; id?: string; sink?: string; attempt?: number; reason?: string; event_type?: string; event_id?: string; status?: number; duration_ms?: number; events?: number };
  type TailEventKind = "duplicate" | "quarantined" | "rejected" | "delivered" | "accepted" | "failed" | "dead" | "dropped";
  type TemplatePreview = { content_type: string | null; headers: Array<string>; body: string | null; truncated: boolean; error: string | null };
  type TenantLimit = { rate?: number | string; burst?: number | string; bytes_rate?: number | string; bytes_burst?: number | string; overload_share_percent?: number | string };
  type TenantQueue = { tenant_id: string; ordinal: number; pending: number; scheduled: number; inflight: number; dead: number; bytes: number; archive_pending: number; dedupe: number; dead_bytes: number; claim_leases: number; lanes: number; lanes_blocked: number; lane_members: number };
  type TenantQueuePage = { tenants: Array<TenantQueue>; next_cursor: string | null };
  type TenantRateLimit = { tenant: string; rate: number | null; burst: number | null; bytes_rate?: number; bytes_burst?: number; overload_share_percent?: number; source: LimitSource };
  type Time = string;
  type TrafficFigures = { count: number; first_try: number; retried: number; waiting: number; undelivered: number; other: number; handler_p50_ms: number | null; handler_p95_ms: number | null; delay_p95_ms: number | null };
  type TrafficHour = { from: number; to: number; acks: number; quarantined: number; refused: number; no_source: number; delivered: number; failed: number; partial: boolean };
  type TrafficHours = { hours: Array<TrafficHour> };
  type TrafficInterval = { from: number; to: number; acks: number; p50_ms: number | null; p99_ms: number | null; delivered: number; failed: number; backlog: number | null };
  type TrafficIntervals = { intervals: Array<TrafficInterval> };
  type TrafficRow = { since?: number; until?: number; source_id?: string; event_type?: string; tenant_id?: string; sink?: string; status?: number; is_rest?: boolean; count: number; first_try: number; retried: number; waiting: number; undelivered: number; other: number; handler_p50_ms: number | null; handler_p95_ms: number | null; delay_p95_ms: number | null };
  type TreeChild = { id: string; parent: string; strategy: string | null; state: string; for_ms: number; restarts: number; downs: number; last_failure: string | null };
  type TrialSource = { sinks?: Array<Record<string, unknown> | null> };
  type TriedSink = { index: number; name: string | null; type: string; selected: boolean; undecided: boolean; reason: string | null; preview?: TemplatePreview };
  type UncheckedPeriod = { from_at: number; to_at: number };
  type UnfinishedDeliveries = "dead_letter";
  type UnmatchedFate = "archived" | "discarded" | "kept";
  type UnreadableSource = { name: string; reason: string };
  type Verification = { status: VerificationStatus; reason: string | null };
  type VerificationStatus = "ok" | "failed" | "skipped";
  type Verify = { type?: VerifyType | string; secret?: string | Array<string>; public_key?: string | Array<string>; tolerance_seconds?: number; url?: string; signed_body?: VerifySignedBody | string; signature_header?: string; signed?: string; parse?: VerifyParse | string; sig_prefix?: string; sig_key?: string; separator?: VerifySeparator | string; version?: string; hash?: VerifyHash | string; encoding?: VerifyEncoding | string; secret_decode?: VerifySecretDecode | string; padding?: VerifyPadding | string; timestamp_header?: string; timestamp_pair?: string; timestamp_json?: string; timestamp_format?: VerifyTimestampFormat | string; token_header?: string; token_query?: string; peers?: string | Array<string>; jwks_url?: string; issuer?: string | Array<string>; audience?: string | Array<string>; claims?: VerifyClaims; body_hash_claim?: string; topic_arns?: string | Array<string>; webhook_id?: string; endpoint?: string };
  type VerifyClaims = Record<string, string | number | boolean | Array<string | number | boolean>>;
  type VerifyEncoding = "hex" | "base64";
  type VerifyHash = "sha256" | "sha512" | "sha1";
  type VerifyPadding = "pkcs1v15" | "pss";
  type VerifyParse = "whole" | "csv_pairs" | "space_versions";
  type VerifySecretDecode = "raw" | "whsec_base64" | "base64" | "hex";
  type VerifySeparator = "," | ";";
  type VerifySignedBody = "received" | "inflated";
  type VerifyTimestampFormat = "seconds" | "milliseconds" | "rfc3339";
  type VerifyType = "none" | "adyen" | "discord" | "github" | "hubspot" | "intercom" | "linear" | "meta" | "paddle" | "sendgrid" | "shopify" | "slack" | "square" | "standard_webhooks" | "stream" | "stripe" | "svix" | "twilio" | "twitter" | "zendesk" | "hmac" | "ed25519" | "ecdsa_p256" | "rsa" | "bearer" | "mtls" | "basic" | "jwt" | "aws_sns" | "paypal" | "mailgun" | "microsoft_graph";
  type WalCut = { file: string; at_byte: number; bytes: number; records: number; why: string; kept_in: string };
  type WalReport = { instance: string; wal: WalSizes; intake?: IntakeReport };
  type WalSizes = { next_seq?: number; hooks?: number; deliveries?: number; disk_bytes?: number };
  type WithoutHistory = { missing: number; expired: number; retained_since: number | null };

  type Response<Request extends string> =
    Request extends `GET v1/tenants/${string}/sources/${string}` ? Source :
    Request extends `PUT v1/tenants/${string}/sources/${string}` ? Source :
    Request extends `PATCH v1/tenants/${string}/sources/${string}` ? Source :
    Request extends `GET v1/tenants/${string}/queue` ? TenantQueue :
    Request extends `POST v1/destinations/${string}/pause` ? DestinationPause :
    Request extends `POST v1/destinations/${string}/resume` ? DestinationPause :
    Request extends `POST v1/hooks/${string}/resend` ? ResendReport :
    Request extends `POST v1/hooks/${string}/redeliver` ? Redelivery :
    Request extends `GET v1/tenants/${string}/rate-limit` ? TenantRateLimit :
    Request extends `PUT v1/tenants/${string}/rate-limit` ? TenantRateLimit :
    Request extends `POST v1/tenants/${string}/purge` ? PurgedDeliveries :
    Request extends `GET v1/tenants/${string}/erase` ? EraseStatus :
    Request extends `GET v1/tenants/${string}/sources` ? SourceList :
    Request extends `POST v1/tenants/${string}/sources` ? Source :
    Request extends `POST v1/hooks/${string}/try-filters` ? FilterTrial :
    Request extends `POST v1/config/reload` ? ReloadReport :
    Request extends `GET v1/queue/tenants` ? TenantQueuePage :
    Request extends `POST v1/sinks/pause` ? PausedSinks :
    Request extends `POST v1/sinks/resume` ? PausedSinks :
    Request extends `GET v1/history/values` ? HistoryValues :
    Request extends `GET v1/history/traffic` ? HistoryTraffic :
    Request extends `GET v1/hooks/${string}` ? Hook :
    Request extends `GET v1/replays/${string}` ? Replay :
    Request extends `PATCH v1/replays/${string}` ? Replay :
    Request extends `GET v1/backup/list` ? BackupList :
    Request extends `POST v1/deliveries/retry` ? RetriedDeliveries :
    Request extends `POST v1/dlq/replay` ? ReplayedDeadLetters :
    Request extends `DELETE v1/tenants/${string}` ? EraseBegun :
    Request extends `POST v1/history/erase` ? EraseResult :
    Request extends `GET v1/erases/${string}` ? HookErase :
    Request extends `GET v1/traffic/hours` ? TrafficHours :
    Request extends `POST v1/attention/dismiss` ? DismissedItems :
    Request extends `POST v1/peers/retire` ? RetiredPeer :
    Request extends `GET v1/node` ? NodeStatus :
    Request extends `GET v1/wal` ? WalReport :
    Request extends `GET v1/tree` ? SupervisionTree :
    Request extends `GET v1/config` ? Configuration :
    Request extends `GET v1/queue` ? NodeQueue :
    Request extends `GET v1/deliveries` ? DeliveryPage :
    Request extends `GET v1/sinks` ? SinkList :
    Request extends `GET v1/destinations` ? DestinationList :
    Request extends `GET v1/history` ? HistoryPage :
    Request extends `GET v1/hooks` ? HookList :
    Request extends `GET v1/archive` ? ArchiveStatus :
    Request extends `POST v1/replays` ? Replay | ResendPlan :
    Request extends `GET v1/replays` ? ReplayList :
    Request extends `GET v1/catch-up` ? CatchUpList :
    Request extends `POST v1/catch-up` ? CatchUpResult :
    Request extends `GET v1/export` ? ExportPage :
    Request extends `GET v1/audit` ? AuditPage :
    Request extends `GET v1/backup` ? BackupOverview :
    Request extends `GET v1/rate-limits` ? RateLimitList :
    Request extends `GET v1/dlq` ? DeadLetterPage :
    Request extends `DELETE v1/dlq` ? PurgedDeadLetters :
    Request extends `GET v1/quarantine` ? QuarantineList :
    Request extends `DELETE v1/quarantine` ? PurgedQuarantine :
    Request extends `POST v1/erases` ? EraseResult :
    Request extends `GET v1/erases` ? HookErases :
    Request extends `GET v1/sources` ? SourcePage :
    Request extends `GET v1/source-health` ? SourceHealthList :
    Request extends `GET v1/providers` ? ProviderList :
    Request extends `GET v1/traffic` ? TrafficIntervals :
    Request extends `GET v1/attention` ? AttentionList :
    Request extends `GET v1/peers` ? Fleet :
    Request extends `GET openapi.json` ? Record<string, unknown> :
    Request extends `GET health` ? LivenessReport :
    Request extends `GET ready` ? Ready :
    never;
}
