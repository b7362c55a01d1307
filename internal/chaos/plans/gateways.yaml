# Nodes with and without keys leave, crash and stall
#
# Three nodes hold all keys, and six gateways hold none. Nodes of both roles leave, crash, rejoin and stall.
nodes: 3
gateways: 6
rate: 1000
keys: 3000
duration: 50s
limits:
  - {limit: "1000/h"}
  - {limit: "1000/h", durability: sync}
  - {limit: "1000/h", on_lost: deny}
  - {limit: "100/s burst 200", weight: 2}
  - {limit: "300/s burst 600", hot: 0.3}
steps:
  - {at: 6s, do: kill, node: e}
  - {at: 10s, do: join, node: e}
  - {at: 15s, do: leave, node: f}
  - {at: 19s, do: kill, node: b}
  - {at: 25s, do: join, node: b}
  - {at: 32s, do: pause, node: g, for: 4s}
  - {at: 40s, do: join}
