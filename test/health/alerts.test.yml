# Run with `promtool test rules`. Each test lists all alerts that fire after 40 minutes.
rule_files: [../../docs/alerts.yml]
tests:
  - name: no quorum of witnesses on a, and a short failure of one on b
    interval: 1m
    input_series:
      - { series: 'cairn_log_withheld{job="cairn",instance="a"}', values: 0+0x20 1+0x20 }
      - {
          series: 'cairn_log_witness_failing{job="cairn",instance="a",witness="w"}',
          values: 1+0x40,
        }
      - { series: 'cairn_log_withheld{job="cairn",instance="b"}', values: 0+0x39 1 }
      - {
          series: 'cairn_log_witness_failing{job="cairn",instance="b",witness="w"}',
          values: 0+0x30 1+0x9,
        }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="CairnLogWithheld",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnWitnessFailing",instance="a"}', value: 1 }

  - name: a healthy node without a fixed number of inodes, and a short restart
    interval: 1m
    input_series:
      - { series: 'cairn_ready{job="cairn",instance="a"}', values: 1+0x40 }
      - { series: 'cairn_paxos_voteless{job="cairn",instance="a"}', values: 0+0x40 }
      - { series: 'cairn_damaged{job="cairn",instance="a",part="log"}', values: 0+0x40 }
      - { series: 'cairn_chunks_lost{job="cairn",instance="a"}', values: 0+0x40 }
      - { series: 'cairn_scrub_age_seconds{job="cairn",instance="a"}', values: 604800+60x40 }
      - { series: 'cairn_chunk_copies_missing{job="cairn",instance="a"}', values: 0+0x40 }
      - { series: 'cairn_disk_free_bytes{job="cairn",instance="a"}', values: 16+0x40 }
      - { series: 'cairn_disk_size_bytes{job="cairn",instance="a"}', values: 100+0x40 }
      - { series: 'cairn_disk_low{job="cairn",instance="a"}', values: 0+0x40 }
      - { series: 'cairn_disk_free_inodes{job="cairn",instance="a"}', values: 0+0x40 }
      - { series: 'cairn_disk_inodes{job="cairn",instance="a"}', values: 0+0x40 }
      - {
          series: 'cairn_certificate_expiry_timestamp_seconds{job="cairn",instance="a"}',
          values: 1296000+0x40,
        }
      - {
          series: 'cairn_request_errors_total{job="cairn",instance="a",service="kv"}',
          values: 0+40x40,
        }
      - {
          series: 'cairn_request_duration_seconds_count{job="cairn",instance="a",service="kv"}',
          values: 0+1000x40,
        }
      - {
          series: 'cairn_request_duration_seconds_bucket{job="cairn",instance="a",service="kv",le="0.5"}',
          values: 0+995x40,
        }
      - {
          series: 'cairn_request_duration_seconds_bucket{job="cairn",instance="a",service="kv",le="1"}',
          values: 0+1000x40,
        }
      - {
          series: 'cairn_request_duration_seconds_bucket{job="cairn",instance="a",service="kv",le="+Inf"}',
          values: 0+1000x40,
        }
      - { series: 'up{job="cairn",instance="a"}', values: 1+0x37 0 0 0 }
      - { series: 'cairn_cluster_state{job="cairn",instance="a"}', values: 0+0x30 1+0x9 }
      - {
          series: 'cairn_cluster_chunks_under_replicated{job="cairn",instance="a"}',
          values: 0+0x40,
        }
    promql_expr_test:
      - expr: count by (alertname, instance, node, service) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: []
  - name: a node with every fault
    interval: 1m
    input_series:
      - { series: 'cairn_ready{job="cairn",instance="a"}', values: 0+0x40 }
      - { series: 'cairn_paxos_voteless{job="cairn",instance="a"}', values: 1+0x40 }
      - { series: 'cairn_damaged{job="cairn",instance="a",part="log"}', values: 1+0x40 }
      - { series: 'cairn_chunks_lost{job="cairn",instance="a"}', values: 2+0x40 }
      - { series: 'cairn_scrub_age_seconds{job="cairn",instance="a"}', values: 2592000+60x40 }
      - { series: 'cairn_chunk_copies_missing{job="cairn",instance="a"}', values: 2+0x40 }
      - { series: 'cairn_disk_free_bytes{job="cairn",instance="a"}', values: 4+0x40 }
      - { series: 'cairn_disk_size_bytes{job="cairn",instance="a"}', values: 100+0x40 }
      - { series: 'cairn_disk_low{job="cairn",instance="a"}', values: 1+0x40 }
      - { series: 'cairn_disk_free_inodes{job="cairn",instance="a"}', values: 4+0x40 }
      - { series: 'cairn_disk_inodes{job="cairn",instance="a"}', values: 100+0x40 }
      - {
          series: 'cairn_certificate_expiry_timestamp_seconds{job="cairn",instance="a"}',
          values: 1123200+0x40,
        }
      - {
          series: 'cairn_request_errors_total{job="cairn",instance="a",service="kv"}',
          values: 0+60x40,
        }
      - {
          series: 'cairn_request_duration_seconds_count{job="cairn",instance="a",service="kv"}',
          values: 0+1000x40,
        }
      - {
          series: 'cairn_request_duration_seconds_bucket{job="cairn",instance="a",service="kv",le="0.5"}',
          values: 0+950x40,
        }
      - {
          series: 'cairn_request_duration_seconds_bucket{job="cairn",instance="a",service="kv",le="1"}',
          values: 0+1000x40,
        }
      - {
          series: 'cairn_request_duration_seconds_bucket{job="cairn",instance="a",service="kv",le="+Inf"}',
          values: 0+1000x40,
        }
      - { series: 'up{job="cairn",instance="b"}', values: 0+0x40 }
    promql_expr_test:
      - expr: count by (alertname, instance, node, service) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="CairnNodeNotServing",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnNodeHasNoVote",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnDataDamaged",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnObjectsLost",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnScrubOverdue",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnChunkCopiesMissing",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnDiskFilling",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnDiskLow",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnInodesLow",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnCertificateExpires",instance="a"}', value: 1 }
          - { labels: '{alertname="CairnNodeNotServing",instance="b"}', value: 1 }
          - { labels: '{alertname="CairnRequestsFail",instance="a",service="kv"}', value: 1 }
          - { labels: '{alertname="CairnKvSlow",instance="a",service="kv"}', value: 1 }
  - name: the primary is cut off, and its own view does not count
    interval: 1m
    input_series:
      - { series: 'cairn_cluster_state{job="cairn",instance="a"}', values: 2+0x40 }
      - {
          series: 'cairn_cluster_service_state{job="cairn",instance="a",service="kv"}',
          values: 2+0x40,
        }
      - {
          series: 'cairn_cluster_service_state{job="cairn",instance="a",service="log"}',
          values: 2+0x40,
        }
      - { series: 'cairn_cluster_node_reached{job="cairn",instance="a",node="b"}', values: 0+0x40 }
      - { series: 'cairn_cluster_state{job="cairn",instance="b"}', values: 1+0x40 }
      - {
          series: 'cairn_cluster_service_state{job="cairn",instance="b",service="kv"}',
          values: 1+0x40,
        }
      - {
          series: 'cairn_cluster_service_state{job="cairn",instance="b",service="log"}',
          values: 2+0x40,
        }
      - { series: 'cairn_cluster_node_reached{job="cairn",instance="b",node="a"}', values: 0+0x40 }
      - { series: 'cairn_cluster_node_reached{job="cairn",instance="b",node="b"}', values: 1+0x40 }
      - {
          series: 'cairn_cluster_chunks_under_replicated{job="cairn",instance="b"}',
          values: 3+0x40,
        }
    promql_expr_test:
      - expr: count by (alertname, instance, node, service) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="CairnServiceUnavailable",service="log"}', value: 1 }
          - { labels: '{alertname="CairnClusterDegraded"}', value: 1 }
          - { labels: '{alertname="CairnNodeCutOff",node="a"}', value: 1 }
          - { labels: '{alertname="CairnChunksUnderReplicated"}', value: 1 }
