# Alert rules for Signalbox. Name this file in rule_files, and call the scrape job "signalbox".
groups:
  - name: signalbox
    rules:
      - alert: SignalboxUnreachable
        expr: up{job="signalbox"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus."

      - alert: SignalboxNotReady
        expr: signalbox_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready. /ready says why."

      - alert: SignalboxStoreFailed
        expr: signalbox_store_poisoned == 1
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its store. Check the disk."

      - alert: SignalboxRelayMissing
        expr: sum by (instance) (signalbox_relay_connections_missing) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot pass messages to a live node. Its log says why."

      - alert: SignalboxMemberDown
        expr: signalbox_cluster_members{state="down"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} misses a node. Start that node, or forget it."

      - alert: SignalboxDeletionsPileUp
        expr: signalbox_store_deletions_limit_ratio > 0.25
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot forget deletions, and will refuse new objects. Its log says why."

      - alert: SignalboxClocksDiffer
        expr: signalbox_cluster_clock_spread_seconds > 20
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees clocks {{ $value | humanizeDuration }} apart."

      - alert: SignalboxNodesDisagree
        expr: rate(signalbox_exchange_repairs_total[10m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps repairing stored objects. Check the network."

      - alert: SignalboxCoreBusy
        expr: rate(signalbox_busy_microseconds_total[5m]) / 1e6 > 0.85
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has little time left on shard {{ $labels.shard }}."

      - alert: SignalboxSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(signalbox_message_seconds_bucket[5m]))) > 0.025
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds one message in a hundred for over 25 ms."

      - alert: SignalboxDropsEvents
        expr: sum by (instance, reason) (rate(signalbox_events_dropped_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps dropping events: {{ $labels.reason }}."

      - alert: SignalboxRefusesConnections
        expr: sum by (instance) (rate(signalbox_connections_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing connections. The console says why."

      - alert: SignalboxLoginsFail
        expr: sum by (instance) (rate(signalbox_logins_total{result!="welcome"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses many logins. The console says whose."

      - alert: SignalboxConsensusHasNoLeader
        expr: signalbox_consensus_enabled == 1 and signalbox_consensus_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader, so locks and consistent writes fail."

      - alert: SignalboxConsensusLacksVoter
        expr: signalbox_consensus_voters_missing > 0 or signalbox_consensus_voters == 2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The core of {{ $labels.instance }} lacks a voter. One more failure may stop it."

      - alert: SignalboxConsensusElectsOften
        expr: changes(signalbox_consensus_term[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees many elections. Look for slow disks and lost packets."

      - alert: SignalboxConsensusMemberLags
        expr: signalbox_consensus_member_lag > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.node }} stays behind the leader."

      - alert: SignalboxConsensusDiskFails
        expr: signalbox_consensus_disk_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write the consensus log."

      - alert: SignalboxConsensusLogWasDamaged
        expr: signalbox_consensus_log_damaged == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} set a damaged consensus log aside. Check its disk."

      - alert: SignalboxMqttQueuesAreFull
        expr: >-
          increase(signalbox_mqtt_queue_dropped_total{reason="full"}[10m]) > 0
          or increase(signalbox_mqtt_quota_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops or refuses messages. See signalbox session list --stored."

      - alert: SignalboxMqttSessionStalls
        expr: signalbox_mqtt_sessions_stalled > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} leads sessions whose clients are connected but whose queues stand still.

      - alert: SignalboxMqttCopiesAreMissing
        expr: signalbox_mqtt_copies_missing > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} leads sessions whose partitions lack a working replica."

      - alert: SignalboxMqttSessionsWereLost
        expr: increase(signalbox_mqtt_sessions_lost_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not get sessions of release 0.1.0 back, and began new ones."

      - alert: SignalboxMqttDiskFails
        expr: signalbox_mqtt_disk_failing == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot write its replicas. Partitions that need it for a majority stop.

      - alert: SignalboxMqttFileWasDamaged
        expr: signalbox_mqtt_file_damaged == 1 or signalbox_mqtt_records_damaged_total > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} lost messages to damage, or set a file of 0.1.0 aside. Check its disk.

      - alert: SignalboxPartitionsAreUnavailable
        expr: signalbox_partitions{health="unavailable"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} sees {{ $value }} partitions without a leader or a majority. See signalbox
            partition list.

      - alert: SignalboxPartitionsAreDegraded
        expr: signalbox_partitions{health="degraded"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} sees {{ $value }} partitions that lack a replica. One more failure may stop
            them.

      - alert: SignalboxPartitionReplicaLags
        expr: signalbox_partition_lag_entries > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} has a replica that stays behind its leader. Check its disk and network.

      - alert: SignalboxPartitionDiskIsNearlyFull
        expr: signalbox_partition_disk_low == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has a nearly full disk, so it gives up leading partitions or refuses
            messages.

      - alert: SignalboxPartitionLogWasDamaged
        expr: signalbox_partition_damaged_total > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found damaged records since its start. Check its disk."

      - alert: SignalboxPartitionRepairsGoOn
        expr: increase(signalbox_partition_repaired_total[15m]) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps repairing records from other replicas. Replace its disk."

      - alert: SignalboxPartitionBalancerIsPaused
        expr: signalbox_partition_balancer_paused == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees the balancer paused. Run signalbox partition resume."

      - alert: SignalboxPartitionMigrationDoesNotEnd
        expr: signalbox_partition_migrating == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} still has sessions of 0.1.0. Check that all nodes are upgraded and up.
