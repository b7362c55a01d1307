# 1,000 LLM calls arrive concurrently
#
# Three LLM gateways charge streamed calls to user, team and company budgets. Then 1,000 more calls arrive concurrently.
nodes: 3
state: true
limits: []
keys: 1000
peer_wait: 50ms # the default of noria serve
timeout: 30s
rate: 100
duration: 35s
surge: {at: 15s, stream: 10s, burst: 1000}
