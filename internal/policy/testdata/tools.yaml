routes:
  tools:
    kind: mcp
    upstreams: [http://10.1.0.1:8000]
    upstream_host: keep
    health: {path: /healthz, host: tools.example.com}
    forward_preflights: false
    mcp: {unmetered: allow}
