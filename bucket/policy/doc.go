// Package policy determines the limits of a request and their keys. It reads the rules from YAML. It uses no network,
// opens no files and reads no clock.
//
// # The file
//
// This example has every field. All fields are optional except for the amount of a limit and the fields that a section
// requires. It is an error if a field is unknown or occurs twice, and if the file has anchors or tags. All errors are
// reported at once. Editors can use noria.schema.json, which is next to this package.
//
//	trusted_proxies: [10.0.0.0/8, fd00::/8] # may set the client's address
//	client_header: X-Forwarded-For          # or Forwarded, X-Real-IP, CF-Connecting-IP, True-Client-IP
//	ipv6_bits: 64                           # length of the IPv6 prefix that is one client
//
//	identities:                # in this order; the first valid one counts
//	  keys:                    # API keys, by their SHA-256
//	    file: /etc/noria/keys.yaml # a relative path begins at this file's directory
//	    header: [Authorization, X-Api-Key, Api-Key, X-Goog-Api-Key, "?key"] # this is the default
//	  jwt:
//	    header: Authorization
//	    jwks_url: https://login.example.com/jwks.json # or jwks_file: PATH
//	    refresh: 5m
//	    issuer: https://login.example.com/
//	    audience: [api, chat]
//	    algorithms: [RS256, ES256, EdDSA] # default: all except HS256, HS384 and HS512
//	    id_claim: sub
//	    tier_claim: plan.name  # {"plan": {"name": "pro"}}; may be a list, such as groups
//	    org_claim: org
//	    leeway: 30s
//	  header:                  # set by one of trusted_proxies, which has checked the identity
//	    id: X-User
//	    tier: X-Tier
//	    org: X-Org
//	  anonymous: deny          # or allow
//	  shared_ids: false        # with true a token for kim uses the buckets of kim's API key
//	  anonymous_tier: anonymous
//
//	limits:
//	  ip:
//	    key: client.ip
//	    limit: 50/s burst 100
//	  user:
//	    unit: requests
//	    key: [identity.id, route]
//	    tiers:
//	      free: 20/m
//	      pro: 600/m burst 100
//	      enterprise: unlimited
//	      default: 5/m
//	    on_lost: share
//	    durability: async
//	    cold_start: full
//	    shadow: false
//	    when: method == "POST" && !path.startsWith("/v1/models")
//	  global:
//	    limit: 500/s queue 1000
//	  tokens:
//	    unit: llm_tokens
//	    key: [identity.org, model]
//	    limit: 100000/m
//	    durability: sync
//	  slots:
//	    unit: concurrency
//	    key: identity.id
//	    tiers: {free: 2, default: 20}
//
//	routes:
//	  chat:
//	    kind: openai
//	    hosts: [api.example.com, "*.ai.example.com"]
//	    path: /v1
//	    methods: [POST, GET]
//	    upstreams: [http://10.1.0.1:8000, http://10.1.0.2:8000]
//	    limits: [ip, user, global, tokens, slots]
//	    cors: [https://app.example.com]
//	    headers: {Authorization: Bearer sk-upstream} # or NORIA_ROUTES_CHAT_HEADERS_AUTHORIZATION
//	    upstream_host: keep    # keeps the client's Host; or a name
//	    upstream_path: /openai # replaces /v1; / removes it
//	    upstream_idle: 4s      # must be less than the upstream's idle timeout
//	    upstream_tls: {ca: upstreams.pem, cert: gateway.pem, key: gateway-key.pem, name: models.internal}
//	    retries: 1
//	    timeout: 10m
//	    read_timeout: 1m
//	    idle_timeout: 5m
//	    max_header: 32KiB
//	    max_body: 10MiB
//	    health:
//	      path: /healthz
//	      interval: 5s
//	      timeout: 2s
//	    queue:
//	      wait: 30s
//	      requests: 1000
//	    llm:
//	      default_max_tokens: 1024
//	      reserve_at_most: 4096
//	      chars_per_token: 4
//	      tokenizer: chars
//	      unknown_paths: count
//	      include_usage: true
//	      weights:
//	        default: {input: 1, output: 4, cached: 0.1}
//	        gpt-4*: {input: 10, output: 30}
//
// # Identities
//
// The first valid identity of a request counts, in the order keys, jwt, header. Other credentials in the request are
// forwarded, because they may be placeholders or meant for the upstream. If all credentials are invalid, the answer is
// 401. An API key of the gateway is removed before the request is forwarded. An unknown key in a parameter such as ?key
// is ignored, because the upstream may have a parameter of the same name.
//
// The tier and the organization in a token may be lists, such as groups. If there are several tiers, the one with the
// highest limits applies. A suspended tier takes precedence, however. A tier is suspended if a limit without a
// condition denies all its requests. If the tiers of no limit have any of them, one that a condition tests for applies.
// If there are several organizations, the first in alphabetical order applies.
//
// client_header is trusted only if the request comes from trusted_proxies. The proxy has to set it, and has to remove
// any header of that name that the client sends. X-Forwarded-For and Forwarded are lists to which each proxy adds an
// entry. All other headers have a single address. If trusted_proxies includes hosts of strangers, as 0.0.0.0/0 does,
// these hosts can choose their own address and identity. Policy.Doubts warns about that.
//
// A relative path is resolved against the directory of the policy, or against the working directory if the file is not
// found there. A relative path in an environment variable is always resolved against the working directory.
//
// # Equal ids
//
// The API key of kim and a token for kim belong to two callers, and a limit by identity.id has a bucket for each. With
// shared_ids: true both use one bucket. The header of a trusted proxy is treated like a token. Conditions and the
// access log see the plain ID.
//
// The key file determines which bucket is used. While the file has an API key with the same ID as a token, that token
// has a bucket of its own. If such a key is added later, it takes over the token's bucket at its current level, and the
// token gets a full bucket. If the last key with the ID is removed, the token gets the key's bucket.
//
// Upgrade: versions without shared_ids have one bucket for a key and a token with the same ID. After the upgrade the
// key keeps that bucket, and the token starts with a full bucket, once. All other callers keep their buckets. If the
// keys and tokens of your callers share one quota, set shared_ids: true at the upgrade, and no bucket changes.
//
// # Limits
//
// The unit of a limit is what it counts: requests, llm_tokens (on routes of kind openai or anthropic), concurrency
// (concurrent requests, written as a number), or bytes of bodies. The amount is in limit, in the grammar of
// bucket.ParseLimit, or in tiers, by the tier of the caller.
//
// The amount deny refuses every request. Use it for a suspended tier, for a model that a tier may not use (with a when
// condition), or for callers without identity:
//
//	user:  {key: identity.id, tiers: {suspended: deny, anonymous: deny, default: 60/m}}
//	large: {when: model.startsWith("large-"), tiers: {free: deny, pro: unlimited}}
//
// An anonymous caller gets a 401 that lists the ways to send credentials. All others get a 403. identities.anonymous:
// deny does the same for all routes.
//
// A tier that is missing in tiers gets the amount of the entry named default. Without a default it gets the strictest
// amount: the lowest long-term rate, and among equal rates the smallest burst. So a misspelled or unexpected tier is
// never unlimited, and default must not be unlimited either. The log reports such tiers, and noria config check lists
// those that occur in the key file. A limit does not apply to a tier that is "unlimited". It refuses every request of a
// tier that is "deny".
//
// A limit with shadow: true decides, counts and reports, but refuses nothing.
//
// # Keys and conditions
//
// A limit has one bucket for each key. The field key lists up to 8 parts of a request, such as client.ip, identity.id or
// query.NAME. Without a key there is one bucket for all requests. The field when is a condition in CEL (https://cel.dev)
// that selects the requests to which the limit applies. docs/reference/conditions.md lists all parts, variables and functions.
//
// A key consists of the limit's name and its parts. Each of them is preceded by its length and a character that marks
// its kind: the value (:), its hash if the value is longer than 48 bytes or not UTF-8 (#), the client's address in
// place of a missing value (@), or nothing (-). So two different lists of values never have the same key. If a token
// has the ID of an API key, 0! precedes the ID.
//
// # Routes
//
// The most specific route is chosen. Hosts are compared first: a name comes before *.DOMAIN, and *.DOMAIN before a
// route for all hosts. Then the longest matching path wins. A path also matches all paths below it. Then a route that
// lists the method comes before one for all methods. It is an error if two routes are for the same requests.
//
// The field weights sets how many of the limit's tokens each token of a model costs: with output: 4, an answer of 100
// tokens takes 400. A model's weights are looked up under its own name, then under the longest matching name that ends
// in *, and then under default. Otherwise they are 1.
//
// Weights, keys and conditions use the model in the request's path, or else in its body or form, or else in its query.
// A call to a path that the gateway does not know is charged for the usage that its answer reports, if there is any.
// unknown_paths: deny refuses such calls, and allow forwards them free of charge. A batch of requests is charged by its
// estimate when it or its file is sent.
//
// Many upstreams report the usage of a stream only if stream_options ask for it. On routes with a limit of llm_tokens,
// the gateway adds these options, and removes the usage again for clients that did not ask for it. If an upstream
// refuses them, the gateway sends the stream again without them, and omits them in later streams. With include_usage:
// false it never adds them. Streams without usage are charged by an estimate.
//
// # MCP servers
//
// A route of kind mcp forwards the Model Context Protocol over streamable HTTP. Its limits can distinguish tools:
//
//	limits:
//	  tool:   {key: [identity.id, mcp.tool], limit: 60/m}                    # of each tool, for each caller
//	  search: {when: mcp.tool == "search", key: identity.id, limit: 10/m}    # of one that is costly
//	  delete: {when: mcp.tool.startsWith("delete_"), tiers: {admin: unlimited, default: deny}}
//	routes:
//	  tools: {kind: mcp, path: /mcp, upstreams: [http://10.1.0.1:8000], limits: [tool, search, delete]}
//
// An agent that has used up its calls must keep its session, so limits do not apply to all requests. The attributes in
// a limit's key or condition determine which requests it applies to:
//
//	mcp.tool                   calls of tools
//	mcp.method in when         all requests for which the condition holds, such as when: mcp.method == "tools/list"
//	neither, with deny         all requests
//	neither                    calls of tools, resources/read, prompts/get, completion/complete, and unknown methods
//
// Everything else is free: initialize, ping, lists, subscriptions, queries about running tasks, notifications, answers
// of the client, GET and DELETE. The calls of a batch are charged together, all or none. A batch may have 100 messages.
//
// A refused call gets a JSON-RPC error with the code -32010. Its message states the time to wait, and so does
// retry_after_ms in its data. The HTTP status is 200, because official clients lose the error or the session at a 429.
// Clients that do not accept event streams get a 429.
//
// If a route has several upstreams, a session stays at the upstream where it began. idle_timeout does not apply to the
// stream that a client opens by GET, which may be silent for a day.
//
// Only the gateway reads messages. If noria decides for another proxy, or in the middleware of a program, mcp.tool and
// mcp.method are empty.
//
// # Upstreams
//
// An upstream gets the request as the client sent it, including the query and double slashes, but with the Host in the
// upstream's URL. upstream_host keeps the client's Host or sets another one. upstream_path replaces the route's path.
// The path in an upstream's URL is put before the result:
//
//	models: {path: /openai, upstream_path: /, upstreams: [http://10.1.0.1/api]} # /openai/v1/models becomes /api/v1/models
//
// A redirect to the upstream's own address is changed so that it leads to the same place at the gateway.
// X-Forwarded-For, X-Forwarded-Proto, X-Forwarded-Host and X-Forwarded-Port describe the origin of the request. Values
// from trusted_proxies in these headers, and in others such as Forwarded and X-Real-IP, are forwarded. Those of other
// clients are removed.
//
// A request is never sent again after the client has received a part of the answer. Until then, the field retries
// applies in these cases:
//
//	no connection              any request, to another upstream or the same
//	no answer                  GET and other safe methods, requests with an Idempotency-Key, calls to language models
//	429, 503, 529              any request, to another upstream, because the first one has not executed it
//	500, 502                   the same requests as without an answer, to another upstream
//
// Sending a request again requires its whole body. The gateway keeps the body of a call to a language model, and other
// bodies of up to 64 KiB. If an upstream answers 503 or 529 with a Retry-After, or 429 to a call to a language model,
// the gateway prefers other upstreams for that time, up to 30 seconds. If all upstreams refuse, the client gets the
// last answer.
//
// read_timeout limits each pause in a request's body. The body may take any time if at least 100 bytes arrive per
// second. upstream_idle has to be less than the idle timeout of the upstreams, or a POST may arrive while the
// connection is being closed, and fail. The idle timeout of uvicorn and Node.js is 5 seconds, and that of gunicorn 2.
//
// # Environment variables
//
// Every field can be set by an environment variable, which takes precedence over the file. Its name is NORIA_ followed
// by the names that lead to the field, joined by _, in capitals, with _ for every character that is neither a letter
// nor a digit:
//
//	NORIA_LIMITS_USER_TIERS_PRO=900/m
//	NORIA_ROUTES_CHAT_UPSTREAMS=http://10.1.0.3:8000,http://10.1.0.4:8000
//	NORIA_ROUTES_CHAT_LLM_WEIGHTS_GPT_4__OUTPUT=20
//	NORIA_IPV6_BITS=56
//
// The values of a list are separated by commas, and replace those in the file. An empty variable is ignored. Limits
// and routes must exist in the file. A variable can add a header, or a tier or a model whose name is one word in small
// letters, because the variable's name does not preserve any other spelling. It is an error if a variable belongs to no
// field or to two fields. An invalid value in the file is an error even if a variable replaces it.
package policy
