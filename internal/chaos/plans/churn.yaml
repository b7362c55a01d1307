# Nodes join, leave, restart and crash (the default with --exec)
nodes: 3
rate: 200
keys: 100
duration: 36s
limits:
  - {limit: 10/m}
steps:
  - {at: 3s, do: join}
  - {at: 9s, do: leave, node: b}
  - {at: 15s, do: restart, node: c, how: leave}
  - {at: 25s, do: kill, node: a}
  - {at: 29s, do: join}
