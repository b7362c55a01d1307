limits:
  a: {limit: 1/s}
routes:
  a: {path: v1, hosts: ["*.*.com", "a:80", "", "http://a"], methods: ["GET POST"], upstreams: ["ftp://a", "http://u:p@a", "http://a?b"], retries: 6, timeout: 5, max_body: 10MB, max_header: 2GiB}
  b: {path: /a/../b, limits: [a, b, a], health: {path: x, interval: 1ms}, queue: {wait: 1h, requests: -1}}
  c: {kind: openai, path: /c, max_body: 1GiB, llm: {weights: {"g*4": {input: 1}, m: {input: -1, output: 1.0001, cached: 1000}}, chars_per_token: 0}}
