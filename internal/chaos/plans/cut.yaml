# A network partition splits five nodes for 30 s (--netns)
#
# A network partition splits five nodes into two and three for 30 seconds. Requires --netns.
nodes: 5
rate: 1000
keys: 3000
duration: 55s
limits:
  - {limit: "1000/h"}
  - {limit: "1000/h", on_lost: deny}
  - {limit: "100/s burst 200", weight: 2}
  - {limit: "100/s burst 200", on_lost: deny}
steps:
  - {at: 8s, do: cut, node: a, with: [b]}
  - {at: 38s, do: heal}
