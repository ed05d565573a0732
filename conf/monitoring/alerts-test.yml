# Unit tests of alerts.yml: `promtool test rules alerts-test.yml`. Each test lists all alerts that fire.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a node that stops answering alerts by its last role
    interval: 1m
    input_series:
      - {series: 'up{job="slotcore", instance="primary"}', values: 1 1 0x20}
      - {series: 'up{job="slotcore", instance="replica"}', values: 1 1 0x20}
      - {series: 'up{job="slotcore", instance="demoted"}', values: 1 1 0x20}
      - {series: 'up{job="slotcore", instance="healthy"}', values: 1x40}
      - {series: 'up{job="slotcore", instance="never"}', values: 0x40}
      - {series: 'up{instance="foreign", job="other"}', values: 0x40}
      - {series: 'slotcore_primary{job="slotcore", instance="primary"}', values: 1 1 stale}
      - {series: 'slotcore_primary{job="slotcore", instance="replica"}', values: 0 0 stale}
      - {series: 'slotcore_primary{job="slotcore", instance="demoted"}', values: 1 0 stale}
      - {series: 'slotcore_primary{job="slotcore", instance="healthy"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="SlotcorePrimaryDown", instance="primary"}', value: 1}
          - {labels: '{alertname="SlotcoreReplicaDown", instance="replica"}', value: 1}
          - {labels: '{alertname="SlotcoreReplicaDown", instance="demoted"}', value: 1}
          - {labels: '{alertname="SlotcoreNodeUnknown", instance="never"}', value: 1}
    alert_rule_test:
      - alertname: SlotcorePrimaryDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: slotcore, instance: primary}
            exp_annotations:
              summary: "Primary primary does not answer"
              description: "Check that a replica has taken over, and start the node again."

  - name: a cluster that is down alerts once, and a node without a cluster does not
    interval: 1m
    input_series:
      - {series: 'slotcore_cluster_ok{job="slotcore", instance="a", cluster="main"}', values: 1x4 0x5}
      - {series: 'slotcore_cluster_ok{job="slotcore", instance="b", cluster="main"}', values: 1x4 0x5}
      - {series: 'slotcore_cluster_ok{job="slotcore", instance="new", cluster="main"}', values: 0x40}
      - {series: 'slotcore_cluster_size{job="slotcore", instance="a", cluster="main"}', values: 3x40}
      - {series: 'slotcore_cluster_size{job="slotcore", instance="b", cluster="main"}', values: 3x40}
      - {series: 'slotcore_cluster_size{job="slotcore", instance="new", cluster="main"}', values: 0x40}
      - {series: 'slotcore_cluster_slots{job="slotcore", instance="a", cluster="main", state="fail"}', values: 0x4 5461x5}
      - {series: 'slotcore_cluster_slots{job="slotcore", instance="b", cluster="main", state="fail"}', values: 0x4 5461x5}
      - {series: 'slotcore_cluster_slots{job="slotcore", instance="a", cluster="main", state="unassigned"}', values: 0x4 10x5}
      - {series: 'slotcore_cluster_slots{job="slotcore", instance="new", cluster="main", state="unassigned"}', values: 16384x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="SlotcoreClusterDown"}', value: 1}
          - {labels: '{alertname="SlotcoreSlotsNotServed"}', value: 1}
    alert_rule_test:
      - alertname: SlotcoreSlotsNotServed
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: slotcore, cluster: main}
            exp_annotations:
              summary: "5471 slots of main have no working primary"
              description: "Start the failed nodes. `slotcore cluster fix` serves the slots without their keys."

  - name: a core is blocked
    interval: 1m
    input_series:
      - {series: 'slotcore_core_snapshot_age_seconds{job="slotcore", instance="blocked", core="0"}', values: 1+60x5}
      - {series: 'slotcore_core_snapshot_age_seconds{job="slotcore", instance="healthy", core="0"}', values: 1x40}
      - {series: 'slotcore_core_snapshot_age_seconds{job="slotcore", instance="script", core="0"}', values: 1x40}
      - {series: 'slotcore_core_busy_script{job="slotcore", instance="blocked", core="0"}', values: 0x40}
      - {series: 'slotcore_core_busy_script{job="slotcore", instance="healthy", core="0"}', values: 0x40}
      - {series: 'slotcore_core_busy_script{job="slotcore", instance="script", core="0"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="SlotcoreCoreBlocked", instance="blocked"}', value: 1}
          - {labels: '{alertname="SlotcoreCoreBlocked", instance="script"}', value: 1}

  - name: a replica lags
    interval: 1m
    input_series:
      - {series: 'slotcore_replica_lag_seconds{job="slotcore", instance="slow", replica="b:6379"}', values: 75x40}
      - {series: 'slotcore_replica_lag_seconds{job="slotcore", instance="healthy", replica="b:6379"}', values: 1x40}
      - {series: 'slotcore_replica_lag_seconds{job="slotcore", instance="brief", replica="b:6379"}', values: 0 0 0 20 0 0}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="SlotcoreReplicationLag", instance="slow"}', value: 1}
    alert_rule_test:
      - alertname: SlotcoreReplicationLag
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: slotcore, instance: slow, replica: "b:6379"}
            exp_annotations:
              summary: "Replica b:6379 is 1m 15s behind slow"
              description: "A failover would lose these writes. Check the network and the replica's CPU."

  - name: a replica has no link
    interval: 1m
    input_series:
      - {series: 'slotcore_primary_link_up{job="slotcore", instance="down"}', values: 0x40}
      - {series: 'slotcore_primary_link_up{job="slotcore", instance="syncing"}', values: 0x40}
      - {series: 'slotcore_primary_link_up{job="slotcore", instance="healthy"}', values: 1x40}
      - {series: 'slotcore_primary_sync_in_progress{job="slotcore", instance="down"}', values: 0x40}
      - {series: 'slotcore_primary_sync_in_progress{job="slotcore", instance="syncing"}', values: 1x40}
      - {series: 'slotcore_primary_sync_in_progress{job="slotcore", instance="healthy"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="SlotcoreReplicationLinkDown", instance="down"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="SlotcoreReplicationLinkDown", instance="down"}', value: 1}
          - {labels: '{alertname="SlotcoreReplicationSyncSlow", instance="down"}', value: 1}
          - {labels: '{alertname="SlotcoreReplicationSyncSlow", instance="syncing"}', value: 1}

  - name: a primary loses its last replica
    interval: 1m
    input_series:
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="lost"}', values: 1 0x9}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="one-left"}', values: 2 1x9}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="alone"}', values: 0x40}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="demoted"}', values: 1 0x9}
      - {series: 'slotcore_primary{job="slotcore", instance="lost"}', values: 1x40}
      - {series: 'slotcore_primary{job="slotcore", instance="one-left"}', values: 1x40}
      - {series: 'slotcore_primary{job="slotcore", instance="alone"}', values: 1x40}
      - {series: 'slotcore_primary{job="slotcore", instance="demoted"}', values: 1 0x9}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="promoted"}', values: 0x40}
      - {series: 'slotcore_primary{job="slotcore", instance="promoted"}', values: 0 1x9}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="removed"}', values: 0x40}
      - {series: 'slotcore_primary{job="slotcore", instance="removed"}', values: 0 1x9}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="removed", reason="no-slots"}', values: _ 1x9}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="SlotcoreNoReplicaLeft", instance="lost"}', value: 1}
          - {labels: '{alertname="SlotcoreNoReplicaLeft", instance="promoted"}', value: 1}

  - name: a shard with replication-mode sync has no set, a set of one, or a slow one
    interval: 1m
    input_series:
      - {series: 'slotcore_primary{job="slotcore", instance="pending"}', values: 1x9}
      - {series: 'slotcore_primary{job="slotcore", instance="empty"}', values: 1x9}
      - {series: 'slotcore_primary{job="slotcore", instance="alone"}', values: 1x9}
      - {series: 'slotcore_sync_on{job="slotcore", instance="pending"}', values: 0x9}
      - {series: 'slotcore_sync_on{job="slotcore", instance="empty"}', values: 0x9}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="empty", reason="no-slots"}', values: 1x9}
      - {series: 'slotcore_sync_set_size{job="slotcore", instance="alone"}', values: 1x9}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="alone"}', values: 1x9}
      - {series: 'slotcore_sync_wait_duration_seconds_bucket{job="slotcore", instance="slow", le="0.1"}', values: 0x9}
      - {series: 'slotcore_sync_wait_duration_seconds_bucket{job="slotcore", instance="slow", le="1"}', values: 0+60x9}
      - {series: 'slotcore_sync_wait_duration_seconds_bucket{job="slotcore", instance="slow", le="+Inf"}', values: 0+60x9}
      - {series: 'slotcore_sync_wait_duration_seconds_bucket{job="slotcore", instance="fast", le="0.1"}', values: 0+60x9}
      - {series: 'slotcore_sync_wait_duration_seconds_bucket{job="slotcore", instance="fast", le="+Inf"}', values: 0+60x9}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="SlotcoreSyncNotOn", instance="pending"}', value: 1}
          - {labels: '{alertname="SlotcoreSyncSetAlone", instance="alone"}', value: 1}
          - {labels: '{alertname="SlotcoreSyncWaitsLong", instance="slow"}', value: 1}

  - name: a former primary discards writes
    interval: 1m
    input_series:
      - {series: 'slotcore_replication_discarded_bytes_total{job="slotcore", instance="now"}', values: 0x3 900x5}
      - {series: 'slotcore_replication_discarded_bytes_total{job="slotcore", instance="long-ago"}', values: 900x9}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="SlotcoreWritesDiscarded", instance="now"}', value: 1}

  - name: a replica that loads its files needs no link
    interval: 1m
    input_series:
      - {series: 'slotcore_primary_link_up{job="slotcore", instance="loading"}', values: 0x9}
      - {series: 'slotcore_primary_sync_in_progress{job="slotcore", instance="loading"}', values: 0x9}
      - {series: 'slotcore_loading{job="slotcore", instance="loading"}', values: 1x9}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []

  - name: memory is near maxmemory
    interval: 1m
    input_series:
      - {series: 'slotcore_memory_used_bytes{job="slotcore", instance="full"}', values: 950x40}
      - {series: 'slotcore_memory_used_bytes{job="slotcore", instance="cache"}', values: 1000x40}
      - {series: 'slotcore_memory_used_bytes{job="slotcore", instance="unlimited"}', values: 950x40}
      - {series: 'slotcore_memory_used_bytes{job="slotcore", instance="buffers"}', values: 950x40}
      - {series: 'slotcore_memory_not_counted_bytes{job="slotcore", instance="full"}', values: 0x40}
      - {series: 'slotcore_memory_not_counted_bytes{job="slotcore", instance="cache"}', values: 0x40}
      - {series: 'slotcore_memory_not_counted_bytes{job="slotcore", instance="unlimited"}', values: 0x40}
      - {series: 'slotcore_memory_not_counted_bytes{job="slotcore", instance="buffers"}', values: 100x40}
      - {series: 'slotcore_memory_max_bytes{job="slotcore", instance="full"}', values: 1000x40}
      - {series: 'slotcore_memory_max_bytes{job="slotcore", instance="cache"}', values: 1000x40}
      - {series: 'slotcore_memory_max_bytes{job="slotcore", instance="unlimited"}', values: 0x40}
      - {series: 'slotcore_memory_max_bytes{job="slotcore", instance="buffers"}', values: 1000x40}
      - {series: 'slotcore_memory_policy_info{job="slotcore", instance="full", policy="noeviction"}', values: 1x40}
      - {series: 'slotcore_memory_policy_info{job="slotcore", instance="cache", policy="allkeys-lru"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SlotcoreMemoryNearLimit", instance="full"}', value: 1}
    alert_rule_test:
      - alertname: SlotcoreMemoryNearLimit
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, job: slotcore, instance: full}
            exp_annotations:
              summary: "full uses 95% of maxmemory"
              description: "At the limit, writes are refused. Raise maxmemory, or add a shard."

  - name: the process holds much memory
    interval: 1m
    input_series:
      - {series: 'slotcore_memory_resident_bytes{job="slotcore", instance="large"}', values: 9500000000x40}
      - {series: 'slotcore_memory_resident_bytes{job="slotcore", instance="fragmented"}', values: 2000000000x40}
      - {series: 'slotcore_memory_resident_bytes{job="slotcore", instance="small"}', values: 20000000x40}
      - {series: 'slotcore_memory_used_bytes{job="slotcore", instance="large"}', values: 9000000000x40}
      - {series: 'slotcore_memory_used_bytes{job="slotcore", instance="fragmented"}', values: 1000000000x40}
      - {series: 'slotcore_memory_used_bytes{job="slotcore", instance="small"}', values: 1000000x40}
      - {series: 'slotcore_memory_fragmentation_ratio{job="slotcore", instance="large"}', values: 1.06x40}
      - {series: 'slotcore_memory_fragmentation_ratio{job="slotcore", instance="fragmented"}', values: 2x40}
      - {series: 'slotcore_memory_fragmentation_ratio{job="slotcore", instance="small"}', values: 20x40}
      - {series: 'slotcore_memory_system_bytes{job="slotcore", instance="large"}', values: 10000000000x40}
      - {series: 'slotcore_memory_system_bytes{job="slotcore", instance="fragmented"}', values: 10000000000x40}
      - {series: 'slotcore_memory_system_bytes{job="slotcore", instance="small"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="SlotcoreSystemMemoryNearLimit", instance="large"}', value: 1}
          - {labels: '{alertname="SlotcoreMemoryFragmented", instance="fragmented"}', value: 1}

  - name: a core or the network is saturated
    interval: 1m
    input_series:
      - {series: 'slotcore_core_cpu_seconds_total{job="slotcore", instance="hot", core="1"}', values: 0+57x20}
      - {series: 'slotcore_core_cpu_seconds_total{job="slotcore", instance="healthy", core="1"}', values: 0+30x20}
      - {series: 'slotcore_network_sent_bytes_total{job="slotcore", instance="sender"}', values: 0+7000000000x20}
      - {series: 'slotcore_network_sent_bytes_total{job="slotcore", instance="healthy"}', values: 0+1000000x20}
      - {series: 'slotcore_network_received_bytes_total{job="slotcore", instance="receiver"}', values: 0+7000000000x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="SlotcoreCpuHigh", instance="hot"}', value: 1}
          - {labels: '{alertname="SlotcoreNetworkHigh", instance="sender"}', value: 1}
          - {labels: '{alertname="SlotcoreNetworkHigh", instance="receiver"}', value: 1}

  - name: clients are near maxclients
    interval: 1m
    input_series:
      - {series: 'slotcore_connected_clients{job="slotcore", instance="crowded"}', values: 75x40}
      - {series: 'slotcore_connected_clients{job="slotcore", instance="healthy"}', values: 50x40}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="crowded"}', values: 1x40}
      - {series: 'slotcore_connected_replicas{job="slotcore", instance="healthy"}', values: 1x40}
      - {series: 'slotcore_cluster_links{job="slotcore", instance="crowded"}', values: 10x40}
      - {series: 'slotcore_cluster_links{job="slotcore", instance="healthy"}', values: 10x40}
      - {series: 'slotcore_max_clients{job="slotcore", instance="crowded"}', values: 100x40}
      - {series: 'slotcore_max_clients{job="slotcore", instance="healthy"}', values: 100x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SlotcoreClientsNearLimit", instance="crowded"}', value: 1}

  - name: files cannot be written
    interval: 1m
    input_series:
      - {series: 'slotcore_rdb_last_save_ok{job="slotcore", instance="failing"}', values: 0x40}
      - {series: 'slotcore_rdb_last_save_ok{job="slotcore", instance="healthy"}', values: 1x40}
      - {series: 'slotcore_aof_last_write_ok{job="slotcore", instance="failing"}', values: 0x40}
      - {series: 'slotcore_aof_last_write_ok{job="slotcore", instance="healthy"}', values: 1x40}
      - {series: 'slotcore_aof_unsynced_age_seconds{job="slotcore", instance="failing"}', values: 5x40}
      - {series: 'slotcore_aof_unsynced_age_seconds{job="slotcore", instance="healthy"}', values: 1x4 9 1x30}
      - {series: 'slotcore_aof_last_rewrite_ok{job="slotcore", instance="failing"}', values: 0x40}
      - {series: 'slotcore_aof_last_rewrite_ok{job="slotcore", instance="healthy"}', values: 1x40}
      - {series: 'slotcore_aof_last_rewrite_ok{job="slotcore", instance="off"}', values: 0x40}
      - {series: 'slotcore_aof_enabled{job="slotcore", instance="failing"}', values: 1x40}
      - {series: 'slotcore_aof_enabled{job="slotcore", instance="healthy"}', values: 1x40}
      - {series: 'slotcore_aof_enabled{job="slotcore", instance="off"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SlotcoreSaveFailed", instance="failing"}', value: 1}
          - {labels: '{alertname="SlotcoreAofWriteFailed", instance="failing"}', value: 1}
          - {labels: '{alertname="SlotcoreAofFsyncSlow", instance="failing"}', value: 1}
          - {labels: '{alertname="SlotcoreAofRewriteFailed", instance="failing"}', value: 1}

  - name: data are set aside
    interval: 1m
    input_series:
      - {series: 'slotcore_set_aside_copy_bytes{job="slotcore", instance="kept", folder="/data/a", reason="full-sync"}', values: 900x40}
      - {series: 'slotcore_set_aside_copy_bytes{job="slotcore", instance="deleted", folder="/data/a", reason="full-sync"}', values: 900x3 stale}
    promql_expr_test:
      - expr: count by (alertname, instance, folder) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SlotcoreDataSetAside", instance="kept", folder="/data/a"}', value: 1}

  - name: certificates expire
    interval: 1m
    input_series:
      - {series: 'slotcore_tls_certificate_expiry_timestamp_seconds{job="slotcore", instance="in-a-day", certificate="server"}', values: 86400x40}
      - {series: 'slotcore_tls_certificate_expiry_timestamp_seconds{job="slotcore", instance="in-a-week", certificate="server"}', values: 604800x40}
      - {series: 'slotcore_tls_certificate_expiry_timestamp_seconds{job="slotcore", instance="in-a-year", certificate="server"}', values: 31536000x40}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="SlotcoreCertificateExpiring", instance="in-a-day"}', value: 1}
          - {labels: '{alertname="SlotcoreCertificateExpiringNow", instance="in-a-day"}', value: 1}
          - {labels: '{alertname="SlotcoreCertificateExpiring", instance="in-a-week"}', value: 1}

  - name: the verdict alerts by role and impact, and each reason only once
    interval: 1m
    input_series:
      - {series: 'slotcore_primary{job="slotcore", instance="paused"}', values: 1x40}
      - {series: 'slotcore_primary{job="slotcore", instance="slowed"}', values: 1x40}
      - {series: 'slotcore_primary{job="slotcore", instance="spare"}', values: 1x40}
      - {series: 'slotcore_primary{job="slotcore", instance="halted"}', values: 0x40}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="paused", question="reads", impact="outage", reason="paused"}', values: 1x40}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="paused", question="writes", impact="outage", reason="paused"}', values: 1x40}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="slowed", question="writes", impact="delay", reason="slow-replica"}', values: 1x40}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="spare", question="writes", impact="intended", reason="no-slots"}', values: 1x40}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="halted", question="writes", impact="intended", reason="replica"}', values: 1x40}
      - {series: 'slotcore_verdict_reason_info{job="slotcore", instance="halted", question="promotion", impact="outage", reason="halted"}', values: 1x40}
      - {series: 'up{job="slotcore", instance="paused"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, instance, reason) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SlotcoreRequestsRefused", instance="paused", reason="paused"}', value: 1}
          - {labels: '{alertname="SlotcoreRequestsDelayed", instance="slowed", reason="slow-replica"}', value: 1}
          - {labels: '{alertname="SlotcoreReplicaUnfit", instance="halted", reason="halted"}', value: 1}

  - name: a guard that no load calls for alerts if it refuses anything, or delays for long
    interval: 1m
    input_series:
      - {series: 'slotcore_guard_actions_total{instance="a", expected="none", effect="refuses", guard="work_refusal"}', values: 0 0 1x40}
      - {series: 'slotcore_guard_actions_total{instance="a", expected="none", effect="closes", guard="work_close"}', values: 7x40}
      - {series: 'slotcore_guard_actions_total{instance="a", expected="none", effect="delays", guard="large_upload"}', values: 0+100x40}
      - {series: 'slotcore_guard_delay_seconds_total{instance="a", expected="none", effect="delays", guard="large_upload"}', values: 0+1x40}
      - {series: 'slotcore_guard_delay_seconds_total{instance="a", expected="none", effect="delays", guard="work_memory"}', values: 0+60x40}
      - {series: 'slotcore_guard_delay_seconds_total{instance="a", expected="none", effect="delays", guard="client_pause"}', values: 0+60x40}
      - {series: 'slotcore_guard_delay_seconds_total{instance="a", expected="import", effect="delays", guard="search"}', values: 0+60x40}
      - {series: 'slotcore_guard_actions_total{instance="a", expected="migration", effect="refuses", guard="moving_key"}', values: 0 0 1x40}
      - {series: 'slotcore_guard_actions_total{instance="a", expected="none", effect="closes", guard="tls_handshake"}', values: 0 0 1x40}
    promql_expr_test:
      - expr: count by (alertname, guard) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="SlotcoreGuardActs", guard="work_refusal"}', value: 1}
          - {labels: '{alertname="SlotcoreGuardActs", guard="work_memory"}', value: 1}

  - name: releases whose pods have the same names are kept apart
    interval: 1m
    input_series:
      - {series: 'up{job="slotcore", cluster="gone", instance="pod-0"}', values: 1 1 stale}
      - {series: 'slotcore_primary{job="slotcore", cluster="gone", instance="pod-0"}', values: 1 1 stale}
      - {series: 'up{job="slotcore", cluster="cache", instance="pod-0"}', values: 1x40}
      - {series: 'slotcore_primary{job="slotcore", cluster="cache", instance="pod-0"}', values: 1x40}
      - {series: 'slotcore_memory_policy_info{job="slotcore", cluster="cache", instance="pod-0", policy="allkeys-lru"}', values: 1x40}
      - {series: 'slotcore_memory_resident_bytes{job="slotcore", cluster="cache", instance="pod-0"}', values: 98x40}
      - {series: 'slotcore_memory_container_bytes{job="slotcore", cluster="cache", instance="pod-0"}', values: 100x40}
      - {series: 'slotcore_memory_used_bytes{job="slotcore", cluster="store", instance="pod-0"}', values: 99x40}
      - {series: 'slotcore_memory_not_counted_bytes{job="slotcore", cluster="store", instance="pod-0"}', values: 0x40}
      - {series: 'slotcore_memory_max_bytes{job="slotcore", cluster="store", instance="pod-0"}', values: 100x40}
      - {series: 'slotcore_memory_resident_bytes{job="slotcore", cluster="store", instance="pod-0"}', values: 120x40}
      - {series: 'slotcore_memory_container_bytes{job="slotcore", cluster="store", instance="pod-0"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SlotcoreAllNodesGone", cluster="gone"}', value: 1}
          - {labels: '{alertname="SlotcoreContainerMemoryNearLimit", cluster="cache"}', value: 1}
          - {labels: '{alertname="SlotcoreMemoryNearLimit", cluster="store"}', value: 1}

  - name: a group alerts as a whole
    interval: 1m
    input_series:
      - {series: 'slotcore_group_ok{cluster="down", instance="a"}', values: 0x40}
      - {series: 'slotcore_group_candidates{cluster="down", instance="a"}', values: 0x40}
      - {series: 'slotcore_group_ok{cluster="copying", instance="a"}', values: 0x40}
      - {series: 'slotcore_group_voters{cluster="copying", instance="a"}', values: 0x40}
      - {series: 'slotcore_primary_link_up{cluster="copying", instance="a"}', values: 1x40}
      - {series: 'slotcore_group_ok{cluster="split", instance="a"}', values: 0x40}
      - {series: 'slotcore_group_ok{cluster="split", instance="b"}', values: 1x40}
      - {series: 'slotcore_group_voters{cluster="split", instance="b"}', values: 3x40}
      - {series: 'slotcore_group_voters_up{cluster="split", instance="b"}', values: 2x40}
      - {series: 'slotcore_group_candidates{cluster="split", instance="b"}', values: 1x40}
      - {series: 'slotcore_group_ok{cluster="alone", instance="a"}', values: 1x40}
      - {series: 'slotcore_group_candidates{cluster="alone", instance="a"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="SlotcoreGroupDown", cluster="down"}', value: 1}
          - {labels: '{alertname="SlotcoreGroupVoterDown", cluster="split"}', value: 1}
          - {labels: '{alertname="SlotcoreGroupCannotFailOver", cluster="alone"}', value: 1}
