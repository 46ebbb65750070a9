# Alert rules for Ankusa nodes that are scraped as the job `ankusa`, without honor_labels. See docs/operate/monitoring.md.
# docs/reference/alerts.md is generated from this file.
#
# Some counters appear at their first event, which increase() misses. Their rules add `unless ... offset` to catch it.
# A counter includes scanners and ignores dismissals, so a rule about hooks adds `unless ... ankusa_attention ... == 0`.
# That clause has no effect on a node without the gauge.
#
# Pods in two namespaces or clusters can have one name, so the rules match those labels too. A missing label has no effect.
#
# Only a node with intake.peers has `ankusa_fleet_peers_ready`. Such a node never pages for itself, because its peers may
# have the same incident. Either AnkusaFleetCritical pages, or the part of a rule after `or label_replace` does, for the fleet.
groups:
  # Every item of a node's attention list fires one of these, unless a specific alert for it is firing.
  - name: ankusa-attention
    rules:
      # The specific alerts wait at most 5 minutes, so they fire first. Counting minutes also catches an item that flaps.
      # One node behind a load balancer can be silent, so only AnkusaSourceSilent reports that kind.
      - alert: AnkusaCritical
        expr: >-
          ankusa_attention{job="ankusa", severity="critical", kind!="source_silent"} > 0
          and count_over_time((ankusa_attention{severity="critical"} > 0)[15m:1m]) > 5
          unless (ankusa_attention{kind=~"not_ready|health_unknown|source_accepting_none|source_rejecting"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(StoreUnavailable|IntakeLogDown|DeadLetterQueueFull)"})
          unless (ankusa_attention{kind=~"source_accepting_none|source_rejecting|quarantined_hooks"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(HooksRefused|SourceAcceptingNone)"})
          unless (ankusa_attention{kind=~"archive_failing|backup_(stale|failing)"}
          and on (job, cluster, namespace, instance) (ankusa_attention{kind="hooks_only_local", severity="critical"} > 0
          or ALERTS{alertstate="firing", alertname=~"Ankusa(StoreUnavailable|IntakeLogDown)"}))
          unless (ankusa_attention{kind=~"source_unreadable|path_rejecting"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(SourcesUnreadable)"})
          unless (ankusa_attention{kind=~"source_misconfigured"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(SourcesMisconfigured)"})
          unless (ankusa_attention{kind=~"sinks_late"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(DeliveriesLate)"})
          unless (ankusa_attention{kind=~"dead_letters"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(BrokerMisconfigured|DeadLetterQueueFull)"})
          unless (ankusa_attention{kind=~"catch_up_(abandoned|gap)"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(CatchUpLostHooks)"})
          unless (ankusa_attention{kind=~"store_corrupt"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(StoreCorrupt)"})
          unless (ankusa_attention{kind=~"intake_gap|restore_needs_resend"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(IntakeGap)"})
          unless (ankusa_attention{kind=~"intake_retention"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(IntakeRetention)"})
          unless (ankusa_attention{kind=~"not_ready|store_not_current"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(StoreNotCurrent)"})
          unless (ankusa_attention{kind=~"backup_(stale|failing)"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(BackupStale)"})
          unless (ankusa_attention{kind=~"backup_corrupt"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(BackupCorrupt)"})
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} needs attention: {{ $labels.kind }}"
          remedy: "Run `ankusa ctl status`, which shows the cause and the next step. After you have dealt with a loss, run `ankusa ctl attention dismiss ID`."
          runbook: docs/reference/alerts.md#ankusacritical
      # This rule waits longer than the specific warnings that take 30 minutes.
      - alert: AnkusaWarning
        expr: >-
          ankusa_attention{job="ankusa", severity="warning", kind!="source_silent"} > 0
          unless (ankusa_attention{kind=~"actor_restarted"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(ActorsRestarting)"})
          unless (ankusa_attention{kind=~"node_unavailable"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(Restarting|StoreUnavailable|IntakeLogDown)"})
          unless (ankusa_attention{kind=~"reload_failed"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(ReloadFailed)"})
          unless (ankusa_attention{kind=~"disk_low"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(DiskFilling)"})
          unless (ankusa_attention{kind=~"proxy_headers_rejected"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(ProxyHeadersRejected)"})
          unless (ankusa_attention{kind=~"source_rejecting|quarantined_hooks"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(VerificationFailing)"})
          unless (ankusa_attention{kind=~"source_matching_none"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(SourceDiscardingAll)"})
          unless (ankusa_attention{kind=~"keys_failing"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(KeyFetchFailing)"})
          unless (ankusa_attention{kind=~"catch_up_(failing|late)"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(CatchUpFailing)"})
          unless (ankusa_attention{kind=~"sinks_failing"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(SinkFailing)"})
          unless (ankusa_attention{kind=~"sinks_paused"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(SinkPaused)"})
          unless (ankusa_attention{kind=~"sinks_unpolled"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(QueueUnpolled)"})
          unless (ankusa_attention{kind=~"dead_letters"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(DeadLetters)"})
          unless (ankusa_attention{kind=~"check_in_failing"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(ClaimCheckInFailing)"})
          unless (ankusa_attention{kind=~"lifecycle_(late|dropped)"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(LifecycleBehind|LifecycleDropped)"})
          unless (ankusa_attention{kind=~"intake_stuck"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(IntakeStuck|IntakeReadLag)"})
          unless (ankusa_attention{kind=~"archive_(late|failing)"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(ArchiveBehind)"})
          unless (ankusa_attention{kind=~"backups_diverged"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(BackupsDiverged)"})
          unless (ankusa_attention{kind=~"restore_incomplete"}
          and on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(RestoreIncomplete)"})
        for: 35m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} needs attention: {{ $labels.kind }}"
          remedy: "Run `ankusa ctl status`, which shows the cause and the next step. The item can wait for working hours."
          runbook: docs/reference/alerts.md#ankusawarning
      # Every node exports the incidents of all nodes, so the alert keeps only the namespace of the scraped node, for routing.
      - alert: AnkusaFleetCritical
        expr: >-
          max by (job, namespace, fleet, thing, id) (ankusa_fleet_critical{job="ankusa", kind!="source_silent"})
          and count_over_time((max by (job, namespace, fleet, thing, id) (ankusa_fleet_critical))[15m:1m]) > 5
          unless on (job, namespace, fleet, id) (ankusa_fleet_critical{kind=~"not_ready|health_unknown|source_accepting_none|source_rejecting|archive_failing|backup_(stale|failing)"}
          and on (job, namespace, fleet) ALERTS{alertstate="firing", alertname=~"Ankusa(StoreUnavailable|IntakeLogDown|DeadLetterQueueFull)"})
          unless on (job, namespace, fleet, id) (ankusa_fleet_critical{kind=~"source_accepting_none|source_rejecting"}
          and on (job, namespace, fleet) ALERTS{alertstate="firing", alertname=~"Ankusa(HooksRefused)"})
          unless on (job, namespace, fleet, id) (ankusa_fleet_critical{kind=~"dead_letters"}
          and on (job, namespace, fleet) ALERTS{alertstate="firing", alertname=~"Ankusa(BrokerMisconfigured|DeadLetterQueueFull)"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The fleet {{ $labels.fleet }} needs attention: {{ $labels.thing }}"
          remedy: "Run `ankusa ctl status` on any node, which shows the cause and the affected nodes. For a silent node, see docs/operate/runbook.md#the-host-is-lost."
          runbook: docs/reference/alerts.md#ankusafleetcritical
  - name: ankusa-node
    rules:
      # A node that is down has no series, so the rule compares when it last had a fleet with when it was last up.
      # Steps of a minute are too costly for seven days. Because the longer steps can miss a change, a node's own alert
      # lasts until the node is up, and a fleet counts unless the node was seen without it later.
      # A new signing key changes the fleet label, so a ready node of an earlier fleet counts for an hour.
      - alert: AnkusaDown
        expr: >-
          up{job="ankusa"} == 0 unless on (job, cluster, namespace, instance) (
          (max_over_time(timestamp(ankusa_fleet_peers_ready >= 0)[1h:1m]) or max_over_time(timestamp(ankusa_fleet_peers_ready >= 0)[7d:15m]))
          >= on (job, cluster, namespace, instance) group_left () max by (job, cluster, namespace, instance)
          (max_over_time(timestamp(up{job="ankusa"} == 1)[1h:1m]) or max_over_time(timestamp(up{job="ankusa"} == 1)[7d:15m]))
          unless on (job, cluster, namespace, instance) ALERTS{alertname="AnkusaDown"})
          or label_replace(max by (job, namespace, fleet) (
          last_over_time(ankusa_fleet_peers_ready[7d]) and on (job, cluster, namespace, instance) up{job="ankusa"} == 0
          unless (max_over_time(timestamp(ankusa_fleet_peers_ready >= 0)[1h:1m]) or max_over_time(timestamp(ankusa_fleet_peers_ready >= 0)[7d:15m]))
          < on (job, cluster, namespace, instance) group_left () max by (job, cluster, namespace, instance)
          (max_over_time(timestamp(up{job="ankusa"} == 1)[1h:1m]) or max_over_time(timestamp(up{job="ankusa"} == 1)[7d:15m]))
          unless on (job, cluster, namespace, instance) ALERTS{alertname="AnkusaDown"}
          unless on (job, fleet) ankusa_fleet_node{state="ready"}
          unless on (job, cluster, namespace, instance) (last_over_time(ankusa_fleet_peers_ready[1h]) and on (job, fleet) ankusa_fleet_node{state="ready"})), "instance", "fleet $1", "fleet", "(.*)")
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          remedy: "Run `ankusa ctl ready` on the host, because providers may be unable to send hooks and some never retry. If the node responds, check the scraper's token. Otherwise read the node's last log line. See docs/operate/runbook.md#the-node-does-not-start."
          runbook: docs/reference/alerts.md#ankusadown
      - alert: AnkusaRestarting
        expr: >-
          changes(process_start_time_seconds{job="ankusa"}[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} restarted more than twice in 30 minutes"
          remedy: "Read the exit code and the last log lines before each restart, for example with `journalctl -u ankusa`. If the node left neither, check for an out-of-memory kill."
          runbook: docs/reference/alerts.md#ankusarestarting
      - alert: AnkusaActorsRestarting
        expr: >-
          increase(ankusa_instance_child_restarts_total{job="ankusa"}[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting its actor {{ $labels.child }}"
          remedy: "Run `ankusa ctl tree`, which shows the actor's last failure. Unless the cause is a disk error, please report it as a bug. See docs/operate/runbook.md#the-disk-has-errors."
          runbook: docs/reference/alerts.md#ankusaactorsrestarting
      - alert: AnkusaFileDescriptorsLow
        expr: >-
          process_open_fds{job="ankusa"} / process_max_fds{job="ankusa"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses over 80 % of its file descriptors"
          remedy: "Run `ankusa ctl metrics`, where `ankusa_http_connections` shows whether clients hold the descriptors. Raise the limit with `LimitNOFILE=` in systemd or `--ulimit nofile=` in Docker."
          runbook: docs/reference/alerts.md#ankusafiledescriptorslow
      - alert: AnkusaConnectionLimit
        expr: >-
          rate(ankusa_http_connections_at_limit_total{job="ankusa"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at the connection limit of its listener {{ $labels.listener }}"
          remedy: "New connections wait, so run `ankusa ctl metrics` and read `ankusa_http_connections_cut_total`. If its reason `evicted` grows, a client or a proxy leaks idle connections. Otherwise raise `http.max_connections`, and also the open file limit if the boot log warns of it."
          runbook: docs/reference/alerts.md#ankusaconnectionlimit
      - alert: AnkusaProxyHeadersRejected
        expr: >-
          rate(ankusa_http_parse_failures_total{job="ankusa", kind="proxy_protocol"}[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closes connections from a trusted proxy that lack a valid PROXY protocol header"
          remedy: "No hook from this peer arrives, and the node logs the peer's address at the first, second, fourth, eighth rejection and so on. If the peer is a load balancer, enable the PROXY protocol there, also for health checks. If the peer is another client, remove it from `http.trusted_proxies` or let it use the admin port."
          runbook: docs/reference/alerts.md#ankusaproxyheadersrejected
      - alert: AnkusaLogLinesDropped
        expr: >-
          increase(ankusa_log_lines_dropped_total{job="ankusa"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops log lines"
          remedy: "Check the log collector: the reader of standard error is stalled, too slow or gone, or its disk is full. To log less, raise `log.level` and run `ankusa ctl reload`. Hooks are not affected, but a `log` sink loses its lines."
          runbook: docs/reference/alerts.md#ankusaloglinesdropped
      - alert: AnkusaReloadFailed
        expr: >-
          ankusa_config_last_reload_successful{job="ankusa"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected its configuration file"
          remedy: "Run `ankusa ctl reload`, which prints the cause, then correct the file and run the command again. The previous configuration is still active, but a restart may fail."
          runbook: docs/reference/alerts.md#ankusareloadfailed
      - alert: AnkusaCertificateExpiring
        expr: >-
          ankusa_tls_certificate_expiry_timestamp_seconds{job="ankusa"} - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a certificate on {{ $labels.listener }} that expires within 14 days"
          remedy: "Replace the certificate file and the key file, which the node reloads by itself. If you already have, search the log for `the new certificate cannot be used`. See docs/operate/runbook.md#other-log-messages."
          runbook: docs/reference/alerts.md#ankusacertificateexpiring
  - name: ankusa-ingest
    rules:
      # A scanner can fill the quarantine and raise a warning, so that outcome needs a critical item.
      - alert: AnkusaHooksRefused
        expr: >-
          sum by (job, cluster, namespace, instance, outcome) (rate(ankusa_ingest_requests_total{job="ankusa", outcome!~"committed|discarded|duplicate|handshake|keys_unavailable|quarantined|rejected|unknown|.*rate_limited"}[5m])) > 0
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"source_accepting_none|source_rejecting|path_rejecting"}) == 0
          unless on (job, cluster, namespace, instance, outcome) (ankusa_ingest_requests_total{outcome="quarantine_full"} and on (job, cluster, namespace, instance)
          max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"source_accepting_none|source_rejecting", severity="critical"}) == 0)
          unless on (job, cluster, namespace, instance) ALERTS{alertstate="firing", alertname=~"Ankusa(StoreUnavailable|IntakeLogDown|DeadLetterQueueFull)"}
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
          or label_replace(max by (job, namespace, fleet, outcome) (
          sum by (job, cluster, namespace, instance, outcome) (rate(ankusa_ingest_requests_total{job="ankusa", outcome!~"committed|discarded|duplicate|handshake|keys_unavailable|quarantine_full|quarantined|rejected|unknown|.*rate_limited"}[5m]))
          * on (job, cluster, namespace, instance) group_left (fleet) (ankusa_fleet_peers_ready == bool 0) > 0
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"source_accepting_none|source_rejecting|path_rejecting"}) == 0
          unless on (job, cluster, namespace, instance) (ankusa_fleet_peers_ready and on (job, fleet) ankusa_fleet_node{state="ready"}
          and on (job, cluster, namespace, instance) ankusa_attention{kind="not_ready"} > 0))
          unless on (job, namespace, fleet) ALERTS{alertstate="firing", alertname=~"Ankusa(StoreUnavailable|IntakeLogDown|DeadLetterQueueFull)"}, "instance", "fleet $1", "fleet", "(.*)")
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses hooks with 503 {{ $labels.outcome }}"
          remedy: "Run `ankusa ctl status` to find the affected sources and the error. Only the providers' retries protect these hooks. See docs/operate/runbook.md#hooks-are-rejected."
          runbook: docs/reference/alerts.md#ankusahooksrefused
      - alert: AnkusaSourceAcceptingNone
        expr: >-
          ankusa_source_accepting_none{job="ankusa"} > 0
          unless on (job, cluster, namespace, instance) ALERTS{alertname=~"Ankusa(StoreUnavailable|IntakeLogDown|DeadLetterQueueFull|HooksRefused)"}
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} accepts no hooks of {{ $labels.source_id }}"
          remedy: "Run `ankusa ctl rejections SOURCE` for the reason, because a provider that does not retry is losing hooks. After the repair, follow the step that `ankusa ctl status` prints, which ends the alert. If you do not use the source, set `enabled: false`. See docs/operate/runbook.md#a-source-rejects-everything."
          runbook: docs/reference/alerts.md#ankusasourceacceptingnone
      # A hook counts on any node, including one that has left in the last week. A new node does not restart the wait.
      # A time more than an hour ahead is from a wrong clock, and is ignored. The last clause covers the subquery's step.
      - alert: AnkusaSourceSilent
        expr: >-
          time() - max by (job, source_id) (
          max_over_time((ankusa_source_last_accepted_timestamp_seconds{job="ankusa"} < time() + 3600)[7d:5m]))
          > max by (job, source_id) (ankusa_source_expect_every_seconds{job="ankusa"})
          and time() - min by (job, source_id) (ankusa_source_expected_since_timestamp_seconds{job="ankusa"})
          > max by (job, source_id) (ankusa_source_expect_every_seconds{job="ankusa"})
          unless time() - max by (job, source_id) (ankusa_source_last_accepted_timestamp_seconds{job="ankusa"} < time() + 3600)
          <= max by (job, source_id) (ankusa_source_expect_every_seconds{job="ankusa"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No node has accepted a hook of {{ $labels.source_id }} within its expect_every_ms"
          remedy: "In the provider's delivery log, check that the webhook is enabled and that its URL reaches the node; `ankusa_ingest_refused_total` in `ankusa ctl metrics` counts wrong paths. After the repair, have the provider resend the hooks. If a pause this long is normal, raise `expect_every_ms`."
          runbook: docs/reference/alerts.md#ankusasourcesilent
      - alert: AnkusaSourcesUnreadable
        expr: >-
          ankusa_sources_unreadable{job="ankusa"} > 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects the hooks of a stored source that it cannot read"
          remedy: "Run `ankusa ctl status`, which names the reason and the source, whose hooks get 503 and whose deliveries wait. If an encryption key is missing, add the key and restart. Otherwise replace the source with `ankusa ctl sources put`, or delete it."
          runbook: docs/reference/alerts.md#ankusasourcesunreadable
      - alert: AnkusaSourcesMisconfigured
        expr: >-
          ankusa_sources_misconfigured{job="ankusa"} > 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a stored source whose filters conflict with its configuration"
          remedy: "Run `ankusa ctl status`, which names the source and the setting that conflicts with its filters. Restore that setting and restart, or replace the source with `ankusa ctl sources put`. See docs/operate/runbook.md#a-runtime-source-is-misconfigured."
          runbook: docs/reference/alerts.md#ankusasourcesmisconfigured
      - alert: AnkusaSourceDiscardingAll
        expr: >-
          sum by (job, cluster, namespace, instance, source_id) (
          increase(ankusa_filter_unmatched_total{job="ankusa", action="discarded"}[1d]) > 0
          or (max_over_time(ankusa_filter_unmatched_total{job="ankusa", action="discarded"}[1d]) unless ankusa_filter_unmatched_total{job="ankusa"} offset 1d))
          unless sum by (job, cluster, namespace, instance, source_id) (
          increase(ankusa_filter_selected_total{job="ankusa"}[1d]) > 0
          or (max_over_time(ankusa_filter_selected_total{job="ankusa"}[1d]) unless ankusa_filter_selected_total{job="ankusa"} offset 1d))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} discards every hook of {{ $labels.source_id }}"
          remedy: "The filters selected no hook in 24 hours, and discarded hooks cannot be replayed. Set `unmatched: archive` on a node with an archive, test the filters on a real hook with `ankusa ctl try ID`, and have the provider resend. If the wanted events are this rare, silence the alert for the source."
          runbook: docs/reference/alerts.md#ankusasourcediscardingall
      - alert: AnkusaCatchUpFailing
        expr: >-
          ankusa_catch_up_failing{job="ankusa"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot catch up with GitHub for {{ $labels.source_id }}"
          remedy: "Run `ankusa ctl catch-up`, which shows the error, while GitHub still has the missed hooks (three days). For `denied`, renew the token or correct `catch_up.hook`, and reload. A 404 in the state `failing` usually means that the token may list deliveries but not redeliver them."
          runbook: docs/reference/alerts.md#ankusacatchupfailing
      - alert: AnkusaCatchUpLostHooks
        expr: >-
          ankusa_catch_up_abandoned{job="ankusa"} + ankusa_catch_up_gap{job="ankusa"} > 0
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"catch_up_(abandoned|gap)"}) == 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} could not recover hooks of {{ $labels.source_id }} from GitHub"
          remedy: "Run `ankusa ctl catch-up SOURCE --since 7d --dry-run`, which lists the abandoned hooks with their first status. Fix the cause, such as the secret for 401 or `max_body_bytes` for 413, and repeat the command without `--dry-run`. For hooks older than three days (seven on GitHub Enterprise Server), reconcile your workers' data for the period that `ankusa ctl status` names, and dismiss the item."
          runbook: docs/reference/alerts.md#ankusacatchuplosthooks
      - alert: AnkusaCatchUpNotPolled
        expr: >-
          max by (source_id) (ankusa_catch_up_polling{job="ankusa"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No node polls GitHub for {{ $labels.source_id }}"
          remedy: "The node that `catch_up.node_id` names is down or does not exist. Start that node, or name another node and run `ankusa ctl reload`."
          runbook: docs/reference/alerts.md#ankusacatchupnotpolled
      - alert: AnkusaVerificationFailing
        expr: >-
          sum by (job, cluster, namespace, instance, source_id) (rate(ankusa_verify_failures_total{job="ankusa"}[10m]))
          / sum by (job, cluster, namespace, instance, source_id) (rate(ankusa_ingest_requests_total{job="ankusa"}[10m])) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails to verify most hooks of {{ $labels.source_id }}"
          remedy: "Run `ankusa ctl rejections SOURCE` for the reason. Usually the provider signs with a secret that the node does not have. See docs/operate/runbook.md#a-source-rejects-everything."
          runbook: docs/reference/alerts.md#ankusaverificationfailing
      - alert: AnkusaKeyFetchFailing
        expr: >-
          sum by (job, cluster, namespace, instance, source_id) (rate(ankusa_key_fetches_total{job="ankusa", result="failed"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the public keys of {{ $labels.source_id }}"
          remedy: "Run `ankusa ctl status` for the error, and check the source's key URL, DNS, the firewall and the `egress` section. The node keeps the keys that it has, but hooks that need a new key get 503. After a restart, all hooks of the source get 503."
          runbook: docs/reference/alerts.md#ankusakeyfetchfailing
      - alert: AnkusaAcksSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, cluster, namespace, instance, le) (rate(ankusa_ingest_duration_seconds_bucket{job="ankusa"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over a second for 1 % of its responses"
          remedy: "Run `ankusa ctl metrics`, and compare `ankusa_wal_sync_duration_seconds` for the disk, `ankusa_intake_publish_duration_seconds` for the intake log, and the CPU use. Some providers time out after 3 seconds."
          runbook: docs/reference/alerts.md#ankusaacksslow
  - name: ankusa-store
    rules:
      - alert: AnkusaStoreUnavailable
        expr: >-
          (ankusa_store_accepting{job="ankusa"} == 0 or ankusa_store_unavailable_seconds{job="ankusa"} > 0) unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
          or label_replace(max by (job, namespace, fleet) (ankusa_fleet_peers_ready unless on (job, fleet) ankusa_fleet_node{state="ready"}
          and on (job, cluster, namespace, instance) (ankusa_store_accepting{job="ankusa"} == 0 or ankusa_store_unavailable_seconds{job="ankusa"} > 0)), "instance", "fleet $1", "fleet", "(.*)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot store hooks"
          remedy: "Run `ankusa ctl ready`, which reports `no_space` for a full disk and `io_error` for a failing disk. New hooks get 503 until the disk works, and a restart does not help. See docs/operate/runbook.md#the-disk-fills."
          runbook: docs/reference/alerts.md#ankusastoreunavailable
      - alert: AnkusaDiskFilling
        expr: >-
          predict_linear(ankusa_store_free_bytes{job="ankusa"}[1h], 4 * 3600) < ankusa_store_min_free_bytes{job="ankusa"}
          and ankusa_disk_free_bytes{job="ankusa"} / ankusa_disk_total_bytes{job="ankusa"} < 0.4
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will run out of disk space within 4 hours"
          remedy: "Run `ankusa ctl status --verbose` to find out what fills the volume. The node accepts hooks until the volume is full. See docs/operate/runbook.md#the-disk-fills."
          runbook: docs/reference/alerts.md#ankusadiskfilling
      - alert: AnkusaStoreCorrupt
        expr: >-
          increase(ankusa_store_scrub_findings_total{job="ankusa"}[1d]) > 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found a corrupt store file"
          remedy: "Run `ankusa ctl scrub`, which names the corrupt files. Restore the store if the node still runs and has backups, and otherwise salvage the store. See docs/operate/runbook.md#the-disk-has-errors."
          runbook: docs/reference/alerts.md#ankusastorecorrupt
      - alert: AnkusaIntakeLogDown
        expr: >-
          ankusa_intake_ready{job="ankusa"} == 0 unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
          or label_replace(max by (job, namespace, fleet) (ankusa_fleet_peers_ready unless on (job, fleet) ankusa_fleet_node{state="ready"}
          and on (job, cluster, namespace, instance) ankusa_intake_ready{job="ankusa"} == 0), "instance", "fleet $1", "fleet", "(.*)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects hooks because the intake log is unusable"
          remedy: "Run `ankusa ctl status --verbose`, where `intake.error` has the cause. The node keeps delivering, and accepts hooks again when the intake log works. See docs/operate/runbook.md#the-intake-log-is-down."
          runbook: docs/reference/alerts.md#ankusaintakelogdown
      - alert: AnkusaIntakeStuck
        expr: >-
          ankusa_intake_reconcile_stuck{job="ankusa"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has hooks in only one of the store and the intake log"
          remedy: "Read the log line `hooks are stuck with one half of their commit`, and run `ankusa ctl status --verbose`. The node keeps retrying. It has acknowledged these hooks only with `intake.when_down: accept`. See docs/operate/runbook.md#the-intake-log-is-down."
          runbook: docs/reference/alerts.md#ankusaintakestuck
      - alert: AnkusaIntakeGap
        expr: >-
          time() - ankusa_intake_last_gap_timestamp_seconds{job="ankusa"} < 3600
          and ankusa_intake_last_gap_timestamp_seconds{job="ankusa"} > 0
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"intake_gap"}) == 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found a gap in the intake log"
          remedy: "The node has every hook that it accepted itself, but could not read a part of the intake log. If a replaced or rolled-back volume of this node accepted hooks in that period, run `ankusa drain` on that volume, or have the providers resend the window `restore.resend` of `ankusa ctl status --verbose`. Then run `ankusa ctl attention dismiss intake_gap`."
          runbook: docs/reference/alerts.md#ankusaintakegap
      - alert: AnkusaIntakeRetention
        expr: >-
          ankusa_intake_retention_at_risk{job="ankusa"} == 1
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} needs a backup before the intake log's retention passes the last one"
          remedy: "If the host were lost, a recovery would fail with `intake_truncated`, now or soon. Run `ankusa ctl backup status` and repair the cause in `last_error`; the node tries a backup every minute. Or raise the topic's `retention.ms` and `retention.bytes`."
          runbook: docs/reference/alerts.md#ankusaintakeretention
      - alert: AnkusaIntakeReadLag
        expr: >-
          ankusa_intake_read_lag_seconds{job="ankusa"} > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind in reading the intake log"
          remedy: "Hooks that a replaced node accepted are not being delivered, so search the log for `cannot apply the records of other processes`, which has the reason. Without that line, other nodes write to the partition faster than this node reads. Add partitions for new nodes, or give this node its own topic."
          runbook: docs/reference/alerts.md#ankusaintakereadlag
  - name: ankusa-delivery
    rules:
      # The target is health.late_after_ms. The second line is for nodes of 0.2.0 and earlier.
      - alert: AnkusaDeliveriesLate
        expr: >-
          max by (job, cluster, namespace, instance) (ankusa_attention{job="ankusa", kind="sinks_late", severity="critical"}) > 0 unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
          or (ankusa_queue_oldest_undelivered_age_seconds{job="ankusa"} > 900 unless on (job, cluster, namespace, instance) ankusa_attention)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a hook that is undelivered after its delivery target"
          remedy: "Run `ankusa ctl sinks`, which names the failing or slow sink. The hooks wait on disk, and none is lost. See docs/operate/runbook.md#deliveries-are-late."
          runbook: docs/reference/alerts.md#ankusadeliverieslate
      - alert: AnkusaSinkFailing
        expr: >-
          ankusa_sink_failing{job="ankusa"} > 0 and ankusa_sink_backlog{job="ankusa"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver from {{ $labels.source_id }} to {{ $labels.sink_id }}"
          remedy: "Run `ankusa ctl sinks`, which shows the last error and the worker's response. An error that starts with `auth:` concerns the sink's credentials, not the worker. See docs/operate/runbook.md#a-worker-is-down."
          runbook: docs/reference/alerts.md#ankusasinkfailing
      - alert: AnkusaSinkPaused
        expr: >-
          ankusa_sink_paused{job="ankusa"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had {{ $labels.sink_id }} of {{ $labels.source_id }} paused for 30 minutes"
          remedy: "Run `ankusa ctl audit --action sinks.pause` to see who paused the sink. Its backlog grows on disk until you run `ankusa ctl sinks resume --source SOURCE`."
          runbook: docs/reference/alerts.md#ankusasinkpaused
      - alert: AnkusaQueueUnpolled
        expr: >-
          ankusa_pull_unpolled{job="ankusa"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has hooks in {{ $labels.source_id }}/{{ $labels.sink_id }}, which no consumer polls"
          remedy: "Run `ankusa ctl sinks`, which shows the last poll; the hooks wait on disk unless the sink has `expire_after_ms`. Check that a consumer is running, that it polls this node's own address, and that its token lists the queue. If you do not need the queue, remove the sink, which dead-letters its messages."
          runbook: docs/reference/alerts.md#ankusaqueueunpolled
      - alert: AnkusaDeadLetters
        expr: >-
          (increase(ankusa_dispatch_dead_lettered_total{job="ankusa"}[15m]) > 0
          or (ankusa_dispatch_dead_lettered_total{job="ankusa"} > 0 unless ankusa_dispatch_dead_lettered_total{job="ankusa"} offset 15m))
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"dead_letters.*"}) == 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dead-lettered deliveries of {{ $labels.source_id }}"
          remedy: "Run `ankusa ctl dlq list`, which shows the reasons. Fix the worker or the configuration, and then run `ankusa ctl resend --outcome dead --source SOURCE`. See docs/operate/runbook.md#a-worker-is-down."
          runbook: docs/reference/alerts.md#ankusadeadletters
      - alert: AnkusaDeadLetterQueueFull
        expr: >-
          ankusa_dlq_full{job="ankusa"} == 1 unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
          or label_replace(max by (job, namespace, fleet) (ankusa_fleet_peers_ready unless on (job, fleet) ankusa_fleet_node{state="ready"}
          and on (job, cluster, namespace, instance) ankusa_dlq_full{job="ankusa"} == 1), "instance", "fleet $1", "fleet", "(.*)")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects hooks because the dead-letter queue is full"
          remedy: "Run `ankusa ctl ready` on the node's host for the reason. Replay or purge dead letters, repair the archive, or raise the cap in `queue.dlq` and restart. See docs/operate/runbook.md#hooks-are-rejected."
          runbook: docs/reference/alerts.md#ankusadeadletterqueuefull
      # In direct mode, the same error rejects the hook.
      - alert: AnkusaBrokerMisconfigured
        expr: >-
          (increase(ankusa_dispatch_config_errors_total{job="ankusa"}[15m]) > 0
          or (ankusa_dispatch_config_errors_total{job="ankusa"} > 0 unless ankusa_dispatch_config_errors_total{job="ankusa"} offset 15m))
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"dead_letters.*|source_(accepting_none|rejecting)|lifecycle_dropped"}) == 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
          or label_replace(max by (job, namespace, fleet, sink) (
          (increase(ankusa_dispatch_config_errors_total{job="ankusa"}[15m]) > 0
          or (ankusa_dispatch_config_errors_total{job="ankusa"} > 0 unless ankusa_dispatch_config_errors_total{job="ankusa"} offset 15m))
          * on (job, cluster, namespace, instance) group_left (fleet) (ankusa_fleet_peers_ready >= bool 0)
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"dead_letters.*|source_(accepting_none|rejecting)|lifecycle_dropped"}) == 0), "instance", "fleet $1", "fleet", "(.*)")
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has wrong credentials or a wrong destination for {{ $labels.sink }}"
          remedy: "Run `ankusa ctl dlq list`, which shows the broker's error, because these deliveries are dead-lettered. Correct the credentials or the destination, and then run `ankusa ctl resend --outcome dead --source SOURCE`."
          runbook: docs/reference/alerts.md#ankusabrokermisconfigured
      - alert: AnkusaBrokerSaturated
        expr: >-
          rate(ankusa_sink_batch_refused_total{job="ankusa"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a full client queue for {{ $labels.sink }}"
          remedy: "The broker accepts messages more slowly than they arrive, and the node retries the deliveries. Run `ankusa ctl sinks` for the backlog, and check the broker's latency, its quotas and the sink's batching."
          runbook: docs/reference/alerts.md#ankusabrokersaturated
      - alert: AnkusaClaimCheckInFailing
        expr: >-
          rate(ankusa_claim_check_operations_total{job="ankusa", result="error"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write claims"
          remedy: "Run `ankusa blob-check`, which tests the object stores that keep large bodies. Until they work, deliveries of large hooks wait, and in direct mode those hooks get 503."
          runbook: docs/reference/alerts.md#ankusaclaimcheckinfailing
      - alert: AnkusaClaimReadsFailing
        expr: >-
          sum by (job, cluster, namespace, instance) (rate(ankusa_claim_gateway_requests_total{job="ankusa", status=~"50[23]"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot serve claims"
          remedy: "Read the cause in the log line `cannot serve a claim`. For an error of the object store, run `ankusa blob-check` with the gateway's configuration. A corrupt pack does not recover, so replay its hook from the archive."
          runbook: docs/reference/alerts.md#ankusaclaimreadsfailing
      - alert: AnkusaLifecycleBehind
        expr: >-
          ankusa_lifecycle_lag_seconds{job="ankusa"} > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is 15 minutes behind with lifecycle events"
          remedy: "Run `ankusa ctl status --verbose`, which shows the error of the failing lifecycle sink. If the failure lasts, administrative changes get `503 audit_backlog`."
          runbook: docs/reference/alerts.md#ankusalifecyclebehind
      - alert: AnkusaLifecycleDropped
        expr: >-
          sum by (job, cluster, namespace, instance) (
          increase(ankusa_lifecycle_dropped_total{job="ankusa"}[15m]) > 0
          or (ankusa_lifecycle_dropped_total{job="ankusa"} > 0 unless ankusa_lifecycle_dropped_total{job="ankusa"} offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} dropped lifecycle events"
          remedy: "Read the reason in the log: the template failed, the receiver rejected the event, the retries ran out, or the event was unreadable. Correct the cause, and run `ankusa ctl replays start lifecycle --since 2h`."
          runbook: docs/reference/alerts.md#ankusalifecycledropped
  - name: ankusa-copies
    rules:
      - alert: AnkusaRestoreNeedsResend
        expr: >-
          ankusa_restore_resend_until_timestamp_seconds{job="ankusa"} > 0 and time() - ankusa_restore_resend_until_timestamp_seconds{job="ankusa"} < 86400
          unless on (job, cluster, namespace, instance) max by (job, cluster, namespace, instance) (ankusa_attention{kind=~"restore_needs_resend"}) == 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may have lost acknowledged hooks in a restore"
          remedy: "The node was restored or took over the backups, or its intake log has a gap. Run `ankusa ctl status --verbose`, and have the providers resend the hooks of the window in `restore.resend`. Then run `ankusa ctl attention dismiss restore_needs_resend`."
          runbook: docs/reference/alerts.md#ankusarestoreneedsresend
      - alert: AnkusaRestoreIncomplete
        expr: >-
          ankusa_restore_archive_pending{job="ankusa"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read hooks that were archived after its backup"
          remedy: "Run `ankusa ctl status --verbose`, where `restore.unread_keys` names the first archive objects whose hooks are not queued yet. If it names none, the log shows why the archive cannot be listed. Repair the access or restore the objects from cold storage, and run `ankusa ctl archive reconcile`."
          runbook: docs/reference/alerts.md#ankusarestoreincomplete
      - alert: AnkusaArchiveBehind
        expr: >-
          ankusa_archive_oldest_unarchived_age_seconds{job="ankusa"} > on (job, cluster, namespace, instance) ankusa_limit{job="ankusa", name="storage.roll_ms"} / 1000 + 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is 15 minutes behind with its archive"
          remedy: "Run `ankusa ctl archive status`, which shows the last error. Hooks accumulate on the node's disk until the object store works again, so watch the free space. See docs/operate/runbook.md#the-archive-or-a-backup-fails."
          runbook: docs/reference/alerts.md#ankusaarchivebehind
      - alert: AnkusaBackupStale
        expr: >-
          ankusa_backup_age_seconds{job="ankusa"} > on (job, cluster, namespace, instance) 3 * ankusa_limit{job="ankusa", name="backup.interval_ms"} / 1000 + 300
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no recent backup"
          remedy: "Run `ankusa ctl backup status`, which shows the last error. After the repair, run `ankusa ctl backup now`. The node still accepts hooks, but a lost host would lose more of them. See docs/operate/runbook.md#the-archive-or-a-backup-fails."
          runbook: docs/reference/alerts.md#ankusabackupstale
      - alert: AnkusaStoreNotCurrent
        expr: >-
          ankusa_backup_current{job="ankusa"} == 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} takes no {{ $labels.target }} backup, because its store is not the current one"
          remedy: "Another copy of this store has taken over the backups, which `ankusa ctl backup status` confirms. Usually you stop this node and run `ankusa drain`. To continue with this store instead, run `ankusa ctl backup take-over`. See docs/operate/runbook.md#the-archive-or-a-backup-fails."
          runbook: docs/reference/alerts.md#ankusastorenotcurrent
      - alert: AnkusaBackupsDiverged
        expr: >-
          ankusa_backup_diverged{job="ankusa"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $labels.target }} backups with hooks that its store may lack"
          remedy: "Run `ankusa ctl backup list`, which marks the diverged backups. Deliver their hooks with `ankusa drain --backup ID`, starting with the newest. Then delete each with `ankusa ctl backup discard ID`."
          runbook: docs/reference/alerts.md#ankusabackupsdiverged
      - alert: AnkusaBackupCorrupt
        expr: >-
          increase(ankusa_backup_verify_failed_total{job="ankusa"}[1h]) > 0
          unless on (job, cluster, namespace, instance) ankusa_fleet_peers_ready
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} failed to verify its {{ $labels.target }} backup"
          remedy: "Run `ankusa ctl backup now`, which uploads missing and corrupt files again, and then `ankusa ctl backup verify`. The error `checkpoint_incomplete` means that the store's own file is corrupt and needs a salvage. See docs/operate/runbook.md#salvage-a-corrupt-store."
          runbook: docs/reference/alerts.md#ankusabackupcorrupt
