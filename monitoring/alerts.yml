# Alert rules for lockd: load them by `rule_files` in prometheus.yml. docs/metrics.md explains the
# metrics. The rules expect the job to be called `lockd`, and tell installations apart by the
# labels `job` and `namespace`. So each aggregation and each match keeps `namespace`, which a single
# installation need not have.
groups:
  - name: lockd
    rules:
      - alert: LockdDown
        expr: up{job="lockd"} == 0 or lockd_answers == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: >-
            Start the server again. Until then, the next failure can stop the service, and cost a
            pair its locks.

      # Without a target there is no `up`, and so no other alert: all pods are gone or pending.
      # Only its past samples show that a namespace should have targets. They count for a day, so
      # that the alert ends for an installation that was removed on purpose.
      - alert: LockdAbsent
        expr: |
          (
            group by (job, namespace) (max_over_time(up{job="lockd"}[1d]))
            unless on (job, namespace) up{job="lockd"}
          )
          or on (job) absent(up{job="lockd"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: >-
            Prometheus has no target in the job lockd
            {{- with $labels.namespace }} in the namespace {{ . }}{{ end }}
          description: >-
            Either no server exists, or Prometheus does not find them. Check the pods, and the name
            of the job.

      # A leader or primary is not in sync while another server is missing: name that one instead.
      # A missing link counts only if both of its ends are in sync, so that a member that is dead
      # or cut off raises one alert.
      - alert: LockdNotWhole
        expr: |
          lockd_peer_in_sync == 0
          or (lockd_in_sync == 0 unless on (job, namespace, instance) lockd_peer_in_sync == 0)
          or label_replace(
            lockd_peer_reachable == 0
            and on (job, namespace, instance) lockd_in_sync == 1
            and on (job, namespace, peer) lockd_peer_in_sync == 1,
            "link", "missing", "", ""
          )
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ if $labels.link }}{{ $labels.instance }} cannot connect to {{ $labels.address }}
            {{- else }}{{ or $labels.address $labels.instance }} is down or not in sync{{ end }}
          description: >-
            The next failure can stop the service, and cost a pair its locks. `lockc status` says
            what is wrong.

      - alert: LockdTwoPrimaries
        expr: sum by (job, namespace) (lockd_role{role="primary"}) > 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: Two servers of a pair are primary
          description: >-
            A network partition separates them, and both may grant the same lock. When it heals, one
            drops what only it has done. Reconnect them. If you cannot, stop the one that clients
            have not used.

      - alert: LockdTwoClusters
        expr: count by (job, namespace) (group by (job, namespace, id) (lockd_cluster_info)) > 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The servers belong to different clusters
          description: >-
            Each cluster that serves may grant the same lock. `lockc status` names the cluster of
            each server. See "Two clusters" in the manual.

      # An id that is less than an hour old, while the last day has seen another one.
      - alert: LockdClusterChanged
        expr: |
          group by (job, namespace) (
            group by (job, namespace, id) (lockd_cluster_info)
            unless group by (job, namespace, id) (max_over_time(lockd_cluster_info[1d] offset 1h))
          )
          and count by (job, namespace) (
            group by (job, namespace, id) (max_over_time(lockd_cluster_info[1d]))
          ) > 1
        labels: { severity: critical }
        annotations:
          summary: The servers have lost their state, or were restored
          description: >-
            Unless you have restored them, all locks have ended, and jobs that were done or paused
            run again. Stop the clients, and keep the earlier backups.

      - alert: LockdIsolationAddressDown
        expr: lockd_isolation_address_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The isolation address {{ $labels.address }} does not answer {{ $labels.instance }}"
          description: >-
            While none answers, the loss of the other server's host stops the service.
            `lockc status` names the cause.

      - alert: LockdNobodyLeads
        expr: |
          count by (job, namespace) (lockd_answers or up{job="lockd"})
          unless on (job, namespace) count by (job, namespace) (
            lockd_role{role="leader"}
            or lockd_role{role="primary"}
            unless on (job, namespace, instance) lockd_unconfirmed == 1
          )
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: There is no primary or leader
          description: No request is served. The logs of the servers that run say which are missing.

      - alert: LockdFailsOver
        expr: changes(lockd_view[15m]) >= 4 or changes(lockd_term[15m]) >= 4
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen four changes of the primary or leader in 15 minutes"
          description: A server or the network between them keeps failing, or is too slow.

      - alert: LockdCertificateExpires
        expr: lockd_certificate_not_after_timestamp_seconds - time() < 21 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Renew it, and the certificates of the clients too, whose expiry raises no alert. The
            files are reloaded automatically.

      - alert: LockdCertificateExpiresSoon
        expr: lockd_certificate_not_after_timestamp_seconds - time() < 3 * 86400
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: After that, no client and no other server can connect to it.

      - alert: LockdNearLimit
        expr: lockd_usage / lockd_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has used 80 % of its {{ $labels.resource }}"
          description: Beyond the limit, requests are refused. See docs/limits.md.

      # Bursts of calls, and the quota of calls per second, fall between two scrapes of a gauge.
      - alert: LockdOverloaded
        expr: sum by (namespace, instance) (rate(lockd_requests_total{result="overloaded"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps refusing requests at a limit or a quota"
          description: The error that clients get names the limit.

      - alert: LockdNearQuota
        expr: |
          max by (job, namespace, identity, resource) (lockd_identity_usage / lockd_identity_quota)
          > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clients of {{ $labels.identity }} have used 80 % of their {{ $labels.resource }}"
          description: Beyond their quota, their requests are refused. The access policy sets it.

      - alert: LockdSlowReplication
        expr: |
          histogram_quantile(
            0.99,
            sum by (namespace, instance, le) (rate(lockd_replication_ack_seconds_bucket[5m]))
          ) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The backup of {{ $labels.instance }} acknowledges slowly"
          description: Every call waits for it. Look at the network and at the backup's processors.

      - alert: LockdSlowDisk
        expr: |
          histogram_quantile(
            0.99,
            sum by (namespace, instance, le) (rate(lockd_log_write_seconds_bucket[5m]))
          ) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} writes slowly to its disk"
          description: Calls wait for the disks of a majority.

      - alert: LockdDiskStalled
        expr: lockd_disk_stalled == 1
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} has stalled"
          description: The member neither leads nor votes. It resumes when the write returns.

      - alert: LockdDataAtRisk
        expr: lockd_data_at_risk == 1
        labels: { severity: critical }
        annotations:
          summary: "The data of {{ $labels.instance }} would not survive a restart"
          description: >-
            Its files are lost or damaged, and its memory may be the last copy. Stop no
            server yet. Start any members that are down, and then run `lockc backup FILE`.
            `lockc status` names the file.

      - alert: LockdSnapshotDamaged
        expr: increase(lockd_snapshot_read_errors_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} could not read its snapshot"
          description: It writes a new one from memory. Check its disk. Its log names the file.

      # Each clock is compared with the median of its installation, so the clock of Prometheus
      # cancels out. The median of two is half-way between them, so their difference counts twice.
      - alert: LockdClockSkew
        expr: |
          abs(
            lockd_clock_timestamp_seconds - timestamp(lockd_clock_timestamp_seconds)
            - on (job, namespace) group_left ()
            quantile by (job, namespace) (
              0.5, lockd_clock_timestamp_seconds - timestamp(lockd_clock_timestamp_seconds)
            )
          )
          * on (job, namespace) group_left ()
          (1 + (count by (job, namespace) (lockd_clock_timestamp_seconds) == bool 2))
          > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: >-
            The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} from the others
          description: >-
            Synchronize the clocks. The leader's clock dates the successes of jobs, and raises
            tokens.

      - alert: LockdTimingTooTight
        expr: |
          max without (peer) (lockd_peer_round_trip_seconds) / lockd_election_timeout_seconds > 0.5
          or lockd_sync_latency_seconds / lockd_election_timeout_seconds > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Round trips or syncs of {{ $labels.instance }} take over half the election timeout"
          description: Elections may happen without a fault. Raise --election-timeout on all members.

      - alert: LockdClientsLost
        expr: increase(lockd_sessions_lost_total[5m]) > 10
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} clients of {{ $labels.instance }} went silent in 5 minutes"
          description: Their locks were released. They have crashed, or are cut off.

      - alert: LockdPoliciesDiffer
        expr: |
          count by (job, namespace) (count by (job, namespace, digest) (lockd_access_policy_info))
          > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The servers have different access policies
          description: What a client may do depends on the server that it reaches. Give them one file.

      - alert: LockdDenials
        expr: sum by (namespace, instance) (rate(lockd_denied_total[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} denies more than one request a second"
          description: A client lacks a permission. The audit log names it.

      - alert: LockdReloadRefused
        expr: increase(lockd_reloads_total{result="refused"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses a new certificate, access policy or configuration"
          description: >-
            It continues with the old one, but its next start will fail. Correct the file before any
            restart. Its log and `lockd check` say what is wrong.

      - alert: LockdAuditLinesLost
        expr: increase(lockd_log_lines_lost_total{log="audit"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses lines of its audit log"
          description: The file is unwritable, or its disk is full or slow. The log names the cause.

      - alert: LockdHistoryLinesLost
        expr: increase(lockd_log_lines_lost_total{log="history"}[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses lines of its history log"
          description: The file is unwritable, or its disk is full or slow. The log names the cause.
