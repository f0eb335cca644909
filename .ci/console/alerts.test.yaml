# Tests of config/prometheus/alerts.yaml, for `promtool test rules`: a healthy node raises nothing, a troubled one everything.
rule_files: [../../config/prometheus/alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="good",instance="a"}', values: 1x90}
      - {series: 'up{job="another program",instance="x"}', values: 0x90}
      - {series: 'caxton_store_trouble{job="good",instance="a"}', values: 0x90}
      - {series: 'caxton_members{job="good",instance="a",state="down"}', values: 0x90}
      - {series: 'caxton_check{job="good",instance="a",check="disk"}', values: 0x85 1x5}
      - {series: 'caxton_messages_accepted_total{job="good",instance="a"}', values: 0+1000x90}
      - {series: 'caxton_messages_failed_total{job="good",instance="a"}', values: 0+1x90}
      - {series: 'caxton_messages_refused_total{job="good",instance="a"}', values: 0x90}
      - {series: 'caxton_dead_letters{job="good",instance="a"}', values: 7x90}
      - {series: 'caxton_last_alert_timestamp_seconds{job="good",instance="a",rule="privilege-change"}', values: 0+60x90}
      - {series: 'caxton_last_alert_timestamp_seconds{job="good",instance="a",rule="password-locked"}', values: 0x60 3600x30}
      - {series: 'up{job="caxton-new",instance="never scraped"}', values: 0x90}
      - {series: 'up{job="bad",instance="gone"}', values: 1x9 0x80}
      - {series: 'caxton_store_trouble{job="bad",instance="gone"}', values: 0x9}
      - {series: 'caxton_members{job="bad",instance="b",state="down"}', values: 1x90}
      - {series: 'caxton_partitions_without_leader{job="bad",instance="b"}', values: 2x90}
      - {series: 'caxton_check{job="bad",instance="b",check="store"}', values: 2x90}
      - {series: 'caxton_check{job="bad",instance="b",check="disk"}', values: 1x90}
      - {series: 'caxton_broken_invariants_total{job="good",instance="a"}', values: 0x90}
      - {series: 'caxton_broken_invariants_total{job="bad",instance="b"}', values: 0x89 1}
      - {series: 'caxton_disk_free_bytes{job="bad",instance="b"}', values: 200-1x90}
      - {series: 'caxton_disk_size_bytes{job="bad",instance="b"}', values: 1000x90}
      - {series: 'caxton_backup_age_seconds{job="bad",instance="b"}', values: 0+60x90}
      - {series: 'caxton_backup_age_max_seconds{job="bad",instance="b"}', values: 4200x90}
      - {series: 'caxton_instances{job="bad",instance="b"}', values: 95x90}
      - {series: 'caxton_instances_max{job="bad",instance="b"}', values: 100x90}
      - {series: 'caxton_expiry_timestamp_seconds{job="bad",instance="b",kind="root"}', values: 86400x90}
      - {series: 'caxton_http_requests_total{job="bad",instance="b",status="503"}', values: 0+1x90}
      - {series: 'caxton_otlp_dropped_total{job="bad",instance="b",signal="logs"}', values: 0+1x90}
      - {series: 'caxton_agents{job="bad",instance="b",state="down"}', values: 1x90}
      - {series: 'caxton_messages_accepted_total{job="bad",instance="b"}', values: 0+10x90}
      - {series: 'caxton_messages_failed_total{job="bad",instance="b"}', values: 0+1x90}
      - {series: 'caxton_messages_refused_total{job="bad",instance="b"}', values: 0x90}
      - {series: 'caxton_message_latency_p99_seconds{job="bad",instance="b"}', values: 8x90}
      - {series: 'caxton_messages_stored{job="bad",instance="b"}', values: 0+100x90}
      - {series: 'caxton_dead_letters{job="bad",instance="b"}', values: 0+1x90}
      - {series: 'caxton_canaries_rolled_back_total{job="bad",instance="b"}', values: 0x85 1x5}
      - {series: 'caxton_last_alert_timestamp_seconds{job="bad",instance="b",rule="revoked-credential"}', values: _x85 5090x5}
      - {series: 'caxton_last_alert_timestamp_seconds{job="bad",instance="b",rule="repeated-denials"}', values: 0x85 5100x5}
      - {series: 'caxton_alert_webhook_failures_total{job="bad",instance="b"}', values: 0+1x90}
      - {series: 'caxton_audit_gap_seconds{job="bad",instance="b"}', values: 3x90}
      - {series: 'caxton_job_failing{job="good",instance="a",name="audit-export-file"}', values: 0x88 1x2}
      - {series: 'caxton_job_failing{job="bad",instance="b",name="audit-export-file"}', values: 1x90}
      - {series: 'caxton_job_failing{job="bad",instance="b",name="audit-verification"}', values: 0x89 1}
      - {series: 'caxton_job_failing{job="bad",instance="b",name="mirror"}', values: 1x90}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{job="bad"}', value: 25}, {labels: '{job="caxton-new"}', value: 1}]
