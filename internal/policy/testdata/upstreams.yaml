identities: {anonymous: allow}
limits:
  first: {limit: 100/m, learn: requests}
  second: {limit: 200/m, learn: requests}
  shared: {limit: 250/m}
  other: {limit: 5/m}
schedulers:
  azure: {}
routes:
  chat:
    kind: openai
    scheduler: azure
    llm: {calls: inference, allow_paths: [get /v1/files, /v1/rerank/]}
    upstreams:
      - {name: reserved, url: https://a.example, key: {env: A_KEY, header: Api-Key}, limits: [first, shared], models: [gpt-4o, gpt-5*]}
      - https://b.example/plain
      - {url: https://b.example, key: {file: b.key}, priority: 2, limits: [second, shared]}
  web: {path: /web, scheduler: azure, upstreams: [{url: https://c.example, headers: {X-Project: web}, limits: other}]}
