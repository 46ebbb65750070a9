# Each replica is an independent node with a volume of its own. See docs/operate/several-nodes.md.
replicaCount: 1
# The pods deliver the hooks of a pod that is lost or removed. Needs config.wal.type dual, and signed backups in a bucket. Sets
# config.intake.peers, prefers one pod per host unless affinity has a podAntiAffinity, and turns on the retries of `ingress`.
peers: false

# A release's image, or one that you built from the Dockerfile. See docs/start/install.md.
image:
  repository: ankusa
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The node's configuration; see config/reference.yml. The chart sets node.data_dir, the listeners' addresses and ports,
# and the tokens `admin` and `metrics`. Unless you set them, each pod uses its name as intake.node_id and, if there is a
# `storage` section or several pods back up to one store, as storage.key_prefix. Pods reload a change of `sources`.
# docs/operate/kubernetes.md lists the optional ports and the changes that restart the pods.
config:
  log: {format: json}
  # Keeps accepting hooks until the pod has left the Service's endpoints.
  shutdown: {lame_duck_ms: 5000}
  # Records each hook and its delivery attempts, for `ankusa ctl search` and the console. `history: null` turns it off.
  history: {max_bytes: 1GiB}
  sources: {}

# Variables for ${NAME} in the configuration. The chart stores them in a Secret, together with ANKUSA_ADMIN_TOKEN and
# ANKUSA_METRICS_TOKEN, which it generates once unless they are set here. Each is also a file: a secret that a source reads
# as ${file:/etc/ankusa/NAME} can be added or changed without a restart.
secrets: {}
# The name of your own Secret with these variables, instead. It must contain both tokens. Use it with tools that render
# the chart without access to the cluster, because they would generate new tokens each time.
existingSecret: ""
# More entries for the container's `env`.
env: []

persistence:
  # To raise it in an installed release, see docs/reference/process.md#grow-the-volumes.
  size: 10Gi
  # Default: the cluster's default class. It must honour fsync.
  storageClass: ""
  # Use an emptyDir instead of a persistent volume. It needs the intake log, with config.intake.when_down reject. Every new pod
  # then restores the latest backup, and repeats the deliveries since that backup unless its predecessor stopped cleanly.
  ephemeral: false

service:
  type: ClusterIP
  port: 4000
  annotations: {}

# Publishes the path of the hooks on the ingest port, and nothing else.
ingress:
  enabled: false
  host: ""
  # Default: the cluster's default class.
  className: ""
  # The name of the Secret with the host's certificate.
  tlsSecret: ""
  # Providers do not retry a 413, and ingress-nginx allows only 1 MiB by default. So the chart adds
  # nginx.ingress.kubernetes.io/proxy-body-size: 60m unless it is set here. Raise another controller's limit too.
  # With `peers`, the chart likewise makes ingress-nginx retry a POST on another pod: see docs/reference/process.md#the-helm-chart.
  annotations: {}

serviceAccount:
  # For example, the workload identity that grants access to the bucket.
  annotations: {}

# The longest time from a pod's start to its first response to /health, in seconds. It does not limit a restore or a recovery.
startupSeconds: 3600
# Default: the sum of the configuration's shutdown periods, including the final backup, plus 30 seconds.
# Deliveries count as 10 minutes, unless config.dispatch.attempt_timeout_ms is set. An idle pod stops within seconds.
terminationGracePeriodSeconds: null

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # Set it if config.admin.tls is set.
  tlsConfig: {}
  labels: {}

# Installs the alert rules. Needs the Prometheus Operator, and the job name `ankusa`, which serviceMonitor sets. The rules cover
# every node of that job, so enable them in one release per Prometheus.
prometheusRule:
  enabled: false
  # For the ruleSelector of your Prometheus.
  labels: {}

resources:
  requests: {cpu: 500m, memory: 1Gi}

# Merged over the defaults: runAsNonRoot, the seccomp profile RuntimeDefault, and 10001 as runAsUser, runAsGroup and fsGroup.
podSecurityContext: {}
# Omits those three ids. Set it on OpenShift, which assigns its own. The pod needs an fsGroup to read its configuration.
platformAssignsUser: false
# Merged over the container's defaults: no privilege escalation, no capabilities and a read-only root file system.
securityContext: {}

# They cannot replace the chart's own labels.
podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# An entry without a labelSelector selects the pods of this release. For example:
#   - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway}
topologySpreadConstraints: []
# For example, for TLS certificates.
extraVolumes: []
extraVolumeMounts: []
