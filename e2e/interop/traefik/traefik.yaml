# Traefik's static configuration. See "HAProxy and Traefik" in Noria's manual.
entryPoints:
  web:
    address: 127.0.0.1:8000
  noria: # forwardAuth has only one address, so it calls Traefik itself, which picks a node
    address: 127.0.0.1:8089
    forwardedHeaders:
      trustedIPs: [127.0.0.1/32]

providers:
  file:
    filename: dynamic.yaml
