# Alert rules for Prometheus. docs/operations/monitor.md describes how to use them.
#
# critical: clients are not served, or the next failure may stop the cluster.
# warning:  a node is down, slow or short of resources, and needs attention.
groups:
  - name: trilith
    rules:
      - alert: TrilithNodeDown
        expr: up{job=~"trilith.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: "The last lines of the node's log say why it exited. After exit code 4, replace its disk."

      - alert: TrilithNotReady
        expr: trilith_ready == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: "/readyz?verbose of the node has the reason."

      - alert: TrilithWithoutLeader
        # An isolated node sees no leader, so the alert fires only if all nodes report the condition.
        expr: min by (job, shard) (trilith_shard_tablets_without_leader) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} tablets of shard {{ $labels.shard }} have no leader"
          description: "Requests for their keys fail until a majority of their replicas is up and connected. `trilith status` shows the nodes."

      - alert: TrilithNodeMustReturn
        # An isolated node misses all others, so the alert fires only if no node sees all quorums.
        expr: max by (job, member) (trilith_must_return) and on (job) max by (job) (trilith_can_lose) < 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "A group has no quorum, and its voter {{ $labels.member }} is missing"
          description: "Start or reconnect the node with its data directory, even if the node is being removed. Other missing voters may do instead; `trilith status` shows how many must return."

      - alert: TrilithCannotLoseNode
        # Clusters of one or two nodes are excluded, because they can never lose a node.
        expr: min by (job) (trilith_can_lose) < 1 and max by (job) (trilith_members) > 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Writes stop when one more node fails"
          description: "A voter is down, lags, has diverged, has a damaged table or has no free space. `trilith status` names it."

      - alert: TrilithReplacementBlocked
        # Only the leader of group 0 reports an obstacle. A pause counts too, so silence the alert during long maintenance.
        expr: max by (job) (trilith_replacement_blocked) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster cannot replace a failed node, or cannot restore the replicas of a shard"
          description: "`trilith status` names the obstacle. See `Obstacles` in docs/sharding.md."

      - alert: TrilithDependsOnZone
        # Only a cluster with zones has this metric. Silence the alert for a cluster in fewer than three zones.
        expr: max by (job) (trilith_survives_zone_loss) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Writes stop if one zone fails"
          description: "A group has at least half of its voters in one zone. Add nodes in other zones; with shards, then run `trilith reshard`."

      - alert: TrilithReplicaLags
        # The replica has not applied an entry that was committed two minutes ago. The rule measures the lag in time,
        # because a threshold in entries would depend on the load.
        expr: trilith_raft_applied_index < on (job, group) group_left max by (job, group) (trilith_raft_commit_index offset 2m)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is more than two minutes behind in group {{ $labels.group }}"
          description: "Its disk, its CPU or its network is too slow for the writes, or it receives a snapshot (trilith_snapshot_transfers)."

      - alert: TrilithReplicasDiffer
        expr: trilith_digest_differing_members > 0 or trilith_diverged > 0
        labels: {severity: critical}
        annotations:
          summary: "The state of {{ $labels.instance }} in group {{ $labels.group }} differs from that of other replicas"
          description: "A memory error, a disk error or a bug has changed the data of a node. See `Replicas that are not alike` in docs/operations/troubleshoot.md."

      - alert: TrilithOtherClusterCalls
        expr: trilith_called_by_other_cluster == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Another cluster keeps calling {{ $labels.instance }} as its member"
          description: "After a recovery, old machines have returned and may accept writes. `trilith status` names them. Stop them, and keep them off."

      - alert: TrilithStoreSetAside
        expr: trilith_set_aside > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has replaced a damaged store"
          description: "Check its disk, then delete the folder set-aside in its data directory. Until then it does not replace a store again. See `A damaged log` in docs/operations/troubleshoot.md."

      - alert: TrilithTableDamaged
        # A repair can be faster than the scrape interval, so the rule uses the counter. The second term covers damage
        # that the node finds at startup, when the counter begins above 0.
        expr: >
          increase(trilith_tables_damaged_total[1h]) > 0
          or (trilith_tables_damaged_total > 0 and trilith_uptime_seconds < 3600)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found a damaged table"
          description: "The node repairs the table from another replica. Check its disk and memory; the event table_damaged in its log has the reason."

      - alert: TrilithDiskDamaged
        expr: >
          increase(trilith_pages_rewritten_total[1h]) > 0
          or increase(trilith_logs_damaged_total[1h]) > 0
          or (trilith_logs_damaged_total > 0 and trilith_uptime_seconds < 3600)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged pages or log entries"
          description: "No data is lost, but the disk may be failing. The events pages_rewritten and log_entry_damaged in the node's log have the details."

      - alert: TrilithTableNotRepaired
        expr: trilith_damaged_tables > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged tables that are not repaired"
          description: "No intact replica is connected, free space is low, or the snapshot is still being sent. See `A damaged table` in docs/operations/troubleshoot.md."

      - alert: TrilithScrubTooOld
        # Three times the default of --scrub-interval. Adjust the limit if you change that option.
        expr: trilith_scrub_age_seconds > 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not completed a scrub for {{ $value | humanizeDuration }}"
          description: "Damage in data that no client reads stays hidden. Look for scrub_delayed in the node's log, and run `trilith scrub`."

      - alert: TrilithBackupOverdue
        # An age is infinite until the first backup. The second condition covers a cluster without any destination.
        expr: >-
          min by (job, destination) (trilith_backup_destination_age_seconds)
            > 2 * max by (job, destination) (trilith_backup_destination_interval_seconds)
          or on (job) min by (job) (trilith_backup_age_seconds) > 2 * max by (job) (trilith_backup_interval_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has no backup from the last two intervals{{ with $labels.destination }} in {{ . }}{{ end }}"
          description: "Backups fail, cannot be restored, or are not set up. See `Backups on a schedule` in docs/operations/backup.md. For a retired destination, run `trilith archive forget NAME`."

      - alert: TrilithArchiveOverdue
        # The age is infinite if an archiver has started, but has never succeeded.
        expr: min by (job, destination) (trilith_archive_age_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The log archive in {{ $labels.destination }} is more than five minutes behind"
          description: "Newer writes cannot be restored from the log archive. Read the log of trilith-archive. For a retired log archive, run `trilith archive forget NAME --log`."

      - alert: TrilithLeaderChangesOften
        expr: max by (job, group) (increase(trilith_raft_leader_changes_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} changes its leader frequently"
          description: "Links, disks or CPUs are too slow for heartbeats: compare trilith_loop_lag_seconds and trilith_log_commit_seconds of the nodes."

      - alert: TrilithRestartsOften
        expr: resets(trilith_uptime_seconds[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times within an hour"
          description: "The node's log has the reason for each exit. Do not let a node with a failing disk restart in a loop."

      - alert: TrilithDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(trilith_log_commit_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: 1 % of the log commits take longer than 50 ms"
          description: "Each write waits for a log commit on a majority of the nodes. Look for other load on the disk."

      - alert: TrilithDiskSaturated
        # The average keeps a short pause of the load from resetting the alert.
        expr: avg_over_time(trilith_disk_saturated[10m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is limited by its disk"
          description: "The load needs more IOPS or bandwidth than the volume or the container's limit provides. See `The disk is the limit` in docs/operations/troubleshoot.md."

      - alert: TrilithDiskStalls
        expr: increase(trilith_log_commits_slow_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a log commit has taken longer than half a second"
          description: "A leader with such a disk transfers its leadership. After a commit of 20 s the node exits."

      - alert: TrilithReadOnly
        expr: max without (group) (trilith_read_only) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the cluster is still read-only"
          description: "`trilith status` shows the reason, and `trilith read-only off` lets the cluster accept writes again."

      - alert: TrilithNoFreeSpace
        expr: trilith_has_free_space == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no free space for new data"
          description: "Enlarge the volume, or delete keys, or raise --map-size: see `Disk and memory` in docs/operations/capacity.md."

      - alert: TrilithDiskFillsUp
        # A node with less than 128 MiB of free space accepts no new data.
        expr: predict_linear(trilith_free_bytes[1h], 4 * 3600) < 128 * 1024 * 1024
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The file system of {{ $labels.instance }} will be full within four hours"
          description: "Enlarge the volume, or delete other files on it."

      - alert: TrilithMapNearlyFull
        expr: trilith_map_used_bytes / on (job, instance) group_left trilith_map_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the table of group {{ $labels.group }} has {{ $value | humanizePercentage }} of --map-size"
          description: "Restart the nodes one at a time with a larger --map-size, or delete keys."

      - alert: TrilithLogNearlyFull
        expr: trilith_log_used_bytes / trilith_log_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the log has {{ $value | humanizePercentage }} of its limit"
          description: "The log is kept for a follower that receives a snapshot, or for flushes that do not keep up."

      - alert: TrilithRequestsFail
        # Health checks are not counted as failures, because 503 is a normal response of /readyz.
        # Neither are the dashboard's polls and retries, for which no client waits.
        expr: >
          sum by (job, instance) (rate(trilith_http_requests_total{family!~"health|background",status=~"429|5.."}[5m]))
          > 0.01 * sum by (job, instance) (rate(trilith_http_requests_total[5m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} fails more than 1 % of the requests with 429 or 5xx"
          description: "`What the errors mean` in docs/operations/troubleshoot.md explains them. The label status of trilith_http_requests_total has the number."

      - alert: TrilithClientsRefused
        expr: increase(trilith_http_connections_refused_total[5m]) + increase(trilith_http_connections_aborted_total[5m]) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closes connections of clients"
          description: "The node has too few file descriptors (ulimit -n), or slow clients have used up --client-memory."

      - alert: TrilithLoopLags
        # Heartbeats are sent between turns of the event loop, and followers wait 300 ms for a heartbeat.
        expr: histogram_quantile(0.999, sum by (job, instance, le) (rate(trilith_loop_lag_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: 0.1 % of the turns of the event loop take longer than 100 ms"
          description: "The node has too little CPU: other processes of the machine, or a limit of its container, keep it waiting."

      - alert: TrilithTentativeWritesWait
        expr: trilith_tentative_writes > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} tentative writes that no other node has"
          description: "They are sent when the node has a quorum again. Do not empty its data directory."

      - alert: TrilithTentativeWritesDropped
        expr: increase(trilith_tentative_writes_dropped_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped tentative writes"
          description: "The events tentative_write_dropped in its log have the keys and the reasons."

      - alert: TrilithKeysLocked
        # The recovery of an abandoned transaction normally ends after about a second.
        expr: trilith_intent_age_seconds > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A transaction across tablets keeps keys locked in a replica on {{ $labels.instance }}"
          description: "The tablet that decides the transaction has no quorum, or this replica lags. See `Locked keys` in docs/sharding.md."

      - alert: TrilithIdempotencyLimit
        expr: increase(trilith_idempotency_refusals_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because the limit of idempotency records is reached"
          description: "Let busy clients use sessions (`Sessions` in docs/api.md), or raise --idempotency-records."

      - alert: TrilithAuthDisabled
        expr: trilith_auth_disabled > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} admits requests without a token"
          description: "Anyone who reaches a port can read and change all data. See `Closing an open cluster` in docs/security.md."

      - alert: TrilithReloadFails
        # The delay covers the renewal of a certificate, during which the two files briefly do not match.
        expr: trilith_reload_failed > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its secret file or a TLS file"
          description: "The node uses the earlier content, if it has any. The event reload_failed in its log has the file and the reason."

      - alert: TrilithCertificateExpires
        expr: trilith_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The chain in --tls-cert of {{ $labels.instance }} expires within 14 days, or has expired"
          description: "Renew it: see `Renewing a certificate` in docs/certificates.md."

      - alert: TrilithClientCaExpires
        expr: trilith_client_ca_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A CA in --tls-client-ca of {{ $labels.instance }} expires within 30 days, or has expired"
          description: "Add its successor to the file, renew the certificates of the clients, and then remove the old CA."

      - alert: TrilithClientCertificateExpires
        # The range keeps the alert firing between the requests of an hourly job.
        expr: max_over_time(trilith_client_certificate_expiring[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.instance }} uses a certificate that expires soon"
          description: "The event client_certificate_expires in the node's log names the client. Renew the certificate, and let the client connect again."

      - alert: TrilithTokenExpires
        expr: max by (job) (trilith_tokens_expiring) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tokens expire soon"
          description: "`trilith token list` shows them. See `Rotating a token` in docs/tokens.md."

      - alert: TrilithTokenExpired
        expr: max by (job) (trilith_tokens_expired) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tokens have expired"
          description: "`trilith token list` shows them. Rotate those that are still needed, and then run `trilith token remove --expired`."

      - alert: TrilithPeersRefused
        expr: increase(trilith_peer_connections_refused_total{reason="secret"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing peers that lack its secret"
          description: "A node has a different secret file, or an unknown host reaches the peer port. Compare security.secrets in /v1/status of the nodes."
