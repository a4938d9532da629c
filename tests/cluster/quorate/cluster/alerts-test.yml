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
      - {series: 'quorate_peer_connected{instance="a",server="b"}', values: '1x60'}
      - {series: 'quorate_term{instance="a"}', values: '1 2x59'}
      - {series: 'quorate_log_used_ratio{instance="a",log="events"}', values: '0.5x60'}
    alert_rule_test:
      - {eval_time: 10m, alertname: QuorateNoMajority}
      - {eval_time: 10m, alertname: QuorateProblem}
      - {eval_time: 10m, alertname: QuorateDiverged}
      - {eval_time: 10m, alertname: QuorateMemberDown}
      - {eval_time: 10m, alertname: QuorateElections}
      - {eval_time: 10m, alertname: QuorateLogFull}
  - name: ill
    interval: 10s
    input_series:
      - {series: 'quorate_quorum{instance="a"}', values: '1 0x60'}
      - {series: 'quorate_problems{instance="a"}', values: '2x60'}
      - {series: 'quorate_diverged{instance="a"}', values: '1x60'}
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
  - name: a has a foreign peer and one voter of three, b runs alone
    interval: 10s
    input_series:
      - {series: 'quorate_foreign_peers{instance="a"}', values: '1x60'}
      - {series: 'quorate_voters{instance="a"}', values: '1x60'}
      - {series: 'quorate_members{instance="a"}', values: '3x60'}
      - {series: 'quorate_foreign_peers{instance="b"}', values: '0x60'}
      - {series: 'quorate_voters{instance="b"}', values: '1x60'}
      - {series: 'quorate_members{instance="b"}', values: '1x60'}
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
