# Alerts for Prometheus: rule_files: [alerts.yaml]. The scraped job's name is taken to contain
# `quorate` or `etcd`. What to do about each is in docs/failures.md, under the alert's name.
groups:
  - name: quorate
    rules:
      - alert: QuorateMemberDown
        expr: up{job=~".*(quorate|etcd).*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      - alert: QuorateMajorityInDanger
        expr: sum by (job) (up{job=~".*(quorate|etcd).*"}) <= floor(count by (job) (up{job=~".*(quorate|etcd).*"}) / 2) + 1 and sum by (job) (up{job=~".*(quorate|etcd).*"}) < count by (job) (up{job=~".*(quorate|etcd).*"})
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "one more failure of {{ $labels.job }} and nothing can be written"
      - alert: QuorateNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
      # Every member reports all alarms. No `for`: a repair may take only seconds.
      - alert: QuorateCorrupt
        expr: max by (job, server_id) (etcd_debugging_server_alarms{alarm_type="CORRUPT"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} refuses writes: CORRUPT alarm for member {{ $labels.server_id }}"
      - alert: QuorateLeaderChangesOften
        expr: increase(etcd_server_leader_changes_seen_total[15m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value }} leaders in 15 minutes"
      - alert: QuorateProposalsFail
        expr: rate(etcd_server_proposals_failed_total[15m]) > 0.01
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "proposals at {{ $labels.instance }} fail"
      - alert: QuorateApplyingLags
        expr: etcd_server_proposals_committed_total - etcd_server_proposals_applied_total > 2500
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind; at 5000 it refuses writes"
      - alert: QuorateSlowLog
        expr: histogram_quantile(0.99, sum by (instance, job, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the log's disk of {{ $labels.instance }} takes {{ $value }} s to sync"
      - alert: QuorateSlowStore
        expr: histogram_quantile(0.99, sum by (instance, job, le) (rate(etcd_disk_backend_commit_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "the store's disk of {{ $labels.instance }} takes {{ $value }} s to commit"
      - alert: QuorateSlowPeers
        expr: histogram_quantile(0.99, sum by (instance, job, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} and {{ $labels.To }} are {{ $value }} s apart"
      - alert: QuorateNearlyFull
        expr: etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has used {{ $value | humanizePercentage }} of its quota"
      - alert: QuorateFull
        expr: etcd_mvcc_db_total_size_in_use_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.95
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is about to refuse writes"
      - alert: QuorateDiskNearlyFull
        expr: quorate_disk_free_bytes < 671088640
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left; below 160 MiB the member is out of service"
      - alert: QuorateDiskLow
        expr: quorate_disk_low == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the disk of {{ $labels.instance }} is nearly full: the others go on without it"
      - alert: QuorateBackupLags
        expr: quorate_backup_lag_seconds > 30
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "the backup of {{ $labels.instance }} lacks the changes of the last {{ $value | humanizeDuration }}"
      - alert: QuorateBackupNotWritten
        expr: max by (job) (quorate_backup_enabled) == 1 unless max by (job) (quorate_backup_newest_revision) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "members of {{ $labels.job }} have --backup-url, but no leader keeps the backup current"
      - alert: QuorateBackupSilent
        expr: quorate_backup_heartbeat_age_seconds > 30
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "the bucket has taken no heartbeat of {{ $labels.instance }} for {{ $value | humanizeDuration }}"
      - alert: QuorateBackupDamaged
        expr: quorate_backup_faults > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "the backup of {{ $labels.job }} has damaged or lost objects"
      - alert: QuorateBackupPredecessorMissing
        expr: quorate_backup_predecessor_missing == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not found the last leader's backup: members may have different folders or keys"
      - alert: QuorateBackupOtherWriter
        expr: quorate_backup_other_writer == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "another cluster writes to the backup location of {{ $labels.job }}"
      - alert: QuorateOtherCluster
        expr: quorate_other_cluster == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the cluster of {{ $labels.instance }} meets a machine with the data of another"
      - alert: QuorateWrongSize
        expr: max by (job) (quorate_voters != quorate_voters_wanted and quorate_voters_wanted > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} voters, which is not the wanted number"
      - alert: QuorateCertificateExpires
        expr: quorate_certificate_expiry_seconds < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a certificate at {{ $labels.instance }} ({{ $labels.connections }}, {{ $labels.certificate }}) expires in {{ $value | humanizeDuration }}"
      - alert: QuorateTlsFilesUnusable
        expr: quorate_tls_files_unusable == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not start again with its present TLS files"
      - alert: QuorateClockOff
        expr: quorate_peer_clock_drift_seconds > 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the clocks of {{ $labels.instance }} and {{ $labels.To }} differ by {{ $value }} s"
      - alert: QuorateDiskReadsFail
        expr: quorate_disk_read_errors_total > 0
        labels: {severity: warning}
        annotations:
          summary: "the disk of {{ $labels.instance }} has failed {{ $value }} reads"
      - alert: QuorateBackgroundPanic
        expr: quorate_background_panics_total > 0
        labels: {severity: warning}
        annotations:
          summary: "background work of {{ $labels.instance }} has panicked {{ $value }} times"
      - alert: QuorateFewFilesLeft
        expr: process_open_fds / process_max_fds > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its files open"
      - alert: QuorateCallsFail
        expr: sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{grpc_code=~"Unknown|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m])) / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} at {{ $labels.instance }} fail"
