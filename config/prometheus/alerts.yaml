# Alert rules for Prometheus (docs/operating/observability.md). Each cluster is one job.
groups:
  - name: caxton-availability
    rules:
      - alert: CaxtonNodeUnreachable
        expr: up{job=~"caxton.*"} == 0 or (up == 0 and on (job, instance) max_over_time(caxton_store_trouble[1d]) >= 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot read the metrics of {{ $labels.instance }}"
          command: caxton cluster members -o wide
      - alert: CaxtonMemberDown
        expr: max by (job) (caxton_members{state="down"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Members are down: {{ $value }}"
          command: caxton cluster members -o wide
      - alert: CaxtonPartitionWithoutLeader
        expr: max by (job) (caxton_partitions_without_leader) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Partitions have no leader, so their agents do not run: {{ $value }}"
          command: caxton cluster partitions -o wide
      - alert: CaxtonCheckFails
        expr: caxton_check == 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Check {{ $labels.check }} fails on {{ $labels.instance }}"
          command: caxton doctor
      - alert: CaxtonInvariantBroken
        expr: caxton_broken_invariants_total > 0
        labels: {severity: critical}
        annotations:
          summary: "An assertion of the store has failed on {{ $labels.instance }}: please report the error in its log"
          command: caxton doctor
      - alert: CaxtonCheckWarns
        expr: caxton_check == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Check {{ $labels.check }} warns on {{ $labels.instance }}"
          command: caxton doctor
      - alert: CaxtonDiskFillsUp
        expr: predict_linear(caxton_disk_free_bytes[1h], 6 * 3600) < 0 and caxton_disk_free_bytes / caxton_disk_size_bytes < 0.4
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within six hours"
          command: caxton doctor
      - alert: CaxtonBackupOverdue
        expr: caxton_backup_age_seconds > caxton_backup_age_max_seconds
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows of no complete backup for {{ $value | humanizeDuration }}"
          command: caxton doctor
      - alert: CaxtonInstancesNearLimit
        expr: caxton_instances / caxton_instances_max > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can start few further agents"
          command: caxton node list
      - alert: CaxtonExpiry
        expr: caxton_expiry_timestamp_seconds{kind=~"api-certificate|root"} - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} of {{ $labels.instance }} expires within 14 days"
          command: caxton security show
      - alert: CaxtonApiErrors
        expr: sum by (job, instance) (rate(caxton_http_requests_total{status=~"5.."}[5m])) / sum by (job, instance) (rate(caxton_http_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 5 % of the requests to {{ $labels.instance }} fail"
          command: caxton doctor
      - alert: CaxtonExportDrops
        expr: increase(caxton_otlp_dropped_total[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $labels.signal }} instead of exporting them"
          command: journalctl -u caxton --grep OTLP
      - alert: CaxtonJobFails
        expr: caxton_job_failing{name!~"audit-.*"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} fails on {{ $labels.instance }}"
          command: caxton doctor
  - name: caxton-agents
    rules:
      - alert: CaxtonAgentsDown
        expr: caxton_agents{state="down"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Agents on {{ $labels.instance }} should run and do not: {{ $value }}"
          command: caxton top --sort mailbox
      - alert: CaxtonMessagesFail
        expr: (rate(caxton_messages_failed_total[5m]) + rate(caxton_messages_refused_total[5m])) / rate(caxton_messages_accepted_total[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 5 % of the messages on {{ $labels.instance }} fail or are refused"
          command: caxton top --sort failed
      - alert: CaxtonMessagesSlow
        expr: quantile_over_time(0.5, caxton_message_latency_p99_seconds[10m]) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages on {{ $labels.instance }} take more than 5 s at the 99th percentile"
          command: caxton top --sort latency
      - alert: CaxtonBacklogGrows
        expr: caxton_messages_stored > 1000 and deriv(caxton_messages_stored[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Durable messages pile up on {{ $labels.instance }}"
          command: caxton top
      - alert: CaxtonDeadLetters
        expr: sum by (job) (caxton_dead_letters) > sum by (job) (caxton_dead_letters offset 15m)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "There are new dead letters"
          command: caxton message dead-letters list --since 15m
      - alert: CaxtonCanaryRolledBack
        expr: increase(caxton_canaries_rolled_back_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has rolled a canary back"
          command: caxton audit list --type agent.updated
  - name: caxton-security
    rules:
      - alert: CaxtonSecurityAlert
        expr: time() - caxton_last_alert_timestamp_seconds{rule=~"revoked-credential|password-locked|audit-doubted"} < 600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has raised the alert {{ $labels.rule }}"
          command: caxton audit list --type administration.alert_raised
      - alert: CaxtonRepeatedDenials
        expr: time() - caxton_last_alert_timestamp_seconds{rule="repeated-denials"} < 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has denied one actor repeatedly"
          command: caxton audit list --result denied
      - alert: CaxtonAlertsUndelivered
        expr: increase(caxton_alert_webhook_failures_total[5m]) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver its security alerts"
          command: journalctl -u caxton --grep alerts.webhook_url
      - alert: CaxtonAuditLogDamaged
        expr: caxton_job_failing{name="audit-verification"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The audit log of {{ $labels.instance }} is not what that node has signed"
          command: caxton audit head
      - alert: CaxtonAuditExportFails
        expr: caxton_job_failing{name=~"audit-export-.*"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot export its audit log"
          command: caxton doctor
      - alert: CaxtonAuditGap
        expr: caxton_audit_gap_seconds > 0
        labels: {severity: warning}
        annotations:
          summary: "Events of messages may be missing in the audit log of {{ $labels.instance }}"
          command: caxton audit list --type administration.audit_gap
