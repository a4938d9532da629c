# For `promtool test rules`: when each alert of dev/dist/alerts.yml fires, and that a healthy cluster causes none.
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
  - name: healthy
    interval: 10s
    input_series:
      - {series: 'quorate_quorum{instance="a"}', values: '1x60'}
      - {series: 'quorate_problems{instance="a"}', values: '0x60'}
      - {series: 'quorate_diverged{instance="a"}', values: '0x60'}
      - {series: 'quorate_out_of_service{instance="a"}', values: '0x60'}
      - {series: 'quorate_peer_connected{instance="a",server="b"}', values: '1x60'}
      - {series: 'quorate_term{instance="a"}', values: '1 2x59'}
      - {series: 'quorate_log_used_ratio{instance="a",log="events"}', values: '0.5x60'}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorateNoMajority}
      - {eval_time: 10m, alertname: QuorateProblem}
      - {eval_time: 10m, alertname: QuorateDiverged}
      - {eval_time: 10m, alertname: QuorateOutOfService}
      - {eval_time: 10m, alertname: QuorateMemberDown}
      - {eval_time: 10m, alertname: QuorateElections}
      - {eval_time: 10m, alertname: QuorateLogFull}
  - name: ill
    interval: 10s
    input_series:
      - {series: 'quorate_quorum{instance="a"}', values: '1 0x60'}
      - {series: 'quorate_problems{instance="a"}', values: '2x60'}
      - {series: 'quorate_diverged{instance="a"}', values: '1x60'}
      - {series: 'quorate_out_of_service{instance="a"}', values: '1x60'}
      - {series: 'quorate_peer_connected{instance="a",server="b"}', values: '1 0x60'}
      - {series: 'quorate_term{instance="a"}', values: '1+1x60'}
      - {series: 'quorate_log_used_ratio{instance="a",log="events"}', values: '0.9x60'}
    alert_rule_test:
      - {eval_time: 10s, alertname: QuorateNoMajority}
      - eval_time: 10m
        alertname: QuorateNoMajority
        exp_alerts: [{exp_labels: {instance: a}, exp_annotations: {summary: "a knows no leader with a majority: it cannot write"}}]
      - eval_time: 10m
        alertname: QuorateProblem
        exp_alerts: [{exp_labels: {instance: a}, exp_annotations: {summary: "a reports a problem; see quorate status"}}]
      - eval_time: 10m
        alertname: QuorateDiverged
        exp_alerts: [{exp_labels: {instance: a}, exp_annotations: {summary: "The state of a member differs from the majority's"}}]
      - eval_time: 10s
        alertname: QuorateOutOfService
        exp_alerts: [{exp_labels: {instance: a}, exp_annotations: {summary: "A replica on a is out of service; its status has the cause and the remedy"}}]
      - eval_time: 10m
        alertname: QuorateMemberDown
        exp_alerts: [{exp_labels: {instance: a, server: b}, exp_annotations: {summary: "b does not answer a"}}]
      - eval_time: 10m
        alertname: QuorateElections
        exp_alerts: [{exp_labels: {instance: a}, exp_annotations: {summary: "Many elections: overload, a slow disk, or a slow network"}}]
      - eval_time: 10m
        alertname: QuorateLogFull
        exp_alerts: [{exp_labels: {instance: a, log: events}, exp_annotations: {summary: "The log events is nearly full: its slowest reader is behind"}}]
  - name: a partition has lost its majority, the cluster has not
    interval: 10s
    input_series:
      - {series: 'quorate_partitions_without_leader{instance="a"}', values: '0x6 2x60'}
      - {series: 'quorate_quorum{instance="a",group="partition-1"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 1m, alertname: QuoratePartitionWithoutLeader}
      - {eval_time: 10m, alertname: QuorateNoMajority}
      - eval_time: 10m
        alertname: QuoratePartitionWithoutLeader
        exp_alerts: [{exp_labels: {instance: a}, exp_annotations: {summary: "a knows no leader for 2 of the partitions; see quorate status"}}]
  - name: a has a foreign peer and one voter of three, b has only read replicas
    interval: 10s
    input_series:
      - {series: 'quorate_foreign_peers{instance="a"}', values: '1x60'}
      - {series: 'quorate_voters{instance="a"}', values: '1x60'}
      - {series: 'quorate_members{instance="a"}', values: '3x60'}
      - {series: 'quorate_read_replicas{instance="a"}', values: '0x60'}
      - {series: 'quorate_read_replicas{instance="b"}', values: '2x60'}
      - {series: 'quorate_foreign_peers{instance="b"}', values: '0x60'}
      - {series: 'quorate_voters{instance="b"}', values: '1x60'}
      - {series: 'quorate_members{instance="b"}', values: '3x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateForeignPeers
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "a lists servers that belong to another cluster; see quorate status"}
      - eval_time: 10m
        alertname: QuorateSingleVoter
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "Only one member of the cluster of a votes; see quorate status"}
  - name: FewerVotersThanMembers fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_voters{instance="a"}', values: '2x20'}
      - {series: 'quorate_voters{instance="b"}', values: '2x20'}
      - {series: 'quorate_members{instance="a"}', values: '3x20'}
      - {series: 'quorate_members{instance="b"}', values: '3x20'}
      - {series: 'quorate_read_replicas{instance="a"}', values: '0x20'}
      - {series: 'quorate_read_replicas{instance="b"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateFewerVotersThanMembers
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "A member of the cluster of a has no vote; see quorate status. Silence this alert if it was added as a permanent learner"}
  - name: NoFailureTolerance fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_failure_tolerance{instance="a"}', values: '0x20'}
      - {series: 'quorate_failure_tolerance{instance="b"}', values: '0x20'}
      - {series: 'quorate_leader{instance="a"}', values: '1x20'}
      - {series: 'quorate_leader{instance="b"}', values: '1x20'}
      - {series: 'quorate_voters{instance="a"}', values: '3x20'}
      - {series: 'quorate_voters{instance="b"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateNoFailureTolerance
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "The cluster of a loses its quorum if one more voter fails"}
  - name: ZoneLossNotSurvivable fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_survives_zone_loss{instance="a"}', values: '0x20'}
      - {series: 'quorate_survives_zone_loss{instance="b"}', values: '1x15 0x5'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateZoneLossNotSurvivable
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "The cluster of a may not survive the loss of a zone; see quorate status"}
  - name: CertificateExpiring fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_certificate_expiring{instance="a"}', values: '1x20'}
      - {series: 'quorate_certificate_expiring{instance="b"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateCertificateExpiring
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "A TLS certificate of a expires soon or has expired; see quorate status"}
  - name: HttpsCertificateExpiring fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_https_certificate_expiry_timestamp_seconds{instance="a"}', values: '86400x20'}
      - {series: 'quorate_https_certificate_expiry_timestamp_seconds{instance="b"}', values: '9000000x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateHttpsCertificateExpiring
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "The HTTPS certificate of a expires soon or has expired"}
  - name: DiskFilling fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_disk_free_bytes{instance="a"}', values: '10x20'}
      - {series: 'quorate_disk_free_bytes{instance="b"}', values: '30x20'}
      - {series: 'quorate_disk_size_bytes{instance="a"}', values: '100x20'}
      - {series: 'quorate_disk_size_bytes{instance="b"}', values: '100x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateDiskFilling
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "The data disk of a is more than 80% full"}
  - name: QuotaFilling and OutOfSpace fire for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_store_data_bytes{instance="a"}', values: '100x20'}
      - {series: 'quorate_store_data_bytes{instance="b"}', values: '140x20'}
      - {series: 'quorate_quota_used_bytes{instance="b"}', values: '70x20'}
      - {series: 'quorate_quota_bytes{instance="a"}', values: '100x20'}
      - {series: 'quorate_quota_bytes{instance="b"}', values: '100x20'}
      - {series: 'quorate_out_of_space{instance="a"}', values: '1x20'}
      - {series: 'quorate_out_of_space{instance="b"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateQuotaFilling
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "The data on a exceeds 80% of its quota"}
      - eval_time: 20m
        alertname: QuorateOutOfSpace
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "a has reached its disk reserve or its quota; see quorate status"}
  - name: SlowDisk fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_log_sync_seconds_bucket{instance="a",le="0.25"}', values: '0+9x20'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="b",le="0.25"}', values: '0+10x20'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="a",le="0.5"}', values: '0+10x20'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="b",le="0.5"}', values: '0+10x20'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="a",le="+Inf"}', values: '0+10x20'}
      - {series: 'quorate_log_sync_seconds_bucket{instance="b",le="+Inf"}', values: '0+10x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateSlowDisk
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "Log syncs on a are slow, which delays writes"}
  - name: QueueStalled fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_queue_oldest_job_age_seconds{queue="a"}', values: '1000x20'}
      - {series: 'quorate_queue_oldest_job_age_seconds{queue="b"}', values: '10x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateQueueStalled
        exp_alerts:
          - exp_labels: {queue: a}
            exp_annotations: {summary: "A job in the queue a has waited for more than 15 minutes"}
  - name: a paused queue is not stalled, but a long pause is reported
    interval: 1m
    input_series:
      - {series: 'quorate_queue_oldest_job_age_seconds{pod="a",queue="paused"}', values: '1000x70'}
      - {series: 'quorate_queue_oldest_job_age_seconds{pod="a",queue="resumed"}', values: '1000x70'}
      - {series: 'quorate_queue_paused{pod="a",queue="paused"}', values: '1x70'}
      - {series: 'quorate_queue_paused{pod="a",queue="resumed"}', values: '1x40 0x29'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 40m, exp_samples: []}
    alert_rule_test:
      - eval_time: 70m
        alertname: QuorateQueueStalled
        exp_alerts:
          - exp_labels: {queue: resumed}
            exp_annotations: {summary: "A job in the queue resumed has waited for more than 15 minutes"}
      - eval_time: 70m
        alertname: QuorateQueuePaused
        exp_alerts:
          - exp_labels: {queue: paused}
            exp_annotations: {summary: "The queue paused has been paused for an hour: resume it with quorate queues resume"}
  - name: JobHeldTooLong fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_queue_oldest_held_job_age_seconds{queue="a"}', values: '3600+60x20'}
      - {series: 'quorate_queue_oldest_held_job_age_seconds{queue="b"}', values: '0+60x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateJobHeldTooLong
        exp_alerts:
          - exp_labels: {queue: a}
            exp_annotations: {summary: "A job in the queue a has been held for more than an hour: if its worker hangs, cancel the job"}
  - name: QueueFailing fires although attempts interrupt the retrying, but not while jobs are completed or after a brief fault
    interval: 1m
    input_series:
      - {series: 'quorate_queue_retrying_jobs{queue="a"}', values: '1x15 0 1x3'}
      - {series: 'quorate_queue_completed_total{queue="a"}', values: '7x20'}
      - {series: 'quorate_queue_retrying_jobs{queue="busy"}', values: '1x20'}
      - {series: 'quorate_queue_completed_total{queue="busy"}', values: '0+1x20'}
      - {series: 'quorate_queue_retrying_jobs{queue="brief"}', values: '0x12 1x2 0x5'}
      - {series: 'quorate_queue_completed_total{queue="brief"}', values: '7x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateQueueFailing
        exp_alerts:
          - exp_labels: {queue: a}
            exp_annotations: {summary: "The jobs of the queue a fail, and none has been completed for 10 minutes"}
  - name: LockHeldTooLong fires for a and for the locks without a name, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_lock_held_seconds{lock="a"}', values: '3600+60x20'}
      - {series: 'quorate_lock_held_seconds{lock="b"}', values: '60+60x20'}
      - {series: 'quorate_lock_held_seconds', values: '3600+60x20'}
    promql_expr_test:
      - expr: 'count by (lock) (ALERTS{alertname="QuorateLockHeldTooLong", alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{lock="a"}', value: 1}, {labels: '{}', value: 1}]
  - name: SessionsExpired fires for ten minutes, and not for a restart
    interval: 1m
    input_series:
      - {series: 'quorate_sessions_expired_total{job="a"}', values: '0x15 1x20'}
      - {series: 'quorate_sessions_expired_total{job="b"}', values: '3x15 0x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateSessionsExpired
        exp_alerts:
          - exp_labels: {job: a}
            exp_annotations: {summary: "A process has died or lost its connection, and with it its locks, jobs or ephemeral keys"}
      - {eval_time: 30m, alertname: QuorateSessionsExpired, exp_alerts: []}
  - name: DeadLetters fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_queue_dead_letters{queue="a"}', values: '1x20'}
      - {series: 'quorate_queue_dead_letters{queue="b"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateDeadLetters
        exp_alerts:
          - exp_labels: {queue: a}
            exp_annotations: {summary: "The queue a has dead letters: retry or purge them"}
  - name: ReaderLagging fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_log_reader_lag{log="a"}', values: '20000x20'}
      - {series: 'quorate_log_reader_lag{log="b"}', values: '5x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateReaderLagging
        exp_alerts:
          - exp_labels: {log: a}
            exp_annotations: {summary: "A reader of the log a is more than 10,000 entries behind"}
  - name: LogNeverTrimmed fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_log_unconfigured{log="a"}', values: '1x20'}
      - {series: 'quorate_log_unconfigured{log="b"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateLogNeverTrimmed
        exp_alerts:
          - exp_labels: {log: a}
            exp_annotations: {summary: "The log a has no stored options and is never trimmed: set them with quorate logs configure; quorate status prints the full command"}
  - name: MetricsTruncated fires for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_metrics_truncated{instance="a"}', values: '1x20'}
      - {series: 'quorate_metrics_truncated{instance="b"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorateMetricsTruncated
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "a leaves some queues or logs out of its metrics"}
  - name: one stale replica fires nothing, whatever labels its target has
    interval: 1m
    input_series:
      - {series: 'quorate_queue_oldest_job_age_seconds{job="q",pod="a",queue="m"}', values: '2000x20'}
      - {series: 'quorate_queue_oldest_job_age_seconds{job="q",pod="b",queue="m"}', values: '0x20'}
      - {series: 'quorate_log_reader_lag{job="q",pod="a",log="m"}', values: '20000x20'}
      - {series: 'quorate_log_reader_lag{job="q",pod="b",log="m"}', values: '0x20'}
      - {series: 'quorate_log_unconfigured{job="q",pod="a",log="m"}', values: '1x20'}
      - {series: 'quorate_log_unconfigured{job="q",pod="b",log="m"}', values: '0x20'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 20m, exp_samples: []}
  - name: another cluster does not hide a stalled queue
    interval: 1m
    input_series:
      - {series: 'quorate_queue_oldest_job_age_seconds{job="q",namespace="a",queue="m"}', values: '2000x20'}
      - {series: 'quorate_queue_oldest_job_age_seconds{job="q",namespace="b",queue="m"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'count by (namespace) (ALERTS)', eval_time: 20m, exp_samples: [{labels: '{namespace="a"}', value: 1}]}
  - name: memory that stays over its budget, but not a burst or a server without one
    interval: 1m
    input_series:
      - {series: 'quorate_native_memory_bytes{instance="a"}', values: '200x15'}
      - {series: 'quorate_native_memory_bytes{instance="b"}', values: '50x9 200x5'}
      - {series: 'quorate_native_memory_bytes{instance="c"}', values: '200x15'}
      - {series: 'quorate_native_memory_budget_bytes{instance="a"}', values: '100x15'}
      - {series: 'quorate_native_memory_budget_bytes{instance="b"}', values: '100x15'}
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateMemoryOverBudget
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "a exceeds its budget for native memory and may be killed"}
  - name: DiskStalled fires once for a, not for b
    interval: 1m
    input_series:
      - {series: 'quorate_stalled{instance="a"}', values: '1x2'}
      - {series: 'quorate_stalled{instance="a",group="partition-1"}', values: '1x2'}
      - {series: 'quorate_stalled{instance="b"}', values: '0x2'}
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateDiskStalled
        exp_alerts:
          - exp_labels: {instance: a}
            exp_annotations: {summary: "The disk of a is stalled or failing; see quorate status"}
