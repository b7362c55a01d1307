identities: {keys: {}, anonymous: deny}
limits:
  calls: {key: model, limit: 500/m}
  tokens: {key: model, unit: llm_tokens, limit: 30000/m, counts: larger, learn: tokens}
  slots: {unit: concurrency, limit: 16}
  user: {key: identity.id, tiers: {free: 20/m, default: 100/m}}
schedulers:
  chat:
    limits: [calls, tokens]
    tenant: identity.org
    tiers: {pro: 5, default: 2}
    low: identity.tier == "batch" || has(query.nice) && int(query.nice) > 0
    spare: 12.5%
  gpu: {limits: slots}
routes:
  chat: {kind: openai, upstreams: 'http://llm', limits: [user, calls], scheduler: chat}
  local: {path: /local, upstreams: 'http://gpu', scheduler: gpu}
