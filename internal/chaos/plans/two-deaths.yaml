# Two of five nodes crash together
#
# Two of five nodes crash together, losing both copies of some buckets, which cold_start: empty restarts without tokens. Nodes
# cache denials, so the plan uses many keys: most get no request between spending their only token and the crash.
nodes: 5
rate: 400
keys: 3000
duration: 30s
limits:
  - {limit: quota 1, on_lost: deny, cold_start: empty}
steps:
  - {at: 8s, do: kill, node: a, kills: [b]}
