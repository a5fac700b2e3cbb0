# Alerts for Convoke services. The runbook is docs/operations/alerts.md.
groups:
  - name: convoke
    rules:
      - alert: MessagesGivenUp
        # A new node's counter can be above zero at its first scrape. `increase` misses that, so a new series counts with its
        # full value.
        expr: |
          sum by (job, handler) (
              (convoke_dead_letters_total unless convoke_dead_letters_total offset 10m)
            or
              increase(convoke_dead_letters_total[10m])
          ) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.handler }} has new dead letters"
          action: "convoke dead list --handler {{ $labels.handler }}"
          runbook: docs/operations/alerts.md#messagesgivenup

      - alert: EventGap
        # A node usually finds a gap while it starts, before its first scrape. So a new series counts with its full value.
        expr: |
          sum by (job, subscription, kind) (
              (convoke_event_gaps_total unless convoke_event_gaps_total offset 1h)
            or
              increase(convoke_event_gaps_total[1h])
          ) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} found a gap in the event stream ({{ $labels.kind }}) for {{ $labels.subscription }}"
          action: "Read the error in the node's log for the affected events."
          runbook: docs/operations/alerts.md#eventgap

      - alert: ProjectionStopped
        expr: max by (job, projection) (convoke_projection_stopped) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The projection {{ $labels.projection }} of {{ $labels.job }} has stopped"
          action: "convoke projection list"
          runbook: docs/operations/alerts.md#projectionstopped

      - alert: HandlerFails
        expr: |
          sum by (job, handler) (rate(convoke_handled_seconds_count{outcome="failed"}[5m]))
            / sum by (job, handler) (rate(convoke_handled_seconds_count[5m]))
            > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.handler }} fails in {{ $value | humanizePercentage }} of its attempts"
          action: "Read the errors in the log lines that have handler={{ $labels.handler }}."
          runbook: docs/operations/alerts.md#handlerfails

      - alert: HandlerOutage
        expr: max by (job, handler) (convoke_handler_failing_seconds) > 120
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ $labels.handler }} has been failing for {{ $value | humanizeDuration }}
            {{- with printf "max(convoke_backlog{job=%q,handler=%q})" $labels.job $labels.handler | query }}, and {{ . | first | value }} messages are waiting{{ end }}
          action: "Repair the system that the handler calls. The log lines with handler={{ $labels.handler }} have the error."
          runbook: docs/operations/alerts.md#handleroutage

      - alert: HandlerPaused
        expr: max by (job, handler) (convoke_handler_paused_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.handler }} has been paused for {{ $value | humanizeDuration }}
            {{- with printf "max(convoke_backlog{job=%q,handler=%q})" $labels.job $labels.handler | query }}, and {{ . | first | value }} messages are waiting{{ end }}
          action: "convoke pause --list --service {{ $labels.job }}"
          runbook: docs/operations/alerts.md#handlerpaused

      - alert: BacklogExpiring
        expr: max by (job, handler) (convoke_handler_expiring) > 0
        labels: { severity: critical }
        annotations:
          summary: "Messages that wait for {{ $labels.handler }} will soon expire"
          action: "Resume the handler, or end its outage."
          runbook: docs/operations/alerts.md#backlogexpiring

      - alert: MessagesLate
        # `for` is longer than the 5-minute average, so a node that catches up after a restart does not fire the alert.
        expr: |
          sum by (job, handler) (rate(convoke_delivered_seconds_sum[5m]))
            / sum by (job, handler) (rate(convoke_delivered_seconds_count[5m]))
            > 30
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.handler }} finishes messages {{ $value | humanizeDuration }} after they are due"
          action: "Add nodes, unless a system that the handler calls is slow."
          runbook: docs/operations/alerts.md#messageslate

      - alert: MessagesPileUp
        # Every node reports the same value for a shared consumer.
        expr: |
          max by (job, consumer) (convoke_waiting) > 100
            and
          max by (job, consumer) (convoke_waiting) >= max by (job, consumer) (convoke_waiting offset 10m)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} messages are waiting for {{ $labels.consumer }}, and the backlog is not shrinking"
          action: "Check whether the handler is failing or saturated (convoke_running, convoke_queued), then add nodes."
          runbook: docs/operations/alerts.md#messagespileup

      - alert: OutboxStuck
        expr: max by (job) (convoke_outbox_oldest_seconds) > 60
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The oldest message in the outbox of {{ $labels.job }} has waited for {{ $value | humanizeDuration }}"
          action: "convoke doctor"
          runbook: docs/operations/alerts.md#outboxstuck

      - alert: OutboxRejected
        expr: max by (job) (convoke_outbox_rejected) > 0
        labels: { severity: warning }
        annotations:
          summary: "Quarantined messages in the outbox of {{ $labels.job }}: {{ $value }}"
          action: "convoke outbox list --service {{ $labels.job }}"
          runbook: docs/operations/alerts.md#outboxrejected

      - alert: NodeDown
        # `up` is 0 for every target that is unreachable. A target is a node if it reported Convoke metrics in the last day.
        expr: |
          up == 0
            and on (job, instance)
          (last_over_time(convoke_up[1d]) or last_over_time(convoke_cluster_term[1d]))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is unreachable"
          action: "Read its last log lines, then restart it with the same node ID."
          runbook: docs/operations/alerts.md#nodedown

      - alert: DependencyDown
        expr: count by (job, dependency) (convoke_up == 0)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} cannot use {{ $labels.dependency }} on {{ $value }} of its nodes"
          action: "convoke doctor"
          runbook: docs/operations/alerts.md#dependencydown

      - alert: NoLeader
        expr: sum by (job) (convoke_cluster_leads) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "The cluster of {{ $labels.job }} has no leader"
          action: "Restart the members that are down, with their state directories."
          runbook: docs/operations/alerts.md#noleader

      - alert: LeaderChanges
        expr: max by (job) (rate(convoke_cluster_leader_changes_total[5m])) * 60 > 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.job }} changes more than once a minute"
          action: "Choose a slower preset, or give the members faster disks: see convoke_cluster_sync_p99_seconds."
          runbook: docs/operations/alerts.md#leaderchanges

      - alert: NodeRefusesWork
        expr: sum by (job, node, reason) (rate(convoke_refused_total[2m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is rejecting messages: {{ $labels.reason }}"
          action: "Check /health on {{ $labels.node }}."
          runbook: docs/operations/alerts.md#noderefuseswork
