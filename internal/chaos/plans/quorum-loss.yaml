# Two of three nodes crash, and return with their disks
#
# Two of three nodes crash and return with their disks. The survivor must not decide alone, and no spend may be lost.
nodes: 3
rate: 200
keys: 400
new_keys: true
state: true
duration: 25s
limits:
  - {limit: quota 10 per month, weight: 2}
  - {limit: quota 10 per month, on_lost: deny, cold_start: empty}
  - {limit: quota 1000 per day, durability: async}
  - {limit: 100/m}
steps:
  - {at: 6s, do: kill, node: a, kills: [b]}
  - {at: 14s, do: join, node: a}
  - {at: 18s, do: join, node: b}
