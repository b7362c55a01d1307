openapi: 3.1.0
info:
  title: Noria
  version: "1"
  description: >-
    The HTTP API at --api, and the admin API at --admin. Every node of a fleet answers for every key. A request's body has at
    most 1 MiB, and an unknown field is an error. Answers may get more fields. api.md has examples and the types of problems.
servers:
  - {url: "http://127.0.0.1:8083", description: The address of --api}
security: [{}, {bearer: []}, {token: []}]
tags:
  - {name: limits, description: Decisions on keys and limits that the caller names.}
  - {name: proxies, description: Decisions by the policy.}
  - {name: other limiters, description: The protocols of Envoy's ratelimit service and of Gubernator.}
  - {name: admin, description: The health and the members of the fleet.}
  - {name: callers, description: "The usage of callers, and changes of their limits and API keys."}
  - {name: console, description: The console's page and its data.}
  - {name: profiles, description: Profiles in the format of pprof.}

paths:
  /v1/check:
    post:
      operationId: check
      tags: [limits]
      summary: Take tokens
      description: Several checks are all charged or none. If a limit has a queue, the answer may wait for its turn.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Checks"}
            examples:
              one: {value: {key: "user:42", limit: 100/s burst 200}}
              several: {value: {checks: [{key: "user:42:minute", limit: 20/m, name: minute}, {key: "user:42:day", limit: quota 1000 per day, cost: 5, durability: sync}]}}
              denied: {value: {key: "user:43", limit: deny}}
      responses:
        "200": {$ref: "#/components/responses/Allowed"}
        "429": {$ref: "#/components/responses/Denied"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/reserve:
    post:
      operationId: reserve
      tags: [limits]
      summary: Reserve the most that a request may cost
      description: Each check needs an id. If it is not settled within ttl_ms, a minute by default, all its tokens stay spent.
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
        default: {$ref: "#/components/responses/Problem"}

  /v1/settle:
    post:
      operationId: settle
      tags: [limits]
      summary: Report the final cost of a reservation, or extend it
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
      summary: Return all tokens of a reservation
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
      summary: Take a slot of a concurrency limit
      description: Each check needs an id. The slot expires after ttl_ms, 10 seconds by default. The same call extends it.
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
      summary: Refill the bucket of a key
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/OneKey"}
            examples:
              one: {value: {key: "user:42"}}
      responses:
        "200": {description: "The bucket is full, or there was none with that key.", content: {application/json: {schema: {$ref: "#/components/schemas/Reset"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/status:
    get:
      operationId: status
      tags: [limits]
      summary: Show the node and the members of its fleet
      responses:
        "200": {$ref: "#/components/responses/Status"}
        default: {$ref: "#/components/responses/Problem"}

  /v1/auth/{route}:
    get:
      operationId: auth
      tags: [proxies]
      summary: Decide on a proxy's sub-request by the limits of a route
      description: Any method is accepted, and the body is ignored. The proxy describes the original request in X-Forwarded-For, -Method, -Uri and -Host. Authorization belongs to the client, so the proxy sends its own token in X-Noria-Token.
      parameters:
        - {name: route, in: path, required: true, description: The name of a route in the policy., schema: {type: string}, example: web}
        - {name: deny, in: query, description: "The status of a denial, for nginx.", schema: {type: integer, enum: [403, 429]}, example: 403}
      responses:
        "200": {description: The request may go ahead. The answer has the headers of an allowed check.}
        "429": {$ref: "#/components/responses/Problem"}
        default: {$ref: "#/components/responses/Problem"}

  /json:
    post:
      operationId: envoyCheck
      tags: [other limiters]
      summary: Decide as Envoy's ratelimit service does
      description: Only with the rules of that service, as from --rls-config. The bodies are Envoy's RateLimitRequest and RateLimitResponse in JSON.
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
      summary: Show whether the node is ready, as Envoy's ratelimit service does
      description: Only with the rules of that service.
      security: []
      responses:
        "200": {description: The node is ready., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/GetRateLimits:
    post:
      operationId: gubernatorCheck
      tags: [other limiters]
      summary: Decide as Gubernator does
      description: The bodies are the messages of transport/gubernatorpb/gubernator.proto in JSON.
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object}
            examples:
              one: {value: {requests: [{name: api, unique_key: ann, hits: 1, limit: 10, duration: 1000}]}}
      responses:
        "200": {description: An answer for each request., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/HealthCheck:
    get:
      operationId: gubernatorHealth
      tags: [other limiters]
      summary: Show the members, as Gubernator does
      responses:
        "200": {description: The health of the fleet., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /v1/LiveCheck:
    get:
      operationId: gubernatorLive
      tags: [other limiters]
      summary: Show whether the node is ready, as Gubernator does
      security: []
      responses:
        "200": {description: The node is ready., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /healthz:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: live
      tags: [admin]
      summary: Show whether the process answers
      security: []
      responses:
        "200": {description: It does., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /readyz:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: ready
      tags: [admin]
      summary: Show whether the node has joined and serves
      security: []
      parameters:
        - {name: strict, in: query, description: Also answer 503 while only on_lost decides., schema: {type: string}, example: "1"}
      responses:
        "200": {description: It does., content: {text/plain: {}}}
        "503": {description: It does not. The body says why., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /status:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: adminStatus
      tags: [admin]
      summary: Show the node and the members of its fleet
      responses:
        "200": {$ref: "#/components/responses/Status"}
        default: {$ref: "#/components/responses/Problem"}

  /metrics:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: metrics
      tags: [admin]
      summary: Show the metrics for Prometheus
      responses:
        "200": {description: The metrics., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /ring:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: ring
      tags: [admin]
      summary: Show the partitions of each member, and the holders of keys
      parameters:
        - {name: key, in: query, schema: {type: array, maxItems: 100, items: {type: string}}, example: ["user:42"]}
      responses:
        "200": {description: The ring as this node knows it., content: {application/json: {schema: {$ref: "#/components/schemas/Ring"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /members:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: members
      tags: [admin]
      summary: List the members, including the missing ones
      responses:
        "200": {description: The members., content: {application/json: {schema: {$ref: "#/components/schemas/Members"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /members/forget:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    post:
      operationId: forget
      tags: [admin]
      summary: Forget missing members that will not come back
      description: The status is 404 if a member is not missing, 409 if it is alive or may be, and 503 if the node is not ready.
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
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    post:
      operationId: beginAnew
      tags: [admin]
      summary: Give up spending that is lost for good
      description: The status is 503 if the node is not ready, or if a holder does not answer.
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, required: [sure], properties: {sure: {type: boolean, description: "It must be true."}}}
            examples:
              sure: {value: {sure: true}}
      responses:
        "200": {$ref: "#/components/responses/BegunAnew"}
        "400": {$ref: "#/components/responses/BegunAnew"}
        "503": {$ref: "#/components/responses/BegunAnew"}
        default: {$ref: "#/components/responses/Problem"}

  /keys:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    post:
      operationId: gossipKeys
      tags: [admin]
      summary: List or change the keys that encrypt gossip
      description: It always needs an admin's token. The status is 409 if members are missing or another change is under way, and 502 if a member has failed.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/GossipKeyChange"}
            examples:
              list: {value: {action: list}}
      responses:
        "200": {$ref: "#/components/responses/GossipKeys"}
        "400": {description: "The request is bad, or the fleet has no keys.", content: {application/json: {schema: {$ref: "#/components/schemas/GossipKeys"}}, text/plain: {}}}
        "409": {$ref: "#/components/responses/GossipKeys"}
        "502": {$ref: "#/components/responses/GossipKeys"}
        default: {$ref: "#/components/responses/Problem"}

  /whoami:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: whoami
      tags: [callers]
      summary: Show the rights of this request
      responses:
        "200": {description: The rights., content: {application/json: {schema: {$ref: "#/components/schemas/Rights"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /usage:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: usage
      tags: [callers]
      summary: Show a caller's limits, their levels and the last refusals
      description: It needs name or for. If the fleet knows nothing of the name, the answer has no limits, and a note.
      parameters:
        - {name: name, in: query, schema: {type: string}, example: ann, description: "The value of any part of a key: a caller's id, an organisation, an address."}
        - {name: for, in: query, schema: {type: array, items: {type: string}}, example: [identity.id=ann], description: "PART=VALUE. A bucket must have all of these parts."}
        - {name: tier, in: query, schema: {type: string}, example: pro, description: Replaces the tier that the fleet knows.}
        - {name: limit, in: query, schema: {type: string}, example: user, description: The name of the only limit to show.}
      responses:
        "200": {description: The usage., content: {application/json: {schema: {$ref: "#/components/schemas/Usage"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: limits
      tags: [callers]
      summary: Show each limit with its traffic and its emptiest buckets
      responses:
        "200": {description: The limits., content: {application/json: {schema: {$ref: "#/components/schemas/Overview"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits/changes:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    post:
      operationId: changeLimits
      tags: [callers]
      summary: Set, grant, reset or remove for some callers
      description: >-
        The changes are made in their order, and none is made if one is refused. A change that repeats what is in force does
        nothing. The Content-Type must be application/json, and the body may have 8 MiB.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Changes"}
            examples:
              override: {value: {changes: [{action: set, limit: user, for: {identity.id: ann}, amount: quota 50000 per day, until: 7d, why: launch}]}}
              grant: {value: {changes: [{action: grant, limit: user, for: {identity.id: ann}, amount: "20000", id: ticket-123}]}}
      responses:
        "200": {description: The changes that were made., content: {application/json: {schema: {$ref: "#/components/schemas/ChangeResult"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits/overrides:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: overrides
      tags: [callers]
      summary: List the overrides and grants in force
      parameters:
        - {name: limit, in: query, schema: {type: string}, example: user, description: The name of the only limit to include.}
        - {name: name, in: query, schema: {type: string}, example: ann, description: The value of any part.}
        - {name: after, in: query, schema: {type: string}, example: "", description: The field next of the page before.}
        - {name: most, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}, example: 100}
      responses:
        "200": {description: One page., content: {application/json: {schema: {$ref: "#/components/schemas/Overrides"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /limits/history:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: history
      tags: [callers]
      summary: List the changes of limits and API keys, the newest first
      parameters:
        - {name: limit, in: query, schema: {type: string}, example: user, description: The name of the only limit to include.}
        - {name: name, in: query, schema: {type: string}, example: ann, description: The value of any part.}
        - {name: after, in: query, schema: {type: string}, example: "", description: The field next of the page before.}
        - {name: most, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}, example: 100}
      responses:
        "200": {description: One page., content: {application/json: {schema: {$ref: "#/components/schemas/History"}}}}
        default: {$ref: "#/components/responses/Problem"}

  /api-keys:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: listApiKeys
      tags: [callers]
      summary: List the API keys of the fleet and of the node's key file
      parameters:
        - {name: id, in: query, schema: {type: string}, example: ann, description: "Only the keys of this caller."}
        - {name: after, in: query, schema: {type: string}, example: "", description: "The field next of the page before."}
        - {name: most, in: query, schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}, example: 100, description: "The size of the page."}
      responses:
        "200": {description: One page of keys., content: {application/json: {schema: {$ref: "#/components/schemas/ApiKeys"}}}}
        default: {$ref: "#/components/responses/Problem"}
    post:
      operationId: createApiKey
      tags: [callers]
      summary: Create an API key
      description: The status is 409 if the node's policy accepts no API keys.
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
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    post:
      operationId: revokeApiKey
      tags: [callers]
      summary: Revoke an API key, or all keys of a caller
      description: It is safe to repeat the request. The status is 404 if there is no such key.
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
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    post:
      operationId: rotateApiKey
      tags: [callers]
      summary: Replace an API key
      description: The status is 409 if the key is not active, or if the caller has several active keys.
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

  /:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: home
      tags: [console]
      summary: Lead to the console
      responses:
        "302": {description: A redirect.}
        default: {$ref: "#/components/responses/Problem"}

  /login:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: login
      tags: [console]
      summary: Make a browser ask for an admin's token
      responses:
        "303": {description: A redirect to the console.}
        default: {$ref: "#/components/responses/Problem"}

  /console:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: console
      tags: [console]
      summary: Show the console
      responses:
        "200": {description: The page., content: {text/html: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: consoleFolder
      tags: [console]
      summary: Lead to the console
      responses:
        "301": {description: A redirect.}
        default: {$ref: "#/components/responses/Problem"}

  /console/static/{name}:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: consoleFile
      tags: [console]
      summary: Get a file of the console
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, example: base.css}
      responses:
        "200": {description: The file., content: {"*/*": {}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/state:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: consoleState
      tags: [console]
      summary: Get the data that the console shows
      responses:
        "200": {description: The state of the fleet., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/live:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: consoleLive
      tags: [console]
      summary: Follow the state and the events of the fleet
      responses:
        "200": {description: A stream without an end., content: {text/event-stream: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/key:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    post:
      operationId: consoleKey
      tags: [console]
      summary: Ask all members about a key
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/OneKey"}
            examples:
              one: {value: {key: "user:42"}}
      responses:
        "200": {description: The place of the key and the report of each member., content: {application/json: {schema: {type: object}}}}
        default: {$ref: "#/components/responses/Problem"}

  /console/check:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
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
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: profiles
      tags: [profiles]
      summary: List the profiles, such as /debug/pprof/heap
      responses:
        "200": {description: The list., content: {text/html: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/cmdline:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: commandLine
      tags: [profiles]
      summary: Show the command line
      responses:
        "200": {description: The arguments., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/profile:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: profile
      tags: [profiles]
      summary: Record a profile of the processor
      parameters:
        - {name: seconds, in: query, schema: {type: integer}, example: 1}
      responses:
        "200": {description: The profile., content: {application/octet-stream: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/symbol:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: symbols
      tags: [profiles]
      summary: Look up names of functions
      responses:
        "200": {description: The names., content: {text/plain: {}}}
        default: {$ref: "#/components/responses/Problem"}

  /debug/pprof/trace:
    servers: [{url: "http://127.0.0.1:8082", description: The address of --admin}]
    get:
      operationId: trace
      tags: [profiles]
      summary: Record a trace of the runtime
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
      description: A token of --api-token-file or --admin-token-file, where one may be for reading only. security.md says when a route needs which.
    token: {type: apiKey, in: header, name: X-Noria-Token, description: "The same token, if Authorization is in use."}

  headers:
    RateLimit: {schema: {type: string}, description: "For each limit, the tokens left (r) and the seconds until it is full or, after a denial, until a retry (t)."}
    RateLimit-Policy: {schema: {type: string}, description: "For each limit, its tokens (q) in a window of seconds (w)."}
    X-RateLimit-Limit: {schema: {type: integer}, description: "The burst of the limit that denied, or of the one with the fewest tokens left."}
    X-RateLimit-Remaining: {schema: {type: integer}, description: "Its whole tokens left. Absent if the answer is degraded."}
    X-RateLimit-Reset: {schema: {type: integer}, description: "Seconds until it is full. Absent if it never is, or if the answer is degraded."}
    X-RateLimit-Type: {schema: {type: string}, description: "The name of the limit that denied."}
    Retry-After: {schema: {type: integer}, description: "Seconds until a retry. After a denial, a day if waiting does not help."}

  responses:
    Allowed:
      description: The tokens were taken.
      headers:
        RateLimit: {$ref: "#/components/headers/RateLimit"}
        RateLimit-Policy: {$ref: "#/components/headers/RateLimit-Policy"}
        X-RateLimit-Limit: {$ref: "#/components/headers/X-RateLimit-Limit"}
        X-RateLimit-Remaining: {$ref: "#/components/headers/X-RateLimit-Remaining"}
        X-RateLimit-Reset: {$ref: "#/components/headers/X-RateLimit-Reset"}
      content: {application/json: {schema: {$ref: "#/components/schemas/Decision"}}}
    Denied:
      description: No tokens were taken.
      headers:
        RateLimit: {$ref: "#/components/headers/RateLimit"}
        RateLimit-Policy: {$ref: "#/components/headers/RateLimit-Policy"}
        X-RateLimit-Limit: {$ref: "#/components/headers/X-RateLimit-Limit"}
        X-RateLimit-Remaining: {$ref: "#/components/headers/X-RateLimit-Remaining"}
        X-RateLimit-Reset: {$ref: "#/components/headers/X-RateLimit-Reset"}
        X-RateLimit-Type: {$ref: "#/components/headers/X-RateLimit-Type"}
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content: {application/json: {schema: {$ref: "#/components/schemas/Decision"}}}
    Settled:
      description: The state of the reservation. A repeated call gets the first answer.
      content: {application/json: {schema: {$ref: "#/components/schemas/Settled"}}}
    Envoy:
      description: The status is 429 if the request is over a limit.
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
      description: The node and its fleet.
      content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}
    BegunAnew:
      description: The number of partitions whose keys begin anew.
      content: {application/json: {schema: {type: object, required: [node, partitions], properties: {node: {type: string}, partitions: {type: integer}, error: {type: string}}}}}
    Forgotten:
      description: The members that were forgotten, or the reason why none was.
      content: {application/json: {schema: {$ref: "#/components/schemas/Forgotten"}}}
    GossipKeys:
      description: The keys of all members afterwards.
      content: {application/json: {schema: {$ref: "#/components/schemas/GossipKeys"}}}
    Problem:
      description: An error, or a refusal by the policy.
      headers:
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content: {application/problem+json: {schema: {$ref: "#/components/schemas/Problem"}}}

  schemas:
    Check:
      type: object
      required: [key, limit]
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket, in up to 512 bytes."}
        limit: {type: string, description: "The rule, such as 100/s burst 200 or quota 10000 per month from day 15. One key has one limit."}
        cost: {type: integer, format: int64, minimum: 0, default: 1, description: "Tokens to take. With 0 a check only looks."}
        id: {type: string, minLength: 1, maxLength: 64, description: "A request that is sent twice with one ID is charged once. A reservation needs one."}
        name: {type: string, maxLength: 64, description: "The limit's name in headers and denied_by. The key by default."}
        durability: {type: string, enum: [async, sync, none], default: async, description: "The loss if the holder dies: the latest requests, nothing, or the bucket."}
        on_lost: {type: string, enum: [share, deny, allow], default: share, description: "The answer while the key has no holder."}
        cold_start: {type: string, enum: [full, empty], default: full, description: "The state of a bucket whose former state is lost."}
        ttl_ms: {type: integer, format: int64, minimum: 1, maximum: 3600000, description: "Makes the check a reservation, which is kept for this time."}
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
        remaining: {type: integer, format: int64, description: "Whole tokens left. Meaningless if node is empty or source is degraded."}
        retry_after_ms: {type: integer, format: int64, description: "The wait until the request would be allowed; -1 if waiting does not help."}
        reset_after_ms: {type: integer, format: int64, description: "The wait until the bucket is full; -1 for never."}
        node: {type: string, description: "The node that decided. Empty if the check was not decided, because another one was denied."}
        source: {type: string, enum: [holder, lease, denial, degraded]}
        denied_by: {type: string, description: "The name of the check that was denied, or empty."}
        undecided: {type: boolean, description: "The holder did not answer in time, so the caller may be within its limit."}
        delay_ms: {type: integer, format: int64, description: "The wait for its turn that the caller has to keep, because the node could not delay the answer."}
        checks: {type: array, items: {$ref: "#/components/schemas/Decision"}, description: "A decision for each entry of checks. The other fields repeat the first denial, or else the decision with the fewest tokens left."}
    OneKey:
      type: object
      required: [key]
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket, in up to 512 bytes."}
    Reservation:
      type: object
      required: [key, id]
      additionalProperties: false
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket, in up to 512 bytes."}
        id: {type: string, minLength: 1, maxLength: 64, description: "The ID with which it was made."}
    Settlement:
      type: object
      required: [key, id]
      additionalProperties: false
      oneOf: [{required: [cost]}, {required: [ttl_ms]}]
      properties:
        key: {type: string, minLength: 1, maxLength: 512, description: "The bucket, in up to 512 bytes."}
        id: {type: string, minLength: 1, maxLength: 64, description: "The ID of the reservation."}
        cost: {type: integer, format: int64, minimum: 0, description: "The final cost. It may be more than was reserved."}
        ttl_ms: {type: integer, format: int64, minimum: 1, maximum: 3600000, description: "Keeps the reservation for this time instead of settling it."}
    Settled:
      type: object
      required: [known, reserved, charged]
      properties:
        known: {type: boolean, description: "False if the reservation has expired, was lost or was never made. The call then has no effect."}
        reserved: {type: integer, format: int64}
        charged: {type: integer, format: int64}
    Envoy: {type: object, description: A RateLimitResponse of Envoy.}
    Reset:
      type: object
      required: [reset]
      properties:
        reset: {type: boolean, description: "True also for a key that has no bucket."}
    Problem:
      description: An error in the form of RFC 9457.
      type: object
      required: [title, status, detail]
      properties:
        type: {type: string, description: "urn:noria:problem: and a name that api.md lists. The console's own errors have no type."}
        title: {type: string}
        status: {type: integer}
        detail: {type: string, description: "The cause, and the right form of the input."}
        instance: {type: string, description: "The path of the request."}
        limit: {type: string, description: "Of a denial at the gateway or at /v1/auth."}
        denied_by: {type: string, description: "Of such a denial: the name of the limit."}
        retry_after_ms: {type: integer, format: int64, description: "Of such a denial; -1 if waiting does not help."}
        needed: {type: integer, format: int64, description: "Of such a denial: the cost of the request under that limit."}
        left: {type: integer, format: int64, description: "Of such a denial: the tokens that were left. Absent if the holder did not answer."}
    Status:
      type: object
      required: [node, role, ready, members]
      properties:
        node: {type: string}
        role: {type: string}
        ready: {type: boolean}
        problems: {type: array, items: {type: string}, description: "Wrong addresses or certificates that keep the node from being ready."}
        label: {type: string, description: "The name of the fleet."}
        policy: {type: string, description: "The hash of the node's policy, or empty."}
        policies: {type: integer, format: int64, description: "The number of different policies among the members."}
        epoch: {type: string, description: "The hash of the ring."}
        ring: {type: string, description: "The parameters of the ring."}
        members: {type: array, items: {$ref: "#/components/schemas/Member"}}
        partitions: {type: integer, format: int64, description: "Partitions that the node holds."}
        wanted: {type: integer, format: int64, description: "Partitions that it should hold and does not have yet."}
        deciding: {type: boolean, description: "More than half of the holders hear the node. Always false with the role gateway."}
        outage_ns: {type: integer, format: int64, description: "The time for which it has been without a majority."}
        holders: {type: integer, format: int64, description: "Holders that count for the majority, including missing ones."}
        missing: {type: array, items: {type: string}, description: "Holders that disappeared without leaving and still count, if there are any."}
        joining: {type: boolean, description: "The node waits until a majority admits it."}
        keys: {type: integer, format: int64, description: "Buckets in memory."}
        reservations: {type: integer, format: int64}
        evicted: {type: integer, format: int64, description: "Buckets dropped for lack of room."}
        quotas_dropped: {type: integer, format: int64, description: "Quotas with spending, or replicas of them, that were dropped for lack of room."}
        quotas_refused: {type: integer, format: int64, description: "Requests for new keys that were refused so that no quota is dropped."}
        shared: {type: integer, format: int64, description: "Checks decided by a bucket that several keys share, for lack of room."}
        degraded: {type: integer, format: int64, description: "Checks answered without their holder."}
        repeated: {type: integer, format: int64, description: "Checks denied by a cached denial."}
        leased: {type: integer, format: int64, description: "Checks allowed by a lease."}
        uptime_ns: {type: integer, format: int64}
        state: {type: object, description: "The saves and the journal of --state."}
        unknown_partitions: {type: integer, format: int64, description: "The partitions of the fleet whose spending is lost, if there are any."}
        warnings: {type: array, items: {type: string}, description: "Problems with saved state."}
        ledger: {type: object, description: "The number of entries and the digest of the node's ledger, unless it is empty."}
        certificate: {type: object, description: "The certificate that expires next."}
        admin: {type: string, description: "The address of the admin port."}
    Member:
      type: object
      required: [id, role, peer, gossip, partitions]
      properties:
        id: {type: string}
        role: {type: string}
        peer: {type: string}
        gossip: {type: string}
        clients: {type: string, description: "Its address for gRPC."}
        partitions: {type: integer, format: int64, description: "Partitions that the ring assigns to it."}
        policy: {type: string}
        refusal: {type: string, description: "The reason why the node and this member refuse each other."}
        domain: {type: string, description: "Its failure domain."}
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
        shown: {type: string, description: "The key in its parts, for people. Absent if it has none."}
        partition: {type: integer, format: int64}
        target: {type: string, description: "The member that should hold the key."}
        holder: {type: string, description: "The member that holds it, or empty."}
        heir: {type: string, description: "The member that keeps the replica, or empty."}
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
        error: {type: string, description: "If it is there, no member was forgotten."}
        unsure: {type: boolean, description: "The request needs sure."}
    Rights:
      type: object
      required: [name, reads, changes]
      properties:
        name: {type: string, description: "The name under which the history records the sender's changes."}
        reads: {type: boolean, description: "The sender may see callers, overrides and the history."}
        changes: {type: boolean, description: "The sender may change limits and API keys."}
        why_not: {type: string, description: "The reason why it may change nothing, with the way out."}
    Part:
      type: object
      required: [name, value]
      properties:
        name: {type: string, description: "Such as identity.id."}
        value: {type: string}
    Usage:
      type: object
      required: [name, limits, refusals]
      properties:
        name: {type: string}
        tier: {type: string}
        tier_from: {type: string, description: "given, api key or last seen."}
        org: {type: string}
        limits: {type: array, items: {$ref: "#/components/schemas/LimitUsage"}}
        refusals: {type: array, items: {$ref: "#/components/schemas/Refusal"}}
        notes: {type: array, items: {type: string}, description: "Sentences for people about gaps in the answer, such as a member that did not answer."}
    LimitUsage:
      type: object
      required: [limit, unit, parts, amount, from, size, spent, reserved, left]
      properties:
        limit: {type: string}
        unit: {type: string}
        shadow: {type: boolean, description: "The limit counts, and refuses nothing."}
        parts: {type: array, items: {$ref: "#/components/schemas/Part"}}
        amount: {type: string, description: "The amount in force, including grants: a limit as text, or unlimited."}
        from: {type: string, description: "The source of the amount before grants: policy, tier NAME or override."}
        override: {$ref: "#/components/schemas/Override"}
        grants: {type: array, items: {$ref: "#/components/schemas/Override"}}
        size: {$ref: "#/components/schemas/Figure", description: "The most that can be left. 0 if the amount is deny or unlimited."}
        spent: {$ref: "#/components/schemas/Figure"}
        reserved: {$ref: "#/components/schemas/Figure"}
        left: {$ref: "#/components/schemas/Figure"}
        resets: {type: string, format: date-time, description: "The time at which all is left again. Absent if that is never, or now."}
        spending_unknown: {type: boolean, description: "Spending of this period may be lost. The figures count only what is known since the loss."}
    Figure:
      type: [integer, string]
      description: 'A whole number of 64 bits. For the unit usd it is a string of dollars with 2 to 9 digits after the point, such as "20.00".'
    Refusal:
      type: object
      required: [at, limit, unit, parts, count, needed, left, reason]
      properties:
        at: {type: string, format: date-time, description: "The time of the last one."}
        node: {type: string}
        caller: {type: string, description: "The id of the caller who got it."}
        limit: {type: string}
        unit: {type: string}
        parts: {type: array, items: {$ref: "#/components/schemas/Part"}}
        count: {type: integer, format: int64, description: "The number of refusals that this one stands for."}
        needed: {$ref: "#/components/schemas/Figure"}
        left: {$ref: "#/components/schemas/Figure"}
        reason: {type: string, description: "A sentence for people."}
    Overview:
      type: object
      required: [limits]
      properties:
        limits: {type: array, items: {$ref: "#/components/schemas/LimitOverview"}}
        notes: {type: array, items: {type: string}, description: "Sentences for people about gaps in the answer, such as a member that did not answer."}
    LimitOverview:
      type: object
      required: [limit, unit, key, amounts, overrides, requests, refusals, nearest]
      properties:
        limit: {type: string}
        unit: {type: string}
        shadow: {type: boolean, description: "The limit counts, and refuses nothing."}
        key: {type: array, items: {type: string}, description: "The names of the parts."}
        amounts: {type: object, additionalProperties: {type: string}, description: "By tier, or under an empty name if the limit has no tiers."}
        overrides: {type: integer}
        requests: {type: integer, format: int64, description: "In the last minute, at all nodes."}
        refusals: {type: integer, format: int64, description: "In the last minute, at all nodes."}
        nearest: {type: array, items: {$ref: "#/components/schemas/LimitUsage"}}
    Override:
      type: object
      required: [action, limit, for, amount, who, at]
      properties:
        action: {type: string, enum: [set, grant]}
        limit: {type: string}
        for: {type: object, additionalProperties: {type: string}, description: "Values of parts of the limit's key, or of identity.tier, by their names."}
        amount: {type: string}
        id: {type: string, description: "Of a grant."}
        until: {type: string, format: date-time, description: "Absent if it has no end."}
        why: {type: string}
        who: {type: string}
        at: {type: string, format: date-time}
        idle: {type: string, description: "The reason why it has no effect at this node."}
    Overrides:
      type: object
      required: [overrides]
      properties:
        overrides: {type: array, items: {$ref: "#/components/schemas/Override"}}
        next: {type: string, description: "The parameter after of the next page. Absent on the last one."}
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
        action: {type: string, enum: [set, grant, reset, remove]}
        limit: {type: string}
        for: {type: object, additionalProperties: {type: string}, description: "Values of parts of the limit's key, or of identity.tier, by their names."}
        amount: {type: string, description: "For set a limit as text, deny or unlimited. For grant a whole number, as a string. A limit of usd takes dollars, such as 0.25."}
        id: {type: string, description: "Of a grant, which counts once for each id. With remove, it names the grant to remove."}
        until: {type: string, description: "A time in RFC 3339, a date, a duration such as 7d, or never. By default an override never ends, and a grant ends with the quota's period."}
        why: {type: string}
    ChangeResult:
      type: object
      required: [members, saved, changes]
      properties:
        members: {type: integer, description: "All members of the fleet."}
        missing: {type: array, items: {type: string}, description: "Members that have not confirmed the changes. They get them later."}
        saved: {type: boolean, description: "At least one member has them on its disk."}
        warnings: {type: array, items: {type: string}}
        changes: {type: array, items: {$ref: "#/components/schemas/Record"}}
    Record:
      type: object
      required: [at, node, who, action, for]
      properties:
        at: {type: string, format: date-time}
        node: {type: string, description: "The node at which the change was made."}
        who: {type: string, description: "The name of the admin's token."}
        why: {type: string}
        action: {type: string}
        limit: {type: string, description: "Absent for API keys."}
        for: {type: string, description: "The callers, such as identity.id=ann."}
        before: {type: string}
        after: {type: string}
    History:
      type: object
      required: [changes]
      properties:
        changes: {type: array, items: {$ref: "#/components/schemas/Record"}}
        next: {type: string, description: "The parameter after of the next page. Absent on the last one."}
    ApiKey:
      type: object
      required: [name, id, state]
      properties:
        name: {type: string, description: "The first 16 hexadecimal digits of the key's SHA-256. It is no secret."}
        id: {type: string, description: "The caller."}
        tier: {type: string}
        org: {type: string}
        attributes: {type: object, additionalProperties: {type: string}}
        state: {type: string, enum: [active, rotated, expired, revoked], description: "A rotated key is valid until it expires."}
        in_file: {type: boolean, description: "The key file of this node lists the key."}
        created: {type: string, format: date-time}
        expires: {type: string, format: date-time}
    ApiKeys:
      type: object
      required: [keys]
      properties:
        keys: {type: array, items: {$ref: "#/components/schemas/ApiKey"}}
        next: {type: string, description: "The parameter after for the next page. The last page has none."}
    ApiKeyRequest:
      type: object
      required: [id]
      additionalProperties: false
      properties:
        id: {type: string, minLength: 1, maxLength: 256, description: "The caller."}
        tier: {type: string, maxLength: 256}
        org: {type: string, maxLength: 256}
        attributes: {type: object, maxProperties: 32, additionalProperties: {type: string, minLength: 1, maxLength: 256}}
        expires: {type: string, default: never, description: "A duration such as 90d, a date, a time in RFC 3339, or never."}
        why: {type: string, maxLength: 500, description: "The reason, for the history."}
    ApiKeyRevocation:
      type: object
      description: It has either name or id.
      additionalProperties: false
      properties:
        name: {type: string, description: "One key."}
        id: {type: string, description: "All keys of this caller."}
        why: {type: string, maxLength: 500, description: "The reason, for the history."}
    ApiKeyRotation:
      type: object
      description: It has either name or id.
      additionalProperties: false
      properties:
        name: {type: string, description: "The key."}
        id: {type: string, description: "A caller that has one active key."}
        grace: {type: string, default: 24h, description: "The time for which the old key stays valid, up to 90d. With 0 it is revoked."}
        expires: {type: string, description: "The end of the new key, as for a created one. By default it is the end that the old key had."}
        why: {type: string, maxLength: 500, description: "The reason, for the history."}
    NewApiKey:
      type: object
      required: [secret, key, members, saved]
      properties:
        secret: {type: string, description: "The API key itself. It cannot be shown again."}
        key: {$ref: "#/components/schemas/ApiKey"}
        replaced: {$ref: "#/components/schemas/ApiKey"}
        members: {type: integer, description: "The members of the fleet."}
        missing: {type: array, items: {type: string}, description: "Members that have not confirmed the change. They get it later."}
        saved: {type: boolean, description: "A member has the change on its disk."}
        warnings: {type: array, items: {type: string}}
    RevokedApiKeys:
      type: object
      required: [keys, members, saved]
      properties:
        keys: {type: array, items: {$ref: "#/components/schemas/ApiKey"}, description: "It leaves out keys that were revoked before."}
        members: {type: integer, description: "The members of the fleet."}
        missing: {type: array, items: {type: string}, description: "Members that have not confirmed the change. They get it later."}
        saved: {type: boolean, description: "A member has the change on its disk."}
        warnings: {type: array, items: {type: string}}
    GossipKeyChange:
      type: object
      required: [action]
      additionalProperties: false
      properties:
        action: {type: string, enum: [list, install, use, remove, rotate]}
        key: {type: string, description: "For install and rotate, in base64. A random key by default."}
        id: {type: string, description: "For use and remove."}
        force: {type: boolean, description: "Changes the keys although members are missing."}
    GossipKeys:
      type: object
      required: [members, same]
      properties:
        key: {type: string, description: "The ID of the key that the action was about."}
        steps: {type: array, items: {type: object}, description: "For each step, the number of members that confirmed it."}
        members: {type: [array, "null"], items: {type: object}, description: "The IDs of each member's keys. The first is in use."}
        missing: {type: array, items: {type: string}}
        same: {type: boolean, description: "All members have the same keys."}
        error: {type: string}
