# A gateway with the limits that load.py expects.
image: {repository: registry.example.com/noria, tag: try}
gateway: {enabled: true}
config: |
  limits:
    rate:  {key: header.X-Api-Key, limit: 100/m}
    daily: {key: header.X-Api-Key, limit: quota 10000 per day, when: 'header["x-api-key"].startsWith("d")'}
    once:  {key: header.X-Api-Key, limit: quota 1, when: 'header["x-api-key"].startsWith("q")'}
  routes:
    orders:
      upstreams: [http://orders:8080]
      limits: [rate, daily, once]
