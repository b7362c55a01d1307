limits:
  a: {unit: concurrency, limit: 100/s}
  b: {limit: concurrency 20}
  c: {unit: concurrency, limit: 0}
  d: {unit: concurrency, tiers: {free: 2, pro: 1/s}}
  e: {limit: 1/s, tiers: {free: 2/s}}
  f: {}
  g: {tiers: {free: unlimited}}
  h: {tiers: {default: unlimited, pro: 1/s}}
  i: {limit: unlimited}
  j: {limit: 1/1.5d}
  k: {limit: 1/s, key: [client.ip, client.ip, client.ip, client.ip, client.ip, client.ip, client.ip, client.ip, client.ip]}
  degraded-l: {limit: 1/s}
  "m n": {limit: 1/s}
  o: {unit: llm_tokens, limit: 1/s, on_lost: alow, durability: no, shadow: perhaps}
routes:
  r: {limits: [o, o]}
