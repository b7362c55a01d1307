# Traefik's dynamic configuration: it checks each request with Noria before forwarding it.
http:
  routers:
    web:
      entryPoints: [web]
      rule: PathPrefix(`/`)
      middlewares: [forged, limits]
      service: app
    noria:
      entryPoints: [noria]
      rule: PathPrefix(`/v1/auth/`)
      middlewares: [again]
      service: noria

  middlewares:
    forged: # prevents clients from forging these headers; Traefik itself replaces X-Forwarded-For and the like
      headers:
        customRequestHeaders: {Forwarded: "", X-Original-URI: "", X-Original-Method: ""}
    limits:
      forwardAuth:
        address: http://127.0.0.1:8089/v1/auth/web # the route "web" of the policy
        trustForwardHeader: false
        # Do not set authRequestHeaders: Noria must see every header that the application gets.
        authResponseHeaders: [X-Caller-Id, X-Caller-Tier, X-Caller-Org] # the policy's identity_headers
    again: # tries another node if one is down or not ready
      retry:
        attempts: 3
        initialInterval: 10ms
        status: ["502", "503"]
        # Network errors are retried as 502. Traefik's own retry for them can turn an early rejection,
        # such as 431 for oversized headers, into an empty 200, which allows the request.
        disableRetryOnNetworkError: true

  services:
    app:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:9000
    noria:
      loadBalancer:
        healthCheck:
          path: /v1/status
          interval: 1s
          timeout: 500ms
        servers:
          - url: http://127.0.0.1:8083
          - url: http://127.0.0.1:8093
          - url: http://127.0.0.1:8103
