limits: {a: {limit: 1/s}}
routes:
  a: {path: /a, upstreams: ["h2c://", "h2c://u:p@a", "grpc://a"], headers: {host: shop.example.com}, upstream_host: "https://a"}
  b: {path: /b, upstreams: "https://b", upstream_path: api, upstream_idle: 0s, upstream_tls: {ca: "", name: "*.b"}}
  c: {path: /c, upstreams: "https://c", upstream_tls: {cert: c.pem}}
