# Cases for `promtool test rules`. Samples are one minute apart.
rule_files: [../../deploy/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a failed experiment alerts at once and only once, until its problem ends
    interval: 1m
    input_series:
      - series: roost_problems{instance="c", code="experiment_failed"}
        values: 0x4 1x20 0x30
    alert_rule_test:
      - {eval_time: 4m, alertname: RoostExperimentFailed}
      - &failed
        eval_time: 6m
        alertname: RoostExperimentFailed
        exp_alerts:
          - exp_labels: {instance: c, code: experiment_failed, severity: warning}
            exp_annotations:
              summary: An experiment failed
              description: "`roost status` shows which one, and why"
      - {<<: *failed, eval_time: 24m}
      - {eval_time: 24m, alertname: RoostProblem}
      - {eval_time: 30m, alertname: RoostExperimentFailed}

  - name: a cancelled round is no failure
    interval: 1m
    input_series:
      - series: roost_events_total{instance="c", event="round.failed", reason="cancelled"}
        values: _x4 1x10
    alert_rule_test:
      - {eval_time: 6m, alertname: RoostRoundFailed}

  - name: a silent service is a problem only if Prometheus does not miss it too
    interval: 1m
    input_series:
      - series: roost_problems{instance="m", code="server_down"}
        values: 1x40
      - series: up{instance="c", job="roost"}
        values: 0x15 1x25
    alert_rule_test:
      - {eval_time: 14m, alertname: RoostProblem}
      - eval_time: 30m
        alertname: RoostProblem
        exp_alerts:
          - exp_labels: {instance: m, code: server_down, severity: warning}
            exp_annotations:
              summary: "Roost has an open problem: server_down"
              description: "`roost status` shows its subject and the fix"

  - name: accuracy that falls across a failover, but no noise or short dip
    interval: 1m
    input_series:
      - series: roost_model_accuracy{instance="a", model="falling"}
        values: 0.9x9 stale
      - series: roost_model_accuracy{instance="b", model="falling"}
        values: _x10 0.8x80
      - series: roost_model_accuracy{instance="a", model="noisy"}
        values: 0.5 0.9x9 0.87x80
      - series: roost_model_accuracy{instance="a", model="dipping"}
        values: 0.9x13 0.5 0.5 0.5 0.9x80
    alert_rule_test:
      - {eval_time: 9m, alertname: RoostAccuracyFalling}
      - eval_time: 16m
        alertname: RoostAccuracyFalling
        exp_alerts:
          - exp_labels: {model: falling, severity: warning}
            exp_annotations:
              summary: The accuracy of falling is 10% below its best of the last hour
              description: Check the learning curve; `roost model rollback` restores an earlier version
      - {eval_time: 75m, alertname: RoostAccuracyFalling}

  - name: a rejected candidate
    interval: 1m
    input_series:
      - series: roost_events_total{event="promotion.rejected"}
        values: _x20 1x30
    alert_rule_test:
      - eval_time: 22m
        alertname: RoostCandidateRejected
        exp_alerts:
          - exp_labels: {event: promotion.rejected, severity: warning}
            exp_annotations:
              summary: A new model version was not promoted
              description: "`roost experiment watch ID` shows why"
      - {eval_time: 45m, alertname: RoostCandidateRejected}

  - name: a standby that takes over, but no ordinary start
    interval: 1m
    input_series:
      - series: roost_leader{instance="standby", service="manager"}
        values: 0x19 1x20
      - series: roost_leader{instance="old", service="manager"}
        values: 1x19 stale
      - series: roost_leader{instance="starting", service="coordinator"}
        values: _x19 0 1x20
      - series: roost_broker_connected{instance="standby", service="manager"}
        values: 0x19 1x20
    alert_rule_test:
      - {eval_time: 19m, alertname: RoostFailover}
      - {eval_time: 19m, alertname: RoostBrokerAway}
      - {eval_time: 19m, alertname: RoostNoLeader}
      - eval_time: 21m
        alertname: RoostFailover
        exp_alerts:
          - exp_labels: {instance: standby, service: manager, severity: warning}
            exp_annotations:
              summary: The standby standby has taken over
              description: Find out why the previous leader stopped, and restore a standby
      - {eval_time: 35m, alertname: RoostFailover}

  - name: a service with only standbys, and a leader without a broker
    interval: 1m
    input_series:
      - series: roost_leader{instance="a", service="manager"}
        values: 0x5
      - series: roost_leader{instance="b", service="manager"}
        values: 0x5
      - series: roost_leader{instance="c", service="coordinator"}
        values: 1x5
      - series: roost_broker_connected{instance="c", service="coordinator"}
        values: 0x5
    alert_rule_test:
      - eval_time: 3m
        alertname: RoostNoLeader
        exp_alerts:
          - exp_labels: {service: manager, severity: critical}
            exp_annotations:
              summary: No process of manager is the leader
              description: Check PostgreSQL; `/healthz` shows what the standbys are waiting for
      - eval_time: 3m
        alertname: RoostBrokerAway
        exp_alerts:
          - exp_labels: {instance: c, service: coordinator, severity: critical}
            exp_annotations:
              summary: c is disconnected from the broker
              description: Run `roost doctor`; the service's log has the cause
