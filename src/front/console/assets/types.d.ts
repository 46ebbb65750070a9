// Types for the JSDoc comments. This file is not served. openapi/admin.v1.json defines the responses in full.

/** Content of an element. A string always becomes a text node. */
type Child = Node | string | number | null | undefined | false | Child[];
type Query = Record<string, string | number | boolean | null | undefined>;
/** A field of a filter form. Any text can be entered in a field with suggestions. */
type Field = [name: string, label: string, hintOrChoices: string | string[], suggestions?: string[]];

/** The context of a view. `signal` aborts when the user leaves it. */
interface Page {
  id: string;
  query: Record<string, string>;
  signal: AbortSignal;
  /** State that the view gets again when the user returns with Back or Forward. */
  kept: Record<string, any>;
}

interface Health { instance: string; version: string; roles: string[] }
interface Ready {
  status: string; store: string; advice?: string; reasons?: Record<string, string>; startup?: { phase: string };
}
interface Queue { disk_bytes: number; queue: Record<'pending' | 'scheduled' | 'inflight' | 'dead', number> }
interface Interval {
  from: number; to: number; acks: number; p50_ms: number | null; p99_ms: number | null; delivered: number; failed: number;
  backlog: number | null;
}
type Counted = 'acks' | 'quarantined' | 'refused' | 'no_source' | 'delivered' | 'failed';
interface Hour extends Record<Counted, number> { from: number; to: number; partial: boolean }
interface Archive {
  enabled: boolean; pending: number; oldest_unarchived_age_ms: number | null; failures: number; last_error: string | null;
  trimmed: { until: string; message: string } | null;
}
interface Backup {
  enabled: boolean; targets: string[]; age_ms: number | null; fresh: boolean | null; running: boolean; failures: number;
  last_error: string | null; last: { id: string; bytes: number; uploaded_bytes: number; took_ms: number } | null;
  verified: Record<string, { ago_ms: number; error: string | null }>; advice: string | null; diverged: number;
  restore: Restore | null; new_store: { message: string } | null;
}
interface ResendWindow { from: string; to: string; from_ms: number; to_ms: number }
interface Restore {
  backup_id: string | null; backup_at: string | null; restored_at: string | null; hooks_from_archive: number; hooks_from_log: number;
  archive: string; unread_segments: number; log: string; resend: ResendWindow | null; earlier: ResendWindow[]; advice: string;
}
interface BackupList {
  backups: {
    target: string; id: string; latest: boolean; created_at_ms: number | null; files: number | null; bytes: number | null;
    error: string | null; diverged: boolean; kept_as: string | null;
  }[];
  errors: { target: string; message: string }[];
}
interface HookSummary {
  id: string; source_id: string; tenant_id: string; received_at: number; method: string | null; path: string | null;
  content_type: string | null; size: number;
}
interface Hook extends HookSummary {
  query: string | null; dedupe_key: string | null; headers: { name: string; value: string }[]; deliveries: Delivery[];
  event_type: string | null; verification: Verification | null; history: HistoryEntry | null;
  /** The console sets `deleted` when a hook disappears while its page is open. */
  location: 'local' | 'quarantine' | 'archive' | 'history' | 'deleted';
}
interface Verification { status: string; reason: string | null }
interface Attempt {
  number: number; at: number; took_ms: number; is_delivered: boolean; status: number | null; error: string | null;
  response: string | null; replay_id: string | null; reply?: string;
}
interface RecordedDelivery {
  sink: string; replayed_to?: string; superseded_by?: string; skipped?: true;
  seq: number | null; replay_id: string | null; outcome: string; ended_at: number | null; last_error: string | null;
  attempts: Attempt[];
}
interface HistoryEntry {
  id: string; seq: number | null; source_id: string; tenant_id: string; received_at: number; event_type: string | null; dedupe_key: string | null;
  subpath?: string; idempotency_key: string; verification: Verification | null; outcome: string; deliveries: RecordedDelivery[];
}
interface HistoryPage {
  hooks: HistoryEntry[]; undecided?: number; warnings?: string[]; next_cursor: string | null; unreadable: { from: number; to: number; reason: string }[];
  missing?: { from: number; to: number; reason: string; retained_since?: number; hooks_remain?: boolean; lost?: boolean }[];
  discarding_sources?: string[]; oldest_at: number | null; scanned_bytes?: number;
  fleet?: { node: string; inherited: string[]; elsewhere: Record<string, string>; silent_since?: Record<string, number> };
}
interface HistoryValues { sources?: string[]; tenants?: string[]; event_types?: string[]; sinks?: string[] }
interface Delivery {
  id: string | null; seq: number; source_id: string; received_at: number | null; sink: string; destination: string | null; state: string;
  attempts: number; next_attempt_at: number | null; held_by: string | null; last_error: string | null; response: string | null;
  wait?: string | null;
}
/** The fields that a dead letter and a quarantined hook share. They are null in an unreadable row. */
interface Stuck { id: string | null; source_id: string | null; reason: string; event_type?: string | null }
interface DeadLetter extends Stuck {
  sink: string; attempts: number; dead_lettered_at: number; reason_class: string; event_type: string | null; response: string | null;
}
interface Quarantined extends Stuck {
  tenant_id: string | null; received_at: number | null; size: number; message?: string; dedupe_key?: string | null;
  user_agent?: string; forwarded_for?: string;
}
interface Job {
  id: string; kind: string; state: string; filter: Record<string, unknown>; created_at: number; finished_at: number | null; moved: number;
  unit: 'hook' | 'delivery' | 'event'; retried?: number; still_waiting?: { delay: number; pause: number; rate_limit: number };
  scanned: number; total: number; skipped_by: Record<string, number>; delivered: number; dead: number;
  waiting: string | null; error: string | null;
}
interface SinkPlan { sink: string; action: 'retry' | 'replay' | 'copy' | 'none'; repeats: boolean; paused: boolean; reason: string | null; message: string }
interface ResendCounts extends Record<'matched' | 'retry' | 'replay' | 'copy' | 'repeats' | 'unchecked', number>, Pick<Job, 'skipped_by' | 'still_waiting'> {
  searched_at: number; since: number | null; until: number | null; sinks: string[]; incomplete: boolean; more: boolean;
}
interface Sink {
  source_id: string; tenant_id: string; sink: string; type: string; destination: string | null; state: string;
  breaker: string | null; backlog: number | null; dead: number | null; oldest_age_ms: number | null; last_success_at: number | null;
  last_error_at: number | null; last_error: string | null; last_response: string | null; selected: number | null;
  reduced_concurrency: number | null;
  recent: { attempts: number; succeeded: number; p50_ms: number; p95_ms: number } | null; attention: string[];
  pull: { leases: number; waiting_requests: number; last_poll_at: number | null; expired: number } | null;
}
/** A source's settings, as in the configuration file. */
interface Definition { sinks: object[] }
interface Source {
  source_id: string; tenant: string; name: string; origin: string; revision: unknown; ingest_path: string; enabled: boolean;
  verify: { type: string }; sinks: { filter?: unknown }[];
}
interface Trial {
  id: string; source_id: string; event_type: string | null; unmatched: 'archived' | 'discarded' | 'kept' | null; warnings: string[];
  sinks: { index: number; name: string | null; type: string; selected: boolean; undecided: boolean; reason: string | null; preview?: Preview }[];
}
interface Preview { content_type: string | null; headers: string[]; body: string | null; truncated: boolean; error: string | null }
interface Rejection { at: number; status: number | null; message: string; peer: string | null; client: string | null; quarantined: boolean }
interface Owed { event_id: string | null; hooks: number; first_at: number; last_at: number; message: string; path: string | null }
interface SourceHealth {
  source_id: string; tenant_id: string; state: string; accepted: number; duplicate: number; rejected: number; quarantined: number; owed: number;
  last_accepted_at: number | null; last_rejection: { message: string; at: number } | null;
  expect_every_ms: number | null; secrets?: { last_used_at: number | null }[];
  filters: { unmatched_archived: number; unmatched_discarded: number; undecided: number } | null;
}
interface CatchUp {
  source_id: string; state: string; listed_at: number | null; missing: number; requested: number; abandoned: number; error: string | null;
}
interface Attention { id: string; kind: string; view: string | null; source_id: string | null }
interface Incident { severity: string; thing?: string; title: string; effects: string[]; next: string; view: string | null; items: string[]; dismiss: string[] }
interface FleetNode {
  node: string; is_self: boolean; state: string; status_at: number | null; incidents: Incident[]; note: string | null;
  backlog: Record<'deliveries' | 'dead' | 'quarantined', number> | null;
}
interface TreeChild {
  id: string; parent: string; strategy: string | null; state: string; for_ms: number; restarts: number;
  last_failure: string | null;
}
interface TailEvent {
  at: number; event: string; source_id?: string; id?: string; sink?: string; attempt?: number; reason?: string; events?: number;
  event_type?: string; event_id?: string; status?: number; duration_ms?: number;
}
interface AuditEntry {
  at: string; actor: string; remote_ip: string; action: string; tenant: string | null; resource: string; result: string;
  detail: object;
}
