# Two nodes lose contact, while a third reaches both (--netns)
#
# Two of three nodes lose contact, while the third reaches both. Wrong rejections must end within 10 seconds. Requires --netns.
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
  - {at: 5s, do: cut, node: a, to: [b]}
  - {at: 25s, do: heal}
