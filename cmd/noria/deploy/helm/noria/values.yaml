# Chart values, validated by values.schema.json.

# No image is published: build one from docker/Dockerfile and push it to your registry.
# An empty tag defaults to the chart's appVersion. A tag can include a digest: 0.1.0@sha256:...
image:
  repository: ghcr.io/noriahq/noria
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Number of nodes that own keys. Three or more tolerate the loss of one.
replicas: 3

# Noria cluster name. Clusters with different labels never merge. If empty, a new release uses NAMESPACE.RELEASE, and an existing
# release keeps its label, which Helm looks up in Kubernetes. Offline rendering ("helm template", Argo CD) cannot do that:
# set this to the running pods' --label (possibly "noria" if you never chose one), or the upgrade splits the cluster in two.
# If set, per-pod certificates must have this label (secrets.sh -l).
label: ""

# A Secret that you manage, with the keys listed in docs/tasks/kubernetes.md. If empty, "helm install" generates one, named like the
# StatefulSet, and Helm never changes or deletes it. Offline rendering never generates one: it uses this value, or else secretName.
existingSecret: ""

# A Secret with a certificate per pod, from secrets.sh. It is used if it exists, or if you change this name.
secretName: noria

# Disables authentication and encryption: anyone who can reach the pods can join the cluster, read its traffic and call the API.
# Use it only for evaluation in a private cluster.
insecure: false

# Enable TLS on the API and admin ports, using the Secret's certificate. Otherwise, tokens cross the pod network in plaintext.
apiTLS: false
adminTLS: false

# Contents of the "noria serve --config" file: the policy (routes, upstreams, limits) and node settings.
# "noria config sample" prints an example. Policy changes are hot reloaded.
# A policy that counts by client address must list your Ingress or load balancer in trusted_proxies, or say [] for none.
config: ""

# Files next to the config file, by name, such as prices.yaml. They are hot reloaded. Put key files in secretFiles, which becomes a Secret.
files: {}
secretFiles: {}

# Validates config and its files, or --upstream, in a Job before each install and upgrade. The Job needs what extraEnv and
# extraVolumes refer to, so disable it if the same release creates those.
configCheck:
  enabled: true

# Reverse proxy port and Service. Requires routes in config, or --upstream and --trusted-proxies in extraArgs.
gateway:
  enabled: false
  serviceType: ClusterIP
  annotations: {}

# Service for the check API, Envoy's rate limit service and the HTTP API.
service:
  type: ClusterIP
  annotations: {}

# Graceful shutdown. timeoutSeconds bounds the handoff of a node's keys.
# For the first delaySeconds of that time, the node serves normally so that load balancers can deregister it.
# LLM responses in progress then get up to streamTimeoutSeconds. The pod's grace period is both timeouts plus 15 seconds.
drain:
  timeoutSeconds: 30
  delaySeconds: 3
  streamTimeoutSeconds: 600

# true gives each node a persistent volume, so that spend and API keys survive a full-cluster shutdown. Stopping only some nodes does
# not require it, because they hand off their keys. Volumes are retained on scale-down and uninstall. false accepts the loss.
# A policy with API keys, a budget, or a quota of a day or more needs one or the other.
state:
  enabled: null
  size: 1Gi
  storageClassName: ""

logLevel: info
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# See docs/tasks/sizing.md for memory by key count. Set goMemLimit to about 90% of the memory limit.
# It also sets the default of --max-keys, so raise both limits to store more keys.
resources:
  requests: {cpu: 500m, memory: 256Mi}
  limits: {memory: 1Gi}
goMemLimit: 900MiB

# Limits concurrent voluntary disruptions, such as Kubernetes node drains.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Restricts the peer and gossip ports to this cluster's pods.
networkPolicy:
  enabled: true
  # Allows only peers, DNS and these NetworkPolicy egress rules. Add rules for upstreams, webhooks and JWKS URLs.
  egress:
    enabled: false
    rules: []

# Scales with load. Each step moves partitions, so it scales up quickly and down one node at a time.
# A Secret from secrets.sh needs a certificate for every pod up to maxReplicas.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 9
  cpuUtilization: 70

# ServiceMonitor for the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
  # The Secret's key with the scrape token. Defaults to the read-only metrics.token, or to admin.token if Helm cannot see
  # metrics.token in a Secret from secrets.sh.
  tokenKey: ""

# Security contexts of the nodes and the configCheck Job. A value that is not empty replaces the whole default.
# Pods need an fsGroup to read their Secrets. For OpenShift, which assigns one, see docs/tasks/platforms.md.
# Default: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, fsGroup: 65532, seccompProfile: {type: RuntimeDefault}},
# and with state.enabled, fsGroupChangePolicy: OnRootMismatch.
podSecurityContext: {}
# For the container. Default: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}.
securityContext: {}

serviceAccount:
  annotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# Pods prefer separate hosts. A podAntiAffinity here replaces that rule.
affinity: {}
priorityClassName: ""
