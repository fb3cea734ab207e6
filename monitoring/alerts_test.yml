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

  - name: the alerts of data and clocks say what is wrong
    interval: 1m
    input_series:
      - { series: 'lockd_data_at_risk{instance="a"}', values: "0 0 1x70" }
      - { series: 'lockd_snapshot_read_errors_total{instance="a"}', values: "0 0 1x70" }
      - { series: 'lockd_clock_timestamp_seconds{instance="a"}', values: "90+60x70" }
      - { series: 'lockd_clock_timestamp_seconds{instance="b"}', values: "0+60x70" }
      - { series: 'lockd_clock_timestamp_seconds{instance="c"}', values: "0+60x70" }
    alert_rule_test:
      - { alertname: LockdDataAtRisk, eval_time: 1m, exp_alerts: [] }
      - alertname: LockdDataAtRisk
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: The data of a would not survive a restart
              description: >-
                Its files are lost or damaged, and its memory may be the last copy. Stop no
                server yet. Start any members that are down, and then run `lockc backup FILE`.
                `lockc status` names the file.
      - { alertname: LockdSnapshotDamaged, eval_time: 1m, exp_alerts: [] }
      - alertname: LockdSnapshotDamaged
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a could not read its snapshot
              description: It writes a new one from memory. Check its disk. Its log names the file.
      - { alertname: LockdSnapshotDamaged, eval_time: 65m, exp_alerts: [] }
      - { alertname: LockdClockSkew, eval_time: 4m, exp_alerts: [] }
      - alertname: LockdClockSkew
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: The clock of a is 1m 30s from the others
              description: >-
                Synchronize the clocks. The leader's clock dates the successes of jobs, and raises
                tokens.

  - name: two healthy installations are not compared with each other
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", namespace="prod", instance="a"}', values: "1x10" }
      - { series: 'up{job="lockd", namespace="staging", instance="a"}', values: "1x10" }
      - { series: 'lockd_role{job="lockd", namespace="prod", role="primary"}', values: "1x10" }
      - { series: 'lockd_role{job="lockd", namespace="staging", role="primary"}', values: "1x10" }
      - { series: 'lockd_access_policy_info{namespace="prod", digest="1"}', values: "1x10" }
      - { series: 'lockd_access_policy_info{namespace="staging", digest="2"}', values: "1x10" }
      - { series: 'lockd_clock_timestamp_seconds{namespace="prod"}', values: "0+60x10" }
      - { series: 'lockd_clock_timestamp_seconds{namespace="staging"}', values: "30+60x10" }
    promql_expr_test:
      - { expr: ALERTS, eval_time: 10m, exp_samples: [] }

  - name: production loses its leader while staging is healthy
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", namespace="prod", instance="a"}', values: "1x10" }
      - { series: 'up{job="lockd", namespace="staging", instance="a"}', values: "1x10" }
      - { series: 'lockd_role{job="lockd", namespace="prod", role="leader"}', values: "1 1 stale" }
      - { series: 'lockd_role{job="lockd", namespace="staging", role="leader"}', values: "1x10" }
    promql_expr_test:
      - expr: 'count by (alertname, namespace) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="LockdNobodyLeads", namespace="prod"}', value: 1 }

  - name: an installation without a namespace loses its leader, and then its targets
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", instance="a"}', values: "1x4 stale" }
      - { series: 'up{job="lockd", namespace="staging", instance="a"}', values: "1x10" }
      - { series: 'lockd_role{job="lockd", role="leader"}', values: "1 1 stale" }
      - { series: 'lockd_role{job="lockd", namespace="staging", role="leader"}', values: "1x10" }
    promql_expr_test:
      - expr: 'count by (alertname, namespace) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="LockdNobodyLeads"}', value: 1 }]
      - expr: 'count by (alertname, namespace) (ALERTS{alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{ labels: '{alertname="LockdAbsent"}', value: 1 }]

  - name: production loses all its pods while staging is healthy, and is remembered for a day
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", namespace="prod", instance="a"}', values: "1 1 stale" }
      - { series: 'up{job="lockd", namespace="staging", instance="a"}', values: "1x1500" }
      - { series: 'up{job="lockd", namespace="staging", instance="gone"}', values: "1 1 stale" }
    alert_rule_test:
      - { alertname: LockdAbsent, eval_time: 2m, exp_alerts: [] }
      - alertname: LockdAbsent
        eval_time: 3m
        exp_alerts: &production_is_absent
          - exp_labels: { severity: critical, job: lockd, namespace: prod }
            exp_annotations:
              summary: Prometheus has no target in the job lockd in the namespace prod
              description: >-
                Either no server exists, or Prometheus does not find them. Check the pods, and the
                name of the job.
      - { alertname: LockdAbsent, eval_time: 23h, exp_alerts: *production_is_absent }
      - { alertname: LockdAbsent, eval_time: 24h5m, exp_alerts: [] }

  - name: the only installation raises one alert for as long as it is absent
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", namespace="prod", instance="a"}', values: "1 1 stale" }
    promql_expr_test:
      - expr: 'count by (alertname, namespace) (ALERTS{alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{ labels: '{alertname="LockdAbsent", namespace="prod"}', value: 1 }]
      - expr: 'count by (alertname, namespace) (ALERTS{alertstate="firing"})'
        eval_time: 24h5m
        exp_samples: [{ labels: '{alertname="LockdAbsent"}', value: 1 }]

  - name: the members of another namespace neither hide a fault nor add one
    interval: 1m
    input_series:
      - { series: 'lockd_in_sync{namespace="prod", instance="a"}', values: "0x10" }
      - { series: 'lockd_in_sync{namespace="staging", instance="b"}', values: "1x10" }
      - { series: 'lockd_peer_in_sync{namespace="staging", instance="a", peer="3"}', values: "0x9" }
      - { series: 'lockd_peer_in_sync{namespace="prod", instance="c", peer="3"}', values: "1x10" }
      - series: 'lockd_peer_reachable{namespace="staging", instance="b", peer="3"}'
        values: "0x10"
    promql_expr_test:
      - expr: 'count by (namespace, link) (ALERTS{alertname="LockdNotWhole", alertstate="firing"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{namespace="prod"}', value: 1 }
          - { labels: '{namespace="staging"}', value: 1 }

  - name: the alerts that aggregate keep the namespace
    interval: 1m
    input_series:
      - { series: 'up{job="lockd", namespace="prod"}', values: "1x20" }
      - { series: 'lockd_role{job="lockd", namespace="prod", role="primary"}', values: "2x20" }
      - { series: 'lockd_requests_total{namespace="prod", result="overloaded"}', values: "0+1x20" }
      - { series: 'lockd_denied_total{namespace="prod"}', values: "0+120x20" }
      - { series: 'lockd_identity_usage{namespace="prod"}', values: "9x20" }
      - { series: 'lockd_identity_quota{namespace="prod"}', values: "10x20" }
      - { series: 'lockd_access_policy_info{namespace="prod", digest="1"}', values: "1x20" }
      - { series: 'lockd_access_policy_info{namespace="prod", digest="2"}', values: "1x20" }
      - { series: 'lockd_log_write_seconds_bucket{namespace="prod", le="1"}', values: "0+1x20" }
      - { series: 'lockd_log_write_seconds_bucket{namespace="prod", le="+Inf"}', values: "0+1x20" }
      - series: 'lockd_replication_ack_seconds_bucket{namespace="prod", le="1"}'
        values: "0+1x20"
      - series: 'lockd_replication_ack_seconds_bucket{namespace="prod", le="+Inf"}'
        values: "0+1x20"
      - series: 'lockd_clock_timestamp_seconds{namespace="prod", instance="a"}'
        values: "0+60x20"
      - series: 'lockd_clock_timestamp_seconds{namespace="prod", instance="b"}'
        values: "6+60x20"
      - { series: 'lockd_clock_timestamp_seconds{namespace="staging"}', values: "3+60x20" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", namespace="prod"})'
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="LockdTwoPrimaries"}', value: 1 }
          - { labels: '{alertname="LockdOverloaded"}', value: 1 }
          - { labels: '{alertname="LockdDenials"}', value: 1 }
          - { labels: '{alertname="LockdNearQuota"}', value: 1 }
          - { labels: '{alertname="LockdPoliciesDiffer"}', value: 1 }
          - { labels: '{alertname="LockdSlowDisk"}', value: 1 }
          - { labels: '{alertname="LockdSlowReplication"}', value: 1 }
          - { labels: '{alertname="LockdClockSkew"}', value: 2 }

  - name: a second cluster beside the first, and one in its place
    interval: 1m
    input_series:
      - { series: 'lockd_cluster_info{namespace="two", instance="a", id="1"}', values: "1x200" }
      - series: 'lockd_cluster_info{namespace="two", instance="b", id="2"}'
        values: "_x90 1x110"
      - series: 'lockd_cluster_info{namespace="lost", instance="a", id="3"}'
        values: "1x10 stale"
      - series: 'lockd_cluster_info{namespace="lost", instance="a", id="4"}'
        values: "_x90 1x110"
      - series: 'lockd_cluster_info{namespace="new", instance="a", id="5"}'
        values: "_x90 1x110"
      - series: 'lockd_cluster_info{namespace="new", instance="b", id="5"}'
        values: "_x95 1x105"
    promql_expr_test:
      - expr: 'count(ALERTS{alertname=~".*Cluster.*"}) or vector(0)'
        eval_time: 80m
        exp_samples: [{ labels: "{}", value: 0 }]
      - expr: 'count by (alertname, namespace) (ALERTS{alertname=~".*Cluster.*"})'
        eval_time: 140m
        exp_samples:
          - { labels: '{alertname="LockdTwoClusters", namespace="two"}', value: 1 }
          - { labels: '{alertname="LockdClusterChanged", namespace="two"}', value: 1 }
          - { labels: '{alertname="LockdClusterChanged", namespace="lost"}', value: 1 }
      - expr: 'count by (alertname, namespace) (ALERTS{alertname=~".*Cluster.*"})'
        eval_time: 160m
        exp_samples:
          - { labels: '{alertname="LockdTwoClusters", namespace="two"}', value: 1 }
