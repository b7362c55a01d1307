# A policy for a gateway in front of a language model: three layers of protection on each request, and its tokens. Every
# field can be set by an environment variable too: NORIA_LIMITS_USER_TIERS_PRO=900/m. "noria config fields" lists all.

identities:
  header: # a proxy on this machine that has checked who the caller is
    id: X-User
    tier: X-Tier
  anonymous_tier: free
  # anonymous: deny # refuses callers without identity; set it as soon as a route has an upstream_key

trusted_proxies: [127.0.0.0/8, ::1]

limits:
  ip: # one address, whoever it is
    key: client.ip
    limit: 50/s burst 100

  user: # requests of one user
    key: identity.id
    tiers:
      free: 20/m
      pro: 600/m burst 100
      enterprise: 100/s burst 500

  global: # what the machines behind the upstream can stand, all users together
    limit: 500/s
    on_lost: allow # the upstream refuses too when it is full

  tokens: # tokens of one user, known once an answer has passed
    unit: llm_tokens
    key: identity.id
    tiers:
      free: quota 10000 per day
      pro: 100000/m
      enterprise: 2000000/m

routes:
  chat:
    kind: openai
    path: /v1
    upstreams: http://127.0.0.1:9000
    # upstream_key: {env: OPENAI_API_KEY} # or {file: PATH}; clients never see it
    limits: [ip, user, global, tokens]
    llm:
      reserve_at_most: 256 # tokens of an answer, while it is under way; all that it comes to is charged afterwards
      weights:
        default: {input: 1, output: 4, cached: 0.1}

  messages:
    kind: anthropic
    path: /v1/messages
    upstreams: http://127.0.0.1:9000
    limits: [ip, user, global, tokens]
    llm:
      reserve_at_most: 1024
