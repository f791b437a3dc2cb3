# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="shoal",instance="w1:9323"}', values: 0+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalDaemonDown }
      - eval_time: 15m
        alertname: ShoalDaemonDown
        exp_alerts:
          - exp_labels: { job: "shoal", instance: "w1:9323", severity: "warning" }
            exp_annotations: { summary: "The daemon at w1:9323 does not answer" }
  - interval: 1m
    input_series:
      - { series: 'shoal_raft_has_quorum{instance="m1"}', values: 0+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalNoQuorum }
      - eval_time: 15m
        alertname: ShoalNoQuorum
        exp_alerts:
          - exp_labels: { severity: "critical" }
            exp_annotations: { summary: "The managers have no quorum" }
  - interval: 1m
    input_series:
      - { series: 'shoal_finding{code="ManagerMissing",severity="warning",host="m3"}', values: 1+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalManagerMissing }
      - eval_time: 15m
        alertname: ShoalManagerMissing
        exp_alerts:
          - exp_labels: { host: "m3", severity: "warning" }
            exp_annotations: { summary: "Manager m3 takes no part in Raft" }
  - interval: 1m
    input_series:
      - { series: 'shoal_raft_term{instance="m1"}', values: 1+1x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalElections }
      - eval_time: 15m
        alertname: ShoalElections
        exp_alerts:
          - exp_labels: { severity: "warning" }
            exp_annotations: { summary: "The managers keep electing leaders" }
  - interval: 1m
    input_series:
      - { series: 'shoal_finding{code="HostDown",severity="error",host="w1",instance="m1"}', values: 1+0x20 }
      - { series: 'shoal_finding{code="HostDown",severity="error",host="w1",instance="m2"}', values: 1+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalHostDown }
      - eval_time: 15m
        alertname: ShoalHostDown
        exp_alerts:
          - exp_labels: { host: "w1", severity: "critical" }
            exp_annotations: { summary: "Host w1 is down" }
  - interval: 1m
    input_series:
      - { series: 'shoal_agent_connected{instance="w1"}', values: 0+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalHostUnconnected }
      - eval_time: 15m
        alertname: ShoalHostUnconnected
        exp_alerts:
          - exp_labels: { instance: "w1", severity: "warning" }
            exp_annotations: { summary: "w1 reaches no manager" }
  - interval: 1m
    input_series:
      - { series: 'shoal_finding{code="PathBroken",severity="error",host="w2"}', values: 1+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalError }
      - eval_time: 15m
        alertname: ShoalError
        exp_alerts:
          - exp_labels: { code: "PathBroken", host: "w2", severity: "critical" }
            exp_annotations: { summary: "shoal doctor finds PathBroken" }
  - interval: 1m
    input_series:
      - { series: 'shoal_finding{code="AddressesLow",severity="warning",object="app"}', values: 1+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalWarning }
      - eval_time: 15m
        alertname: ShoalWarning
        exp_alerts:
          - exp_labels: { code: "AddressesLow", object: "app", severity: "warning" }
            exp_annotations: { summary: "shoal doctor finds AddressesLow" }
  - interval: 1m
    input_series:
      - { series: 'shoal_service_wanted_replicas{service="web",mode="replicated"}', values: 3+0x20 }
      - { series: 'shoal_service_running_replicas{service="web",mode="replicated"}', values: 2+0x20 }
      - { series: 'shoal_service_wanted_replicas{service="backup",mode="job"}', values: 1+0x20 }
      - { series: 'shoal_service_running_replicas{service="backup",mode="job"}', values: 0+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalReplicasMissing }
      - eval_time: 15m
        alertname: ShoalReplicasMissing
        exp_alerts:
          - exp_labels: { service: "web", severity: "warning" }
            exp_annotations: { summary: "Service web lacks tasks" }
  - interval: 1m
    input_series:
      - { series: 'shoal_container_memory_bytes{container="db.1"}', values: 95+0x20 }
      - { series: 'shoal_container_memory_limit_bytes{container="db.1"}', values: 100+0x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalMemoryNearLimit }
      - eval_time: 15m
        alertname: ShoalMemoryNearLimit
        exp_alerts:
          - exp_labels: { container: "db.1", severity: "warning" }
            exp_annotations: { summary: "db.1 is near its memory limit" }
  - interval: 1m
    input_series:
      - { series: 'shoal_repairs_total{instance="w1"}', values: 0+2x20 }
    alert_rule_test:
      - { eval_time: 0m, alertname: ShoalKeepsRepairing }
      - eval_time: 15m
        alertname: ShoalKeepsRepairing
        exp_alerts:
          - exp_labels: { instance: "w1", severity: "warning" }
            exp_annotations: { summary: "Another program keeps changing the network of w1" }
  - interval: 1m
    input_series:
      - { series: 'shoal_finding{code="SnapshotLate",severity="error",host="w1",object="db"}', values: 1+0x20 }
      - { series: 'shoal_finding{code="SnapshotFailing",severity="error"}', values: 1+0x20 }
    alert_rule_test:
      - { eval_time: 5m, alertname: ShoalSnapshotsAtRisk }
      - { eval_time: 15m, alertname: ShoalError }
      - eval_time: 15m
        alertname: ShoalSnapshotsAtRisk
        exp_alerts:
          - exp_labels: { object: "db", severity: "critical" }
            exp_annotations: { summary: "The snapshots of db fail or are late" }
          - exp_labels: { severity: "critical" }
            exp_annotations: { summary: "The snapshots of the cluster fail or are late" }
