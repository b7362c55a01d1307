# Values of the chart. Each is checked by values.schema.json.

# The image that docker/Dockerfile makes. An empty tag is the chart's appVersion. A tag may end with a digest: 0.1.0@sha256:...
image:
  repository: ghcr.io/noriahq/noria
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# How many nodes hold keys. With three or more, a fleet that loses one goes on in full.
replicas: 3

# Names the fleet; fleets with other labels never meet. Empty means NAMESPACE.RELEASE, and for a release that runs the label that it has.
# Helm finds that out from the cluster. What renders the chart without one ("helm template", Argo CD) cannot: there, set the
# label that a running fleet has, "noria" if nobody chose one and its --label says so, or the upgrade makes two fleets of it.
# With a label that is set here, nodes accept certificates with this label alone (secrets.sh -l).
label: ""

# The secret with what nodes and callers prove who they are with, as secrets.sh makes it:
#   secrets.sh secrets noria-0 noria-1 noria-2
#   kubectl create secret generic noria --from-file=secrets
# A pod takes the certificate that has its name. The secret is read again when it changes: for more replicas run secrets.sh
# again with more names.
secretName: noria

# true starts nodes without any of that: whoever reaches the pods can then join, listen, and ask. For a try in a cluster of
# your own.
insecure: false

# TLS of the API to its callers, and of the admin port, with the node's certificate. Without it tokens cross the pod
# network in the clear.
apiTLS: false
adminTLS: false

# What noria serve --config reads: a policy with routes, upstreams and limits, and settings. "noria config sample" prints one.
# The policy is read again when it changes.
config: ""

# The reverse proxy's port and Service; it needs routes in config, or extraArgs with --upstream.
gateway:
  enabled: false
  serviceType: ClusterIP
  annotations: {}

# The Service of the check API, Envoy's rate limit service and the HTTP API.
service:
  type: ClusterIP
  annotations: {}

# How a node stops: most seconds that it takes to hand over what it holds, to which Kubernetes is told to add 15, and how many
# of them it answers as before, until load balancers have noticed.
drain:
  timeoutSeconds: 30
  delaySeconds: 3

# A volume for each node, in which it saves its buckets, so that a stop of the whole fleet does not reset a month's quota.
# A stop of some nodes needs none: they hand over what they hold. Volumes are retained on scale-down and uninstall.
state:
  enabled: false
  size: 1Gi
  storageClassName: ""

logLevel: info
extraArgs: []
extraEnv: []

# docs/background/costs.md has the memory for a number of keys. goMemLimit is some 90 % of the memory limit.
resources:
  requests: {cpu: 500m, memory: 256Mi}
  limits: {memory: 1Gi}
goMemLimit: 900MiB

# At most so many nodes are stopped at once on purpose, by the drain of a machine for one.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Lets no pod but this fleet's reach the ports of nodes and of gossip.
networkPolicy:
  enabled: true

# Follows the load. Each step moves partitions, so it goes up quickly and down one node at a time. Secrets need a
# certificate for each of maxReplicas.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 9
  cpuUtilization: 70

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

serviceAccount:
  annotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
