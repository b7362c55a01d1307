# One disk is full for 20 s
#
# One of three disks is full for 20 seconds. Wrong rejections must end within 10 seconds, and no spend may be lost. Requires Linux.
nodes: 3
rate: 200
keys: 400
new_keys: true
state: true
duration: 35s
limits:
  - {limit: quota 10 per month, weight: 2}
  - {limit: quota 10 per month, on_lost: deny, cold_start: empty}
  - {limit: quota 1000 per day, durability: async}
  - {limit: 100/m}
steps:
  - {at: 5s, do: fill-disk, node: b, for: 20s}
