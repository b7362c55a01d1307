trusted_proxies: [10.0.0.1/8, nowhere, fe80::1%eth0]
client_header: "CF Connecting"
identities:
  keys: {header: ["a b", "?", "?a&b"]}
  jwt: {jwks_file: a, jwks_url: "http://b#c", algorithms: [none, RS256], refresh: 1s, leeway: 1h}
  header: {tier: X-Tier}
  anonymous: refuse
  anonymous_tier: ""
