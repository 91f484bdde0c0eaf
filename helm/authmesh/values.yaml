# Values of the authmesh chart. VALUES.md is generated from the comments here, and values.schema.json rejects unknown values.

nameOverride: ""
# Base name of all objects, at most 40 characters. Defaults to the names of the release and the chart.
fullnameOverride: ""
# Labels for every object and pod. They replace the chart's own labels, except for those that selectors use.
commonLabels: {}

image:
  # There is no public image. Build one with `cargo xtask dist`, push it, and set its repository here,
  # such as registry.example.com/authmesh.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  # An image digest (sha256:...). It takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
# A list of `{name: ...}` entries. The chart adds those in `global.imagePullSecrets`.
imagePullSecrets: []
# Whether `global.imageRegistry` replaces the registry of every image, including those of Valkey and curl.
useGlobalImageRegistry: false

# The issuers whose tokens are accepted. At least one is required, with either `url` and `audience`, or a preset. Each entry takes
# the keys in docs/reference/configuration.md#issuers.
issuers: []
#  - url: https://login.example.com
#    audience: orders-api

# Services that use a client library. Each gets the Secret FULLNAME-service-NAME, for `envFrom`.
services: []
#  - name: orders
#    audience: orders-api      # One of the issuers' audiences, or a list. Defaults to the name.
#    maySignOut: true          # Defaults to false.
#    namespace: shop           # Defaults to the release's namespace.
#    podLabels: {app: orders}  # For the network policy. Defaults to app.kubernetes.io/name: NAME.
#  - name: users
#    member: true              # A Rust service that runs its own node, and gets a patch instead. It holds the cluster's keys.
#    container: app            # The member's container. Defaults to the name.

# Access rules for paths. The first matching route applies. Each entry takes the keys in docs/reference/configuration.md#routes.
routes: []

# Additional settings, by section, with the keys in docs/reference/configuration.md. Write durations as `500ms`, `1h30m`, `1.5h`
# or `7d`, and sizes as `64MiB`, `1.5GiB` or `500MB`.
config:
  server: {}
  # Needs `tls.existingSecret`.
  tls: {}
  # Set `origins` if you use DPoP.
  possession: {}
  admin: {}
  # `file` must be an absolute path in a writable volume.
  audit: {}
  # If `listen` is an address other than loopback, the chart creates a Service for it.
  tokens: {}
  # Keep the sizes below `resources.limits.memory`.
  cache: {}
  logout: {}
  # The chart sets `existing` when an upgrade changes the Redis address, `redis.prefix` or `cluster.name`.
  cluster: {}
  redis: {}
  gossip: {}
  # In the chart, `format` defaults to `json`.
  log: {}
  # To pass credentials, set `OTEL_EXPORTER_OTLP_HEADERS` from a Secret in `workload.extraEnv`.
  telemetry: {}
  danger: {}

cluster:
  # Name of the authmesh cluster. Defaults to the release's full name. Never change it, because it is part of every Redis key.
  name: ""

workload:
  # StatefulSet, Deployment, or Sidecar. With Sidecar, the chart creates a patch that adds a node to your own pods. To change the
  # kind, see docs/run/procedures.md#settings-that-need-care.
  kind: StatefulSet
  # Ignored if `autoscaling.enabled` is true.
  replicas: 3
  annotations: {}
  podAnnotations: {}
  podLabels: {}
  priorityClassName: ""
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpread:
    enabled: true
    # Policy for spreading across machines: ScheduleAnyway or DoNotSchedule.
    whenUnsatisfiable: ScheduleAnyway
    # Policy for spreading across zones. With DoNotSchedule, pods stay Pending if machines lack the label topology.kubernetes.io/zone.
    zones: ScheduleAnyway
  minReadySeconds: 5
  # How long a terminating pod keeps serving after it is removed from the Services, before it receives SIGTERM.
  preStopSeconds: 5
  # Must be at least `preStopSeconds` + 10. Raise it if you raise `config.server.drain`.
  terminationGracePeriodSeconds: 45
  # `AUTHMESH_...` variables override the configuration file. An entry replaces the chart's own variable of that name.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# On OpenShift, pods take their user and group IDs from the namespace. auto detects the OpenShift API.
# Set true or false if you render the chart without access to a cluster.
openshift: auto

# The chart deliberately sets no CPU limit. See docs/run/sizing.md.
resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    memory: 512Mi

# Address to which all listeners bind. `[::]` accepts IPv6 and IPv4. Use it if the pods' primary addresses are IPv6.
bindAddress: "0.0.0.0"

# The Service that proxies and client libraries call. Do not expose it to end users.
service:
  type: ClusterIP
  port: 8400
  annotations: {}
  # Cluster or Local. With Local, a proxy calls only the node on its own machine.
  internalTrafficPolicy: Cluster

# TLS for all listeners, or for those in config.tls.listeners.
tls:
  # Secret with tls.crt and tls.key, such as cert-manager's. Nodes reload it without a restart.
  # If empty, the listeners use plain HTTP.
  existingSecret: ""
  # Key of the CA's certificate in that Secret, for Prometheus and `helm test`. Set it to "" for a public CA.
  caSecretKey: ca.crt
  # The host name for which clients verify the certificate. Defaults to NAME.NAMESPACE.svc, or to localhost with sidecars. It
  # becomes the host in `AUTHMESH_URL`, so it must resolve to the Service.
  serverName: ""

admin:
  enabled: true
  # If false, the admin API is reachable only from inside the pod (kubectl exec or kubectl port-forward). If true, a Service
  # exposes it to `networkPolicy.operators`. Without TLS, the credential then crosses the network unencrypted.
  expose: false
  port: 8500
  # Secret with the credential: 16 to 4,096 visible ASCII characters. If empty, the chart generates one on the first install.
  existingSecret: ""
  existingSecretKey: token

# The listener that receives back-channel logout tokens from identity providers. Providers need HTTPS, so enable TLS or put a TLS
# proxy in front of it.
logout:
  # Set it if, and only if, an issuer has `logout.client_ids`.
  enabled: false
  port: 8600
  annotations: {}

# The cache API, which lets services in any language cache their own data over HTTP.
cacheApi:
  enabled: false
  port: 8700
  annotations: {}
  # Secret with the credential: 16 to 4,096 visible ASCII characters. If empty, the chart generates one when you enable the API.
  existingSecret: ""
  existingSecretKey: token

keyRing:
  # Secret with the key ring, the secret keys that the nodes share (see `authmesh keyring generate`).
  # If empty, the chart generates a key ring on the first install.
  existingSecret: ""
  existingSecretKey: key-ring

gossip:
  # Enables SWIM gossip. Use the same value for all nodes of a cluster.
  enabled: true
  # Gossip uses this port for both UDP and TCP, although the Service lists its UDP port under another number.
  port: 7946
  # Number of nodes that form the initial cluster. It applies only without Redis: see docs/run/cluster.md#gossip-without-redis.
  # Defaults to `workload.replicas`, or to `autoscaling.minReplicas` with autoscaling. Sidecars and embedded members count as
  # nodes, and with either you must set it.
  expect: null
  # HOST:PORT of additional nodes, such as another release of the same cluster: `authmesh-b-gossip.auth.svc:7946`. The
  # NetworkPolicy admits these nodes, so list each release in the other one. If pod names are unique across all releases, add
  # `AUTHMESH_CLUSTER_UNIQUE_NAMES=true` to `workload.extraEnv`, so that a restarted pod replaces its previous instance. Embedded
  # members also get this variable.
  extraSeeds: []

# An external Redis (7.0 or later) or Valkey (7.2 or later), standalone, with Sentinel or in cluster mode.
redis:
  # `rediss://HOST:PORT`, or a list of URLs for Redis Cluster or Sentinel.
  url: []
  # Name of the ACL user. See docs/run/cluster.md#what-redis-needs.
  username: ""
  # Secret with the password.
  existingSecret: ""
  existingSecretKey: password
  sentinel:
    # The primary's name, as in `sentinel monitor`. If it is set, `redis.url` lists the Sentinels. If Redis does not listen on
    # port 6379, add its port to `networkPolicy.redisPodPorts`.
    primary: ""
    username: ""
    # Secret with the password of the Sentinels.
    existingSecret: ""
    existingSecretKey: password
  tls:
    # Secret with ca.crt, if Redis uses a private CA.
    caSecret: ""
    caSecretKey: ca.crt
    # Secret with tls.crt and tls.key, for mutual TLS.
    clientSecret: ""
    # Uses cert-manager to issue the client certificate, instead of clientSecret.
    certManager:
      enabled: false
      # The `name`, `kind` and `group` of the cert-manager issuer.
      issuerRef: {}
      duration: 2160h
      renewBefore: 720h

# A Valkey Cluster installed with this release, for evaluation only.
valkey:
  enabled: false
  image:
    repository: docker.io/valkey/valkey
    tag: 8.1.4
    digest: ""
    pullPolicy: IfNotPresent
  primaries: 3
  replicasPerPrimary: 1
  # Memory limit of each server. The eviction policy is `volatile-lru`, so revocations are never evicted.
  maxmemory: 128mb
  # Valkey's `cluster-node-timeout`. Replacing a failed primary takes about twice this time.
  nodeTimeoutMilliseconds: 2000
  # preferred or required. With required, two servers never run on the same machine.
  antiAffinity: preferred
  tls:
    # generated, certManager or existingSecret. The servers reload certificates without a restart. Generated certificates are
    # valid for 2 years, and a `helm upgrade` during the second year renews them. To renew them immediately, or with GitOps,
    # delete the Secret FULLNAME-valkey-tls and upgrade or sync.
    mode: generated
    # Secret with tls.crt, tls.key and ca.crt. The certificate must be valid for both server and client authentication, and must
    # cover the DNS names of the Valkey pods.
    existingSecret: ""
    issuerRef: {}
  persistence:
    enabled: false
    size: 1Gi
    storageClassName: ""
  resources:
    requests:
      cpu: 50m
      memory: 192Mi
    limits:
      # Must exceed `maxmemory`, because replication and the append-only file need additional memory.
      memory: 384Mi
  nodeSelector: {}
  tolerations: []

# Each node stores a snapshot of the revocations on disk, so it still has them if it restarts during a Redis outage.
snapshot:
  # If false, a node without Redis or gossip keeps its snapshot in memory, and loses its revocations when the pod is replaced.
  enabled: true
  # emptyDir survives a container restart. persistentVolumeClaim (StatefulSet only) also survives the deletion of the pod.
  # auto selects persistentVolumeClaim for a new StatefulSet, and emptyDir for a Deployment or a sidecar.
  # A running StatefulSet keeps its current volume type.
  volume: auto
  # Size of new volumes. For existing ones, see README.md#changing-the-snapshot-volume.
  size: 1Gi
  # Defaults to the default StorageClass. Without either, pods with a persistent volume stay Pending.
  storageClassName: ""

# Your own Secrets, mounted as files under /run/secrets/NAME/, for settings such as client_secret_file.
secretFiles: []
#  - name: orders-idp
#    secretName: orders-idp-client

# The Jobs that write secrets.
secretJobs:
  # Annotations for their pods, such as the one that stops a service mesh from injecting a sidecar.
  podAnnotations: {}

serviceAccount:
  # Creates a ServiceAccount that has no permissions and no automatically mounted token.
  create: true
  # Defaults to the release's full name.
  name: ""
  annotations: {}

podDisruptionBudget:
  enabled: true
  # A number or a percentage.
  maxUnavailable: 1

autoscaling:
  # Creates a HorizontalPodAutoscaler that scales on CPU usage. It removes at most one node every 2 minutes.
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  # Whether the chart sets spec.replicas where omitting it would remove pods. With GitOps, set this to false from the first sync
  # on. Otherwise every sync resets the count to minReplicas. A running release needs the handover in README.md#autoscaling first,
  # or it shrinks to one pod.
  setReplicas: true
  targetCPUUtilizationPercentage: 70

networkPolicy:
  enabled: true
  # If false, the policies restrict only ingress, and the pods may connect to any destination.
  restrictEgress: true
  # Peers (NetworkPolicyPeer entries) that may call /verify and read /metrics, besides the pods of `services`. List your proxies
  # here. An empty list allows all peers. Otherwise a service's pods need the labels in its `podLabels`.
  askers: []
  # Additional peers that may read /metrics. Needed only if askers is set.
  scrapers: []
  # Peers that may send logout tokens. An empty list allows all peers.
  logoutSenders: []
  # Peers that may call the cache API. An empty list allows all peers.
  cacheClients: []
  # Peers that may call the token records API. An empty list allows all peers.
  tokenClients: []
  # Peers that may call the admin API if admin.expose is true. An empty list allows no peer.
  operators: []
  # Allowed destinations for traffic to providers and to the OpenTelemetry collector. An empty list allows any destination, on the
  # ports in their URLs.
  issuerPeers: []
  # Allowed destinations for traffic to Redis. An empty list allows any destination, on the ports in `redis.url`.
  redisPeers: []
  # If a URL names a Service whose pods listen on a different port, list the pods' ports here, such as `[8443]`. Also list the
  # collector's port if it comes from a Secret, a ConfigMap or an admission webhook.
  issuerPodPorts: []
  # Additional ports for Redis: those of the pods behind a Service, or of the other servers of a Redis Cluster.
  redisPodPorts: []
  # Peers that may gossip with the nodes, in addition to this release and gossip.extraSeeds.
  members: []
  extraIngress: []
  # Additional egress rules. They apply only to the nodes.
  extraEgress: []

metrics:
  serviceMonitor:
    # Creates a ServiceMonitor for the Prometheus Operator, or a PodMonitor with sidecars.
    enabled: false
    # Labels by which your Prometheus selects the monitor.
    labels: {}
    interval: 15s
    scrapeTimeout: 10s
  prometheusRule:
    # Creates a PrometheusRule with the alerts.
    enabled: false
    labels: {}
    # URL of your copy of docs/run/monitoring.md, to which the alerts link. If empty, each alert names the file and section.
    runbookUrl: ""
    # Names of alerts to omit.
    disabled: []
    thresholds:
      # Cache miss ratio above which AuthmeshMissRateHigh and AuthmeshMemoryFull fire.
      missRatio: 0.4
      # Ratio of 503 responses above which AuthmeshCouldNotAsk fires.
      couldNotAskRatio: 0.01
      # How long a node may be blind. AuthmeshNodeBlind fires 30 s after that.
      blindSeconds: 15
      # Number of gaps in pub/sub messages within 10 minutes above which AuthmeshChannelSuspect fires.
      suspectsPer10m: 30
      # Number of revocations above which AuthmeshMarksNearCap fires.
      marks: 900000
  dashboard:
    # Creates a ConfigMap with the dashboard, for Grafana's sidecar to load.
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}

# `helm test` sends tokens to the nodes and checks the responses. Without `tokenSecret` or `clientCredentials`, it checks only
# rejections.
test:
  enabled: true
  # An image with curl and a shell. The Jobs that write secrets also use it.
  image:
    repository: docker.io/curlimages/curl
    tag: 8.17.0
    digest: ""
    pullPolicy: IfNotPresent
  # The request path that the test uses. It must be a path that requires a token.
  path: /
  # Secret with a valid token under the key `token`.
  tokenSecret: ""
  # Alternatively, the test gets a token with the client credentials grant.
  clientCredentials:
    tokenUrl: ""
    # Secret with the keys client-id and client-secret.
    existingSecret: ""
    # client_secret_basic or client_secret_post.
    authMethod: client_secret_basic
    scope: ""
    # The `audience` parameter of the token request (for Auth0 and others).
    audience: ""
    # The `resource` parameter of the token request (RFC 8707).
    resource: ""
