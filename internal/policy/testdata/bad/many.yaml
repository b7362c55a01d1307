ipv6_bits: 300
limits:
  user:
    key: [identity.idd, client.ip]
    tires: {a: 1/s}
    when: identity.tier = "x"
  b: {limit: 20, unit: concurency}
  c: {limit: 20}
  d: {limit: "20", unit: concurrency, when: size(path)}
  e: {tiers: {default: unlimited, a: 1/s}}
  f-1: {limit: 1/s, key:  path}
routes:
  r: {limits: [usr, c], hosts: "a b", upstreams: localhost, llm: {tokenizer: x}}
  s: {}
  t: {path: /}
