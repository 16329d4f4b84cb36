# Cases for `promtool test rules`. Samples are one minute apart.
rule_files: [../../deploy/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: the first and a later failed experiment, but no completed one
    interval: 1m
    input_series:
      - series: roost_events_total{instance="c", event="experiment.failed"}
        values: _x5 1x24 2x30
      - series: roost_events_total{instance="c", event="experiment.completed"}
        values: 1+1x60
    alert_rule_test:
      - {eval_time: 4m, alertname: RoostExperimentFailed}
      - &failed
        eval_time: 6m
        alertname: RoostExperimentFailed
        exp_alerts:
          - exp_labels: {instance: c, event: experiment.failed, severity: warning}
            exp_annotations:
              summary: An experiment failed
              description: "`roost experiment list` shows which one, and why"
      - {eval_time: 25m, alertname: RoostExperimentFailed}
      - {<<: *failed, eval_time: 32m}
      - {eval_time: 50m, alertname: RoostExperimentFailed}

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
