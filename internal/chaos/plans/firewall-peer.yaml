# A firewall blocks one peer port, while gossip works (--netns)
#
# A firewall rejects peer connections between one node and the others, first briefly and then for 16 seconds. Gossip still
# works, so only the quorum may decide, even without state. Requires --netns.
nodes: 3
rate: 200
keys: 400
new_keys: true
duration: 40s
limits:
  - {limit: quota 10 per month, weight: 2}
  - {limit: quota 10 per month, on_lost: deny, cold_start: empty}
  - {limit: quota 1000 per day, durability: async}
  - {limit: 100/m}
steps:
  - {at: 4s, do: cut, node: b, how: reject, ports: peer}
  - {at: 5s, do: heal}
  - {at: 14s, do: cut, node: b, how: reject, ports: peer}
  - {at: 30s, do: heal}
