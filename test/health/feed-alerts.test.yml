# Run with `promtool test rules`.
rule_files: [../../docs/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a dead webhook, one node with a wrong clock, a gap that has been told, and a failing target
    interval: 1m
    input_series:
      - { series: 'cairn_s3_subscriber_lag_seconds{job="dead",instance="a"}', values: 0+60x20 }
      - { series: 'cairn_s3_subscriber_lag_seconds{job="clock",instance="a"}', values: 900+0x20 }
      - { series: 'cairn_s3_subscriber_lag_seconds{job="clock",instance="b"}', values: 1+0x20 }
      - { series: 'cairn_s3_subscriber_missed{job="gap"}', values: 0+0x5 3 0+0x14 }
      - { series: 'cairn_log_publish_failing{job="target"}', values: 1+0x20 }
      - { series: 'cairn_log_publish_failing{job="hiccup"}', values: 0+0x7 1 1 0+0x10 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - { labels: '{alertname="CairnSubscriberBehind",job="dead"}', value: 1 }
          - { labels: '{alertname="CairnSubscriberMissedChanges",job="gap"}', value: 1 }
          - { labels: '{alertname="CairnPublishFailing",job="target"}', value: 1 }
