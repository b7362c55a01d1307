# A node freezes while another joins or leaves
#
# Freezes a node just as partitions begin to move: first briefly, then long enough to be fenced. The last leave is
# undisturbed. Keys limited to 20/h barely refill, which exposes any lost bucket.
nodes: 3
rate: 200
keys: 100
duration: 48s
limits:
  - {limit: 20/h}
  - {limit: 20/h, durability: sync, on_lost: deny}
steps:
  - {at: 3s, do: join, node: d, pauses: a, for: 1s}
  - {at: 11s, do: leave, node: b, pauses: c, for: 1s}
  - {at: 19s, do: join, node: e, pauses: d, for: 2500ms}
  - {at: 29s, do: leave, node: a, pauses: e, for: 2500ms}
  - {at: 41s, do: leave, node: c}
