# Each test has a series that fires the alert and a healthy one that must not.
rule_files: [alerts.yaml]
evaluation_interval: 15s

tests:
  - name: a handler gives up its first message, another one none for long
    interval: 1m
    input_series:
      - { series: 'convoke_dead_letters_total{job="orders",node="node1",handler="Mailer::tell"}', values: "_x20 1x20" }
      - { series: 'convoke_dead_letters_total{job="orders",node="node1",handler="Orders::place"}', values: "3x40" }
    alert_rule_test:
      - { alertname: MessagesGivenUp, eval_time: 19m }
      - alertname: MessagesGivenUp
        eval_time: 21m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, handler: "Mailer::tell" }
            exp_annotations:
              summary: "Mailer::tell has new dead letters"
              action: "convoke dead list --handler Mailer::tell"
              runbook: docs/operations/alerts.md#messagesgivenup
      - { alertname: MessagesGivenUp, eval_time: 35m }

  - name: a known handler gives up another message
    interval: 1m
    input_series:
      - { series: 'convoke_dead_letters_total{job="orders",node="node1",handler="Mailer::tell"}', values: "1x20 2x20" }
    alert_rule_test:
      - { alertname: MessagesGivenUp, eval_time: 19m }
      - alertname: MessagesGivenUp
        eval_time: 23m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, handler: "Mailer::tell" }
            exp_annotations:
              summary: "Mailer::tell has new dead letters"
              action: "convoke dead list --handler Mailer::tell"
              runbook: docs/operations/alerts.md#messagesgivenup

  - name: a running node finds a gap, a new node starts with one, and a third has only an old one
    interval: 1m
    input_series:
      - { series: 'convoke_event_gaps_total{job="orders",node="node1",subscription="group mail",kind="expired"}', values: "0x70 1x80" }
      - { series: 'convoke_event_gaps_total{job="orders",node="node2",subscription="node handlers",kind="rewound"}', values: "_x70 1x80" }
      - { series: 'convoke_event_gaps_total{job="orders",node="node3",subscription="views",kind="expired"}', values: "2x150" }
    alert_rule_test:
      - { alertname: EventGap, eval_time: 69m }
      - alertname: EventGap
        eval_time: 73m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, subscription: group mail, kind: expired }
            exp_annotations:
              summary: "orders found a gap in the event stream (expired) for group mail"
              action: "Read the error in the node's log for the affected events."
              runbook: docs/operations/alerts.md#eventgap
          - exp_labels: { severity: critical, job: orders, subscription: node handlers, kind: rewound }
            exp_annotations:
              summary: "orders found a gap in the event stream (rewound) for node handlers"
              action: "Read the error in the node's log for the affected events."
              runbook: docs/operations/alerts.md#eventgap
      - { alertname: EventGap, eval_time: 140m }

  - name: one projection stays stopped, and another recovers after a minute
    interval: 1m
    input_series:
      - { series: 'convoke_projection_stopped{job="ledger",node="node1",projection="balances.v1"}', values: "0 1x10" }
      - { series: 'convoke_projection_stopped{job="ledger",node="node1",projection="entries.v1"}', values: "0 0 0 0 1 0x6" }
    alert_rule_test:
      - { alertname: ProjectionStopped, eval_time: 1m }
      - alertname: ProjectionStopped
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, job: ledger, projection: balances.v1 }
            exp_annotations:
              summary: "The projection balances.v1 of ledger has stopped"
              action: "convoke projection list"
              runbook: docs/operations/alerts.md#projectionstopped

  - name: a handler fails in a fifth of its runs, another one in a twentieth, a third refuses
    interval: 1m
    input_series:
      - { series: 'convoke_handled_seconds_count{job="orders",handler="Mailer::tell",outcome="ok"}', values: "0+80x20" }
      - { series: 'convoke_handled_seconds_count{job="orders",handler="Mailer::tell",outcome="failed"}', values: "0+20x20" }
      - { series: 'convoke_handled_seconds_count{job="orders",handler="Orders::place",outcome="ok"}', values: "0+95x20" }
      - { series: 'convoke_handled_seconds_count{job="orders",handler="Orders::place",outcome="failed"}', values: "0+5x20" }
      - { series: 'convoke_handled_seconds_count{job="orders",handler="Orders::ship",outcome="rejected"}', values: "0+50x20" }
    alert_rule_test:
      - { alertname: HandlerFails, eval_time: 5m }
      - alertname: HandlerFails
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, handler: "Mailer::tell" }
            exp_annotations:
              summary: "Mailer::tell fails in 20% of its attempts"
              action: "Read the errors in the log lines that have handler=Mailer::tell."
              runbook: docs/operations/alerts.md#handlerfails

  - name: a handler is always late, another one was once, when its node came back
    interval: 1m
    input_series:
      - { series: 'convoke_delivered_seconds_sum{job="orders",handler="Mailer::tell"}', values: "0+450x30" }
      - { series: 'convoke_delivered_seconds_count{job="orders",handler="Mailer::tell"}', values: "0+10x30" }
      - { series: 'convoke_delivered_seconds_sum{job="orders",handler="Feed::placed"}', values: "0x9 9000x20" }
      - { series: 'convoke_delivered_seconds_count{job="orders",handler="Feed::placed"}', values: "0x9 10x20" }
    alert_rule_test:
      - { alertname: MessagesLate, eval_time: 5m }
      - alertname: MessagesLate
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, handler: "Mailer::tell" }
            exp_annotations:
              summary: "Mailer::tell finishes messages 45s after they are due"
              action: "Add nodes, unless a system that the handler calls is slow."
              runbook: docs/operations/alerts.md#messageslate

  - name: messages pile up for one consumer, another one catches up, a third has few
    interval: 1m
    input_series:
      - { series: 'convoke_waiting{job="orders",node="node1",consumer="mail"}', values: "0+50x30" }
      - { series: 'convoke_waiting{job="orders",node="node2",consumer="mail"}', values: "0+50x30" }
      - { series: 'convoke_waiting{job="orders",node="node1",consumer="feed"}', values: "9000-100x30" }
      - { series: 'convoke_waiting{job="orders",node="node1",consumer="jobs"}', values: "12x30" }
    alert_rule_test:
      - { alertname: MessagesPileUp, eval_time: 15m }
      - alertname: MessagesPileUp
        eval_time: 25m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, consumer: mail }
            exp_annotations:
              summary: "1250 messages are waiting for mail, and the backlog is not shrinking"
              action: "Check whether the handler is failing or saturated (convoke_running, convoke_queued), then add nodes."
              runbook: docs/operations/alerts.md#messagespileup

  - name: one service's outbox stands still and holds what the broker refuses, another one's drains
    interval: 1m
    input_series:
      - { series: 'convoke_outbox_oldest_seconds{job="orders",node="node1"}', values: "0+60x10" }
      - { series: 'convoke_outbox_oldest_seconds{job="shop",node="shop1"}', values: "2x10" }
      - { series: 'convoke_outbox_rejected{job="orders",node="node1"}', values: "0x4 3x10" }
      - { series: 'convoke_outbox_rejected{job="shop",node="shop1"}', values: "0x10" }
    alert_rule_test:
      - { alertname: OutboxStuck, eval_time: 2m }
      - alertname: OutboxStuck
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: "The oldest message in the outbox of orders has waited for 5m 0s"
              action: "convoke doctor"
              runbook: docs/operations/alerts.md#outboxstuck
      - { alertname: OutboxRejected, eval_time: 3m }
      - alertname: OutboxRejected
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders }
            exp_annotations:
              summary: "Quarantined messages in the outbox of orders: 3"
              action: "convoke outbox list --service orders"
              runbook: docs/operations/alerts.md#outboxrejected

  - name: a node ends, another one goes on, and a target that never was a node does not answer
    interval: 1m
    input_series:
      - { series: 'up{job="orders",instance="node1:5000"}', values: "1x5 0x10" }
      - { series: 'up{job="orders",instance="node2:5000"}', values: "1x15" }
      - { series: 'up{job="printer",instance="printer:80"}', values: "0x15" }
      - { series: 'convoke_up{job="orders",instance="node1:5000",node="node1",dependency="nats"}', values: "1x5 stale" }
      - { series: 'convoke_up{job="orders",instance="node2:5000",node="node2",dependency="nats"}', values: "1x15" }
    alert_rule_test:
      - { alertname: NodeDown, eval_time: 5m }
      - alertname: NodeDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, instance: "node1:5000" }
            exp_annotations:
              summary: "node1:5000 of orders is unreachable"
              action: "Read its last log lines, then restart it with the same node ID."
              runbook: docs/operations/alerts.md#nodedown

  - name: two of three nodes lose Redis, and all have NATS
    interval: 1m
    input_series:
      - { series: 'convoke_up{job="orders",node="node1",dependency="redis"}', values: "1x4 0x10" }
      - { series: 'convoke_up{job="orders",node="node2",dependency="redis"}', values: "1x4 0x10" }
      - { series: 'convoke_up{job="orders",node="node3",dependency="redis"}', values: "1x14" }
      - { series: 'convoke_up{job="orders",node="node1",dependency="nats"}', values: "1x14" }
    alert_rule_test:
      - { alertname: DependencyDown, eval_time: 4m }
      - alertname: DependencyDown
        eval_time: 8m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, dependency: redis }
            exp_annotations:
              summary: "orders cannot use redis on 2 of its nodes"
              action: "convoke doctor"
              runbook: docs/operations/alerts.md#dependencydown

  - name: one cluster loses its leader, another one keeps changing it, a third changes it once
    interval: 1m
    input_series:
      - { series: 'convoke_cluster_leads{job="orders",node="node1"}', values: "1x4 0x10" }
      - { series: 'convoke_cluster_leads{job="orders",node="node2"}', values: "0x14" }
      - { series: 'convoke_cluster_leads{job="shop",node="shop1"}', values: "1x14" }
      - { series: 'convoke_cluster_leader_changes_total{job="shop",node="shop1"}', values: "1+3x14" }
      - { series: 'convoke_cluster_leader_changes_total{job="orders",node="node1"}', values: "1x4 2x10" }
    alert_rule_test:
      - { alertname: NoLeader, eval_time: 4m }
      - alertname: NoLeader
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders }
            exp_annotations:
              summary: "The cluster of orders has no leader"
              action: "Restart the members that are down, with their state directories."
              runbook: docs/operations/alerts.md#noleader
      - { alertname: LeaderChanges, eval_time: 1m }
      - alertname: LeaderChanges
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: shop }
            exp_annotations:
              summary: "The leader of shop changes more than once a minute"
              action: "Choose a slower preset, or give the members faster disks: see convoke_cluster_sync_p99_seconds."
              runbook: docs/operations/alerts.md#leaderchanges

  - name: one node refuses work, another one none
    interval: 1m
    input_series:
      - { series: 'convoke_refused_total{job="orders",node="node1",message="orders.place.v1",reason="overloaded"}', values: "0+10x15" }
      - { series: 'convoke_refused_total{job="orders",node="node2",message="orders.place.v1",reason="overloaded"}', values: "0x15" }
    alert_rule_test:
      - { alertname: NodeRefusesWork, eval_time: 3m }
      - alertname: NodeRefusesWork
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, node: node1, reason: overloaded }
            exp_annotations:
              summary: "node1 is rejecting messages: overloaded"
              action: "Check /health on node1."
              runbook: docs/operations/alerts.md#noderefuseswork

  - name: one handler is in an outage, one is paused until its backlog nears expiry, and one is healthy
    interval: 1m
    input_series:
      - { series: 'convoke_handler_failing_seconds{job="orders",node="node1",handler="Mailer::tell"}', values: "0+60x90" }
      - { series: 'convoke_handler_failing_seconds{job="orders",node="node1",handler="Orders::place"}', values: "0x90" }
      - { series: 'convoke_backlog{job="orders",node="node1",handler="Mailer::tell",message="orders.placed.v1"}', values: "40x90" }
      - { series: 'convoke_handler_paused_seconds{job="orders",node="node1",handler="Books::enter"}', values: "0+60x90" }
      - { series: 'convoke_handler_paused_seconds{job="orders",node="node1",handler="Orders::place"}', values: "0x90" }
      - { series: 'convoke_handler_expiring{job="orders",node="node1",handler="Books::enter"}', values: "0x80 1x10" }
    alert_rule_test:
      - { alertname: HandlerOutage, eval_time: 2m }
      - alertname: HandlerOutage
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, handler: "Mailer::tell" }
            exp_annotations:
              summary: "Mailer::tell has been failing for 5m 0s, and 40 messages are waiting"
              action: "Repair the system that the handler calls. The log lines with handler=Mailer::tell have the error."
              runbook: docs/operations/alerts.md#handleroutage
      - { alertname: HandlerPaused, eval_time: 60m }
      - alertname: HandlerPaused
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: warning, job: orders, handler: "Books::enter" }
            exp_annotations:
              summary: "Books::enter has been paused for 1h 10m 0s"
              action: "convoke pause --list --service orders"
              runbook: docs/operations/alerts.md#handlerpaused
      - { alertname: BacklogExpiring, eval_time: 70m }
      - alertname: BacklogExpiring
        eval_time: 85m
        exp_alerts:
          - exp_labels: { severity: critical, job: orders, handler: "Books::enter" }
            exp_annotations:
              summary: "Messages that wait for Books::enter will soon expire"
              action: "Resume the handler, or end its outage."
              runbook: docs/operations/alerts.md#backlogexpiring
