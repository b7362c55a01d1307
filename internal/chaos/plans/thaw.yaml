# Two nodes crash as a frozen one resumes
#
# Freezes a node for six seconds while quotas are spent, so its replicas go stale. When it resumes, two other nodes crash.
nodes: 5
rate: 400
keys: 1000
duration: 35s
limits:
  - {limit: quota 2, on_lost: deny, cold_start: empty}
steps:
  - {at: 3s, do: pause, node: b, for: 6s, kills: [c, d], after: 6050ms}
