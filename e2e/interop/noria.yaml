# The policy of the recipes for HAProxy and Traefik: they ask for the route "web".
trusted_proxies: [127.0.0.0/8] # the addresses of the proxy

limits:
  ip: {key: client.ip, limit: 2/m}

routes:
  web: {limits: [ip]}
