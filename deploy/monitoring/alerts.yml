# Prometheus alert rules. See docs/guides/operations/monitoring.md.
# A counter appears only with its first event, which increase() misses; the `or` clauses cover that case.
groups:
  - name: roost
    rules:
      - alert: RoostServiceDown
        expr: 'up{job="roost"} == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: "Run `roost doctor`, and check the service's log on its machine"
      - alert: RoostBrokerAway
        expr: 'roost_broker_connected == 0 unless roost_leader == 0'  # a standby does not connect
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is disconnected from the broker"
          description: "Run `roost doctor`; the service's log has the cause"
      - alert: RoostBoardAway
        expr: 'roost_proplet_away_seconds > 600'
        labels: {severity: warning}
        annotations:
          summary: "Device {{ $labels.proplet }} has been offline for {{ $value | humanizeDuration }}"
          description: "`roost device list` shows the cause, if known; `roost device remove` removes a retired device"
      - alert: RoostFallsBehind
        expr: 'roost_events_waiting > 1000'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives events faster than it can store them"
          description: "Check roost_commit_seconds to distinguish a slow disk from a message flood"
      - alert: RoostSlowDisk
        expr: 'histogram_quantile(0.99, sum by (le, job, instance) (rate(roost_commit_seconds_bucket[5m]))) > 0.5'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "p99 commit latency of {{ $labels.instance }} exceeds 0.5 s"
          description: "Move the state folder to a faster disk, or free up space"
      - alert: RoostEffectsWait
        expr: 'min_over_time(roost_outbox_entries[5m]) > 0 and deriv(roost_outbox_entries[5m]) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a growing outbox"
          description: "Run `roost doctor`; the broker or another service is offline"
      - alert: RoostMessagesFailed
        expr: 'increase(roost_messages_total{outcome="failed"}[10m]) > 0 or (roost_messages_total{outcome="failed"} unless roost_messages_total{outcome="failed"} offset 10m) > 0'
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} dead-lettered a message"
          description: "This is a bug; report it with the `event.set_aside` log lines"
      - alert: RoostMessagesRefused
        expr: 'rate(roost_messages_total{outcome="refused"}[10m]) > 1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects more than one message per second"
          description: "The log shows the sender and the reason"
      - alert: RoostMessagesDropped
        expr: 'increase(roost_messages_total{outcome="dropped"}[10m]) > 0 or (roost_messages_total{outcome="dropped"} unless roost_messages_total{outcome="dropped"} offset 10m) > 0'
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping QoS 0 messages"
          description: "Find the sender of the flood; Roost uses QoS 1 only"
      - alert: RoostEffectFailed
        expr: 'increase(roost_events_total{event=~"event.set_aside|effect.failed"}[10m]) > 0 or (roost_events_total{event=~"event.set_aside|effect.failed"} unless roost_events_total{event=~"event.set_aside|effect.failed"} offset 10m) > 0'
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} abandoned an event or effect: {{ $labels.event }}"
          description: "Report this with the log lines"
      - alert: RoostRoundFailed
        expr: 'increase(roost_events_total{event="round.failed", reason!="cancelled"}[10m]) > 0 or (roost_events_total{event="round.failed", reason!="cancelled"} unless roost_events_total{event="round.failed", reason!="cancelled"} offset 10m) > 0'
        labels: {severity: warning}
        annotations:
          summary: "A round failed: {{ $labels.reason }}"
          description: "`roost round show` shows which participants failed, and why"
      - alert: RoostExperimentFailed
        expr: 'roost_problems{code="experiment_failed"} > 0'
        labels: {severity: warning}
        annotations:
          summary: "An experiment failed"
          description: "`roost status` shows which one, and why"
      - alert: RoostCandidateRejected
        expr: 'increase(roost_events_total{event="promotion.rejected"}[10m]) > 0 or (roost_events_total{event="promotion.rejected"} unless roost_events_total{event="promotion.rejected"} offset 10m) > 0'
        labels: {severity: warning}
        annotations:
          summary: "A new model version was not promoted"
          description: "`roost experiment watch ID` shows why"
      # Ignoring the instance preserves the history across a failover.
      - alert: RoostAccuracyFalling
        expr: 'max without (instance, pod) (max_over_time(roost_model_accuracy[1h])) - max without (instance, pod) (roost_model_accuracy) > 0.05'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The accuracy of {{ $labels.model }} is {{ $value | humanizePercentage }} below its best of the last hour"
          description: "Check the learning curve; `roost model rollback` restores an earlier version"
      # Every process starts as a standby, so it must have been one for three scrapes.
      - alert: RoostFailover
        expr: 'roost_leader == 1 and count_over_time(roost_leader[10m]) - sum_over_time(roost_leader[10m]) >= 3'
        labels: {severity: warning}
        annotations:
          summary: "The standby {{ $labels.instance }} has taken over"
          description: "Find out why the previous leader stopped, and restore a standby"
      - alert: RoostNoLeader
        expr: 'max without (instance, pod) (roost_leader) == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No process of {{ $labels.service }} is the leader"
          description: "Check PostgreSQL; `/healthz` shows what the standbys are waiting for"
      # RoostBoardAway, RoostExperimentFailed and RoostServiceDown report the excluded problems.
      - alert: RoostProblem
        expr: 'roost_problems{code!~"device_offline|experiment_failed"} > 0 unless (roost_problems{code="server_down"} and on () up{job="roost"} == 0)'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Roost has an open problem: {{ $labels.code }}"
          description: "`roost status` shows its subject and the fix"
      - alert: RoostForwardDropped
        expr: 'increase(roost_events_total{event="forward.dropped"}[10m]) > 0 or (roost_events_total{event="forward.dropped"} unless roost_events_total{event="forward.dropped"} offset 10m) > 0'
        labels: {severity: warning}
        annotations:
          summary: "The manager could not forward a message"
          description: "`roost workload list` shows the most recent failure"
      - alert: RoostModelDamaged
        expr: 'increase(roost_events_total{event="model.damaged"}[10m]) > 0 or (roost_events_total{event="model.damaged"} unless roost_events_total{event="model.damaged"} offset 10m) > 0'
        labels: {severity: critical}
        annotations:
          summary: "A model file is missing or corrupt"
          description: "Restore the folder from a backup"
      - alert: RoostBrokerLagging
        expr: 'increase(roost_events_total{event="broker.lagging"}[10m]) > 0 or (roost_events_total{event="broker.lagging"} unless roost_events_total{event="broker.lagging"} offset 10m) > 0'
        labels: {severity: warning}
        annotations:
          summary: "Models cannot be published to the broker"
          description: "Check the broker"
      - alert: RoostProtocolRefused
        expr: 'increase(roost_events_total{event="proplet.refused"}[10m]) > 0 or (roost_events_total{event="proplet.refused"} unless roost_events_total{event="proplet.refused"} offset 10m) > 0'
        labels: {severity: warning}
        annotations:
          summary: "A device runs an incompatible Roost version"
          description: "`roost device list` shows its `protocol`; upgrade the older side"
      - alert: RoostWorkloadRefused
        expr: 'increase(roost_events_total{event=~"workloads.refused|workloads.not_applied"}[10m]) > 0 or (roost_events_total{event=~"workloads.refused|workloads.not_applied"} unless roost_events_total{event=~"workloads.refused|workloads.not_applied"} offset 10m) > 0'
        labels: {severity: warning}
        annotations:
          summary: "A workload binding was not applied"
          description: "Run `roost workload check`"
