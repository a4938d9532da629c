# For `promtool test rules`: the backup alerts of dev/dist/alerts.yml, which take days.
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  - name: a backup on the first day and none on the second, while one server has not heard of it
    interval: 5m
    input_series:
      - {series: 'quorate_last_backup_timestamp_seconds{job="q",pod="a"}', values: '0x11 3600x400'}
      - {series: 'quorate_last_backup_timestamp_seconds{job="q",pod="b"}', values: '0x412'}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 26h55m, exp_samples: []}
    alert_rule_test:
      - eval_time: 28h
        alertname: QuorateBackupOverdue
        exp_alerts:
          - exp_labels: {job: q}
            exp_annotations: {summary: "The last backup of the cluster of the job q is more than 26 hours old"}
      - {eval_time: 28h, alertname: QuorateNeverBackedUp}
  - name: a new cluster gets a day, and neither a group nor another cluster hides it
    interval: 5m
    input_series:
      - {series: 'quorate_last_backup_timestamp_seconds{job="q",namespace="new"}', values: '0x340'}
      - {series: 'quorate_last_backup_timestamp_seconds{job="q",namespace="new",group="g"}', values: '1+300x340'}
      - {series: 'quorate_last_backup_timestamp_seconds{job="q",namespace="other"}', values: '1+300x340'}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorateNeverBackedUp}
      - {eval_time: 25h, alertname: QuorateNeverBackedUp}
      - eval_time: 27h
        alertname: QuorateNeverBackedUp
        exp_alerts:
          - exp_labels: {job: q, namespace: new}
            exp_annotations:
              summary: "The cluster of the job q has had no backup since it was bootstrapped or restored"
      - {eval_time: 27h, alertname: QuorateBackupOverdue}
