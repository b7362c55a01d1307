image:
  repository: ghcr.io/noriahq/noria
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []
replicas: 3
label: ""
secretName: noria
insecure: false
apiTLS: false
adminTLS: false
config: ""
gateway:
  enabled: false
  serviceType: ClusterIP
  annotations: {}
service:
  type: ClusterIP
  annotations: {}
drain:
  timeoutSeconds: 30
  delaySeconds: 3
state:
  enabled: false
  size: 1Gi
  storageClassName: ""
logLevel: info
extraArgs: []
extraEnv: []
resources:
  requests: {cpu: 500m, memory: 256Mi}
  limits: {memory: 1Gi}
goMemLimit: 900MiB
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1
networkPolicy:
  enabled: true
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 9
  cpuUtilization: 70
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
