# The firewall plan without --state: a permitted split brain (--netns)
#
# The firewall plan without state. Both sides may decide until 10 seconds after the heal, and the report counts the effects.
# Requires --netns.
nodes: 3
rate: 200
keys: 400
new_keys: true
duration: 30s
limits:
  - {limit: quota 10 per month, weight: 2}
  - {limit: quota 10 per month, on_lost: deny, cold_start: empty}
  - {limit: quota 1000 per day, durability: async}
  - {limit: 100/m}
steps:
  - {at: 5s, do: cut, node: b, how: reject}
  - {at: 15s, do: heal}
