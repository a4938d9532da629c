# Prometheus alerts. docs/reference/metrics.md explains each metric.
# The alerts on queues and logs need a token from: quorate token prometheus --metrics
groups:
  - name: quorate
    rules:
      # All other alerts need a server that gives metrics. This one knows ours by the job name "quorate", or by their
      # metrics of the last day. Once it fires, it does so until the server is back or no longer a target.
      - alert: QuorateServerSilent
        expr: >-
          up == 0 and on (job, instance) (
            up{job="quorate"}
            or count_over_time(quorate_term[1d])
            or count_over_time(ALERTS{alertname="QuorateServerSilent", alertstate="firing"}[1h]))
        for: 1m
        annotations: {summary: "{{ $labels.instance }} gives no metrics: it is down, or Prometheus needs a token"}
      # The targets are gone, or have new addresses. It fires for a day, and after that while the job has targets.
      - alert: QuorateClusterSilent
        expr: >-
          (group by (job, cluster, namespace) (count_over_time(quorate_term[1d]))
            or group by (job, cluster, namespace) (up == 0)
              and on (job, cluster, namespace)
                count_over_time(ALERTS{alertname="QuorateClusterSilent", alertstate="firing"}[1h]))
          unless on (job, cluster, namespace) (quorate_term or ALERTS{alertname="QuorateServerSilent"})
        for: 5m
        annotations: {summary: "No server of the job {{ $labels.job }} gives metrics: all are down, or no longer targets"}
      - alert: QuorateNoMajority
        expr: quorate_quorum{group!~"partition-.*"} == 0
        for: 10s
        annotations: {summary: "{{ $labels.instance }} knows no leader with a majority: it cannot write"}
      - alert: QuoratePartitionWithoutLeader
        expr: quorate_partitions_without_leader > 0
        for: 10s
        annotations: {summary: "{{ $labels.instance }} knows no leader for {{ $value }} of the partitions; see quorate status"}
      - alert: QuorateProblem
        expr: quorate_problems > 0
        for: 30s
        annotations: {summary: "{{ $labels.instance }} reports a problem; see quorate status"}
      - alert: QuorateDiverged
        expr: quorate_diverged > 0
        annotations: {summary: "The state of a member differs from the majority's"}
      - alert: QuorateOutOfService
        expr: quorate_out_of_service > 0
        annotations: {summary: "A replica on {{ $labels.instance }} is out of service; its status has the cause and the remedy"}
      - alert: QuorateForeignPeers
        expr: quorate_foreign_peers > 0
        annotations: {summary: "{{ $labels.instance }} lists servers that belong to another cluster; see quorate status"}
      - alert: QuorateSingleVoter
        expr: quorate_voters{group!~"partition-.*"} == 1 and quorate_members - quorate_read_replicas > 1
        for: 5m
        annotations: {summary: "Only one member of the cluster of {{ $labels.instance }} votes; see quorate status"}
      - alert: QuorateMemberDown
        expr: quorate_peer_connected{group!~"partition-.*"} == 0
        for: 1m
        annotations: {summary: "{{ $labels.server }} does not answer {{ $labels.instance }}"}
      - alert: QuorateElections
        expr: changes(quorate_term[1h]) > 5
        annotations: {summary: "Many elections: overload, a slow disk, or a slow network"}
      - alert: QuorateLogFull
        expr: quorate_log_used_ratio > 0.8
        for: 1m
        annotations: {summary: "The log {{ $labels.log }} is nearly full: its slowest reader is behind"}
      - alert: QuorateFewerVotersThanMembers
        expr: quorate_voters{group!~"partition-.*"} < quorate_members - quorate_read_replicas
        for: 15m
        annotations: {summary: "A member of the cluster of {{ $labels.instance }} has no vote; see quorate status. Silence this alert if it was added as a permanent learner"}
      - alert: QuorateNoFailureTolerance
        expr: quorate_failure_tolerance{group!~"partition-.*"} == 0 and quorate_leader == 1 and quorate_voters > 1
        for: 5m
        annotations: {summary: "The cluster of {{ $labels.instance }} loses its quorum if one more voter fails"}
      - alert: QuorateZoneLossNotSurvivable
        expr: quorate_survives_zone_loss == 0
        for: 15m
        annotations: {summary: "The cluster of {{ $labels.instance }} may not survive the loss of a zone; see quorate status"}
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiring == 1
        for: 1m
        annotations: {summary: "A TLS certificate of {{ $labels.instance }} expires soon or has expired; see quorate status"}
      - alert: QuorateHttpsCertificateExpiring
        expr: >-
          quorate_https_certificate_expiry_timestamp_seconds - time() < 7 * 86400
          and changes(quorate_https_certificate_expiry_timestamp_seconds[7d]) == 0
          or quorate_https_certificate_expiry_timestamp_seconds - time() < 3600
        for: 1m
        annotations: {summary: "The HTTPS certificate of {{ $labels.instance }} expires soon or has expired"}
      - alert: QuorateDiskFilling
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.2
        for: 5m
        annotations: {summary: "The data disk of {{ $labels.instance }} is more than 80% full"}
      # Servers before 0.6.0 only report the size of their store.
      - alert: QuorateQuotaFilling
        expr: (quorate_quota_used_bytes or quorate_store_data_bytes{group=""}) / quorate_quota_bytes > 0.8
        for: 5m
        annotations: {summary: "The data on {{ $labels.instance }} exceeds 80% of its quota"}
      - alert: QuorateOutOfSpace
        expr: quorate_out_of_space == 1
        for: 1m
        annotations: {summary: "{{ $labels.instance }} has reached its disk reserve or its quota; see quorate status"}
      - alert: QuorateMemoryOverBudget
        expr: quorate_native_memory_bytes > quorate_native_memory_budget_bytes
        for: 10m
        annotations: {summary: "{{ $labels.instance }} exceeds its budget for native memory and may be killed"}
      - alert: QuorateDiskStalled
        expr: max without (group) (quorate_stalled) == 1
        for: 10s
        annotations: {summary: "The disk of {{ $labels.instance }} is stalled or failing; see quorate status"}
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_log_sync_seconds_bucket[5m]))) > 0.25
        for: 10m
        annotations: {summary: "Log syncs on {{ $labels.instance }} are slow, which delays writes"}
      # Both allow for daily backups. Every server reports the cluster's last one, or 0 since its bootstrap or restore.
      - alert: QuorateBackupOverdue
        expr: time() - (max by (job, cluster, namespace) (quorate_last_backup_timestamp_seconds{group=""}) > 0) > 26 * 3600
        for: 15m
        annotations: {summary: "The last backup of the cluster of the job {{ $labels.job }} is more than 26 hours old"}
      - alert: QuorateNeverBackedUp
        expr: max by (job, cluster, namespace) (quorate_last_backup_timestamp_seconds{group=""}) == 0
        for: 26h
        annotations: {summary: "The cluster of the job {{ $labels.job }} has had no backup since it was bootstrapped or restored"}
      # Every server reports its own replica. These rules drop all labels that may differ between servers, such as pod.
      - alert: QuorateQueueStalled
        expr: >-
          min by (job, cluster, namespace, queue) (quorate_queue_oldest_job_age_seconds) > 900
          unless max by (job, cluster, namespace, queue) (quorate_queue_paused) == 1
        for: 5m
        annotations: {summary: "A job in the queue {{ $labels.queue }} has waited for more than 15 minutes"}
      # Uses max like the rule above, so that a pause that silences it is always reported.
      - alert: QuorateQueuePaused
        expr: max by (job, cluster, namespace, queue) (quorate_queue_paused) == 1
        for: 1h
        annotations: {summary: "The queue {{ $labels.queue }} has been paused for an hour: resume it with quorate queues resume"}
      # No later tick of an exclusive schedule runs meanwhile, and no later job with the same ordering key.
      - alert: QuorateJobHeldTooLong
        expr: min by (job, cluster, namespace, queue) (quorate_queue_oldest_held_job_age_seconds) > 3600
        for: 5m
        annotations: {summary: "A job in the queue {{ $labels.queue }} has been held for more than an hour: if its worker hangs, cancel the job"}
      # A job does not count as retrying during its attempts, so this looks back.
      - alert: QuorateQueueFailing
        expr: >-
          min by (job, cluster, namespace, queue) (max_over_time(quorate_queue_retrying_jobs[5m])) > 0
          unless max by (job, cluster, namespace, queue) (changes(quorate_queue_completed_total[5m])) > 0
        for: 10m
        annotations: {summary: "The jobs of the queue {{ $labels.queue }} fail, and none has been completed for 10 minutes"}
      - alert: QuorateDeadLetters
        expr: max by (job, cluster, namespace, queue) (quorate_queue_dead_letters) > 0
        for: 5m
        annotations: {summary: "The queue {{ $labels.queue }} has dead letters: retry or purge them"}
      # Only a token that may read a lock sees its name. Silence this alert for one that is held for a process's life.
      - alert: QuorateLockHeldTooLong
        expr: min by (job, cluster, namespace, lock) (quorate_lock_held_seconds) > 3600
        for: 5m
        annotations: {summary: "A lock has been held for more than an hour: the server's log names it, and quorate locks shows its holder"}
      # Only a leader counts them. A process that closes its store does not count.
      - alert: QuorateSessionsExpired
        expr: sum by (job, cluster, namespace) (increase(quorate_sessions_expired_total[10m])) > 0
        annotations: {summary: "A process has died or lost its connection, and with it its locks, jobs or ephemeral keys"}
      - alert: QuorateReaderLagging
        expr: min by (job, cluster, namespace, log) (quorate_log_reader_lag) > 10000
        for: 15m
        annotations: {summary: "A reader of the log {{ $labels.log }} is more than 10,000 entries behind"}
      - alert: QuorateLogNeverTrimmed
        expr: min by (job, cluster, namespace, log) (quorate_log_unconfigured) == 1
        for: 15m
        annotations: {summary: "The log {{ $labels.log }} has no stored options and is never trimmed: set them with quorate logs configure; quorate status prints the full command"}
      - alert: QuorateMetricsTruncated
        expr: quorate_metrics_truncated == 1
        for: 15m
        annotations: {summary: "{{ $labels.instance }} leaves some queues or logs out of its metrics"}
