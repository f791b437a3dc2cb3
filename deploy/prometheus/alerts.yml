# Alerts for Prometheus. They expect the job `shoal`, and one cluster. `shoal explain CODE` has the remedy of each finding.
groups:
  - name: shoal
    rules:
      - alert: ShoalDaemonDown
        expr: up{job="shoal"} == 0
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "The daemon at {{ $labels.instance }} does not answer" }
      - alert: ShoalNoQuorum
        expr: max(shoal_raft_has_quorum) == 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "The managers have no quorum" }
      - alert: ShoalManagerMissing
        expr: max by (host) (shoal_finding{code="ManagerMissing"})
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "Manager {{ $labels.host }} takes no part in Raft" }
      - alert: ShoalElections
        expr: max(delta(shoal_raft_term[15m])) > 5
        labels: { severity: warning }
        annotations: { summary: "The managers keep electing leaders" }
      - alert: ShoalHostDown
        expr: max by (host) (shoal_finding{code="HostDown"})
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "Host {{ $labels.host }} is down" }
      - alert: ShoalHostUnconnected
        expr: shoal_agent_connected == 0
        for: 2m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} reaches no manager" }
      - alert: ShoalSnapshotsAtRisk
        expr: max by (object) (shoal_finding{code=~"SnapshotFailing|SnapshotLate"})
        for: 10m
        labels: { severity: critical }
        annotations: { summary: 'The snapshots of {{ or $labels.object "the cluster" }} fail or are late' }
      - alert: ShoalError
        expr: max by (code, host, object) (shoal_finding{severity="error", code!~"HostDown|DaemonStopped|ControlPortBlocked|NoQuorum|Snapshot.*"})
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "shoal doctor finds {{ $labels.code }}" }
      - alert: ShoalWarning
        expr: max by (code, host, object) (shoal_finding{severity="warning", code!="ManagerMissing"})
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "shoal doctor finds {{ $labels.code }}" }
      - alert: ShoalReplicasMissing
        expr: max by (service) (shoal_service_wanted_replicas{mode!="job"} - shoal_service_running_replicas) > 0
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "Service {{ $labels.service }} lacks tasks" }
      - alert: ShoalMemoryNearLimit
        expr: shoal_container_memory_bytes / shoal_container_memory_limit_bytes > 0.9
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.container }} is near its memory limit" }
      - alert: ShoalKeepsRepairing
        expr: changes(shoal_repairs_total[15m]) > 5
        labels: { severity: warning }
        annotations: { summary: "Another program keeps changing the network of {{ $labels.instance }}" }
