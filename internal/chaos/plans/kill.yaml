# Nodes crash and rejoin, under each durability
#
# Kills and restarts nodes under load. Each limit's durability determines how much state may be lost.
nodes: 3
rate: 2000
keys: 3000
duration: 40s
limits:
  - {limit: "1000/h", durability: none}
  - {limit: "1000/h", durability: async}
  - {limit: "1000/h", durability: sync}
  - {limit: "100/s burst 200", weight: 2}
  - {limit: quota 10 per month}
  - {limit: 12/m burst 2 ban 1d}
steps:
  - {at: 8s, do: kill, node: b}
  - {at: 16s, do: join, node: b}
  - {at: 24s, do: kill, holder-of: k1}
  - {at: 32s, do: join}
