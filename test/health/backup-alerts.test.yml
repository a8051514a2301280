# Run with `promtool test rules`. These alerts take days, so the rules are evaluated once an hour.
rule_files: [../../docs/alerts.yml]
evaluation_interval: 1h
tests:
  - name: backups that stop, that one node missed, that take hours, and that never begin
    interval: 1h
    input_series:
      - { series: 'cairn_ready{job="stopped",instance="a"}', values: 1+0x40 }
      - { series: 'cairn_backup_age_seconds{job="stopped",instance="a"}', values: 0+3600x40 }
      - { series: 'cairn_ready{job="missed",instance="a"}', values: 1+0x40 }
      - { series: 'cairn_ready{job="missed",instance="new"}', values: 1+0x40 }
      - { series: 'cairn_backup_age_seconds{job="missed",instance="a"}', values: 0+3600x40 }
      - {
          series: 'cairn_backup_age_seconds{job="missed",instance="b"}',
          values: 0+3600x23 0+3600x16,
        }
      - {
          series: 'cairn_backup_age_seconds{job="slow",instance="a"}',
          values: 21600+3600x23 21600+3600x16,
        }
      - { series: 'cairn_ready{job="never",instance="a"}', values: 1+0x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 23h
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 38h
        exp_samples:
          - { labels: '{alertname="CairnBackupOverdue",job="stopped"}', value: 1 }
          - { labels: '{alertname="CairnBackupMissing",job="never"}', value: 1 }
  - name: a first scrub that never ends, one that took a week, and one that has just begun
    interval: 1h
    input_series:
      - { series: 'cairn_scrub_completed{job="never"}', values: 0+0x100 _x3 0+0x240 }
      - { series: 'cairn_scrub_completed{job="week"}', values: 0+0x170 1+0x170 }
      - { series: 'cairn_scrub_completed{job="new"}', values: _x300 0+0x40 }
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 338h
        exp_samples:
          - { labels: '{alertname="CairnFirstScrubOverdue",job="never"}', value: 1 }
