# Three nodes that find each other by DNS, with Prometheus and Grafana:
#
#   ../secrets.sh -d node-1 -d node-2 -d node-3 secrets node-1 node-2 node-3
#   docker compose up --build --wait
#   curl -i http://127.0.0.1:8083/v1/check -H "Authorization: Bearer $(cat secrets/api.token)" -d '{"key":"user:42","limit":"5/m"}'
#
# Grafana is at http://127.0.0.1:3000, without a login, as this machine alone can reach it.
# Nodes show each other certificates, gossip is encrypted, API and admin port want tokens. For TLS to clients add
# --api-tls-cert and --api-tls-key.
name: noria

x-node: &node
  image: noria:local
  restart: unless-stopped
  stop_grace_period: 640s # more than --drain-timeout plus --stream-drain-timeout; an idle node exits early
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536
  mem_limit: 1g
  networks:
    fleet:
      aliases: [noria]

x-settings: &settings
  GOMEMLIMIT: 900MiB
  NORIA_CLUSTER_JOIN: "dns://noria:7946"
  NORIA_LISTEN_API: "0.0.0.0:8083"
  NORIA_LISTEN_GRPC: "0.0.0.0:8081"
  NORIA_LISTEN_ADMIN: "0.0.0.0:8082"
  NORIA_LISTEN_PEER: "0.0.0.0:7947"
  NORIA_LISTEN_GOSSIP: "0.0.0.0:7946"
  NORIA_STATE_DIR: /var/lib/noria
  NORIA_PEER_CA: /run/secrets/ca.pem
  NORIA_PEER_CERT: /run/secrets/node.pem
  NORIA_PEER_KEY: /run/secrets/node.key
  NORIA_GOSSIP_KEYRING: /run/secrets/gossip.keys
  NORIA_API_TOKEN_FILE: /run/secrets/api.tokens
  NORIA_ADMIN_TOKEN_FILE: /run/secrets/admin.tokens

services:
  node-1:
    <<: *node
    build:
      context: ../../../..
      dockerfile: cmd/noria/deploy/docker/Dockerfile
    environment:
      <<: *settings
      NORIA_NODE_NAME: node-1
      NORIA_ADVERTISE_PEER: node-1
    volumes: ["state-1:/var/lib/noria"]
    secrets:
      - ca.pem
      - gossip.keys
      - api.tokens
      - admin.tokens
      - { source: node-1.pem, target: node.pem }
      - { source: node-1.key, target: node.key }
    ports: ["127.0.0.1:8083:8083", "127.0.0.1:8081:8081", "127.0.0.1:8082:8082"]

  node-2:
    <<: *node
    depends_on: [node-1]
    environment:
      <<: *settings
      NORIA_NODE_NAME: node-2
      NORIA_ADVERTISE_PEER: node-2
    volumes: ["state-2:/var/lib/noria"]
    secrets:
      - ca.pem
      - gossip.keys
      - api.tokens
      - admin.tokens
      - { source: node-2.pem, target: node.pem }
      - { source: node-2.key, target: node.key }
    ports: ["127.0.0.1:8093:8083", "127.0.0.1:8091:8081", "127.0.0.1:8092:8082"]

  node-3:
    <<: *node
    depends_on: [node-1]
    environment:
      <<: *settings
      NORIA_NODE_NAME: node-3
      NORIA_ADVERTISE_PEER: node-3
    volumes: ["state-3:/var/lib/noria"]
    secrets:
      - ca.pem
      - gossip.keys
      - api.tokens
      - admin.tokens
      - { source: node-3.pem, target: node.pem }
      - { source: node-3.key, target: node.key }
    ports: ["127.0.0.1:8103:8083", "127.0.0.1:8101:8081", "127.0.0.1:8102:8082"]

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --enable-feature=native-histograms
      - --storage.tsdb.retention.time=7d
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus:/etc/prometheus/rules:ro
      - prometheus:/prometheus
    secrets: [metrics.token]
    networks: [fleet]
    ports: ["127.0.0.1:9090:9090"]

  grafana:
    image: grafana/grafana:12.1.0
    restart: unless-stopped
    depends_on: [prometheus]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Admin
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    volumes:
      - ./grafana/datasources.yaml:/etc/grafana/provisioning/datasources/noria.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/noria.yaml:ro
      - ../grafana:/var/lib/grafana/dashboards:ro
      - grafana:/var/lib/grafana
    networks: [fleet]
    ports: ["127.0.0.1:3000:3000"]

networks:
  fleet:

volumes:
  state-1:
  state-2:
  state-3:
  prometheus:
  grafana:

# Files that secrets.sh made. Each is mounted by itself, so that nobody else need enter their folder.
secrets:
  ca.pem: { file: ./secrets/ca.pem }
  gossip.keys: { file: ./secrets/gossip.keys }
  api.tokens: { file: ./secrets/api.tokens }
  admin.tokens: { file: ./secrets/admin.tokens }
  metrics.token: { file: ./secrets/metrics.token }
  node-1.pem: { file: ./secrets/node-1.pem }
  node-1.key: { file: ./secrets/node-1.key }
  node-2.pem: { file: ./secrets/node-2.pem }
  node-2.key: { file: ./secrets/node-2.key }
  node-3.pem: { file: ./secrets/node-3.pem }
  node-3.key: { file: ./secrets/node-3.key }
