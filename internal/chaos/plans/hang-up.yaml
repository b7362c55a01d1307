# Clients disconnect and retry multi-limit checks
#
# Clients send multi-limit checks, disconnect after a few milliseconds and retry on another node, while one node leaves and
# rejoins.
nodes: 3
rate: 100
keys: 100
duration: 30s
limits:
  - {limit: 100/s burst 200}
steps:
  - {at: 1s, do: hang-up, for: 25s}
  - {at: 8s, do: leave, node: c}
  - {at: 12s, do: join, node: c}
  - {at: 17s, do: leave, node: c}
  - {at: 21s, do: join, node: c}
