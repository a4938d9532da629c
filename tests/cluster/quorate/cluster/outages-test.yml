# For `promtool test rules`: servers that give no metrics. These tests span days, so they evaluate less often.
rule_files: [alerts.yml]
evaluation_interval: 10m
tests:
  - name: an outage of more than a day fires until it ends
    interval: 10m
    input_series:
      - {series: 'up{job="q",instance="a"}', values: '1x1 0x160 1x9'}
      - {series: 'quorate_term{job="q",instance="a"}', values: '1x1 stale _x160 1x9'}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 26h
        exp_samples: &server [{labels: '{alertname="QuorateServerSilent"}', value: 1}]
      - {expr: *firing, eval_time: 28h, exp_samples: []}
  - name: the servers return with new addresses, and never come up
    interval: 10m
    input_series:
      - {series: 'up{job="q",instance="a"}', values: '1x1 stale'}
      - {series: 'quorate_term{job="q",instance="a"}', values: '1x1 stale'}
      - {series: 'up{job="q",instance="new"}', values: '_x2 0x160'}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples: &cluster [{labels: '{alertname="QuorateClusterSilent"}', value: 1}]
      - {expr: *firing, eval_time: 26h, exp_samples: *cluster}
  - name: the targets are removed
    interval: 10m
    input_series:
      - {series: 'up{job="q",instance="a"}', values: '1x1 stale'}
      - {series: 'quorate_term{job="q",instance="a"}', values: '1x1 stale'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1h, exp_samples: *cluster}
      - {expr: *firing, eval_time: 26h, exp_samples: []}
  - name: a server that has never been scraped, and a target that is none of ours
    interval: 10m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: '0x20'}
      - {series: 'up{job="other",instance="x"}', values: '0x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: *server}
