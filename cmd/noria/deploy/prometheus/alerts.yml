# What a person wants to be woken for, and what can wait until the morning: severity critical and warning. Every alert says in
# runbook what to do first. What each metric means is in docs/reference/metrics.md.
groups:
  - name: noria-nodes
    rules:
      - alert: NoriaNodeDown
        expr: up{job="noria"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer on its admin port"
          description: "Its partitions are promoted from replicas within 3 s; until then checks of its keys wait, unless their on_lost rules admit them."
          runbook: "Look at the node's log and at its process. If it is gone, start it again under the same name; if the host is gone, start another one, which joins by itself. While NoriaPartitionsWithoutHolder is silent nothing else is lost."
      - alert: NoriaNodeNotReady
        expr: noria_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs and is not ready"
          description: "It has not joined, or its claims are not settled, or it has been stopping for 2 minutes."
          runbook: "Read its log for what it cannot join: a seed that does not answer, another label, another gossip key, no room between versions. noria status --admin ADDR tells what it knows."
      - alert: NoriaNotDeciding
        expr: noria_deciding == 0 and on (job, instance) noria_node_info{role="holder"} == 1 and on (job, instance) noria_ready == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not heard by more than half of the holders, so it decides on nothing"
          description: "It is on the smaller side of a cut, or too few of the fleet live. What it is asked is answered by on_lost."
          runbook: "Compare noria_members of all nodes to see who sees whom, and mend the network between them. If the others are gone for good and will not come back, wait for --forget-after (10m) or start holders until more than half are there again."
      - alert: NoriaMembersDiffer
        expr: max by (job) (sum by (job, instance) (noria_members)) != min by (job) (sum by (job, instance) (noria_members))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Nodes of {{ $labels.job }} see different members"
          description: "A cut, one-way loss, or a node that others cannot reach by gossip (UDP and TCP)."
          runbook: "noria status at a node of each side shows who is missing. Look for a firewall on the gossip port, a wrong --advertise-gossip, or a gossip key that was not rotated everywhere."
      - alert: NoriaGossipUnwell
        expr: avg_over_time(noria_gossip_health_score[10m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Gossip of {{ $labels.instance }} went badly for {{ $value | humanizePercentage }} of the last 10 minutes"
          description: "It hears answers late: it is short of processors, or its network loses packets. It may be taken for dead by others."
          runbook: "Look at its CPU and whether it is throttled, then at packet loss. Give it more CPU, or move the load."

  - name: noria-answers
    rules:
      - alert: NoriaDegradedAnswers
        expr: |
          sum by (job) (rate(noria_decisions_total{source="degraded"}[2m]))
            / sum by (job) (rate(noria_decisions_total[2m])) > 0.01
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the answers of {{ $labels.job }} are given without a holder"
          description: "Limits are answered by on_lost: share admits a part of the rate, deny refuses, allow admits everything."
          runbook: "Find out which: NoriaNodeDown, NoriaNotDeciding, NoriaPeerUnreachable, NoriaPeerQueueFull or NoriaPartitionsWithoutHolder says why. If none of them does, look at noria_check_duration_seconds: a holder that is slower than --peer-wait looks like a lost one."
      - alert: NoriaUndecidedAnswers
        expr: |
          sum by (job) (rate(noria_decisions_undecided_total[5m]))
            / sum by (job) (rate(noria_decisions_total[5m])) > 0.001
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.job }} are refused because a holder did not answer in time"
          description: "Their callers may be within their limits. They get a 503, an error, or a decision that is marked undecided."
          runbook: "noria_decisions_undecided_total by way shows whose deadline is too short, such as Envoy's 20ms. noria_peer_round_trip_seconds by peer shows which holder is slow. In the access log, these requests have the reason undecided."
      - alert: NoriaChecksFail
        expr: |
          sum by (job) (rate(noria_check_errors_total{code!="Canceled"}[5m]))
            > 0.01 * (sum by (job) (rate(noria_decisions_total[5m])) + sum by (job) (rate(noria_check_errors_total{code!="Canceled"}[5m])))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 1 % of the checks of {{ $labels.job }} end with an error"
          description: "Not denials: requests on which nothing was decided."
          runbook: "Group noria_check_errors_total by code. Unavailable: a node that is not ready gets traffic, so look at the load balancer's health check. ResourceExhausted: it sheds load, or a store is full. InvalidArgument: a client sends what is no limit."
      - alert: NoriaRequestsNotJudged
        expr: sum by (job, way, code) (rate(noria_check_errors_total{code=~"InvalidArgument|Unimplemented|Unauthenticated|NotFound"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.job }} keeps getting the error {{ $labels.code }} at {{ $labels.way }}"
          description: "A retry does not mend this error, and many clients admit their request after it. So a limit may be off, however few its requests are."
          runbook: "Search the nodes' logs for: request not judged. Each node logs the first error of a kind, with the way out."
      # A series starts at 1, which increase() does not count. So a series that is younger than an hour counts with its value.
      - alert: NoriaUsageNotReported
        expr: |
          round(sum by (job, route, path, reason) (
            (max_over_time(noria_llm_unreported_total{reason=~"estimated|uncounted|unrecorded"}[1h])
              unless max_over_time(noria_llm_unreported_total[1h] offset 1h))
            or increase(noria_llm_unreported_total{reason=~"estimated|uncounted|unrecorded"}[1h])
          )) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} calls to {{ $labels.path }} on the route {{ $labels.route }} were {{ $labels.reason }} in the last hour"
          description: "The gateway did not see their usage, so limits and budgets may differ from the provider's bill."
          runbook: "estimated, uncounted: call the path and look for usage in the answer. If it has none, let the upstream report it, or limit the path by requests. If it has some, report the answer's form to Noria's maintainers. unrecorded: the log line 'the usage of an object may be missed' has the cause."
      - alert: NoriaChecksSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(noria_check_duration_seconds_bucket{path="forwarded"}[5m]))) > 0.025
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "1 % of the forwarded checks of {{ $labels.job }} take longer than {{ $value | humanizeDuration }}"
          description: "That is half of the default --peer-wait, 50ms, after which on_lost may admit a check."
          runbook: "noria_peer_round_trip_seconds by peer shows whether one holder is slow or the network is. A hot key that is not lent (a small limit, a queue) makes one holder busy: noria top shows it."
      - alert: NoriaPeerUnreachable
        expr: min by (job, instance, peer) (noria_peer_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot open a stream to {{ $labels.peer }}, which gossip says is alive"
          description: "Checks of keys that {{ $labels.peer }} holds wait there, and are answered degraded or undecided."
          runbook: "The log of {{ $labels.instance }} has the reason (peer cannot be reached): a firewall on the peer port, a wrong --advertise-peer, or a certificate that the other does not accept."
      - alert: NoriaPeerQueueFull
        expr: sum by (job, instance) (rate(noria_peer_asks_total{result="full"}[2m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has more checks for a peer than it can send"
          description: "They wait, unless on_lost admits them. noria_peer_queue_length shows for whom."
          runbook: "One peer: it stands still or has too little CPU. All peers: the fleet is at its limit, so add holders. One hot key: give it a limit that can be lent (a burst of 100 or more, no queue)."

      - alert: NoriaShedding
        expr: sum by (job, instance) (rate(noria_requests_shed_total[2m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests a second because it has too much to do"
          description: "They are answered 503 or RESOURCE_EXHAUSTED with a time to come again; settlements and other nodes go first."
          runbook: "Add nodes, or give this one more CPU: noria_decisions_total by way shows where the load comes from. If it is one client, limit its connections."
      - alert: NoriaConnectionsRefused
        expr: sum by (job, instance, port, reason) (rate(noria_connections_refused_total[2m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} closes connections to --{{ $labels.port }} at once"
          description: "Reason {{ $labels.reason }}: full is too many in all, client too many of one address."
          runbook: "full: look who holds noria_connections open, or raise the bound of connections. client: one address, often a proxy in front, opens too many; let it keep fewer, or raise the bound of one client."

  - name: noria-partitions
    rules:
      - alert: NoriaPartitionsWithoutHolder
        expr: max by (job) (noria_ring_partitions) - sum by (job) (noria_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no holder"
          description: "Checks of their keys wait, unless on_lost admits them. A move takes two round trips and a lost holder 3 s, so something holds this up."
          runbook: "If nodes are down, see NoriaNodeDown: fewer than half of the holders start nothing again, by design. Else look at noria_partitions_wanted by instance: that node's log says what its claims wait for."
      - alert: NoriaPartitionsHeldTwice
        expr: sum by (job) (noria_partitions) - max by (job) (noria_ring_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are held twice"
          description: "Two sides that do not see each other both decide, so limits may admit twice. Two clusters under one job look the same."
          runbook: "If two clusters share the job name, give each its own. Else mend the network: after it heals each partition has one holder within 5 s, and the larger debt stays."
      - alert: NoriaPartitionsWithoutReplica
        expr: sum by (job) (noria_partitions_without_replica) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no whole replica"
          description: "If their holder dies now their buckets begin by their cold_start rules."
          runbook: "After a join of a large node replicas take a while by --move-rate: wait, or raise it. Else an heir cannot be told: see NoriaPeerUnreachable and noria_replica_lag_seconds."
      - alert: NoriaPartitionsStuck
        expr: sum by (job) (noria_partitions_wanted) > 0 and sum by (job) (changes(noria_partitions[10m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} should move and do not"
          description: "They are answered where they are; the ring is not as it should be."
          runbook: "Nodes do not agree on the members (NoriaMembersDiffer), or the node that has them cannot be reached by the one that wants them (NoriaPeerUnreachable)."
      - alert: NoriaReplicaLag
        expr: noria_replica_lag_seconds > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "An heir of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind"
          description: "So much of what was admitted would be forgotten if {{ $labels.instance }} died now; limits with durability sync wait, and degrade."
          runbook: "noria_peer_up and noria_peer_round_trip_seconds with stream=moves show which peer does not keep up. 20 ms are usual."
      - alert: NoriaStartedWithoutReplica
        expr: increase(noria_promotions_total{from="nothing"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} started {{ $value | humanize }} partitions again without a replica"
          description: "A holder and its heir were lost together, so the buckets begin by their cold_start rules: full ones admit up to a burst more."
          runbook: "Nothing can be done for what was lost. Put holders on different hosts and zones, and use cold_start: empty where a second burst costs more than a refusal."
      - alert: NoriaSpendingUnknown
        expr: sum by (job) (noria_state_unknown_partitions) / sum by (job) (noria_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The spending of {{ $value | humanizePercentage }} of the keys is unknown"
          description: "A holder and its heir are both missing. Quotas with cold_start full count only new spending, and those with empty refuse everything."
          runbook: "Start one of the two with its --state. If both disks are lost, run: noria state begin-anew"
      - alert: NoriaJournalFailing
        expr: noria_state_journal_failing > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its journal"
          description: "Checks with durability sync follow on_lost, for the keys that it holds and for those whose heir it is."
          runbook: "The log and noria status have the reason. Make room on the disk of --state, or stop the node, so that the others take over."

  - name: noria-memory
    rules:
      - alert: NoriaKeysEvicted
        expr: increase(noria_keys_evicted_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops buckets because it has as many as it may"
          description: "The fullest go first; noria_tokens_forgotten_total is what they owed, which may be admitted a second time."
          runbook: "Raise --max-keys (some 150 bytes of memory each, with short keys), or add holders. If somebody makes keys up, bound the keys of that limit or key it by what callers cannot choose."
      - alert: NoriaNoRoomForQuotas
        expr: increase(noria_quotas_dropped_total[10m]) + increase(noria_quotas_refused_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has as many quotas as it may keep"
          description: "It forgets the least spent ones, whose owners can spend that again, or it refuses new keys so that sync quotas stay."
          runbook: "Raise --max-keys, or add holders. The node's log names a limit that was hit. If somebody makes keys up, set --max-keys-per-limit or key the limit by what callers cannot choose."
      - alert: NoriaKeysNearMost
        expr: noria_keys / noria_keys_max > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the buckets that it may keep"
          description: "At 100 % it evicts the fullest. Quotas have room up to 93 %."
          runbook: "As for NoriaKeysEvicted, while there is still time."
      - alert: NoriaReservationsNearMost
        expr: noria_reservations / noria_reservations_max > 0.9
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps {{ $value | humanizePercentage }} of the reservations that it may"
          description: "Those beyond are refused, so requests under limits of LLM tokens and concurrency fail."
          runbook: "Clients that reserve and neither settle nor cancel: shorten their ttl_ms. Else more requests are under way than the fleet is made for: add holders."
      - alert: NoriaSettlementsGivenUp
        expr: increase(noria_gateway_given_up_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The gateway of {{ $labels.instance }} gave up {{ $value | humanize }} settlements"
          description: "What was reserved stays spent: callers are charged the estimate instead of what they used."
          runbook: "Holders could not be reached for too long: see NoriaPeerUnreachable and NoriaNodeDown at the same time."
      - alert: NoriaWebhooksDropped
        expr: increase(noria_webhooks_total{result="dropped"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The gateway of {{ $labels.instance }} dropped {{ $value | humanize }} webhooks"
          description: "Their receiver has not heard that budgets reached a threshold, and no gateway sends them again."
          runbook: "The log line 'webhook dropped' has the ID of each, and 'threshold reached' with that ID has the key: pass these on. Check webhook.url, the secret and the receiver."
      - alert: NoriaOpenFiles
        expr: process_open_fds{job="noria"} / process_max_fds{job="noria"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the open files that it may"
          description: "At 100 % it takes no more connections."
          runbook: "Raise LimitNOFILE, or find who opens connections and does not close them."

  - name: noria-settings
    rules:
      - alert: NoriaPoliciesDiffer
        expr: max by (job) (noria_policies) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Members of {{ $labels.job }} go by {{ $value }} different policies"
          description: "The same request meets different limits at different nodes."
          runbook: "noria_policy_info by instance shows who has which. Look for NoriaReloadRefused there, or a roll-out that stopped half way."
      - alert: NoriaReloadRefused
        expr: noria_config_stale == 1 or noria_rls_stale == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused what its configuration says now, and goes by what it said before"
          description: "A restart would fail."
          runbook: "noria config check --config FILE says what is wrong, and so does the node's log (configuration refused). Put the file right; it is read again by itself."
      - alert: NoriaCertificateEndsSoon
        expr: |
          noria_certificate_not_after_timestamp_seconds - time() < 30 * 24 * 3600
            and noria_certificate_not_after_timestamp_seconds - time()
              < (noria_certificate_not_after_timestamp_seconds - noria_certificate_not_before_timestamp_seconds) / 4
            and noria_certificate_not_after_timestamp_seconds > time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}"
          description: "It is that of {{ $labels.setting }}, and less than a quarter of its life is left. Once it has ended new connections fail."
          runbook: "noria config renew makes new ones of the CA that noria config init has made; nodes read them without a restart. For a CA (peer-ca, api-client-ca) add a new one to the file first, then renew with it. If something renews by itself, find out why it did not."
      - alert: NoriaCertificateEnded
        expr: noria_certificate_not_after_timestamp_seconds <= time()
        labels: {severity: critical}
        annotations:
          summary: "The certificate {{ $labels.file }} of {{ $labels.instance }} has ended"
          description: "It is that of {{ $labels.setting }}. Whoever looks at it refuses new connections."
          runbook: "As for NoriaCertificateEndsSoon, at once. A file that was renewed and is not read is in the node's log (refused)."
