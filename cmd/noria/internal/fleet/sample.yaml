# Sample LLM gateway policy: three layers of request limits, plus a token limit. Environment variables can override
# any field, for example NORIA_LIMITS_USER_TIERS_PRO=900/m. Run "noria config fields" to list them.

identities:
  header: # set by a local proxy that has authenticated the caller
    id: X-User
    tier: X-Tier
  # anonymous: allow # also serves callers without X-User, who can then use any upstream_key

trusted_proxies: [127.0.0.0/8, ::1]

limits:
  ip: # requests per client address
    key: client.ip
    limit: 50/s burst 100

  user: # requests per user
    key: identity.id
    tiers: # a caller without a listed tier gets the strictest
      free: 20/m
      pro: 600/m burst 100
      enterprise: 100/s burst 500

  global: # upstream capacity, shared by all users
    limit: 500/s
    on_lost: allow # fail open: the upstream sheds its own excess load

  tokens: # LLM tokens per user; a call reserves its maximum, then is charged its actual usage
    unit: llm_tokens
    key: identity.id
    tiers:
      free: quota 2000000 per day
      pro: 2000000/m
      enterprise: 20000000/m

routes:
  chat:
    kind: openai
    path: /v1
    upstreams: http://127.0.0.1:9000
    # upstream_key: {env: OPENAI_API_KEY} # or {file: PATH}; clients never see it
    limits: [ip, user, global, tokens]
    llm:
      weights:
        default: {input: 1, output: 4, cached: 0.1}

  messages:
    kind: anthropic
    path: /v1/messages
    upstreams: http://127.0.0.1:9000
    limits: [ip, user, global, tokens]
