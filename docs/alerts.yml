# Prometheus alert rules for Cairn. docs/operations.md shows how to scrape the nodes.
groups:
  - name: cairn-cluster
    # Every node reports on the whole cluster, and one that is cut off reports it unavailable.
    # These rules therefore take the best view. Give each cluster a job name of its own.
    rules:
      - alert: CairnServiceUnavailable
        expr: min by (job, service) (cairn_cluster_service_state) == 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.service }} is unavailable. Run `cairn status`."
      - alert: CairnClusterDegraded
        expr: min by (job) (cairn_cluster_state) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has problems. Run `cairn doctor`."
      - alert: CairnNodeCutOff
        expr: min by (job, node) (cairn_cluster_node_reached and on (job, instance) cairn_cluster_state < 2) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The other nodes do not reach {{ $labels.node }}."
      - alert: CairnChunksUnderReplicated
        expr: min by (job) (cairn_cluster_chunks_under_replicated) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "S3 has chunks with too few copies."
      - alert: CairnDiskSlow
        expr: min by (job, node, name) (cairn_cluster_slow_part_seconds{kind="disk"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A flush of {{ $labels.name }} on {{ $labels.node }} takes {{ $value | humanizeDuration }}."
      # This limit is the tested bound. Lower it if all nodes are at one site.
      - alert: CairnLinkSlow
        expr: min by (job, node, name) (cairn_cluster_slow_part_seconds{kind="link"}) > 0.2
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A round trip between {{ $labels.node }} and {{ $labels.name }} takes {{ $value | humanizeDuration }}."
      - alert: CairnNodeShortOfCpu
        expr: min by (job, node) (cairn_cluster_slow_part_seconds{kind="cpu"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is short of CPU time."
      # The median, since a node that restarts counts one more, and one that is cut off counts none.
      - alert: CairnElectionsFrequent
        expr: quantile by (job) (0.5, increase(cairn_paxos_leader_changes_total[1h])) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The cluster has elected over ten leaders in an hour. Run `cairn doctor`."
      # These two suit a nightly backup. Remove the second for a cluster that needs no backups.
      - alert: CairnBackupOverdue
        expr: min by (job) (cairn_backup_age_seconds) > 36 * 3600
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The last backup began over 36 hours ago. Check the job that runs `cairn backup create`."
      - alert: CairnBackupMissing
        expr: count by (job) (cairn_ready) unless on (job) cairn_backup_age_seconds
        for: 36h
        labels: { severity: warning }
        annotations:
          summary: "No node has known of a backup for 36 hours. Run `cairn backup create`."

  - name: cairn-node
    rules:
      - alert: CairnNodeNotServing
        expr: cairn_ready == 0 or up{job=~"cairn.*"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is down or not ready."
      - alert: CairnNodeHasNoVote
        expr: cairn_paxos_voteless == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has no vote. See `cairn help node replace`."
      - alert: CairnDataDamaged
        expr: cairn_damaged == 1
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.part }} of {{ $labels.instance }} is damaged and not repaired."
      - alert: CairnLogWithheld
        expr: cairn_log_withheld == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The log publishes no checkpoints, for lack of witnesses. Run `cairn log status`."
      - alert: CairnWitnessFailing
        expr: cairn_log_witness_failing == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The witness {{ $labels.witness }} does not cosign. Run `cairn log status`."
      - alert: CairnPublishFailing
        expr: cairn_log_publish_failing == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The log is not copied to {{ $labels.target }}. Run `cairn log status`."
      - alert: CairnSubscriberBehind
        expr: min by (job, bucket, type, name) (cairn_s3_subscriber_lag_seconds) > 300
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.type }} {{ $labels.name }} of {{ $labels.bucket }} is over 5 minutes behind. Run `cairn doctor`."
      - alert: CairnSubscriberMissedChanges
        expr: max by (job, bucket, type, name) (max_over_time(cairn_s3_subscriber_missed[1h])) > 0
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.type }} {{ $labels.name }} of {{ $labels.bucket }} has missed changes, and must compare everything again."
      - alert: CairnObjectsLost
        expr: cairn_chunks_lost > 0
        labels: { severity: critical }
        annotations:
          summary: "S3 has lost objects. `cairn s3 scrub` names them."
      - alert: CairnChunkCopiesMissing
        expr: cairn_chunk_copies_missing > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot restore its copies of some chunks."
      - alert: CairnScrubOverdue
        expr: cairn_scrub_age_seconds > 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not ended a scrub of its {{ $labels.part }} in 30 days."
      # This rule needs 14 days of history. Prometheus keeps 15 by default.
      - alert: CairnFirstScrubOverdue
        expr: cairn_scrub_completed == 0 and cairn_scrub_completed offset 14d == 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not ended the first scrub of its {{ $labels.part }} in 14 days."
      - alert: CairnDiskFilling
        expr: cairn_disk_free_bytes / cairn_disk_size_bytes < 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 15% of its disk free."
      - alert: CairnDiskLow
        expr: cairn_disk_low == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses log entries for lack of space."
      - alert: CairnInodesLow
        expr: cairn_disk_free_inodes / (cairn_disk_inodes > 0) < 0.05 or cairn_data_disk_free_inodes / (cairn_data_disk_inodes > 0) < 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 5% of its inodes free."
      - alert: CairnCertificateExpires
        expr: cairn_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within 14 days."
      - alert: CairnRequestsFail
        expr: rate(cairn_request_errors_total[5m]) / rate(cairn_request_duration_seconds_count[5m]) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Over 5% of the {{ $labels.service }} requests at {{ $labels.instance }} fail."
      # Uploads and waits for a signature take long by design, so this covers only the KV store.
      - alert: CairnKvSlow
        expr: histogram_quantile(0.99, rate(cairn_request_duration_seconds_bucket{service="kv"}[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1% of the KV requests at {{ $labels.instance }} take more than 500 ms."
