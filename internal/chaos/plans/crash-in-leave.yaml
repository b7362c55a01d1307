# A node crashes while another leaves
#
# Kills a node just after another starts to leave, three times. Synchronously replicated quotas are exhausted by then and must
# stay exhausted.
nodes: 3
rate: 400
keys: 300
duration: 45s
limits:
  - {limit: quota 2, on_lost: deny}
steps:
  - {at: 12s, do: leave, node: b, kills: [c], after: 20ms}
  - {at: 16s, do: join, node: d}
  - {at: 18s, do: join, node: e}
  - {at: 23s, do: leave, node: d, kills: [e], after: 50ms}
  - {at: 27s, do: join, node: f}
  - {at: 29s, do: join, node: g}
  - {at: 34s, do: leave, node: f, kills: [g], after: 100ms}
