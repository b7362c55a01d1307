webhook: {url: https://billing.example.com/noria, secret: {file: secret}}
limits:
  watched: {limit: quota 100 per day, renamed_from: observed, thresholds: [80%, 100%]}
routes:
  web: {upstreams: [http://10.1.0.1:8000], limits: [watched]}
