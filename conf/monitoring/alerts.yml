# Alerts for slotcore nodes. After a change, run `promtool test rules alerts-test.yml` in this folder.
groups:
  - name: slotcore-availability
    rules:
      # A node that does not answer has no metrics, so its role is the last one that it reported.
      - alert: SlotcorePrimaryDown
        expr: up == 0 and on (job, cluster, instance) last_over_time(slotcore_primary[1d]) == 1
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "Primary {{ $labels.instance }} does not answer"
          description: "Check that a replica has taken over, and start the node again."

      - alert: SlotcoreReplicaDown
        expr: up == 0 and on (job, cluster, instance) last_over_time(slotcore_primary[1d]) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.instance }} does not answer"
          description: "Start the node again."

      # The only rule that depends on the name of the job.
      - alert: SlotcoreNodeUnknown
        expr: up{job="slotcore"} == 0 unless on (job, cluster, instance) last_over_time(slotcore_primary[1d])
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not answered within the last day"
          description: "Check metrics-port and metrics-bind, or remove the target."

      # A pod without an address is no target, so `up` ends and never becomes 0.
      - alert: SlotcoreAllNodesGone
        expr: |
          count by (job, cluster) (last_over_time(up[1h]) and on (job, cluster, instance) last_over_time(slotcore_primary[1h]))
            unless count by (job, cluster) (up)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of {{ $labels.cluster }} is a target any more"
          description: "Check why its pods do not start. If it was removed on purpose, this ends after an hour."

      # The reasons that are left out have their own alerts.
      - alert: SlotcoreRequestsRefused
        expr: |
          max without (question, impact) (slotcore_verdict_reason_info{
            question=~"reads|writes", impact="outage", reason!~"cluster-down|blocked|busy-script|save-failed|aof-failed"
          }) and on (job, cluster, instance) slotcore_primary == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Primary {{ $labels.instance }} refuses or holds requests: {{ $labels.reason }}"
          description: "`/writes` on its metrics port explains the reason, and `slotcore top` gives advice."

      - alert: SlotcoreRequestsDelayed
        expr: max without (question, impact) (slotcore_verdict_reason_info{impact="delay"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} delays requests: {{ $labels.reason }}"
          description: "Check its replicas, or the target of its migration."

      - alert: SlotcoreGuardActs
        expr: |
          rate(slotcore_guard_delay_seconds_total{expected="none", guard!="client_pause"}[2m]) > 0.25
          or increase(slotcore_guard_actions_total{expected="none", effect!="delays", guard!="tls_handshake"}[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The guard {{ $labels.guard }} of {{ $labels.instance }} {{ $labels.effect }} the work of clients"
          description: "The node's log and the manual's page on guards have its cause and its remedy."

      - alert: SlotcoreClusterDown
        expr: count by (job, cluster) (slotcore_cluster_ok == 0 and slotcore_cluster_size > 0)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} nodes of {{ $labels.cluster }} report cluster_state:fail"
          description: "These nodes refuse requests. Run `slotcore cluster check`."

      # This also fires with `cluster-require-full-coverage no`. A new node that has joined no cluster does not count.
      - alert: SlotcoreSlotsNotServed
        expr: |
          max by (job, cluster) (
            sum without (state) (slotcore_cluster_slots{state=~"fail|unassigned"}) and slotcore_cluster_size > 0
          ) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} slots of {{ $labels.cluster }} have no working primary"
          description: "Start the failed nodes. `slotcore cluster fix` serves the slots without their keys."

      # A member that is cut off from the others does not count.
      - alert: SlotcoreGroupDown
        # Not while the members replicate another server, before their group forms.
        expr: >-
          max by (job, cluster) (slotcore_group_ok) == 0
          unless on (job, cluster) (slotcore_group_voters == 0 and slotcore_primary_link_up == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The group {{ $labels.cluster }} has no primary"
          description: "`group_reason` in INFO says why, and `slotcore top` gives advice."

      - alert: SlotcoreGroupVoterDown
        expr: max by (job, cluster) (slotcore_group_voters - slotcore_group_voters_up) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Members of the group {{ $labels.cluster }} do not reach each other"
          description: "It survives fewer failures. INFO group names the members that do not answer."

      - alert: SlotcoreGroupCannotFailOver
        expr: max by (job, cluster) (slotcore_group_candidates and slotcore_group_ok == 1) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No replica of the group {{ $labels.cluster }} could take over"
          description: "Start its replicas, or find out why they do not synchronise."

      - alert: SlotcoreCoreBlocked
        expr: slotcore_core_snapshot_age_seconds > 10 or slotcore_core_busy_script == 1
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "Core {{ $labels.core }} of {{ $labels.instance }} is blocked"
          description: "A command or a script does not end. Try SCRIPT KILL, and read SLOWLOG GET."

  - name: slotcore-replication
    rules:
      - alert: SlotcoreReplicaUnfit
        expr: |
          max without (question, impact) (slotcore_verdict_reason_info{impact="outage", reason!="cluster-down"})
            and on (job, cluster, instance) slotcore_primary == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.instance }} cannot serve reads or take over: {{ $labels.reason }}"
          description: "`slotcore top` explains the reason. A promotion by force can lose data."

      - alert: SlotcoreReplicationLag
        expr: slotcore_replica_lag_seconds > 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Replica {{ $labels.replica }} is {{ $value | humanizeDuration }} behind {{ $labels.instance }}"
          description: "A failover would lose these writes. Check the network and the replica's CPU."

      - alert: SlotcoreReplicationLinkDown
        expr: slotcore_primary_link_up == 0 and slotcore_primary_sync_in_progress == 0 unless slotcore_loading == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Replica {{ $labels.instance }} has no link to its primary"
          description: "The replica's log has the reason."

      # Synchronisations that fail and begin again never keep the alert above active for long.
      - alert: SlotcoreReplicationSyncSlow
        expr: slotcore_primary_link_up == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Replica {{ $labels.instance }} does not finish its synchronisation"
          description: "Read the logs of both nodes. client-output-buffer-limit may be too small."

      # A replica that has taken over has never had a replica of its own.
      - alert: SlotcoreNoReplicaLeft
        expr: |
          slotcore_connected_replicas == 0 and slotcore_primary == 1
            and (max_over_time(slotcore_connected_replicas[1h]) > 0 or min_over_time(slotcore_primary[1h]) == 0)
            unless on (job, cluster, instance) slotcore_verdict_reason_info{reason="no-slots"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Primary {{ $labels.instance }} has lost all of its replicas"
          description: "No node could take over from it."

      - alert: SlotcoreWritesDiscarded
        expr: increase(slotcore_replication_discarded_bytes_total[30m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has discarded writes that it took as a primary"
          description: "Its successor lacked them. Without replication-mode sync, clients may have been told that they succeeded."

      - alert: SlotcoreSyncNotOn
        expr: |
          slotcore_sync_on == 0 and slotcore_primary == 1
            unless on (job, cluster, instance) slotcore_verdict_reason_info{reason=~"no-slots|not-in-sync"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Primary {{ $labels.instance }} does not replicate synchronously"
          description: "A failover can lose acknowledged writes. `sync_reason` in INFO replication says why."

      # Without any replica, SlotcoreNoReplicaLeft fires.
      - alert: SlotcoreSyncSetAlone
        expr: slotcore_sync_set_size == 1 and slotcore_primary == 1 and slotcore_connected_replicas > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Primary {{ $labels.instance }} is the only member of its in-sync set"
          description: "If it fails, the shard stays down. Find out why its replicas do not catch up."

      - alert: SlotcoreSyncWaitsLong
        expr: histogram_quantile(0.99, rate(slotcore_sync_wait_duration_seconds_bucket[2m])) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replies of {{ $labels.instance }} wait {{ $value | humanizeDuration }} for its in-sync set"
          description: "Check the network, and the CPU and the disks of its replicas."

  - name: slotcore-resources
    rules:
      # With an allkeys policy, a full node is the normal state of a cache.
      - alert: SlotcoreMemoryNearLimit
        expr: |
          (slotcore_memory_used_bytes - slotcore_memory_not_counted_bytes) / (slotcore_memory_max_bytes > 0) > 0.9
            unless on (job, cluster, instance) slotcore_memory_policy_info{policy=~"allkeys-.*"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory"
          description: "At the limit, writes are refused. Raise maxmemory, or add a shard."

      - alert: SlotcoreSystemMemoryNearLimit
        expr: slotcore_memory_resident_bytes / (slotcore_memory_system_bytes > 0) > 0.9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the machine's memory"
          description: "The kernel may kill the node. Add a shard, or set maxmemory, which can evict keys."

      - alert: SlotcoreContainerMemoryNearLimit
        expr: slotcore_memory_resident_bytes / (slotcore_memory_container_bytes > 0) > 0.9
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its container's memory"
          description: "The kernel may kill the node. Raise the limit, or lower maxmemory, which can evict keys."

      - alert: SlotcoreCpuHigh
        expr: rate(slotcore_core_cpu_seconds_total[2m]) > 0.9
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Core {{ $labels.core }} of {{ $labels.instance }} is {{ $value | humanizePercentage }} busy"
          description: "Look for a hot key or slow commands, or add cores or a shard."

      # The ratio of a small node is always high.
      - alert: SlotcoreMemoryFragmented
        expr: |
          slotcore_memory_fragmentation_ratio > 1.5
            and slotcore_memory_resident_bytes - slotcore_memory_used_bytes > 256 * 2^20
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds {{ $value }} times the memory that it uses"
          description: "Try MEMORY PURGE. A restart after a failover frees the rest."

      # 80 % of 1 Gbit/s. Set this for your network.
      - alert: SlotcoreNetworkHigh
        expr: |
          rate(slotcore_network_sent_bytes_total[2m]) > 100e6 or rate(slotcore_network_received_bytes_total[2m]) > 100e6
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} transfers {{ $value | humanize }}B/s"
          description: "Look for large values, or add a shard."

      - alert: SlotcoreClientsNearLimit
        expr: |
          (slotcore_connected_clients + slotcore_connected_replicas + slotcore_cluster_links) / slotcore_max_clients > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of maxclients"
          description: "Look for leaked connections with CLIENT LIST, or raise maxclients."

  - name: slotcore-files
    rules:
      - alert: SlotcoreSaveFailed
        expr: slotcore_rdb_last_save_ok == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot save its snapshot"
          description: "The node may refuse writes. Check its disk and its log."

      - alert: SlotcoreAofWriteFailed
        expr: slotcore_aof_last_write_ok == 0
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its append-only file"
          description: "The node refuses writes. Check its disk and its log."

      - alert: SlotcoreAofFsyncSlow
        expr: max_over_time(slotcore_aof_unsynced_age_seconds[2m]) > 3
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The fsyncs of {{ $labels.instance }} are {{ $value | humanizeDuration }} behind"
          description: "A loss of power would take the writes of that time. Check the disk, or set aof-max-unsynced-ms."

      - alert: SlotcoreAofRewriteFailed
        expr: slotcore_aof_last_rewrite_ok == 0 and slotcore_aof_enabled == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot rewrite its append-only files"
          description: "The files grow until a rewrite succeeds. Check the disk and the log."

      - alert: SlotcoreDataSetAside
        expr: slotcore_set_aside_copy_bytes > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has set aside {{ $value | humanize1024 }}B of data: {{ $labels.reason }}"
          description: >-
            {{ $labels.folder }} may be their only copy. `slotcore cluster restore` reads it. Delete it when you no longer
            need it. See docs/guides/persistence.md#copies-that-are-set-aside in the manual.

      - alert: SlotcoreCertificateExpiring
        expr: slotcore_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days"
          description: "Replace it. This needs no restart."

      - alert: SlotcoreCertificateExpiringNow
        expr: slotcore_tls_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 2 days"
          description: "Replace it now. New connections fail when it has expired."
