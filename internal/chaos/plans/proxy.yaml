# Nodes crash behind sidecar proxies
#
# Kills nodes whose peer ports are behind proxies, as in a service mesh. The proxies keep accepting connections.
nodes: 3
rate: 200
keys: 400
new_keys: true
proxy: true
duration: 30s
limits:
  - {limit: quota 10 per month, weight: 2}
  - {limit: quota 10 per month, on_lost: deny, cold_start: empty}
  - {limit: quota 1000 per day, durability: async}
  - {limit: 100/m}
steps:
  - {at: 5s, do: kill, node: b}
  - {at: 13s, do: join, node: b}
  - {at: 21s, do: kill, node: a}
