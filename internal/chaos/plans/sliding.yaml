# Sliding windows through stalls, restarts and crashes
#
# Tests sliding windows, exact and above 32, alone and in multi-limit checks. A holder pauses and resumes, a node crashes, all
# restart in turn, and then all crash. No interval may exceed its limit, and no caller with tokens may be rejected.
nodes: 3
rate: 300
keys: 120
state: true
duration: 60s
limits:
  - {limit: sliding 3 per 2s, durability: sync}
  - {limit: sliding 10 per 12s, durability: sync, on_lost: deny}
  - {limit: sliding 32 per 20s, durability: sync, cost: 4}
  - {limit: sliding 50 per 8s, durability: sync, cost: 12}
  - {limit: sliding 200 per 5s, durability: sync, hot: 0.15}
  - {limit: sliding 8 per 4s, durability: sync, cost: 3, group: api}
  - {limit: sliding 40 per 15s, durability: sync, cost: 3, group: api}
steps:
  - {at: 6s, do: pause, holder-of: k0, for: 5s}
  - {at: 24s, do: restart, holder-of: k0}
  - {at: 33s, do: rolling-restart}
  - {at: 50s, do: kill-all}
