# LLM calls arrive at three times the capacity
#
# Three LLM gateways charge streamed calls to user, team and company budgets. Then they get three times their measured capacity.
nodes: 3
state: true
limits: []
keys: 1000
peer_wait: 50ms # the default of noria serve
timeout: 30s
rate: 50
duration: 45s
surge: {at: 8s, stream: 2s, overload: 3, for: 20s}
