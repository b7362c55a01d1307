trusted_proxies: [10.0.0.0/8, fd00::/8] # may set the client's address
client_header: X-Forwarded-For          # or Forwarded, X-Real-IP, CF-Connecting-IP, True-Client-IP
ipv6_bits: 64                           # length of the IPv6 prefix that is one client

identities:                # in this order; the first valid one counts
  keys:                    # API keys, by their SHA-256
    file: /etc/noria/keys.yaml # a relative path begins at this file's directory
    header: [Authorization, X-Api-Key, Api-Key, X-Goog-Api-Key, "?key"] # this is the default
  jwt:
    header: Authorization
    jwks_url: https://login.example.com/jwks.json # or jwks_file: PATH
    refresh: 5m
    issuer: https://login.example.com/
    audience: [api, chat]
    algorithms: [RS256, ES256, EdDSA] # default: all except HS256, HS384 and HS512
    id_claim: sub
    tier_claim: plan.name  # {"plan": {"name": "pro"}}; may be a list, such as groups
    org_claim: org
    leeway: 30s
  header:                  # set by one of trusted_proxies, which has checked the identity
    id: X-User
    tier: X-Tier
    org: X-Org
  anonymous: deny          # or allow
  shared_ids: false        # with true a token for kim uses the buckets of kim's API key
  anonymous_tier: anonymous

limits:
  ip:
    key: client.ip
    limit: 50/s burst 100
  user:
    unit: requests
    key: [identity.id, route]
    tiers:
      free: 20/m
      pro: 600/m burst 100
      enterprise: unlimited
      default: 5/m
    on_lost: share
    durability: async
    cold_start: full
    shadow: false
    message: ""
    when: method == "POST" && !path.startsWith("/v1/models")
  global:
    limit: 500/s queue 1000
  tokens:
    unit: llm_tokens
    key: [identity.org, model]
    limit: 100000/m
    durability: sync
  slots:
    unit: concurrency
    key: identity.id
    tiers: {free: 2, default: 20}

routes:
  chat:
    kind: openai
    hosts: [api.example.com, "*.ai.example.com"]
    path: /v1
    methods: [POST, GET]
    loose: false
    anonymous: deny
    upstreams: [http://10.1.0.1:8000, http://10.1.0.2:8000]
    limits: [ip, user, global, tokens, slots]
    cors: [https://app.example.com]
    headers: {Authorization: Bearer sk-upstream} # or NORIA_ROUTES_CHAT_HEADERS_AUTHORIZATION
    upstream_host: keep    # keeps the client's Host; or a name
    upstream_path: /openai # replaces /v1; / removes it
    upstream_idle: 4s      # must be less than the upstream's idle timeout
    upstream_tls: {ca: upstreams.pem, cert: gateway.pem, key: gateway-key.pem, name: models.internal}
    retries: 1
    timeout: 10m
    read_timeout: 1m
    idle_timeout: 5m
    max_header: 32KiB
    max_body: 10MiB
    health:
      path: /healthz
      interval: 5s
      timeout: 2s
    queue:
      wait: 30s
      requests: 1000
    llm:
      default_max_tokens: 1024
      reserve_at_most: 4096
      on_disconnect: auto
      chars_per_token: 4
      rejections: standard
      tokenizer: chars
      unknown_paths: count
      calls: all
      unmetered: deny
      include_usage: true
      weights:
        default: {input: 1, output: 4, cached: 0.1}
        gpt-4*: {input: 10, output: 30}
