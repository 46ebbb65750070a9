# Run with `promtool test rules`. In each test, the node `bad` must raise the alert and the node `good` must not.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  # An item that flaps, and a specific alert that stays pending.
  - interval: 1m
    input_series:
      - {series: 'ankusa_attention{job="ankusa", instance="bad", kind="sinks_late", severity="critical"}', values: 1x3 0 1x3 0 1x3 0 1x3}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples: [{labels: '{alertname="AnkusaCritical"}', value: 1}]
  # The other nodes page through a specific alert, or have dismissed their loss.
  - interval: 1m
    input_series:
      - {series: 'ankusa_attention{job="ankusa", instance="bad", kind="path_rejecting", severity="critical"}', values: 1x60}
      - {series: 'ankusa_attention{job="ankusa", instance="bad", kind="hooks_expired", severity="warning"}', values: 1x60}
      - {series: 'ankusa_attention{job="ankusa", instance="late", kind="sinks_late", severity="critical"}', values: 1x60}
      - {series: 'ankusa_attention{job="ankusa", instance="full", kind="not_ready", severity="critical"}', values: 1x60}
      - {series: 'ankusa_attention{job="ankusa", instance="full", kind="source_accepting_none", severity="critical"}', values: 1x60}
      - {series: 'ankusa_attention{job="ankusa", instance="good", kind="sinks_late", severity="critical"}', values: 0x60}
      - {series: 'ankusa_attention{job="ankusa", instance="good", kind="catch_up_gap", severity="critical"}', values: 0x60}
      - {series: 'ankusa_store_accepting{job="ankusa", instance="full"}', values: 0x60}
      - {series: 'ankusa_source_accepting_none{job="ankusa", instance="full", source_id="a"}', values: 1x60}
      - {series: 'ankusa_queue_oldest_undelivered_age_seconds{job="ankusa", instance="good"}', values: 5000x60}
      - {series: 'ankusa_catch_up_gap{job="ankusa", instance="good", source_id="a"}', values: 1x60}
      - {series: 'ankusa_catch_up_abandoned{job="ankusa", instance="good", source_id="a"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaCritical
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, kind: path_rejecting, severity: critical}
            exp_annotations:
              summary: "bad needs attention: path_rejecting"
              runbook: docs/runbook.md#ankusacritical
      - alertname: AnkusaWarning
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, kind: hooks_expired, severity: warning}
            exp_annotations:
              summary: "bad needs attention: hooks_expired"
              runbook: docs/runbook.md#ankusawarning
      - alertname: AnkusaDeliveriesLate
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: late, severity: critical}
            exp_annotations:
              summary: "late has a hook that is undelivered after its delivery target"
              runbook: docs/runbook.md#ankusadeliverieslate
    promql_expr_test:
      - expr: count by (instance) (ALERTS{severity="critical"})
        eval_time: 40m
        exp_samples:
          - {labels: '{instance="bad"}', value: 1}
          - {labels: '{instance="late"}', value: 1}
          - {labels: '{instance="full"}', value: 1}
  - interval: 1m
    input_series:
      - {series: 'up{job="ankusa", instance="bad"}', values: 0x60}
      - {series: 'up{job="ankusa", instance="good"}', values: 1x60}
    alert_rule_test:
      - alertname: AnkusaDown
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad cannot be scraped
              runbook: docs/runbook.md#ankusadown
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="ankusa", instance="bad"}', values: 0+1x60}
      - {series: 'process_start_time_seconds{job="ankusa", instance="good"}', values: 1x20 2x39}
    alert_rule_test:
      - alertname: AnkusaRestarting
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad restarted more than twice in 30 minutes
              runbook: docs/runbook.md#ankusarestarting
  - interval: 1m
    input_series:
      - {series: 'ankusa_instance_child_restarts_total{job="ankusa", instance="bad", child="dispatch"}', values: 0+1x60}
      - {series: 'ankusa_instance_child_restarts_total{job="ankusa", instance="good", child="dispatch"}', values: 5x60}
    alert_rule_test:
      - alertname: AnkusaActorsRestarting
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, child: dispatch}
            exp_annotations:
              summary: bad keeps restarting its actor dispatch
              runbook: docs/runbook.md#ankusaactorsrestarting
  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="ankusa", instance="bad"}', values: 900x60}
      - {series: 'process_open_fds{job="ankusa", instance="good"}', values: 700x60}
      - {series: 'process_max_fds{job="ankusa", instance="bad"}', values: 1000x60}
      - {series: 'process_max_fds{job="ankusa", instance="good"}', values: 1000x60}
    alert_rule_test:
      - alertname: AnkusaFileDescriptorsLow
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad uses over 80 % of its file descriptors
              runbook: docs/runbook.md#ankusafiledescriptorslow
  - interval: 1m
    input_series:
      - {series: 'ankusa_http_connections_at_limit_total{job="ankusa", instance="bad", listener="ingest"}', values: 0+5x60}
      - {series: 'ankusa_http_connections_at_limit_total{job="ankusa", instance="good", listener="ingest"}', values: 5x60}
      - {series: 'ankusa_http_parse_failures_total{job="ankusa", instance="bad", kind="proxy_protocol"}', values: 0+5x60}
      - {series: 'ankusa_http_parse_failures_total{job="ankusa", instance="good", kind="proxy_protocol"}', values: 5x60}
      - {series: 'ankusa_http_parse_failures_total{job="ankusa", instance="good", kind="invalid"}', values: 0+5x60}
      - {series: 'ankusa_log_lines_dropped_total{job="ankusa", instance="bad"}', values: 0+5x60}
      - {series: 'ankusa_log_lines_dropped_total{job="ankusa", instance="good"}', values: 5x60}
    alert_rule_test:
      - alertname: AnkusaConnectionLimit
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, listener: ingest, severity: warning}
            exp_annotations:
              summary: bad is at the connection limit of its listener ingest
              runbook: docs/runbook.md#ankusaconnectionlimit
      - alertname: AnkusaProxyHeadersRejected
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, kind: proxy_protocol, severity: warning}
            exp_annotations:
              summary: bad closes connections from a trusted proxy that lack a valid PROXY protocol header
              runbook: docs/runbook.md#ankusaproxyheadersrejected
      - alertname: AnkusaLogLinesDropped
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad drops log lines
              runbook: docs/runbook.md#ankusaloglinesdropped
  - interval: 1m
    input_series:
      - {series: 'ankusa_config_last_reload_successful{job="ankusa", instance="bad"}', values: 0x60}
      - {series: 'ankusa_config_last_reload_successful{job="ankusa", instance="good"}', values: 1x60}
    alert_rule_test:
      - alertname: AnkusaReloadFailed
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad rejected its configuration file
              runbook: docs/runbook.md#ankusareloadfailed
  - interval: 1m
    input_series:
      - {series: 'ankusa_tls_certificate_expiry_timestamp_seconds{job="ankusa", instance="bad", listener="ingest"}', values: 1000000x60}
      - {series: 'ankusa_tls_certificate_expiry_timestamp_seconds{job="ankusa", instance="good", listener="ingest"}', values: 2000000x60}
    alert_rule_test:
      - alertname: AnkusaCertificateExpiring
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, listener: ingest}
            exp_annotations:
              summary: bad has a certificate on ingest that expires within 14 days
              runbook: docs/runbook.md#ankusacertificateexpiring
  - interval: 1m
    input_series:
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="bad", outcome="overload"}', values: 0+1x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="good", outcome="overload"}', values: 3x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="bad", outcome="committed"}', values: 0+1x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="good", outcome="committed"}', values: 0+1x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="bad", outcome="rate_limited"}', values: 0+1x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="good", outcome="rate_limited"}', values: 0+1x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="good", outcome="discarded"}', values: 0+1x60}
    alert_rule_test:
      - alertname: AnkusaHooksRefused
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical, outcome: overload}
            exp_annotations:
              summary: bad refuses hooks with 503 overload
              runbook: docs/runbook.md#ankusahooksrefused
  - interval: 1m
    input_series:
      - {series: 'ankusa_source_accepting_none{job="ankusa", instance="bad", source_id="github"}', values: 0x10 1x49}
      - {series: 'ankusa_source_accepting_none{job="ankusa", instance="good", source_id="github"}', values: 1x36 0 1x22}
    alert_rule_test:
      - alertname: AnkusaSourceAcceptingNone
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical, source_id: github}
            exp_annotations:
              summary: bad accepts no hooks of github
              runbook: docs/runbook.md#ankusasourceacceptingnone
  - interval: 1m
    input_series:
      - {series: 'ankusa_source_expect_every_seconds{job="ankusa", instance="old", source_id="stopped"}', values: 600x60}
      - {series: 'ankusa_source_expected_since_timestamp_seconds{job="ankusa", instance="old", source_id="stopped"}', values: 0x60}
      - {series: 'ankusa_source_last_accepted_timestamp_seconds{job="ankusa", instance="old", source_id="stopped"}', values: 300x60}
      - {series: 'ankusa_source_expect_every_seconds{job="ankusa", instance="new", source_id="stopped"}', values: _x38 600x22}
      - {series: 'ankusa_source_expected_since_timestamp_seconds{job="ankusa", instance="new", source_id="stopped"}', values: _x38 2280x22}
      - {series: 'ankusa_source_last_accepted_timestamp_seconds{job="ankusa", instance="new", source_id="stopped"}', values: _x38 0x22}
      - {series: 'ankusa_source_expect_every_seconds{job="ankusa", instance="old", source_id="never"}', values: 600x60}
      - {series: 'ankusa_source_expected_since_timestamp_seconds{job="ankusa", instance="old", source_id="never"}', values: 0x60}
      - {series: 'ankusa_source_last_accepted_timestamp_seconds{job="ankusa", instance="old", source_id="never"}', values: 0x60}
      - {series: 'ankusa_source_expect_every_seconds{job="ankusa", instance="old", source_id="elsewhere"}', values: 600x60}
      - {series: 'ankusa_source_expected_since_timestamp_seconds{job="ankusa", instance="old", source_id="elsewhere"}', values: 0x60}
      - {series: 'ankusa_source_last_accepted_timestamp_seconds{job="ankusa", instance="old", source_id="elsewhere"}', values: 0x60}
      - {series: 'ankusa_source_expect_every_seconds{job="ankusa", instance="left", source_id="elsewhere"}', values: 600x33}
      - {series: 'ankusa_source_expected_since_timestamp_seconds{job="ankusa", instance="left", source_id="elsewhere"}', values: 0x33}
      - {series: 'ankusa_source_last_accepted_timestamp_seconds{job="ankusa", instance="left", source_id="elsewhere"}', values: 0+60x33}
      - {series: 'ankusa_source_expect_every_seconds{job="ankusa", instance="old", source_id="enabled"}', values: 600x60}
      - {series: 'ankusa_source_expected_since_timestamp_seconds{job="ankusa", instance="old", source_id="enabled"}', values: 1980x60}
      - {series: 'ankusa_source_last_accepted_timestamp_seconds{job="ankusa", instance="old", source_id="enabled"}', values: 300x60}
      - {series: 'ankusa_source_expect_every_seconds{job="ankusa", instance="old", source_id="jumped"}', values: 600x60}
      - {series: 'ankusa_source_expected_since_timestamp_seconds{job="ankusa", instance="old", source_id="jumped"}', values: 0x60}
      - {series: 'ankusa_source_last_accepted_timestamp_seconds{job="ankusa", instance="old", source_id="jumped"}', values: 0x4 2592000x2 480x52}
    alert_rule_test:
      - alertname: AnkusaSourceSilent
        eval_time: 42m
        exp_alerts:
          - exp_labels: {job: ankusa, severity: warning, source_id: jumped}
            exp_annotations:
              summary: No node has accepted a hook of jumped within its expect_every_ms
              runbook: docs/runbook.md#ankusasourcesilent
          - exp_labels: {job: ankusa, severity: warning, source_id: stopped}
            exp_annotations:
              summary: No node has accepted a hook of stopped within its expect_every_ms
              runbook: docs/runbook.md#ankusasourcesilent
          - exp_labels: {job: ankusa, severity: warning, source_id: never}
            exp_annotations:
              summary: No node has accepted a hook of never within its expect_every_ms
              runbook: docs/runbook.md#ankusasourcesilent
  - interval: 1m
    input_series:
      - {series: 'ankusa_sources_unreadable{job="ankusa", instance="bad"}', values: 0x10 1x49}
      - {series: 'ankusa_sources_unreadable{job="ankusa", instance="good"}', values: 1x10 0x49}
    alert_rule_test:
      - alertname: AnkusaSourcesUnreadable
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad rejects the hooks of a stored source that it cannot read
              runbook: docs/runbook.md#ankusasourcesunreadable
  - interval: 1m
    input_series:
      - {series: 'ankusa_sources_misconfigured{job="ankusa", instance="bad"}', values: 0x10 1x49}
      - {series: 'ankusa_sources_misconfigured{job="ankusa", instance="good"}', values: 1x10 0x49}
    alert_rule_test:
      - alertname: AnkusaSourcesMisconfigured
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad has a stored source whose filters conflict with its configuration
              runbook: docs/runbook.md#ankusasourcesmisconfigured
  - interval: 5m
    input_series:
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="never-selected", source_id="shop", action="discarded"}', values: 1+1x320}
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="first-discard", source_id="shop", action="discarded"}', values: _x280 1x40}
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="selected-long-ago", source_id="shop", action="discarded"}', values: 1+1x320}
      - {series: 'ankusa_filter_selected_total{job="ankusa", instance="selected-long-ago", source_id="shop", sink_id="http:0"}', values: 5x320}
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="selecting", source_id="shop", action="discarded"}', values: 1+1x320}
      - {series: 'ankusa_filter_selected_total{job="ankusa", instance="selecting", source_id="shop", sink_id="http:0"}', values: 1+1x320}
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="first-selection", source_id="shop", action="discarded"}', values: 1+1x320}
      - {series: 'ankusa_filter_selected_total{job="ankusa", instance="first-selection", source_id="shop", sink_id="http:0"}', values: _x280 1x40}
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="restarted", source_id="shop", action="discarded"}', values: 1+1x320}
      - {series: 'ankusa_filter_selected_total{job="ankusa", instance="restarted", source_id="shop", sink_id="http:0"}', values: _x200 1x10}
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="quiet", source_id="shop", action="discarded"}', values: 5x320}
      - {series: 'ankusa_filter_unmatched_total{job="ankusa", instance="archiving", source_id="shop", action="archived"}', values: 1+1x320}
    alert_rule_test:
      - alertname: AnkusaSourceDiscardingAll
        eval_time: 26h
        exp_alerts:
          - exp_labels: {job: ankusa, instance: never-selected, severity: warning, source_id: shop}
            exp_annotations:
              summary: never-selected discards every hook of shop
              runbook: docs/runbook.md#ankusasourcediscardingall
          - exp_labels: {job: ankusa, instance: first-discard, severity: warning, source_id: shop}
            exp_annotations:
              summary: first-discard discards every hook of shop
              runbook: docs/runbook.md#ankusasourcediscardingall
          - exp_labels: {job: ankusa, instance: selected-long-ago, severity: warning, source_id: shop}
            exp_annotations:
              summary: selected-long-ago discards every hook of shop
              runbook: docs/runbook.md#ankusasourcediscardingall
  - interval: 1m
    input_series:
      - {series: 'ankusa_catch_up_failing{job="ankusa", instance="bad", source_id="github"}', values: 1x60}
      - {series: 'ankusa_catch_up_failing{job="ankusa", instance="good", source_id="github"}', values: 0x29 1x30}
    alert_rule_test:
      - alertname: AnkusaCatchUpFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, source_id: github}
            exp_annotations:
              summary: bad cannot catch up with GitHub for github
              runbook: docs/runbook.md#ankusacatchupfailing
  - interval: 1m
    input_series:
      - {series: 'ankusa_catch_up_abandoned{job="ankusa", instance="bad", source_id="github"}', values: 2x60}
      - {series: 'ankusa_catch_up_gap{job="ankusa", instance="bad", source_id="github"}', values: 0x60}
      - {series: 'ankusa_catch_up_abandoned{job="ankusa", instance="bad", source_id="app"}', values: 0x60}
      - {series: 'ankusa_catch_up_gap{job="ankusa", instance="bad", source_id="app"}', values: 1x60}
      - {series: 'ankusa_catch_up_abandoned{job="ankusa", instance="good", source_id="github"}', values: 0x60}
      - {series: 'ankusa_catch_up_gap{job="ankusa", instance="good", source_id="github"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaCatchUpLostHooks
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical, source_id: github}
            exp_annotations:
              summary: bad could not recover hooks of github from GitHub
              runbook: docs/runbook.md#ankusacatchuplosthooks
          - exp_labels: {job: ankusa, instance: bad, severity: critical, source_id: app}
            exp_annotations:
              summary: bad could not recover hooks of app from GitHub
              runbook: docs/runbook.md#ankusacatchuplosthooks
  - interval: 1m
    input_series:
      - {series: 'ankusa_catch_up_polling{job="ankusa", instance="a", source_id="bad"}', values: 0x60}
      - {series: 'ankusa_catch_up_polling{job="ankusa", instance="b", source_id="bad"}', values: 0x60}
      - {series: 'ankusa_catch_up_polling{job="ankusa", instance="a", source_id="good"}', values: 0x60}
      - {series: 'ankusa_catch_up_polling{job="ankusa", instance="b", source_id="good"}', values: 1x60}
    alert_rule_test:
      - alertname: AnkusaCatchUpNotPolled
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, source_id: bad}
            exp_annotations:
              summary: No node polls GitHub for bad
              runbook: docs/runbook.md#ankusacatchupnotpolled
  - interval: 1m
    input_series:
      - {series: 'ankusa_verify_failures_total{job="ankusa", instance="bad", source_id="github"}', values: 0+9x60}
      - {series: 'ankusa_verify_failures_total{job="ankusa", instance="good", source_id="github"}', values: 0+1x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="bad", source_id="github"}', values: 0+10x60}
      - {series: 'ankusa_ingest_requests_total{job="ankusa", instance="good", source_id="github"}', values: 0+10x60}
    alert_rule_test:
      - alertname: AnkusaVerificationFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, source_id: github}
            exp_annotations:
              summary: bad fails to verify most hooks of github
              runbook: docs/runbook.md#ankusaverificationfailing
  - interval: 1m
    input_series:
      - {series: 'ankusa_key_fetches_total{job="ankusa", instance="bad", source_id="push", result="failed"}', values: 0+1x60}
      - {series: 'ankusa_key_fetches_total{job="ankusa", instance="good", source_id="push", result="failed"}', values: 0x34 1x25}
      - {series: 'ankusa_key_fetches_total{job="ankusa", instance="good", source_id="sns", result="not_found"}', values: 0+6x60}
    alert_rule_test:
      - alertname: AnkusaKeyFetchFailing
        eval_time: 38m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, source_id: push}
            exp_annotations:
              summary: bad cannot fetch the public keys of push
              runbook: docs/runbook.md#ankusakeyfetchfailing
  - interval: 1m
    input_series:
      - {series: 'ankusa_ingest_duration_seconds_bucket{job="ankusa", instance="bad", le="1.0"}', values: 0+90x60}
      - {series: 'ankusa_ingest_duration_seconds_bucket{job="ankusa", instance="good", le="1.0"}', values: 0+100x60}
      - {series: 'ankusa_ingest_duration_seconds_bucket{job="ankusa", instance="bad", le="2.5"}', values: 0+100x60}
      - {series: 'ankusa_ingest_duration_seconds_bucket{job="ankusa", instance="good", le="2.5"}', values: 0+100x60}
      - {series: 'ankusa_ingest_duration_seconds_bucket{job="ankusa", instance="bad", le="+Inf"}', values: 0+100x60}
      - {series: 'ankusa_ingest_duration_seconds_bucket{job="ankusa", instance="good", le="+Inf"}', values: 0+100x60}
    alert_rule_test:
      - alertname: AnkusaAcksSlow
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad takes over a second for 1 % of its responses
              runbook: docs/runbook.md#ankusaacksslow
  - interval: 1m
    input_series:
      - {series: 'ankusa_store_accepting{job="ankusa", instance="bad"}', values: 0x60}
      - {series: 'ankusa_store_accepting{job="ankusa", instance="good"}', values: 1x60}
      - {series: 'ankusa_store_unavailable_seconds{job="ankusa", instance="bad"}', values: 0x60}
      - {series: 'ankusa_store_unavailable_seconds{job="ankusa", instance="good"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaStoreUnavailable
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad cannot store hooks
              runbook: docs/runbook.md#ankusastoreunavailable
  - interval: 1m
    input_series:
      - {series: 'ankusa_store_free_bytes{job="ankusa", instance="bad"}', values: 3000-20x60}
      - {series: 'ankusa_store_free_bytes{job="ankusa", instance="good"}', values: 3000-1x60}
      - {series: 'ankusa_store_min_free_bytes{job="ankusa", instance="bad"}', values: 100x60}
      - {series: 'ankusa_store_min_free_bytes{job="ankusa", instance="good"}', values: 100x60}
      - {series: 'ankusa_disk_free_bytes{job="ankusa", instance="bad"}', values: 3000x60}
      - {series: 'ankusa_disk_free_bytes{job="ankusa", instance="good"}', values: 3000x60}
      - {series: 'ankusa_disk_total_bytes{job="ankusa", instance="bad"}', values: 10000x60}
      - {series: 'ankusa_disk_total_bytes{job="ankusa", instance="good"}', values: 10000x60}
    alert_rule_test:
      - alertname: AnkusaDiskFilling
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad will run out of disk space within 4 hours
              runbook: docs/runbook.md#ankusadiskfilling
  - interval: 1m
    input_series:
      - {series: 'ankusa_store_scrub_findings_total{job="ankusa", instance="bad"}', values: 0x10 1x49}
      - {series: 'ankusa_store_scrub_findings_total{job="ankusa", instance="good"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaStoreCorrupt
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad found a corrupt store file
              runbook: docs/runbook.md#ankusastorecorrupt
  - interval: 1m
    input_series:
      - {series: 'ankusa_intake_ready{job="ankusa", instance="bad"}', values: 0x60}
      - {series: 'ankusa_intake_ready{job="ankusa", instance="good"}', values: 1x60}
    alert_rule_test:
      - alertname: AnkusaIntakeLogDown
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad rejects hooks because the intake log is unusable
              runbook: docs/runbook.md#ankusaintakelogdown
  - interval: 1m
    input_series:
      - {series: 'ankusa_intake_reconcile_stuck{job="ankusa", instance="bad"}', values: 2x60}
      - {series: 'ankusa_intake_reconcile_stuck{job="ankusa", instance="good"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaIntakeStuck
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad has hooks in only one of the store and the intake log
              runbook: docs/runbook.md#ankusaintakestuck
  - interval: 1m
    input_series:
      - {series: 'ankusa_intake_last_gap_timestamp_seconds{job="ankusa", instance="bad"}', values: 600x60}
      - {series: 'ankusa_intake_last_gap_timestamp_seconds{job="ankusa", instance="good"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaIntakeGap
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad found a gap in the intake log
              runbook: docs/runbook.md#ankusaintakegap
  - interval: 1m
    input_series:
      - {series: 'ankusa_intake_retention_at_risk{job="ankusa", instance="bad"}', values: 1x60}
      - {series: 'ankusa_intake_retention_at_risk{job="ankusa", instance="good"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaIntakeRetention
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad needs a backup before the intake log's retention passes the last one
              runbook: docs/runbook.md#ankusaintakeretention
  - interval: 1m
    input_series:
      - {series: 'ankusa_intake_read_lag_seconds{job="ankusa", instance="bad"}', values: 900x60}
      - {series: 'ankusa_intake_read_lag_seconds{job="ankusa", instance="good"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaIntakeReadLag
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad is behind in reading the intake log
              runbook: docs/runbook.md#ankusaintakereadlag
  - interval: 1m
    input_series:
      - {series: 'ankusa_queue_oldest_undelivered_age_seconds{job="ankusa", instance="bad"}', values: 0+60x60}
      - {series: 'ankusa_queue_oldest_undelivered_age_seconds{job="ankusa", instance="good"}', values: 800x60}
    alert_rule_test:
      - alertname: AnkusaDeliveriesLate
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad has a hook that is undelivered after its delivery target
              runbook: docs/runbook.md#ankusadeliverieslate
  - interval: 1m
    input_series:
      - {series: 'ankusa_sink_failing{job="ankusa", instance="bad", source_id="github", sink_id="http:0"}', values: 1x60}
      - {series: 'ankusa_sink_failing{job="ankusa", instance="good", source_id="github", sink_id="http:0"}', values: 1x60}
      - {series: 'ankusa_sink_backlog{job="ankusa", instance="bad", source_id="github", sink_id="http:0"}', values: 4x60}
      - {series: 'ankusa_sink_backlog{job="ankusa", instance="good", source_id="github", sink_id="http:0"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaSinkFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, source_id: github, sink_id: "http:0"}
            exp_annotations:
              summary: bad cannot deliver from github to http:0
              runbook: docs/runbook.md#ankusasinkfailing
  - interval: 1m
    input_series:
      - {series: 'ankusa_sink_paused{job="ankusa", instance="bad", source_id="github", sink_id="http:0"}', values: 1x60}
      - {series: 'ankusa_sink_paused{job="ankusa", instance="good", source_id="github", sink_id="http:0"}', values: 0x20 1x39}
    alert_rule_test:
      - alertname: AnkusaSinkPaused
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, source_id: github, sink_id: "http:0"}
            exp_annotations:
              summary: bad has had http:0 of github paused for 30 minutes
              runbook: docs/runbook.md#ankusasinkpaused
  - interval: 1m
    input_series:
      - {series: 'ankusa_pull_unpolled{job="ankusa", instance="bad", source_id="github", sink_id="builds"}', values: 1x60}
      - {series: 'ankusa_pull_unpolled{job="ankusa", instance="good", source_id="github", sink_id="builds"}', values: 0x34 1x25}
    alert_rule_test:
      - alertname: AnkusaQueueUnpolled
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, source_id: github, sink_id: builds}
            exp_annotations:
              summary: bad has hooks in github/builds, which no consumer polls
              runbook: docs/runbook.md#ankusaqueueunpolled
  - interval: 1m
    input_series:
      - {series: 'ankusa_dispatch_dead_lettered_total{job="ankusa", instance="bad", source_id="github"}', values: _x35 1x24}
      - {series: 'ankusa_dispatch_dead_lettered_total{job="ankusa", instance="good", source_id="github"}', values: 7x60}
    alert_rule_test:
      - alertname: AnkusaDeadLetters
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, source_id: github}
            exp_annotations:
              summary: bad dead-lettered deliveries of github
              runbook: docs/runbook.md#ankusadeadletters
  - interval: 1m
    input_series:
      - {series: 'ankusa_dlq_full{job="ankusa", instance="bad"}', values: 1x60}
      - {series: 'ankusa_dlq_full{job="ankusa", instance="good"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaDeadLetterQueueFull
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad rejects hooks because the dead-letter queue is full
              runbook: docs/runbook.md#ankusadeadletterqueuefull
  - interval: 1m
    input_series:
      - {series: 'ankusa_dispatch_config_errors_total{job="ankusa", instance="bad", sink="kafka"}', values: 0+1x60}
      - {series: 'ankusa_dispatch_config_errors_total{job="ankusa", instance="good", sink="kafka"}', values: 7x60}
    alert_rule_test:
      - alertname: AnkusaBrokerMisconfigured
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical, sink: kafka}
            exp_annotations:
              summary: bad has wrong credentials or a wrong destination for kafka
              runbook: docs/runbook.md#ankusabrokermisconfigured
  - interval: 1m
    input_series:
      - {series: 'ankusa_sink_batch_refused_total{job="ankusa", instance="bad", sink="sqs"}', values: 0+1x60}
      - {series: 'ankusa_sink_batch_refused_total{job="ankusa", instance="good", sink="sqs"}', values: 7x60}
    alert_rule_test:
      - alertname: AnkusaBrokerSaturated
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, sink: sqs}
            exp_annotations:
              summary: bad has a full client queue for sqs
              runbook: docs/runbook.md#ankusabrokersaturated
  - interval: 1m
    input_series:
      - {series: 'ankusa_claim_check_operations_total{job="ankusa", instance="bad", result="error"}', values: 0+1x60}
      - {series: 'ankusa_claim_check_operations_total{job="ankusa", instance="good", result="error"}', values: 1x60}
      - {series: 'ankusa_claim_check_operations_total{job="ankusa", instance="bad", result="ok"}', values: 0+1x60}
      - {series: 'ankusa_claim_check_operations_total{job="ankusa", instance="good", result="ok"}', values: 0+1x60}
    alert_rule_test:
      - alertname: AnkusaClaimCheckInFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, result: error}
            exp_annotations:
              summary: bad cannot write claims
              runbook: docs/runbook.md#ankusaclaimcheckinfailing
  - interval: 1m
    input_series:
      - {series: 'ankusa_claim_gateway_requests_total{job="ankusa", instance="bad", status="503"}', values: 0+1x60}
      - {series: 'ankusa_claim_gateway_requests_total{job="ankusa", instance="good", status="503"}', values: 1x60}
      - {series: 'ankusa_claim_gateway_requests_total{job="ankusa", instance="bad", status="404"}', values: 0+1x60}
      - {series: 'ankusa_claim_gateway_requests_total{job="ankusa", instance="good", status="404"}', values: 0+1x60}
    alert_rule_test:
      - alertname: AnkusaClaimReadsFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad cannot serve claims
              runbook: docs/runbook.md#ankusaclaimreadsfailing
  - interval: 1m
    input_series:
      - {series: 'ankusa_lifecycle_lag_seconds{job="ankusa", instance="bad"}', values: 0+60x60}
      - {series: 'ankusa_lifecycle_lag_seconds{job="ankusa", instance="good"}', values: 5x60}
    alert_rule_test:
      - alertname: AnkusaLifecycleBehind
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad is 15 minutes behind with lifecycle events
              runbook: docs/runbook.md#ankusalifecyclebehind
  - interval: 1m
    input_series:
      - {series: 'ankusa_lifecycle_dropped_total{job="ankusa", instance="bad", reason="gave_up"}', values: 0x35 1x24}
      - {series: 'ankusa_lifecycle_dropped_total{job="ankusa", instance="new", reason="gave_up"}', values: _x35 1x24}
      - {series: 'ankusa_lifecycle_dropped_total{job="ankusa", instance="good", reason="gave_up"}', values: 0x5 1x54}
    alert_rule_test:
      - alertname: AnkusaLifecycleDropped
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad dropped lifecycle events
              runbook: docs/runbook.md#ankusalifecycledropped
          - exp_labels: {job: ankusa, instance: new, severity: warning}
            exp_annotations:
              summary: new dropped lifecycle events
              runbook: docs/runbook.md#ankusalifecycledropped
  - interval: 1m
    input_series:
      - {series: 'ankusa_archive_oldest_unarchived_age_seconds{job="ankusa", instance="bad"}', values: 2000x60}
      - {series: 'ankusa_archive_oldest_unarchived_age_seconds{job="ankusa", instance="good"}', values: 2000x60}
      - {series: 'ankusa_limit{job="ankusa", instance="bad", name="storage.roll_ms"}', values: 30000x60}
      - {series: 'ankusa_limit{job="ankusa", instance="good", name="storage.roll_ms"}', values: 3600000x60}
    alert_rule_test:
      - alertname: AnkusaArchiveBehind
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad is 15 minutes behind with its archive
              runbook: docs/runbook.md#ankusaarchivebehind
  - interval: 1m
    input_series:
      - {series: 'ankusa_restore_resend_until_timestamp_seconds{job="ankusa", instance="bad"}', values: 600x60}
      - {series: 'ankusa_restore_resend_until_timestamp_seconds{job="ankusa", instance="good"}', values: 0x60}
      - {series: 'ankusa_restore_archive_pending{job="ankusa", instance="bad"}', values: 1x60}
      - {series: 'ankusa_restore_archive_pending{job="ankusa", instance="good"}', values: 1x10 0x49}
    alert_rule_test:
      - alertname: AnkusaRestoreNeedsResend
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad may have lost acknowledged hooks in a restore
              runbook: docs/runbook.md#ankusarestoreneedsresend
      - alertname: AnkusaRestoreIncomplete
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning}
            exp_annotations:
              summary: bad cannot read hooks that were archived after its backup
              runbook: docs/runbook.md#ankusarestoreincomplete
  - interval: 1m
    input_series:
      - {series: 'ankusa_backup_age_seconds{job="ankusa", instance="bad"}', values: 2000x60}
      - {series: 'ankusa_backup_age_seconds{job="ankusa", instance="good"}', values: 2000x60}
      - {series: 'ankusa_limit{job="ankusa", instance="bad", name="backup.interval_ms"}', values: 60000x60}
      - {series: 'ankusa_limit{job="ankusa", instance="good", name="backup.interval_ms"}', values: 3600000x60}
    alert_rule_test:
      - alertname: AnkusaBackupStale
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical}
            exp_annotations:
              summary: bad has no recent backup
              runbook: docs/runbook.md#ankusabackupstale
  - interval: 1m
    input_series:
      - {series: 'ankusa_backup_current{job="ankusa", instance="bad", target="primary"}', values: 0x60}
      - {series: 'ankusa_backup_current{job="ankusa", instance="good", target="primary"}', values: 1x60}
    alert_rule_test:
      - alertname: AnkusaStoreNotCurrent
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical, target: primary}
            exp_annotations:
              summary: bad takes no primary backup, because its store is not the current one
              runbook: docs/runbook.md#ankusastorenotcurrent
  - interval: 1m
    input_series:
      - {series: 'ankusa_backup_diverged{job="ankusa", instance="bad", target="primary"}', values: 2x60}
      - {series: 'ankusa_backup_diverged{job="ankusa", instance="good", target="primary"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaBackupsDiverged
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: warning, target: primary}
            exp_annotations:
              summary: bad has primary backups with hooks that its store may lack
              runbook: docs/runbook.md#ankusabackupsdiverged
  - interval: 1m
    input_series:
      - {series: 'ankusa_backup_verify_failed_total{job="ankusa", instance="bad", target="primary"}', values: 0x10 1x49}
      - {series: 'ankusa_backup_verify_failed_total{job="ankusa", instance="good", target="primary"}', values: 0x60}
    alert_rule_test:
      - alertname: AnkusaBackupCorrupt
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: ankusa, instance: bad, severity: critical, target: primary}
            exp_annotations:
              summary: bad failed to verify its primary backup
              runbook: docs/runbook.md#ankusabackupcorrupt
