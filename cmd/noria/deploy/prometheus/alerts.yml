# Page on severity critical; warnings can wait for working hours. Each alert's runbook annotation gives the first steps.
# See docs/reference/metrics.md for the metrics.
groups:
  - name: noria-nodes
    rules:
      - alert: NoriaNodeDown
        expr: up{job="noria"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not responding on its admin port"
          description: "Its partitions fail over to their replicas within 3 s. Until then, checks on its keys wait unless on_lost admits them."
          runbook: "Check the node's log and process. If the process exited, restart it under the same name. If the host is lost, start a replacement, which joins automatically. There is no further impact unless NoriaPartitionsWithoutHolder fires."
      - alert: NoriaNodeNotReady
        expr: noria_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready"
          description: "It has not joined the cluster, is still claiming partitions, or has been shutting down for 2 minutes."
          runbook: "Check its log for join errors: an unreachable seed, a mismatched label or gossip key, or incompatible versions. noria status --admin ADDR shows its view of the cluster."
      - alert: NoriaNotDeciding
        expr: noria_deciding == 0 and on (job, instance) noria_node_info{role="holder"} == 1 and on (job, instance) noria_ready == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost quorum and is not deciding checks"
          description: "It is on the minority side of a network partition, or too few holders (nodes that own keys) are alive. Its requests fall back to on_lost."
          runbook: "Compare noria_members across nodes to locate the network partition, and restore connectivity. If holders are permanently lost, run noria members forget."
      - alert: NoriaSteppedDown
        expr: noria_stepped_down > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stepped down"
          description: "Its disk or a link to another node has failed, so the others serve its keys. No second node can step down meanwhile."
          runbook: "Run noria status on the node for the cause, and repair it. The node returns by itself."
      - alert: NoriaMembersDiffer
        expr: max by (job) (sum by (job, instance) (noria_members)) != min by (job) (sum by (job, instance) (noria_members))
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Nodes in {{ $labels.job }} disagree on cluster membership"
          description: "Possible causes are a network partition, one-way packet loss, or a node whose gossip port (UDP and TCP) is unreachable."
          runbook: "Run noria status on each side to find the missing members. Look for a firewall on the gossip port, a wrong --advertise-gossip, or an incomplete gossip key rotation."
      - alert: NoriaGossipUnwell
        expr: avg_over_time(noria_gossip_health_score[10m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Gossip on {{ $labels.instance }} was unhealthy for {{ $value | humanizePercentage }} of the last 10 minutes"
          description: "Probe responses arrive late because of CPU starvation or packet loss. Peers may declare the node dead."
          runbook: "Check CPU usage and throttling, then packet loss. Give the node more CPU or move load elsewhere."

  - name: noria-answers
    rules:
      - alert: NoriaDegradedAnswers
        expr: |
          sum by (job) (rate(noria_decisions_total{source="degraded"}[2m]))
            / sum by (job) (rate(noria_decisions_total[2m])) > 0.01
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of decisions in {{ $labels.job }} are degraded"
          description: "The holders (nodes that own the keys) are unavailable, so on_lost applies: share admits a fraction of the rate, deny fails closed, and allow fails open."
          runbook: "Check NoriaNodeDown, NoriaNotDeciding, NoriaPeerUnreachable, NoriaPeerQueueFull and NoriaPartitionsWithoutHolder for the cause. If none is firing, check noria_check_duration_seconds: a holder slower than --peer-wait is treated as unavailable."
      - alert: NoriaUndecidedAnswers
        expr: |
          sum by (job) (rate(noria_decisions_undecided_total[5m]))
            / sum by (job) (rate(noria_decisions_total[5m])) > 0.001
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of requests to {{ $labels.job }} are rejected because the key's owner timed out"
          description: "These callers may be within their limits. They receive a 503, an error, or a decision marked undecided."
          runbook: "Group noria_decisions_undecided_total by way to find short deadlines, such as Envoy's 20ms. Group noria_peer_round_trip_seconds by peer to find the slow node. The access log records these requests with the reason undecided."
      - alert: NoriaChecksFail
        expr: |
          sum by (job) (rate(noria_check_errors_total{code!="Canceled"}[5m]))
            > 0.01 * (sum by (job) (rate(noria_decisions_total[5m])) + sum by (job) (rate(noria_check_errors_total{code!="Canceled"}[5m])))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 1% of checks in {{ $labels.job }} are failing"
          description: "These requests returned an error instead of a decision. Rate limit rejections are not included."
          runbook: "Group noria_check_errors_total by code. Unavailable: an unready node is receiving traffic, so verify the load balancer's health check. ResourceExhausted: a node is shedding load or a store is full. InvalidArgument: a client is sending an invalid limit."
      - alert: NoriaRequestsNotJudged
        expr: sum by (job, way, code) (rate(noria_check_errors_total{code=~"InvalidArgument|Unimplemented|Unauthenticated|NotFound"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A client of {{ $labels.job }} keeps getting {{ $labels.code }} errors via {{ $labels.way }}"
          description: "Retrying does not fix this error, and many clients fail open on it. A limit may be unenforced, even if the error rate is low."
          runbook: "Search the node logs for 'check failed without a decision'. Each node logs the first error of each kind, with a suggested fix."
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
          summary: "{{ $value }} calls to {{ $labels.path }} on route {{ $labels.route }} were {{ $labels.reason }} in the last hour"
          description: "The gateway did not see their usage, so limits and budgets may differ from the provider's bill."
          runbook: "estimated, uncounted: call the path and look for usage in the response. If it is missing, enable usage reporting upstream or limit the path by request count. If it is present, report the response format to Noria's maintainers. unrecorded: the log line 'the usage of an object may be missed' gives the cause."
      - alert: NoriaChecksSlow
        expr: histogram_quantile(0.99, sum by (job, le) (rate(noria_check_duration_seconds_bucket{path="forwarded"}[5m]))) > 0.025
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "p99 latency of forwarded checks in {{ $labels.job }} is {{ $value | humanizeDuration }}"
          description: "This exceeds half of the default --peer-wait (50ms), after which on_lost may admit a check."
          runbook: "Group noria_peer_round_trip_seconds by peer to distinguish a slow node from a slow network. A hot key that cannot be leased (a small limit or a queue) can overload its owner: find it with noria top."
      - alert: NoriaPeerUnreachable
        expr: min by (job, instance, peer) (noria_peer_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot open a stream to {{ $labels.peer }}, although gossip reports it alive"
          description: "On this node, checks on keys owned by {{ $labels.peer }} wait, then return degraded or undecided."
          runbook: "Search the log on {{ $labels.instance }} for 'cannot connect to peer'. Likely causes are a firewall on the peer port, a wrong --advertise-peer, or a rejected certificate."
      - alert: NoriaPeerQueueFull
        expr: sum by (job, instance) (rate(noria_peer_asks_total{result="full"}[2m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A peer send queue on {{ $labels.instance }} is full"
          description: "Checks wait unless on_lost admits them. noria_peer_queue_length identifies the peer."
          runbook: "If one peer is affected, it is stalled or short of CPU. If all are, the cluster is at capacity: add holders. For a hot key, use a limit that allows leases (a burst of at least 100, no queue)."

      - alert: NoriaShedding
        expr: sum by (job, instance) (rate(noria_requests_shed_total[2m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and shedding {{ $value | humanize }} requests per second"
          description: "Clients receive 503 or RESOURCE_EXHAUSTED with a retry delay. Settlements and peer traffic take priority."
          runbook: "Add nodes or CPU. Group noria_decisions_total by way to find the source of the load. If it is a single client, limit its connections."
      - alert: NoriaConnectionsRefused
        expr: sum by (job, instance, port, reason) (rate(noria_connections_refused_total[2m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is rejecting connections on --{{ $labels.port }}"
          description: "Reason: {{ $labels.reason }}. full means that the total connection limit was reached, and client means the per-address limit."
          runbook: "full: check noria_connections and find the clients that keep them open, or raise the connection limit. client: one address, often a proxy, opens too many connections. Shrink its pool or raise the per-client limit."

  - name: noria-partitions
    rules:
      - alert: NoriaPartitionsWithoutHolder
        expr: max by (job) (noria_ring_partitions) - sum by (job) (noria_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions in {{ $labels.job }} have no holder (owner)"
          description: "Checks on their keys wait unless on_lost admits them. A handoff takes two round trips and failover takes 3 s, so recovery is blocked."
          runbook: "If nodes are down, see NoriaNodeDown: failover requires a quorum. Otherwise, group noria_partitions_wanted by instance, and check that node's log for blocked claims."
      - alert: NoriaPartitionsHeldTwice
        expr: sum by (job) (noria_partitions) - max by (job) (noria_ring_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions in {{ $labels.job }} have two holders (owners)"
          description: "Possible split brain: two disconnected sides are both deciding, so limits may admit twice as much. Two clusters under one Prometheus job also trigger this alert."
          runbook: "If two clusters share a job name, give each its own. Otherwise, restore connectivity. Within 5 s, each partition has one holder again and keeps the higher usage."
      - alert: NoriaPartitionsWithoutReplica
        expr: sum by (job) (noria_partitions_without_replica) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions in {{ $labels.job }} have no complete replica"
          description: "If their owner crashes, their buckets restart according to cold_start."
          runbook: "After a large node joins, replication is throttled by --move-rate: wait, or raise it. Otherwise, an heir (backup node) is unreachable: see NoriaPeerUnreachable and noria_replica_lag_seconds."
      - alert: NoriaPartitionsStuck
        expr: sum by (job) (noria_partitions_wanted) > 0 and sum by (job) (changes(noria_partitions[10m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Rebalancing is stuck for {{ $value }} partitions in {{ $labels.job }}"
          description: "Their current owners still serve them, but their placement does not match the ring."
          runbook: "Either nodes disagree on membership (NoriaMembersDiffer), or the target node cannot reach the current owner (NoriaPeerUnreachable)."
      - alert: NoriaReplicaLag
        expr: noria_replica_lag_seconds > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Replication from {{ $labels.instance }} is {{ $value | humanizeDuration }} behind"
          description: "Usage from this interval would be lost if {{ $labels.instance }} crashed. Checks with durability sync wait, then degrade."
          runbook: "Use noria_peer_up and noria_peer_round_trip_seconds with stream=moves to find the lagging peer. Normal lag is 20 ms."
      - alert: NoriaStartedWithoutReplica
        expr: increase(noria_promotions_total{from="nothing"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} took over {{ $value | humanize }} partitions without a replica"
          description: "A holder (owner) and its heir (backup) were lost together, so their buckets restart according to cold_start. With full, each admits up to one extra burst."
          runbook: "Without --state, the lost usage cannot be recovered. Spread holders across hosts and zones, and use cold_start: empty where an extra burst is worse than a rejection."
      - alert: NoriaSpendingUnknown
        expr: sum by (job) (noria_state_unknown_partitions) / sum by (job) (noria_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Spend is unknown for {{ $value | humanizePercentage }} of keys"
          description: "A holder (owner) and its heir (backup) are both missing. Quotas and bans on these keys reject all requests as undecided, or with cold_start full count only new spend."
          runbook: "Start either node with its --state directory. If both disks are lost, run: noria state begin-anew"
      - alert: NoriaJournalFailing
        expr: noria_state_journal_failing > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its journal"
          description: "Unless the node has stepped down, checks with durability sync fall back to on_lost for keys that it owns or backs up."
          runbook: "See the log or noria status for the cause. Free up space on the --state disk, or stop the node to trigger failover."

  - name: noria-memory
    rules:
      - alert: NoriaKeysEvicted
        expr: increase(noria_keys_evicted_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at its key limit and evicting buckets"
          description: "The fullest buckets are evicted first. noria_tokens_forgotten_total counts their usage, which may be admitted again."
          runbook: "Raise --max-keys (about 150 bytes of memory per short key), or add holders. If a client generates arbitrary keys, cap that limit's key count or use a key that callers cannot choose."
      - alert: NoriaNoRoomForQuotas
        expr: increase(noria_quotas_dropped_total[10m]) + increase(noria_quotas_refused_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no capacity for more quotas"
          description: "It evicts the least-used quotas, which can then be spent again, or rejects new keys to preserve sync quotas."
          runbook: "Raise --max-keys, or add holders. The node's log names an affected limit. If a client generates arbitrary keys, set --max-keys-per-limit or use a key that callers cannot choose."
      - alert: NoriaKeysNearMost
        expr: (noria_keys + noria_merge_records or noria_keys) / noria_keys_max > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its key capacity"
          description: "At 100%, it evicts the fullest buckets. Quotas can use up to 93%."
          runbook: "Follow the NoriaKeysEvicted runbook before evictions begin."
      - alert: NoriaReservationsNearMost
        expr: noria_reservations / noria_reservations_max > 0.9
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its reservation capacity"
          description: "At capacity, new reservations are rejected, so requests under LLM token limits and concurrency limits fail."
          runbook: "If clients abandon reservations without settling or canceling them, shorten their ttl_ms. Otherwise, the cluster has too many in-flight requests: add holders."
      - alert: NoriaSettlementsGivenUp
        expr: increase(noria_gateway_given_up_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The gateway on {{ $labels.instance }} abandoned {{ $value | humanize }} settlements"
          description: "The reserved amounts stay charged, so callers pay the estimate instead of their actual usage."
          runbook: "The keys' owners were unreachable for too long. Check whether NoriaPeerUnreachable or NoriaNodeDown fired at the same time."
      - alert: NoriaWebhooksDropped
        expr: increase(noria_webhooks_total{result="dropped"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The gateway on {{ $labels.instance }} dropped {{ $value | humanize }} webhooks"
          description: "The receiver missed budget threshold notifications, and they will not be resent."
          runbook: "Find each ID in the 'webhook dropped' log lines, and its key in the matching 'threshold reached' line, then forward them manually. Check webhook.url, the secret and the receiver."
      - alert: NoriaOpenFiles
        expr: process_open_fds{job="noria"} / process_max_fds{job="noria"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of its file descriptors"
          description: "At 100%, it cannot accept new connections."
          runbook: "Raise LimitNOFILE, or find the client that is leaking connections."

  - name: noria-settings
    rules:
      - alert: NoriaPoliciesDiffer
        expr: max by (job) (noria_policies) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Members of {{ $labels.job }} are running {{ $value }} different policies"
          description: "The limits applied to a request depend on which node receives it."
          runbook: "Group noria_policy_info by instance to see each node's policy. Look for NoriaReloadRefused or an incomplete rollout."
      - alert: NoriaReloadRefused
        expr: noria_config_stale == 1 or noria_rls_stale == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected a configuration reload and is using its previous configuration"
          description: "A restart would fail."
          runbook: "Run noria config check FILE, or search the node's log for 'reload failed'. Fix the file, and the node reloads it automatically."
      - alert: NoriaCertificateEndsSoon
        expr: |
          noria_certificate_not_after_timestamp_seconds - time() < 30 * 24 * 3600
            and noria_certificate_not_after_timestamp_seconds - time()
              < (noria_certificate_not_after_timestamp_seconds - noria_certificate_not_before_timestamp_seconds) / 4
            and noria_certificate_not_after_timestamp_seconds > time()
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Certificate {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "The {{ $labels.setting }} certificate has less than a quarter of its lifetime left. New connections will fail once it expires."
          runbook: "Run noria config renew to issue certificates from the CA created by noria config init. Nodes reload them without a restart. To replace a CA (peer-ca, api-client-ca), add the new one to the file first, then renew with it. If renewal is automated, find out why it failed."
      - alert: NoriaCertificateEnded
        expr: noria_certificate_not_after_timestamp_seconds <= time()
        labels: {severity: critical}
        annotations:
          summary: "Certificate {{ $labels.file }} on {{ $labels.instance }} has expired"
          description: "Clients and peers that verify the {{ $labels.setting }} certificate reject new connections."
          runbook: "Follow the NoriaCertificateEndsSoon runbook immediately. If a renewed file was not loaded, search the node's log for 'refused'."
