# Prometheus alerts. docs/operations.md explains each metric.
groups:
  - name: quorate
    rules:
      # All other alerts need a server that gives metrics. This one knows ours by those of the last day, whatever their job is called.
      - alert: QuorateServerSilent
        expr: up == 0 and on (job, instance) count_over_time(quorate_term[1d])
        for: 1m
        annotations: {summary: "{{ $labels.instance }} gives no metrics: it is down, or Prometheus needs a token"}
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
      - alert: QuorateForeignPeers
        expr: quorate_foreign_peers > 0
        annotations: {summary: "{{ $labels.instance }} lists servers that belong to another cluster; see quorate status"}
      - alert: QuorateSingleVoter
        expr: quorate_voters{group!~"partition-.*"} == 1 and quorate_members > 1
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
