openapi: 3.1.0
info:
  title: Noria
  version: "1"
  description: >-
    The HTTP API (--api) and the admin API (--admin). Any node accepts requests for any key. A key's holder is the node that owns it,
    and its heir is the backup. Request bodies are limited to 1 MiB, and unknown fields are rejected. Responses may gain new fields.
    See api.md for examples and error types.
servers:
  - {url: "http://127.0.0.1:8083", description: API port (--api)}
security: [{}, {bearer: []}, {token: []}]
tags:
  - {name: limits, description: Rate limit checks with caller-supplied keys and limits.}
  - {name: proxies, description: Policy-based decisions for reverse proxies.}
  - {name: other limiters, description: Compatibility with Envoy's ratelimit service and Gubernator.}
  - {name: admin, description: Cluster health and membership.}
  - {name: callers, description: "Per-caller usage, limit overrides and API keys."}
  - {name: console, description: The web console and its data.}
  - {name: profiles, description: Go pprof profiles.}

paths:
  /v1/check:
    post:
      operationId: check
      tags: [limits]
      summary: Check a limit and consume tokens
      description: Multiple checks are charged atomically. If a limit has a queue, the response may be delayed until the request's turn.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Checks"}
            examples:
              one: {value: {key: "user:42", limit: 100/s burst 200}}
              several: {value: {checks: [{key: "user:42:minute", limit: 20/m, name: minute}, {key: "user:42:day", limit: quota 1000 per day, cost: 5}]}}
              denied: {value: {key: "user:43", limit: deny}}
      responses:
        "200": {$ref: "#/components/responses/Allowed"}
        "429": {$ref: "#/components/responses/Denied"}
        "503": {$ref: "#/components/responses/Undecided"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/reserve:
    post:
      operationId: reserve
      tags: [limits]
      summary: Reserve a request's maximum cost
      description: Each check requires an id. A reservation that is not settled within ttl_ms (default one minute) stays fully charged.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Checks"}
            examples:
              one: {value: {key: "org:7", limit: 10000/m, cost: 500, id: call-1}}
      responses:
        "200": {$ref: "#/components/responses/Allowed"}
        "429": {$ref: "#/components/responses/Denied"}
        "503": {$ref: "#/components/responses/Undecided"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/settle:
    post:
      operationId: settle
      tags: [limits]
      summary: Settle or extend a reservation
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Settlement"}
            examples:
              extend: {value: {key: "org:7", id: call-1, ttl_ms: 120000}}
              settle: {value: {key: "org:7", id: call-1, cost: 120}}
      responses:
        "200": {$ref: "#/components/responses/Settled"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/cancel:
    post:
      operationId: cancel
      tags: [limits]
      summary: Cancel a reservation and refund its tokens
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Reservation"}
            examples:
              one: {value: {key: "org:7", id: call-2}}
      responses:
        "200": {$ref: "#/components/responses/Settled"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/acquire:
    post:
      operationId: acquire
      tags: [limits]
      summary: Acquire a concurrency slot
      description: Each check requires an id. The slot expires after ttl_ms (default 10 seconds). Repeat the request to extend it.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Checks"}
            examples:
              one: {value: {key: jobs, limit: concurrency 20, id: job-1, ttl_ms: 30000}}
      responses:
        "200": {$ref: "#/components/responses/Allowed"}
        "429": {$ref: "#/components/responses/Denied"}
        "503": {$ref: "#/components/responses/Undecided"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/release:
    post:
      operationId: release
      tags: [limits]
      summary: Release a slot
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Reservation"}
            examples:
              one: {value: {key: jobs, id: job-1}}
      responses:
        "200": {$ref: "#/components/responses/Settled"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/reset:
    post:
      operationId: reset
      tags: [limits]
      summary: Refill a key's bucket and lift its ban
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/OneKey"}
            examples:
              one: {value: {key: "user:42"}}
      responses:
        "200": {description: "The bucket is full, or did not exist.", content: {application/json: {schema: {$ref: "#/components/schemas/Reset"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/block:
    post:
      operationId: block
      tags: [limits]
      summary: Deny all requests for a key for some time
      description: Never shortens a ban or block, and adds no strike. A reset lifts it.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Block"}
            examples:
              one: {value: {key: "sms:bob", limit: sliding 3 per 1h, duration_ms: 60000}}
      responses:
        "200": {description: The key is blocked., content: {application/json: {schema: {type: object, required: [blocked], properties: {blocked: {type: boolean}}}}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/status:
    get:
      operationId: status
      tags: [limits]
      summary: Get node status and cluster members
      responses:
        "200": {$ref: "#/components/responses/Status"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/auth/{route}:
    get:
      operationId: auth
      tags: [proxies]
      summary: Check a proxy subrequest against a route's limits
      description: Accepts any method and ignores the body. The proxy describes the original request in X-Forwarded-For, -Method, -Uri and -Host. Authorization carries the client's credentials, so the proxy sends its own token in X-Noria-Token.
      parameters:
        - {name: route, in: path, required: true, description: The name of a route in the policy., schema: {type: string}, example: web}
        - {name: deny, in: query, description: "The status code for rejections. Use 403 with nginx.", schema: {type: integer, enum: [403, 429]}, example: 403}
      responses:
        "200": {description: The request is allowed. The response includes rate limit headers.}
        "429": {$ref: "#/components/responses/Problem"}
        default: {$ref: "#/components/responses/Problem"}

  /json:
    post:
      operationId: envoyCheck
      tags: [other limiters]
      summary: Check limits (Envoy ratelimit API)
      description: Requires Envoy ratelimit rules, for example from --rls-config. The bodies are Envoy's RateLimitRequest and RateLimitResponse as JSON.
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
            examples:
              one: {value: {domain: shop, descriptors: [{entries: [{key: user, value: ann}]}]}}
      responses:
        "200": {$ref: "#/components/responses/Envoy"}
        "429": {$ref: "#/components/responses/Envoy"}
        default: {$ref: "#/components/responses/Problem"}

  /healthcheck:
    get:
      operationId: envoyHealth
      tags: [other limiters]
      summary: Check readiness (Envoy ratelimit API)
      description: Requires Envoy ratelimit rules.
      security: []
      responses:
        "200": {description: The node is ready., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/GetRateLimits:
    post:
      operationId: gubernatorCheck
      tags: [other limiters]
      summary: Check limits (Gubernator API)
      description: The bodies are the messages in transport/gubernatorpb/gubernator.proto, as JSON.
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
            examples:
              one: {value: {requests: [{name: api, unique_key: ann, hits: 1, limit: 10, duration: 1000}]}}
      responses:
        "200": {description: One response per request., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/HealthCheck:
    get:
      operationId: gubernatorHealth
      tags: [other limiters]
      summary: List members (Gubernator API)
      responses:
        "200": {description: Cluster health., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/LiveCheck:
    get:
      operationId: gubernatorLive
      tags: [other limiters]
      summary: Check readiness (Gubernator API)
      security: []
      responses:
        "200": {description: The node is ready., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /healthz:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: live
      tags: [admin]
      summary: Check liveness
      security: []
      responses:
        "200": {description: The process is responsive., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /readyz:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: ready
      tags: [admin]
      summary: Check readiness
      security: []
      parameters:
        - {name: strict, in: query, description: Also return 503 while all decisions fall back to on_lost., schema: {type: string}, example: "1"}
      responses:
        "200": {description: The node has joined the cluster and is serving., content: {text/plain: {}}}
        "503": {description: The node is not ready. The body gives the reason., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /status:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: adminStatus
      tags: [admin]
      summary: Get node status and cluster members
      responses:
        "200": {$ref: "#/components/responses/Status"}
        default: {$ref: "#/components/responses/Problem"}

  /metrics:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: metrics
      tags: [admin]
      summary: Get Prometheus metrics
      responses:
        "200": {description: The metrics., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /ring:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: ring
      tags: [admin]
      summary: Get partition assignments and look up key holders
      parameters:
        - {name: key, in: query, schema: {type: array, maxItems: 100, items: {type: string}}, example: ["user:42"]}
      responses:
        "200": {description: This node's view of the ring., content: {application/json: {schema: {$ref: "#/components/schemas/Ring"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /members:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: members
      tags: [admin]
      summary: List members, including missing ones
      responses:
        "200": {description: The members., content: {application/json: {schema: {$ref: "#/components/schemas/Members"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /members/forget:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: forget
      tags: [admin]
      summary: Forget permanently lost members
      description: Returns 404 if a member is not missing, 409 if it is or may be alive, and 503 if the node is not ready.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Forget"}
            examples:
              unknown: {value: {names: [node-7], sure: false}}
      responses:
        "200": {$ref: "#/components/responses/Forgotten"}
        "400": {$ref: "#/components/responses/Forgotten"}
        "404": {$ref: "#/components/responses/Forgotten"}
        "409": {$ref: "#/components/responses/Forgotten"}
        "503": {$ref: "#/components/responses/Forgotten"}
        default: {$ref: "#/components/responses/Problem"}

  /state/begin-anew:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: beginAnew
      tags: [admin]
      summary: Resume keys whose usage data is permanently lost
      description: Returns 503 if the node is not ready or a holder does not respond.
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, required: [sure], properties: {sure: {type: boolean, description: "Must be true."}}}
            examples:
              sure: {value: {sure: true}}
      responses:
        "200": {$ref: "#/components/responses/BegunAnew"}
        "400": {$ref: "#/components/responses/BegunAnew"}
        "503": {$ref: "#/components/responses/BegunAnew"}
        default: {$ref: "#/components/responses/Problem"}

  /keys:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: gossipKeys
      tags: [admin]
      summary: List or change gossip encryption keys
      description: Always requires an admin token. Returns 409 if members are missing or another change is in progress, and 502 if the operation fails on a member.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/GossipKeyChange"}
            examples:
              list: {value: {action: list}}
      responses:
        "200": {$ref: "#/components/responses/GossipKeys"}
        "400": {description: "The request is invalid, or the cluster has no gossip keys.", content: {application/json: {schema: {$ref: "#/components/schemas/GossipKeys"}}, text/plain: {}}}
        "409": {$ref: "#/components/responses/GossipKeys"}
        "502": {$ref: "#/components/responses/GossipKeys"}
        default: {$ref: "#/components/responses/Problem"}

  /whoami:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: whoami
      tags: [callers]
      summary: Get the client's permissions
      responses:
        "200": {description: The permissions., content: {application/json: {schema: {$ref: "#/components/schemas/Rights"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /usage:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: usage
      tags: [callers]
      summary: Get a caller's limits, usage and recent rejections
      description: Requires `name` or `for`. For an unknown name, the response contains a note and no limits.
      parameters:
        - {name: name, in: query, schema: {type: string}, example: ann, description: "The value of any key part, such as a caller ID, organization or IP address."}
        - {name: for, in: query, schema: {type: array, items: {type: string}}, example: [identity.id=ann], description: "PART=VALUE filters. A bucket must match all of them."}
        - {name: tier, in: query, schema: {type: string}, example: pro, description: Overrides the caller's known tier.}
        - {name: limit, in: query, schema: {type: string}, example: user, description: Filters by limit name.}
      responses:
        "200": {description: The usage., content: {application/json: {schema: {$ref: "#/components/schemas/Usage"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: limits
      tags: [callers]
      summary: List limits with their traffic and most depleted buckets
      responses:
        "200": {description: The limits., content: {application/json: {schema: {$ref: "#/components/schemas/Overview"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits/usage:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: report
      tags: [callers]
      summary: List every key of a limit with its usage
      parameters:
        - {name: limit, in: query, required: true, schema: {type: string}, example: user}
        - {name: for, in: query, schema: {type: array, items: {type: string}}, example: [identity.id=ann], description: "PART=VALUE filters. A key must match all of them."}
        - {name: org, in: query, schema: {type: string}, example: "", description: "Selects the keys of an organization, or of the owners of its valid API keys."}
        - {name: search, in: query, schema: {type: string}, example: an, description: A case-insensitive substring of any key part.}
        - {name: period, in: query, schema: {type: string, enum: [current, previous], default: current}, example: current, description: Only usd limits keep the previous period.}
        - {name: sort, in: query, schema: {type: string, enum: [spend, name], default: spend}, example: name}
        - {name: after, in: query, schema: {type: string}, example: "", description: The `next` cursor from the previous page.}
        - {name: most, in: query, schema: {type: integer, minimum: 1, maximum: 1000}, example: 100, description: The page size. Omit it for all keys.}
        - {name: format, in: query, schema: {type: string, enum: [json, csv], default: json}, example: json, description: "CSV is not paginated, and fails with 503 if it would be incomplete."}
      responses:
        "200": {description: The keys., content: {application/json: {schema: {$ref: "#/components/schemas/UsageReport"}}, text/csv: {schema: {type: string}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits/changes:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: changeLimits
      tags: [callers]
      summary: Set or remove overrides, add grants, or reset usage
      description: >-
        Changes are applied in order. If any is rejected, none is applied. A change that is already in effect is a no-op.
        Content-Type must be application/json, and the body is limited to 8 MiB.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Changes"}
            examples:
              override: {value: {changes: [{action: set, limit: user, for: {identity.id: ann}, amount: quota 50000 per day, until: 7d, why: launch}]}}
              grant: {value: {changes: [{action: grant, limit: user, for: {identity.id: ann}, amount: "20000", id: ticket-123}]}}
      responses:
        "200": {description: The applied changes., content: {application/json: {schema: {$ref: "#/components/schemas/ChangeResult"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits/overrides:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: overrides
      tags: [callers]
      summary: List active overrides and grants
      parameters:
        - {name: limit, in: query, schema: {type: string}, example: user, description: Filters by limit name.}
        - {name: name, in: query, schema: {type: string}, example: ann, description: Filters by the value of any key part.}
        - {name: after, in: query, schema: {type: string}, example: "", description: The `next` cursor from the previous page.}
        - {name: most, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}, example: 100}
      responses:
        "200": {description: One page., content: {application/json: {schema: {$ref: "#/components/schemas/Overrides"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits/history:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: history
      tags: [callers]
      summary: List limit and API key changes, newest first
      parameters:
        - {name: limit, in: query, schema: {type: string}, example: user, description: Filters by limit name.}
        - {name: name, in: query, schema: {type: string}, example: ann, description: Filters by the value of any key part.}
        - {name: after, in: query, schema: {type: string}, example: "", description: The `next` cursor from the previous page.}
        - {name: most, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}, example: 100}
      responses:
        "200": {description: One page., content: {application/json: {schema: {$ref: "#/components/schemas/History"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /api-keys:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: listApiKeys
      tags: [callers]
      summary: List API keys from the cluster and this node's key file
      parameters:
        - {name: id, in: query, schema: {type: string}, example: ann, description: "Filters by caller ID."}
        - {name: org, in: query, schema: {type: string}, example: acme, description: "Filters by organization."}
        - {name: search, in: query, schema: {type: string}, example: AN, description: "Filters by a substring of the caller ID or organization, in any case."}
        - {name: after, in: query, schema: {type: string}, example: "", description: "The `next` cursor from the previous page."}
        - {name: most, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}, example: 100, description: "The page size."}
      responses:
        "200": {description: One page of keys., content: {application/json: {schema: {$ref: "#/components/schemas/ApiKeys"}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      operationId: createApiKey
      tags: [callers]
      summary: Create an API key
      description: Returns 409 if the node's policy does not accept API keys.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/ApiKeyRequest"}
            examples:
              full: {value: {id: ann, tier: pro, org: acme, attributes: {team: search}, expires: 90d, why: new customer}}
              least: {value: {id: bob}}
      responses:
        "200": {description: The new key., content: {application/json: {schema: {$ref: "#/components/schemas/NewApiKey"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /api-keys/revoke:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: revokeApiKey
      tags: [callers]
      summary: Revoke one API key or all of a caller's keys
      description: Idempotent. Returns 404 if the key does not exist.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/ApiKeyRevocation"}
            examples:
              caller: {value: {id: bob, why: left the company}}
      responses:
        "200": {description: The revoked keys., content: {application/json: {schema: {$ref: "#/components/schemas/RevokedApiKeys"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /api-keys/rotate:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: rotateApiKey
      tags: [callers]
      summary: Rotate an API key
      description: Returns 409 if the key is not active or the caller has multiple active keys.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/ApiKeyRotation"}
            examples:
              caller: {value: {id: ann, grace: 24h}}
      responses:
        "200": {description: The new key and the old one., content: {application/json: {schema: {$ref: "#/components/schemas/NewApiKey"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /api-keys/update:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: updateApiKey
      tags: [callers]
      summary: Change the organization or tier of API keys
      description: Idempotent. Returns 409 if no selected key is valid, or if one is in the key file.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/ApiKeyUpdate"}
            examples:
              caller: {value: {id: ann, org: sales}}
      responses:
        "200": {description: The updated keys., content: {application/json: {schema: {$ref: "#/components/schemas/UpdatedApiKeys"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: home
      tags: [console]
      summary: Redirect to the console
      responses:
        "302": {description: A redirect.}
        default: {$ref: "#/components/responses/Problem"}

  /login:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: login
      tags: [console]
      summary: Prompt for an admin token in the browser
      responses:
        "303": {description: A redirect to the console.}
        default: {$ref: "#/components/responses/Problem"}

  /console:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: console
      tags: [console]
      summary: Show the console
      responses:
        "200": {description: The page., content: {text/html: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: consoleFolder
      tags: [console]
      summary: Redirect to the console
      responses:
        "301": {description: A redirect.}
        default: {$ref: "#/components/responses/Problem"}

  /console/static/{name}:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: consoleFile
      tags: [console]
      summary: Get a static console asset
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, example: base.css}
      responses:
        "200": {description: The file., content: {"*/*": {}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/state:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: consoleState
      tags: [console]
      summary: Get console data
      responses:
        "200": {description: The cluster state., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/live:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: consoleLive
      tags: [console]
      summary: Stream cluster state and events
      responses:
        "200": {description: A continuous stream of server-sent events., content: {text/event-stream: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/key:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: consoleKey
      tags: [console]
      summary: Look up a key on all members
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/OneKey"}
            examples:
              one: {value: {key: "user:42"}}
      responses:
        "200": {description: The key's placement and each member's report., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/check:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    post:
      operationId: consoleCheck
      tags: [console]
      summary: Try a check from the console
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, required: [key, limit], properties: {key: {type: string}, limit: {type: string}, cost: {$ref: "#/components/schemas/Figure"}}}
            examples:
              one: {value: {key: trial, limit: 5/m, cost: 1}}
      responses:
        "200": {description: The decision., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: profiles
      tags: [profiles]
      summary: List the profiles, such as /debug/pprof/heap
      responses:
        "200": {description: The list., content: {text/html: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/cmdline:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: commandLine
      tags: [profiles]
      summary: Show the command line
      responses:
        "200": {description: The arguments., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/profile:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: profile
      tags: [profiles]
      summary: Record a CPU profile
      parameters:
        - {name: seconds, in: query, schema: {type: integer}, example: 1}
      responses:
        "200": {description: The profile., content: {application/octet-stream: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/symbol:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: symbols
      tags: [profiles]
      summary: Look up function names
      responses:
        "200": {description: The names., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/trace:
    servers: [{url: "http://127.0.0.1:8082", description: Admin port (--admin)}]
    get:
      operationId: trace
      tags: [profiles]
      summary: Record a runtime trace
      parameters:
        - {name: seconds, in: query, schema: {type: integer}, example: 1}
      responses:
        "200": {description: The trace., content: {application/octet-stream: {}}}
        default: {$ref: "#/components/responses/Problem"}

components:
  securitySchemes:
    bearer:
      type: http
      scheme: bearer
      description: A token from --api-token-file or --admin-token-file. Admin tokens can be read-only. See security.md for the token that each route requires.
    token: {type: apiKey, in: header, name: X-Noria-Token, description: "An alternative header for the same token, when Authorization is already in use."}

  headers:
    RateLimit: {schema: {type: string}, description: "For each limit, the remaining tokens (r) and the seconds (t) until it is full or, after a rejection, until a retry."}
    RateLimit-Policy: {schema: {type: string}, description: "For each limit, the quota (q) and the window in seconds (w)."}
    X-RateLimit-Limit: {schema: {type: integer}, description: "The burst of the limit that rejected the request, or else of the limit with the fewest remaining tokens."}
    X-RateLimit-Remaining: {schema: {type: integer}, description: "Whole tokens remaining in that limit. Omitted from degraded responses."}
    X-RateLimit-Reset: {schema: {type: integer}, description: "Seconds until that limit is fully refilled. Omitted if it never refills or the response is degraded."}
    X-RateLimit-Type: {schema: {type: string}, description: "The name of the limit that rejected the request."}
    Retry-After: {schema: {type: integer}, description: "Seconds to wait before retrying. One day if waiting cannot resolve the rejection."}

  responses:
    Allowed:
      description: The request is allowed, and its tokens were consumed.
      headers:
        RateLimit: {$ref: "#/components/headers/RateLimit"}
        RateLimit-Policy: {$ref: "#/components/headers/RateLimit-Policy"}
        X-RateLimit-Limit: {$ref: "#/components/headers/X-RateLimit-Limit"}
        X-RateLimit-Remaining: {$ref: "#/components/headers/X-RateLimit-Remaining"}
        X-RateLimit-Reset: {$ref: "#/components/headers/X-RateLimit-Reset"}
      content: {application/json: {schema: {$ref: "#/components/schemas/Decision"}}}
    Denied:
      description: The request is rejected. No tokens were consumed.
      headers:
        RateLimit: {$ref: "#/components/headers/RateLimit"}
        RateLimit-Policy: {$ref: "#/components/headers/RateLimit-Policy"}
        X-RateLimit-Limit: {$ref: "#/components/headers/X-RateLimit-Limit"}
        X-RateLimit-Remaining: {$ref: "#/components/headers/X-RateLimit-Remaining"}
        X-RateLimit-Reset: {$ref: "#/components/headers/X-RateLimit-Reset"}
        X-RateLimit-Type: {$ref: "#/components/headers/X-RateLimit-Type"}
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content: {application/json: {schema: {$ref: "#/components/schemas/Decision"}}}
    Undecided:
      description: The limit could not be checked, so the caller may be within it. A node that cannot serve at all returns a problem instead of a decision.
      headers:
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content:
        application/json: {schema: {$ref: "#/components/schemas/Decision"}}
        application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}
    Settled:
      description: The reservation's state. A repeated request returns the original response.
      content: {application/json: {schema: {$ref: "#/components/schemas/Settled"}}}
    Envoy:
      description: The status is 429 if a limit is exceeded.
      headers:
        RateLimit: {$ref: "#/components/headers/RateLimit"}
        RateLimit-Policy: {$ref: "#/components/headers/RateLimit-Policy"}
        X-RateLimit-Limit: {$ref: "#/components/headers/X-RateLimit-Limit"}
        X-RateLimit-Remaining: {$ref: "#/components/headers/X-RateLimit-Remaining"}
        X-RateLimit-Reset: {$ref: "#/components/headers/X-RateLimit-Reset"}
        X-RateLimit-Type: {$ref: "#/components/headers/X-RateLimit-Type"}
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content: {application/json: {schema: {$ref: "#/components/schemas/Envoy"}}}
    Status:
      description: Node and cluster status.
      content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}
    BegunAnew:
      description: The number of partitions whose keys were resumed.
      content: {application/json: {schema: {type: object, required: [node, partitions], properties: {node: {type: string}, partitions: {type: integer}, error: {type: string}}}}}
    Forgotten:
      description: The forgotten members, or an error.
      content: {application/json: {schema: {$ref: "#/components/schemas/Forgotten"}}}
    GossipKeys:
      description: Each member's keys after the operation.
      content: {application/json: {schema: {$ref: "#/components/schemas/GossipKeys"}}}
    Problem:
      description: An error or a policy rejection.
      headers:
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}

  schemas:
    Check:
      type: object
      required: [key, limit]
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket key, at most 512 bytes."}
        limit: {type: string, description: "The limit, such as 100/s burst 200, sliding 5 per 15m ban 1h, or quota 10000 per month from day 15. Each key has one limit."}
        cost: {type: integer, format: int64, minimum: 0, default: 1, description: "Tokens to consume. Use 0 to inspect the bucket without charging it."}
        id: {type: string, minLength: 1, maxLength: 64, description: "An idempotency key: requests with the same ID are charged once. Required for reservations."}
        name: {type: string, maxLength: 64, description: "The limit's name in headers and denied_by. Defaults to the key."}
        durability: {type: string, enum: [async, sync, none], description: "The data lost if the holder crashes: the most recent requests (async), nothing (sync) or the whole bucket (none). Defaults to sync for a quota or a limit with a ban, and otherwise to async."}
        on_lost: {type: string, enum: [share, deny, allow], default: share, description: "The fallback while the key has no holder: use this node's share of the limit (share), fail closed (deny) or fail open (allow)."}
        cold_start: {type: string, enum: [full, empty], description: "The initial level of a bucket whose state was lost. Defaults to full, but a quota or a limit with a ban is undecided while a copy can still return."}
        ttl_ms: {type: integer, format: int64, minimum: 1, maximum: 3600000, description: "Turns the check into a reservation that expires after this time."}
    SeveralChecks:
      type: object
      required: [checks]
      additionalProperties: false
      properties:
        checks: {type: array, minItems: 1, maxItems: 1000, items: {$ref: "#/components/schemas/Check"}}
    Checks:
      oneOf: [{$ref: "#/components/schemas/Check"}, {$ref: "#/components/schemas/SeveralChecks"}]
    Decision:
      type: object
      required: [allowed, limit, remaining, retry_after_ms, reset_after_ms, node, source, denied_by]
      properties:
        allowed: {type: boolean}
        limit: {type: string}
        remaining: {type: integer, format: int64, description: "Whole tokens remaining. Ignore it if node is empty or source is degraded."}
        retry_after_ms: {type: integer, format: int64, description: "Time until the request would be allowed, or -1 for never."}
        reset_after_ms: {type: integer, format: int64, description: "Time until the bucket is full, or -1 for never."}
        node: {type: string, description: "The node that decided. Empty if this check was skipped because another was rejected."}
        source: {type: string, enum: [holder, lease, denial, degraded]}
        denied_by: {type: string, description: "The name of the rejected check, or empty."}
        undecided: {type: boolean, description: "The holder did not respond in time, or the spend of a quota or ban is unknown, so the caller may be within its limit."}
        reason: {type: string, description: "If the spend of a quota or ban is unknown: the missing nodes, and what an operator can do."}
        banned: {type: boolean, description: "A ban or block denies the request, even at cost 0."}
        reserved: {type: integer, format: int64, description: "For a denied reservation: the missing tokens that other reservations may return before retry_after_ms."}
        delay_ms: {type: integer, format: int64, description: "Time that the caller must wait before proceeding, because the node could not delay the response until its turn."}
        checks: {type: array, items: {$ref: "#/components/schemas/Decision"}, description: "One decision per check. The top-level fields repeat the first rejection, or else the decision with the fewest remaining tokens."}
    OneKey:
      type: object
      required: [key]
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket key, at most 512 bytes."}
    Block:
      type: object
      required: [key, limit, duration_ms]
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket key, at most 512 bytes."}
        limit: {type: string, description: "The limit of the key's checks. It needs no ban, but cannot be concurrency or deny."}
        duration_ms: {type: integer, format: int64, minimum: 1, maximum: 31536000000}
        durability: {type: string, enum: [async, sync, none], description: "As in a check."}
    Reservation:
      type: object
      required: [key, id]
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket key, at most 512 bytes."}
        id: {type: string, minLength: 1, maxLength: 64, description: "The reservation ID."}
    Settlement:
      type: object
      required: [key, id]
      additionalProperties: false
      oneOf: [{required: [cost]}, {required: [ttl_ms]}]
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket key, at most 512 bytes."}
        id: {type: string, minLength: 1, maxLength: 64, description: "The reservation ID."}
        cost: {type: integer, format: int64, minimum: 0, description: "The final cost, which may exceed the reserved amount."}
        ttl_ms: {type: integer, format: int64, minimum: 1, maximum: 3600000, description: "Renews the reservation for this duration instead of settling it."}
        outcome: {type: string, enum: [counted, cleared], description: "Requires cost. A counted failure that spends the last token begins the limit's ban. cleared forgets the key's settled spend and strikes."}
    Settled:
      type: object
      required: [known, reserved, charged]
      properties:
        known: {type: boolean, description: "False if the reservation is too old, was lost or was never made. The call then has no effect."}
        reserved: {type: integer, format: int64}
        charged: {type: integer, format: int64}
    Envoy: {type: object, description: An Envoy RateLimitResponse.}
    Reset:
      type: object
      required: [reset]
      properties:
        reset: {type: boolean, description: "True even if the key had no bucket."}
    Problem:
      description: RFC 9457 problem details.
      type: object
      required: [title, status, detail]
      properties:
        type: {type: string, description: "urn:noria:problem: followed by an error name from api.md. Console errors have no type."}
        title: {type: string}
        status: {type: integer}
        detail: {type: string, description: "A human-readable explanation, including the expected format for invalid input."}
        instance: {type: string, description: "The request path."}
        limit: {type: string, description: "The exceeded limit. Set on policy rejections, at the gateway or /v1/auth."}
        message: {type: string, description: "On policy rejections, the limit's message, if it has one."}
        denied_by: {type: string, description: "On policy rejections, the limit's name."}
        retry_after_ms: {type: integer, format: int64, description: "On policy rejections, the time until a retry can succeed, or -1 for never."}
        banned: {type: boolean, description: "A ban or block denies the request."}
        needed: {type: integer, format: int64, description: "On policy rejections, the request's cost under that limit."}
        left: {type: integer, format: int64, description: "On policy rejections, the remaining tokens. Omitted if the holder did not respond."}
    Status:
      type: object
      required: [node, role, ready, members]
      properties:
        node: {type: string}
        role: {type: string}
        ready: {type: boolean}
        problems: {type: array, items: {type: string}, description: "Address or certificate errors that prevent readiness."}
        label: {type: string, description: "The cluster name."}
        policy: {type: string, description: "The hash of the node's policy, or empty."}
        policies: {type: integer, format: int64, description: "The number of distinct policies across members."}
        epoch: {type: string, description: "The ring hash."}
        ring: {type: string, description: "The ring parameters."}
        members: {type: array, items: {$ref: "#/components/schemas/Member"}}
        partitions: {type: integer, format: int64, description: "Partitions that the node holds."}
        wanted: {type: integer, format: int64, description: "Partitions assigned to the node but not yet received."}
        deciding: {type: boolean, description: "The node reaches a quorum (more than half of the holders). Always false with the gateway role."}
        outage_ns: {type: integer, format: int64, description: "Time since the node lost quorum."}
        holders: {type: integer, format: int64, description: "Holders that count toward quorum, including missing ones."}
        missing: {type: array, items: {type: string}, description: "Holders that disappeared without a graceful shutdown and still count toward quorum, if any."}
        joining: {type: boolean, description: "The node is waiting for a quorum to admit it."}
        keys: {type: integer, format: int64, description: "Buckets in memory."}
        reservations: {type: integer, format: int64}
        evicted: {type: integer, format: int64, description: "Buckets evicted at capacity."}
        quotas_dropped: {type: integer, format: int64, description: "Used quotas, or their replicas, evicted at capacity."}
        quotas_refused: {type: integer, format: int64, description: "Requests for new keys rejected to avoid evicting a quota."}
        shared: {type: integer, format: int64, description: "Checks decided by a shared overflow bucket at capacity."}
        degraded: {type: integer, format: int64, description: "Checks decided without their holder."}
        repeated: {type: integer, format: int64, description: "Checks rejected by a cached denial."}
        leased: {type: integer, format: int64, description: "Checks allowed by a lease."}
        uptime_ns: {type: integer, format: int64}
        state: {type: object, description: "Snapshot and journal status, with --state."}
        rejected_reload: {type: string, description: "Why the node still uses an earlier version of a configuration file."}
        join_error: {type: string, description: "Why the node has not joined yet."}
        stepped_down: {type: string, description: "The holder that has stepped down, if any."}
        impaired: {type: string, description: "Why this node has stepped down or cannot use its disk, if so."}
        unknown_partitions: {type: integer, format: int64, description: "Partitions across the cluster whose spend is lost, if any."}
        warnings: {type: array, items: {type: string}, description: "Persistence, membership and configuration warnings."}
        ledger: {type: object, description: "The entry count and digest of the node's ledger. Omitted if the ledger is empty."}
        certificate: {type: object, description: "The certificate that expires next."}
        admin: {type: string, description: "The admin address."}
    Member:
      type: object
      required: [id, role, peer, gossip, partitions]
      properties:
        id: {type: string}
        role: {type: string}
        peer: {type: string}
        gossip: {type: string}
        clients: {type: string, description: "The member's gRPC address."}
        partitions: {type: integer, format: int64, description: "Partitions assigned to the member."}
        policy: {type: string}
        refusal: {type: string, description: "The reason that the node and this member reject each other."}
        domain: {type: string, description: "The member's failure domain."}
        zone: {type: string, description: "The member's availability zone."}
        draining: {type: boolean}
        self: {type: boolean}
    Ring:
      type: object
      required: [node, epoch, ring, members]
      properties:
        node: {type: string}
        epoch: {type: string}
        ring: {type: string}
        keys: {type: array, items: {$ref: "#/components/schemas/Place"}}
        members: {type: array, items: {type: object, properties: {id: {type: string}, partitions: {type: integer}}}}
    Place:
      type: object
      required: [key, partition, target, holder, heir, term]
      properties:
        key: {type: string}
        shown: {type: string, description: "The key's parts in human-readable form. Omitted if it has none."}
        partition: {type: integer, format: int64}
        target: {type: string, description: "The member that should hold the key."}
        holder: {type: string, description: "The member that owns the key, or empty."}
        heir: {type: string, description: "The backup member that stores the replica, or empty."}
        term: {type: integer, format: int64}
    Members:
      type: object
      required: [node, deciding, members]
      properties:
        node: {type: string}
        deciding: {type: boolean}
        members: {type: array, items: {$ref: "#/components/schemas/Presence"}}
    Presence:
      type: object
      required: [id, state]
      properties:
        id: {type: string}
        role: {type: string}
        peer: {type: string}
        gossip: {type: string}
        domain: {type: string}
        state: {type: string, enum: [alive, leaving, missing]}
        since: {type: string, format: date-time}
        self: {type: boolean}
    Forget:
      type: object
      required: [names]
      additionalProperties: false
      properties:
        names: {type: array, minItems: 1, maxItems: 1000, items: {type: string}}
        sure: {type: boolean, description: "Confirms that the members are dead, although the node cannot verify it."}
    Forgotten:
      type: object
      properties:
        forgotten: {type: array, items: {type: string}}
        error: {type: string, description: "If present, no member was forgotten."}
        unsure: {type: boolean, description: "The request requires `sure`."}
    Rights:
      type: object
      required: [name, reads, changes]
      properties:
        name: {type: string, description: "The name recorded in the history for this client's changes."}
        reads: {type: boolean, description: "The client can view callers, overrides and the history."}
        changes: {type: boolean, description: "The client can change limits and API keys."}
        why_not: {type: string, description: "Why the client cannot make changes, and how to get access."}
    Part:
      type: object
      required: [name, value]
      properties:
        name: {type: string, description: "For example, identity.id."}
        value: {type: string}
    Usage:
      type: object
      required: [name, limits, refusals]
      properties:
        name: {type: string}
        tier: {type: string}
        tier_from: {type: string, description: "The source of the tier: `given`, `api key` or `last seen`."}
        org: {type: string}
        orgs: {type: array, items: {type: string}, description: "`org` and the organizations of the caller's other valid API keys."}
        limits: {type: array, items: {$ref: "#/components/schemas/LimitUsage"}}
        refusals: {type: array, items: {$ref: "#/components/schemas/Refusal"}}
        notes: {type: array, items: {type: string}, description: "Human-readable notes about incomplete data, such as an unresponsive member."}
    LimitUsage:
      type: object
      required: [limit, unit, parts, amount, from, size, spent, reserved, left]
      properties:
        limit: {type: string}
        unit: {type: string}
        shadow: {type: boolean, description: "Dry run: the limit counts usage but never rejects."}
        parts: {type: array, items: {$ref: "#/components/schemas/Part"}}
        amount: {type: string, description: "The effective amount, including grants: a limit string or unlimited."}
        from: {type: string, description: "The source of the amount before grants: policy, tier NAME or override."}
        override: {$ref: "#/components/schemas/Override"}
        grants: {type: array, items: {$ref: "#/components/schemas/Override"}}
        size: {$ref: "#/components/schemas/Figure", description: "The bucket's capacity. 0 if the amount is deny or unlimited."}
        spent: {$ref: "#/components/schemas/Figure"}
        reserved: {$ref: "#/components/schemas/Figure"}
        left: {$ref: "#/components/schemas/Figure"}
        resets: {type: string, format: date-time, description: "When the bucket will be full. Omitted if it is already full or never refills."}
        banned_until: {type: string, format: date-time, description: "The end of the current ban or block."}
        rejected_until: {type: string, format: date-time, description: "When a banned key is admitted again, if its limit has no room when the ban ends."}
        strikes: {type: integer, description: "The number of recent bans. Each doubles the next one."}
        strikes_until: {type: string, format: date-time, description: "When the strikes expire."}
        bans_off: {type: boolean, description: "The policy's limit has a ban, but the override does not."}
        spending_unknown: {type: boolean, description: "No holder has vouched for the figures. `spent` and `reserved` are lower bounds, `left` is an upper bound, and a ban may be missing."}
    Figure:
      type: [integer, string]
      description: 'A 64-bit integer. For the usd unit, a dollar string with 2 to 9 decimal places, such as "20.00".'
    Refusal:
      type: object
      required: [at, limit, unit, parts, count, needed, left, reason]
      properties:
        at: {type: string, format: date-time, description: "The time of the latest rejection."}
        node: {type: string}
        caller: {type: string, description: "The rejected caller's ID."}
        limit: {type: string}
        unit: {type: string}
        parts: {type: array, items: {$ref: "#/components/schemas/Part"}}
        count: {type: integer, format: int64, description: "The number of rejections aggregated in this entry."}
        needed: {$ref: "#/components/schemas/Figure"}
        left: {$ref: "#/components/schemas/Figure"}
        reason: {type: string, description: "A human-readable explanation."}
    UsageReport:
      type: object
      required: [limit, unit, key, period, rows, total, at, complete]
      properties:
        limit: {type: string}
        unit: {type: string}
        key: {type: array, items: {type: string}, description: "The names of the key parts."}
        period: {type: string, enum: [current, previous]}
        can_ban: {type: boolean, description: "The policy's limit has a ban."}
        rows: {type: array, items: {$ref: "#/components/schemas/LimitUsage"}, description: "For the previous period, `resets` is its end. There and for former keys, `from` is `last use`."}
        total:
          type: object
          description: The sum of all pages.
          required: [keys, unit, spent, reserved]
          properties:
            keys: {type: integer}
            unit: {type: string}
            spent: {$ref: "#/components/schemas/Figure"}
            reserved: {$ref: "#/components/schemas/Figure"}
            spending_unknown: {type: boolean, description: "Keys or spend may be missing, so the sums are lower bounds."}
        next: {type: string, description: "The cursor of the next page. Omitted on the last page."}
        at: {type: string, format: date-time}
        complete: {type: boolean, description: "False if keys or spend may be missing. `notes` has the reasons."}
        notes: {type: array, items: {type: string}}
    Overview:
      type: object
      required: [limits]
      properties:
        limits: {type: array, items: {$ref: "#/components/schemas/LimitOverview"}}
        notes: {type: array, items: {type: string}, description: "Human-readable notes about incomplete data, such as an unresponsive member."}
    LimitOverview:
      type: object
      required: [limit, unit, key, amounts, overrides, requests, refusals, nearest]
      properties:
        limit: {type: string}
        unit: {type: string}
        shadow: {type: boolean, description: "Dry run: the limit counts usage but never rejects."}
        key: {type: array, items: {type: string}, description: "The names of the key parts."}
        amounts: {type: object, additionalProperties: {type: string}, description: "Amounts by tier. The tier name is empty if the limit has no tiers."}
        overrides: {type: integer}
        requests: {type: integer, format: int64, description: "The cluster-wide count for the last minute."}
        refusals: {type: integer, format: int64, description: "The cluster-wide count for the last minute."}
        nearest: {type: array, items: {$ref: "#/components/schemas/LimitUsage"}}
    Override:
      type: object
      required: [action, limit, for, amount, who, at]
      properties:
        action: {type: string, enum: [set, grant]}
        limit: {type: string}
        for: {type: object, additionalProperties: {type: string}, description: "Maps key part names, or identity.tier, to the values to match."}
        amount: {type: string}
        id: {type: string, description: "The grant ID."}
        until: {type: string, format: date-time, description: "The expiration time, if any."}
        why: {type: string}
        who: {type: string}
        at: {type: string, format: date-time}
        idle: {type: string, description: "Why the entry has no effect on this node."}
    Overrides:
      type: object
      required: [overrides]
      properties:
        overrides: {type: array, items: {$ref: "#/components/schemas/Override"}}
        next: {type: string, description: "The cursor to pass as `after` for the next page. Omitted on the last page."}
    Changes:
      type: object
      required: [changes]
      additionalProperties: false
      properties:
        changes: {type: array, minItems: 1, maxItems: 1000, items: {$ref: "#/components/schemas/Change"}}
    Change:
      type: object
      required: [action, limit]
      additionalProperties: false
      properties:
        action: {type: string, enum: [set, grant, adjust, reset, block, remove], description: "block selects one bucket, and requires until."}
        limit: {type: string}
        for: {type: object, additionalProperties: {type: string}, description: "Maps key part names, or identity.tier, to the values to match."}
        amount: {type: string, description: "For set: a limit string, a number that keeps the period, deny or unlimited. For grant: an integer as a string. For adjust, which must be the only change: the same with a sign. usd limits take dollars, such as 0.25."}
        id: {type: string, description: "The grant or adjustment ID. Each ID is applied once. With remove, it selects the grant to remove."}
        until: {type: string, description: "An RFC 3339 timestamp, a date, a duration such as 7d, or never. By default, overrides never expire, and grants expire at the end of the quota period."}
        why: {type: string}
    ChangeResult:
      type: object
      required: [members, saved, changes]
      properties:
        members: {type: integer, description: "The number of cluster members."}
        missing: {type: array, items: {type: string}, description: "Members that have not acknowledged the changes. They receive them later."}
        saved: {type: boolean, description: "At least one member has persisted the changes."}
        warnings: {type: array, items: {type: string}}
        changes: {type: array, items: {$ref: "#/components/schemas/Record"}}
    Record:
      type: object
      required: [at, node, who, action, for]
      properties:
        at: {type: string, format: date-time}
        node: {type: string, description: "The node that accepted the change."}
        who: {type: string, description: "The admin token's name."}
        why: {type: string}
        action: {type: string}
        limit: {type: string, description: "Omitted for API key changes."}
        for: {type: string, description: "The callers, such as identity.id=ann."}
        before: {type: string}
        after: {type: string}
    History:
      type: object
      required: [changes]
      properties:
        changes: {type: array, items: {$ref: "#/components/schemas/Record"}}
        next: {type: string, description: "The cursor to pass as `after` for the next page. Omitted on the last page."}
    ApiKey:
      type: object
      required: [name, id, state]
      properties:
        name: {type: string, description: "The first 16 hex digits of the key's SHA-256 hash. Not secret."}
        id: {type: string, description: "The caller ID."}
        tier: {type: string}
        org: {type: string}
        attributes: {type: object, additionalProperties: {type: string}}
        state: {type: string, enum: [active, rotated, expired, revoked], description: "A rotated key is valid until it expires."}
        in_file: {type: boolean, description: "The key is listed in this node's key file."}
        created: {type: string, format: date-time}
        expires: {type: string, format: date-time}
    ApiKeys:
      type: object
      required: [keys]
      properties:
        keys: {type: array, items: {$ref: "#/components/schemas/ApiKey"}}
        next: {type: string, description: "The cursor to pass as `after` for the next page. Omitted on the last page."}
    ApiKeyRequest:
      type: object
      required: [id]
      additionalProperties: false
      properties:
        id: {type: string, minLength: 1, maxLength: 256, description: "The caller ID."}
        tier: {type: string, maxLength: 256}
        org: {type: string, maxLength: 256}
        attributes: {type: object, maxProperties: 32, additionalProperties: {type: string, minLength: 1, maxLength: 256}}
        expires: {type: string, default: never, description: "A duration such as 90d, a date, an RFC 3339 timestamp, or never."}
        why: {type: string, maxLength: 500, description: "The reason, recorded in the history."}
    ApiKeyRevocation:
      type: object
      description: Specify either name or id.
      additionalProperties: false
      properties:
        name: {type: string, description: "The key to revoke."}
        id: {type: string, description: "Revokes all of this caller's keys."}
        why: {type: string, maxLength: 500, description: "The reason, recorded in the history."}
    ApiKeyUpdate:
      type: object
      description: Specify either name or id, and at least one of tier and org.
      additionalProperties: false
      properties:
        name: {type: string, description: "The key to update."}
        id: {type: string, description: "Updates all of this caller's valid keys."}
        tier: {type: string, description: "An empty string removes the tier."}
        org: {type: string, description: "An empty string removes the organization."}
        why: {type: string, maxLength: 500, description: "The reason, recorded in the history."}
    UpdatedApiKeys:
      type: object
      required: [keys, members, saved]
      properties:
        keys: {type: array, items: {$ref: "#/components/schemas/ApiKey"}, description: "Excludes keys that already had the values."}
        members: {type: integer, description: "The number of cluster members."}
        missing: {type: array, items: {type: string}, description: "Members that have not acknowledged the change. They receive it later."}
        saved: {type: boolean, description: "At least one member has persisted the change."}
        warnings: {type: array, items: {type: string}}
    ApiKeyRotation:
      type: object
      description: Specify either name or id.
      additionalProperties: false
      properties:
        name: {type: string, description: "The key to rotate."}
        id: {type: string, description: "A caller with exactly one active key."}
        grace: {type: string, default: 24h, description: "How long the old key stays valid, up to 90d. 0 revokes it immediately."}
        expires: {type: string, description: "The new key's expiration, in the same format as on creation. Defaults to the old key's expiration."}
        why: {type: string, maxLength: 500, description: "The reason, recorded in the history."}
    NewApiKey:
      type: object
      required: [secret, key, members, saved]
      properties:
        secret: {type: string, description: "The API key. It is returned only once."}
        key: {$ref: "#/components/schemas/ApiKey"}
        replaced: {$ref: "#/components/schemas/ApiKey"}
        members: {type: integer, description: "The number of cluster members."}
        missing: {type: array, items: {type: string}, description: "Members that have not acknowledged the change. They receive it later."}
        saved: {type: boolean, description: "At least one member has persisted the change."}
        warnings: {type: array, items: {type: string}}
    RevokedApiKeys:
      type: object
      required: [keys, members, saved]
      properties:
        keys: {type: array, items: {$ref: "#/components/schemas/ApiKey"}, description: "Excludes keys that were already revoked."}
        members: {type: integer, description: "The number of cluster members."}
        missing: {type: array, items: {type: string}, description: "Members that have not acknowledged the change. They receive it later."}
        saved: {type: boolean, description: "At least one member has persisted the change."}
        warnings: {type: array, items: {type: string}}
    GossipKeyChange:
      type: object
      required: [action]
      additionalProperties: false
      properties:
        action: {type: string, enum: [list, install, use, remove, rotate]}
        key: {type: string, description: "The base64 key for install and rotate. Defaults to a random key."}
        id: {type: string, description: "The key ID for use and remove."}
        force: {type: boolean, description: "Applies the change even if members are missing."}
    GossipKeys:
      type: object
      required: [members, same]
      properties:
        key: {type: string, description: "The affected key's ID."}
        steps: {type: array, items: {type: object}, description: "For each step, the number of members that confirmed it."}
        members: {type: [array, "null"], items: {type: object}, description: "Each member's key IDs, with the active key first."}
        missing: {type: array, items: {type: string}}
        same: {type: boolean, description: "All members have the same keys."}
        error: {type: string}
