# Run with `promtool test rules`.
rule_files: [../../docs/alerts.yml]
evaluation_interval: 1m
tests:
  - name: parts that stay slow or recover, a distant node, and elections
    interval: 1m
    input_series:
      - { series: 'cairn_cluster_slow_part_seconds{job="slow",kind="disk"}', values: 0.6+0x60 }
      - { series: 'cairn_cluster_slow_part_seconds{job="slow",kind="cpu"}', values: 0.1+0x60 }
      - { series: 'cairn_cluster_slow_part_seconds{job="slow",kind="link"}', values: 0.3+0x60 }
      - { series: 'cairn_cluster_slow_part_seconds{job="far",kind="link"}', values: 0.08+0x60 }
      - { series: 'cairn_cluster_slow_part_seconds{job="brief",kind="disk"}', values: _x55 1+0x5 }
      - { series: 'cairn_paxos_leader_changes_total{job="slow",instance="a"}', values: 1+1x60 }
      - { series: 'cairn_paxos_epoch{job="outage",instance="a"}', values: 2+0x30 90+0x29 }
      - {
          series: 'cairn_paxos_leader_changes_total{job="outage",instance="a"}',
          values: 1+0x30 2+0x29,
        }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - { labels: '{alertname="CairnDiskSlow",job="slow"}', value: 1 }
          - { labels: '{alertname="CairnLinkSlow",job="slow"}', value: 1 }
          - { labels: '{alertname="CairnNodeShortOfCpu",job="slow"}', value: 1 }
          - { labels: '{alertname="CairnElectionsFrequent",job="slow"}', value: 1 }
