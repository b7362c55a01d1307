# One of five hosts drops off the network (--netns)
#
# One of five hosts silently drops off the network. Requires --netns.
nodes: 5
rate: 1000
keys: 3000
duration: 35s
limits:
  - {limit: "1000/h"}
  - {limit: "1000/h", on_lost: deny}
  - {limit: "100/s burst 200", weight: 2}
steps:
  - {at: 8s, do: cut, node: b}
  - {at: 25s, do: heal}
