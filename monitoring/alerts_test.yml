# `promtool test rules alerts_test.yml` checks that each alert fires when it must, and not before.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy pair
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", instance="a"}', values: "1x30" }
      - { series: 'lockd_answers{job="lockd", instance="a"}', values: "1x30" }
      - { series: 'lockd_in_sync{job="lockd", instance="a"}', values: "1x30" }
      - { series: 'lockd_role{job="lockd", instance="a", role="primary"}', values: "1x30" }
      - { series: 'lockd_role{job="lockd", instance="b", role="backup"}', values: "1x30" }
      - { series: 'lockd_isolation_address_up{job="lockd", instance="a", address="r:9"}', values: "1 0 0 1x27" }
      - { series: 'lockd_view{job="lockd", instance="a"}', values: "1 2 3 3x28" }
      - { series: 'lockd_usage{job="lockd", instance="a", resource="locks"}', values: "7x30" }
      - { series: 'lockd_usage{job="lockd", instance="a", resource="connections"}', values: "7x30" }
      - { series: 'lockd_limit{job="lockd", instance="a", resource="connections"}', values: "10x30" }
      - { series: 'lockd_limit{job="lockd", instance="a", resource="locks"}', values: "10x30" }
      - { series: 'lockd_identity_usage{job="lockd", instance="a", identity="ci", resource="locks"}', values: "7x30" }
      - { series: 'lockd_identity_quota{job="lockd", instance="a", identity="ci", resource="locks"}', values: "10x30" }
      - { series: 'lockd_access_policy_info{job="lockd", instance="a", digest="1"}', values: "1x30" }
      - { series: 'lockd_access_policy_info{job="lockd", instance="b", digest="1"}', values: "1x30" }
      - { series: 'lockd_certificate_not_after_timestamp_seconds{job="lockd", instance="a"}', values: "2000000x30" }
      - { series: 'lockd_reloads_total{job="lockd", instance="a", result="applied"}', values: "0+1x30" }
      - { series: 'lockd_log_lines_lost_total{job="lockd", instance="a", log="audit"}', values: "3x30" }
      - { series: 'lockd_log_lines_lost_total{job="lockd", instance="a", log="history"}', values: "3x30" }
    promql_expr_test:
      - { expr: 'count(ALERTS) or vector(0)', eval_time: 20m, exp_samples: [{ labels: "{}", value: 0 }] }

  - name: everything at once
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", instance="c"}', values: "0x30" }
      - { series: 'lockd_answers{job="lockd", instance="a"}', values: "1x30" }
      - { series: 'lockd_in_sync{job="lockd", instance="a"}', values: "0x30" }
      - { series: 'lockd_role{job="lockd", instance="a", role="primary"}', values: "1x30" }
      - { series: 'lockd_role{job="lockd", instance="b", role="primary"}', values: "1x30" }
      - { series: 'lockd_role{job="other", instance="d", role="starting"}', values: "1x30" }
      - { series: 'lockd_answers{job="other", instance="d"}', values: "1x30" }
      - { series: 'lockd_isolation_address_up{job="lockd", instance="a", address="r:9"}', values: "0x30" }
      - { series: 'lockd_view{job="lockd", instance="a"}', values: "1+1x30" }
      - { series: 'lockd_locks{job="lockd", instance="a", kind="owned"}', values: "5x30" }
      - { series: 'lockd_usage{job="lockd", instance="a", resource="locks"}', values: "10x30" }
      - { series: 'lockd_requests_total{job="lockd", instance="a", method="lock", result="overloaded"}', values: "0+1x30" }
      - { series: 'lockd_limit{job="lockd", instance="a", resource="locks"}', values: "10x30" }
      - { series: 'lockd_identity_usage{job="lockd", instance="a", identity="ci", resource="locks"}', values: "9x30" }
      - { series: 'lockd_identity_quota{job="lockd", instance="a", identity="ci", resource="locks"}', values: "10x30" }
      - { series: 'lockd_access_policy_info{job="lockd", instance="a", digest="1"}', values: "1x30" }
      - { series: 'lockd_access_policy_info{job="lockd", instance="b", digest="2"}', values: "1x30" }
      - { series: 'lockd_certificate_not_after_timestamp_seconds{job="lockd", instance="a"}', values: "200000x30" }
      - { series: 'lockd_disk_stalled{job="lockd", instance="a"}', values: "1x30" }
      - { series: 'lockd_data_at_risk{job="lockd", instance="a"}', values: "1x30" }
      - { series: 'lockd_snapshot_read_errors_total{job="lockd", instance="a"}', values: "0 0 1x28" }
      - { series: 'lockd_election_timeout_seconds{job="lockd", instance="a"}', values: "1x30" }
      - { series: 'lockd_peer_round_trip_seconds{job="lockd", instance="a", peer="b"}', values: "0.6x30" }
      - { series: 'lockd_sessions_lost_total{job="lockd", instance="a"}', values: "0+5x30" }
      - { series: 'lockd_denied_total{job="lockd", instance="a", right="lock"}', values: "0+120x30" }
      - { series: 'lockd_reloads_total{job="lockd", instance="a", result="refused"}', values: "0+6x30" }
      - { series: 'lockd_log_lines_lost_total{job="lockd", instance="a", log="audit"}', values: "0+1x30" }
      - { series: 'lockd_log_lines_lost_total{job="lockd", instance="a", log="history"}', values: "0+1x30" }
      - { series: 'lockd_replication_ack_seconds_bucket{job="lockd", instance="a", le="0.5"}', values: "0+0x30" }
      - { series: 'lockd_replication_ack_seconds_bucket{job="lockd", instance="a", le="1"}', values: "0+60x30" }
      - { series: 'lockd_replication_ack_seconds_bucket{job="lockd", instance="a", le="+Inf"}', values: "0+60x30" }
      - { series: 'lockd_log_write_seconds_bucket{job="lockd", instance="a", le="0.5"}', values: "0+0x30" }
      - { series: 'lockd_log_write_seconds_bucket{job="lockd", instance="a", le="1"}', values: "0+60x30" }
      - { series: 'lockd_log_write_seconds_bucket{job="lockd", instance="a", le="+Inf"}', values: "0+60x30" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="LockdDown"}', value: 1 }
          - { labels: '{alertname="LockdNotWhole"}', value: 1 }
          - { labels: '{alertname="LockdTwoPrimaries"}', value: 1 }
          - { labels: '{alertname="LockdNobodyLeads"}', value: 1 }
          - { labels: '{alertname="LockdFailsOver"}', value: 1 }
          - { labels: '{alertname="LockdIsolationAddressDown"}', value: 1 }
          - { labels: '{alertname="LockdCertificateExpires"}', value: 1 }
          - { labels: '{alertname="LockdCertificateExpiresSoon"}', value: 1 }
          - { labels: '{alertname="LockdNearLimit"}', value: 1 }
          - { labels: '{alertname="LockdNearQuota"}', value: 1 }
          - { labels: '{alertname="LockdSlowReplication"}', value: 1 }
          - { labels: '{alertname="LockdSlowDisk"}', value: 1 }
          - { labels: '{alertname="LockdClientsLost"}', value: 1 }
          - { labels: '{alertname="LockdPoliciesDiffer"}', value: 1 }
          - { labels: '{alertname="LockdDenials"}', value: 1 }
          - { labels: '{alertname="LockdReloadRefused"}', value: 1 }
          - { labels: '{alertname="LockdAuditLinesLost"}', value: 1 }
          - { labels: '{alertname="LockdHistoryLinesLost"}', value: 1 }
          - { labels: '{alertname="LockdOverloaded"}', value: 1 }
          - { labels: '{alertname="LockdDiskStalled"}', value: 1 }
          - { labels: '{alertname="LockdDataAtRisk"}', value: 1 }
          - { labels: '{alertname="LockdSnapshotDamaged"}', value: 1 }
          - { labels: '{alertname="LockdTimingTooTight"}', value: 1 }

  - name: all pods are gone
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", instance="a"}', values: "1 1 stale" }
    alert_rule_test:
      - { alertname: LockdAbsent, eval_time: 2m, exp_alerts: [] }
      - alertname: LockdAbsent
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: lockd }
            exp_annotations:
              summary: Prometheus has no target in the job lockd
              description: >-
                Either no server exists, or Prometheus does not find them. Check the pods, and the
                name of the job.

  - name: a dead follower is named, and not its leader
    interval: 1m
    input_series:
      - { series: 'lockd_in_sync{job="lockd", instance="a"}', values: "0x10" }
      - { series: 'lockd_peer_in_sync{job="lockd", instance="a", peer="2", address="b:5100"}', values: "1x10" }
      - { series: 'lockd_peer_in_sync{job="lockd", instance="a", peer="3", address="c:5100"}', values: "0x10" }
      - { series: 'lockd_peer_reachable{job="lockd", instance="a", peer="3", address="c:5100"}', values: "0x10" }
      - { series: 'lockd_peer_reachable{job="lockd", instance="b", peer="3", address="c:5100"}', values: "0x10" }
    alert_rule_test:
      - alertname: LockdNotWhole
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: lockd, instance: a, peer: "3", address: "c:5100" }
            exp_annotations:
              summary: c:5100 is down or not in sync
              description: >-
                The next failure can stop the service, and cost a pair its locks. `lockc status`
                says what is wrong.

  - name: a member that is cut off raises no alert for its links
    interval: 1m
    input_series:
      - { series: 'lockd_peer_in_sync{job="lockd", instance="a", peer="2", address="b:5100"}', values: "1x10" }
      - { series: 'lockd_in_sync{job="lockd", instance="c"}', values: "0x10" }
      - { series: 'lockd_peer_reachable{job="lockd", instance="c", peer="2", address="b:5100"}', values: "0x10" }
    promql_expr_test:
      - expr: 'count by (link) (ALERTS{alertname="LockdNotWhole", alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: "{}", value: 1 }

  - name: a missing link between two followers is named
    interval: 1m
    input_series:
      - { series: 'lockd_peer_in_sync{job="lockd", instance="a", peer="2", address="b:5100"}', values: "1x10" }
      - { series: 'lockd_peer_in_sync{job="lockd", instance="a", peer="3", address="c:5100"}', values: "1x10" }
      - { series: 'lockd_peer_reachable{job="lockd", instance="b", peer="3", address="c:5100"}', values: "0x10" }
      - { series: 'lockd_in_sync{job="lockd", instance="b"}', values: "1x10" }
      - { series: 'lockd_peer_reachable{job="lockd", instance="c", peer="2", address="b:5100"}', values: "1x10" }
    alert_rule_test:
      - alertname: LockdNotWhole
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: lockd, instance: b, peer: "3", address: "c:5100", link: missing }
            exp_annotations:
              summary: b cannot connect to c:5100
              description: >-
                The next failure can stop the service, and cost a pair its locks. `lockc status`
                says what is wrong.

  - name: a refused reload warns of the next start
    interval: 1m
    input_series:
      - { series: 'lockd_reloads_total{job="lockd", instance="a", result="refused"}', values: "0 0 1 1" }
    alert_rule_test:
      - alertname: LockdReloadRefused
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: lockd, instance: a, result: refused }
            exp_annotations:
              summary: a refuses a new certificate, access policy or configuration
              description: >-
                It continues with the old one, but its next start will fail. Correct the file before
                any restart. Its log and `lockd check` say what is wrong.

  - name: all servers are down
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", instance="a"}', values: "0x10" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="LockdDown"}', value: 1 }
          - { labels: '{alertname="LockdNobodyLeads"}', value: 1 }

  - name: empty sessions that expire are no lost clients
    interval: 1m
    input_series:
      - { series: 'lockd_sessions_expired_total{job="lockd", instance="scripts"}', values: "0+12x10" }
      - { series: 'lockd_sessions_lost_total{job="lockd", instance="scripts"}', values: "0x10" }
      - { series: 'lockd_sessions_expired_total{job="lockd", instance="crashes"}', values: "0+12x10" }
      - { series: 'lockd_sessions_lost_total{job="lockd", instance="crashes"}', values: "0+3x10" }
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="LockdClientsLost"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{instance="crashes"}', value: 1 }

  - name: clocks are compared with each other, and not with that of Prometheus
    interval: 1m
    input_series:
      - { series: 'lockd_clock_timestamp_seconds{job="cluster", instance="a"}', values: "900+60x10" }
      - { series: 'lockd_clock_timestamp_seconds{job="cluster", instance="b"}', values: "904+60x10" }
      - { series: 'lockd_clock_timestamp_seconds{job="cluster", instance="behind"}', values: "894+60x10" }
      - { series: 'lockd_clock_timestamp_seconds{job="close", instance="c"}', values: "0+60x10" }
      - { series: 'lockd_clock_timestamp_seconds{job="close", instance="d"}', values: "5+60x10" }
      - { series: 'lockd_clock_timestamp_seconds{job="pair", instance="e"}', values: "0+60x10" }
      - { series: 'lockd_clock_timestamp_seconds{job="pair", instance="f"}', values: "6+60x10" }
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="LockdClockSkew", alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{instance="behind"}', value: 1 }
          - { labels: '{instance="e"}', value: 1 }
          - { labels: '{instance="f"}', value: 1 }
