# Typical limits during CPU throttling and a deployment
#
# Tests typical limits, three of them in one check, while a node is throttled and all nodes are deployed in waves. Most callers
# stay within their limits and must not be rejected.
nodes: 4
rate: 300
keys: 3000
duration: 40s
limits:
  - {limit: "100/m", weight: 4}
  - {limit: quota 1000 per day, weight: 2}
  - {limit: "100/m", weight: 4, group: api}
  - {limit: "1000/h", weight: 2, group: api}
  - {limit: quota 10000 per day, group: api}
steps:
  - {at: 4s, do: throttle, node: b, for: 6s, stall: 100ms}
  - {at: 12s, do: throttle, node: c, for: 6s, stall: 400ms}
  - {at: 22s, do: deploy}
