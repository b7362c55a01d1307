# A firewall rejects all traffic of one node (--netns)
#
# A firewall rejects all traffic between one node and the others, so each side sees what looks like a crash. With state, only
# the quorum may decide. Requires --netns.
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
  - {at: 5s, do: cut, node: b, how: reject}
  - {at: 15s, do: heal}
