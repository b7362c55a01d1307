# A join, a leave and a rolling restart under heavy load
#
# A join, a leave and a rolling restart, none of which may affect clients. Keys limited to 1000/h barely refill, which exposes any
# lost bucket.
nodes: 3
rate: 2000
keys: 5000
duration: 45s
limits:
  - {limit: "1000/h", weight: 1}
  - {limit: "100/s burst 200", weight: 3}
steps:
  - {at: 10s, do: join}
  - {at: 18s, do: leave, node: b}
  - {at: 26s, do: rolling-restart}
