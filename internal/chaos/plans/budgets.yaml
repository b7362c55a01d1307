# Monthly budgets through full-cluster crashes and lost disks
#
# Tests monthly budgets through full-cluster crashes and disk loss. New keys keep arriving, so each fault hits exhausted, half-
# spent, reserved and unused budgets. No spend may be lost, and no caller with tokens may be rejected.
nodes: 3
rate: 300
keys: 1500
new_keys: true
state: true
duration: 60s
limits:
  - {limit: quota 20 per month, cost: 5, weight: 2}
  - {limit: quota 20 per month, cost: 5, weight: 2, cold_start: empty}
  - {limit: quota 20 per month, cost: 8, weight: 2, reserve: true}
  - {limit: quota 20 per month, cost: 8, weight: 2, reserve: true, cold_start: empty}
  - {limit: quota 20 per month, cost: 5, weight: 2, group: levels, reserve: true}
  - {limit: quota 100 per month, cost: 5, group: levels, cold_start: empty}
  - {limit: quota 100000 per month, cost: 5, hot: 0.1}
steps:
  - {at: 4s, do: kill-all}
  - {at: 10s, do: kill-all, how: in-order, every: 1s}
  - {at: 27s, do: lose-disk, node: any}
  - {at: 34s, do: kill-all, lose_disk: any}
  - {at: 41s, do: kill-all, how: in-order, every: 1s, lose_disk: any}
