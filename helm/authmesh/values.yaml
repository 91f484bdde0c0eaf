# Values of the authmesh chart. VALUES.md describes each value, and values.schema.json rejects unknown values.

nameOverride: ""
fullnameOverride: ""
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
# The chart adds those in global.imagePullSecrets.
imagePullSecrets: []
# Whether global.imageRegistry replaces the registry of every image.
useGlobalImageRegistry: false

# The issuers whose tokens are accepted. Each entry takes the keys of [[issuers]] in authmesh.toml (see `authmesh config default`).
issuers: []
#  - url: https://login.example.com
#    audience: orders-api

# Services that use the package for Python, Node.js or Go. Each gets the Secret FULLNAME-service-NAME, for `envFrom`.
services: []
#  - name: orders
#    audience: orders-api      # One of the issuers' audiences, or a list. Defaults to the name.
#    maySignOut: true          # Defaults to false.
#    namespace: shop           # Defaults to the release's namespace.
#    podLabels: {app: orders}  # For the network policy. Defaults to app.kubernetes.io/name: NAME.
#  - name: users
#    member: true              # A Rust service that runs its own node, and gets a patch instead. It holds the cluster's keys.
#    container: app            # The member's container. Defaults to the name.

# Access rules for paths. Each entry takes the keys of [[routes]] in authmesh.toml.
routes: []

# Additional authmesh.toml settings, by section. The keys are the same as in that file.
config:
  server: {}
  tls: {}
  possession: {}
  admin: {}
  audit: {}
  tokens: {}
  cache: {}
  logout: {}
  cluster: {}
  redis: {}
  gossip: {}
  log: {}
  telemetry: {}
  danger: {}

cluster:
  # Name of the authmesh cluster. Defaults to the release's full name. Never change it, because it is part of every Redis key.
  name: ""

workload:
  # StatefulSet, Deployment, or Sidecar. With Sidecar, the chart creates a patch that adds a node to your own pods.
  kind: StatefulSet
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
  terminationGracePeriodSeconds: 45
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# On OpenShift, pods take their user and group IDs from the namespace. auto detects the OpenShift API.
# Set true or false if you render the chart without access to a cluster.
openshift: auto

resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    memory: 512Mi

# Address to which all listeners bind: 0.0.0.0, or [::] for IPv6 and IPv4.
bindAddress: "0.0.0.0"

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
  # The host name for which they verify the certificate. Defaults to NAME.NAMESPACE.svc, or to localhost with sidecars.
  serverName: ""

admin:
  enabled: true
  # If false, the admin API is reachable only from inside the pod (kubectl exec or kubectl port-forward).
  # If true, a Service exposes it. Without TLS, the credential then crosses the network unencrypted.
  expose: false
  port: 8500
  # Secret with the credential. If empty, the chart generates a credential on the first install.
  existingSecret: ""
  existingSecretKey: token

# The listener that receives back-channel logout tokens from identity providers.
logout:
  enabled: false
  port: 8600
  annotations: {}

# The cache API, which lets services in any language cache their own data over HTTP.
cacheApi:
  enabled: false
  port: 8700
  annotations: {}
  # Secret with the credential. If empty, the chart generates a credential on the first install.
  existingSecret: ""
  existingSecretKey: token

keyRing:
  # Secret with the key ring, the secret keys that the nodes share (see `authmesh keyring generate`).
  # If empty, the chart generates a key ring on the first install.
  existingSecret: ""
  existingSecretKey: key-ring

gossip:
  enabled: true
  port: 7946
  # Number of nodes that form the initial cluster. It applies only without Redis.
  # Defaults to workload.replicas, or to autoscaling.minReplicas with autoscaling.
  expect: null
  # HOST:PORT of additional nodes, such as another release of the same cluster.
  extraSeeds: []

# An external Redis (7.0 or later) or Valkey (7.2 or later), standalone, with Sentinel or in cluster mode.
redis:
  # rediss://HOST:PORT, or a list of URLs.
  url: []
  username: ""
  # Secret with the password.
  existingSecret: ""
  existingSecretKey: password
  sentinel:
    # The primary's name, as in `sentinel monitor`. If it is set, url lists the Sentinels.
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
  maxmemory: 128mb
  nodeTimeoutMilliseconds: 2000
  # preferred or required. With required, two servers never run on the same machine.
  antiAffinity: preferred
  tls:
    # generated, certManager or existingSecret (tls.crt, tls.key, ca.crt). The servers reload certificates without a restart.
    mode: generated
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
      memory: 384Mi
  nodeSelector: {}
  tolerations: []

# Each node stores a snapshot of the revocations on disk, so it still has them if it restarts during a Redis outage.
snapshot:
  enabled: true
  # emptyDir survives a container restart. persistentVolumeClaim (StatefulSet only) also survives the deletion of the pod.
  # auto selects persistentVolumeClaim for a new StatefulSet, and emptyDir for a Deployment or a sidecar.
  # A running StatefulSet keeps its current volume type.
  volume: auto
  size: 1Gi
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
  create: true
  name: ""
  annotations: {}

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  # Whether the chart sets spec.replicas where omitting it would remove pods. With GitOps, set this to false
  # from the first sync on. Otherwise every sync resets the count to minReplicas.
  # A running release needs the handover in README.md first, or it shrinks to one pod.
  setReplicas: true
  targetCPUUtilizationPercentage: 70

networkPolicy:
  enabled: true
  # If false, the policies restrict only ingress, and the pods may connect to any destination.
  restrictEgress: true
  # Peers (NetworkPolicyPeer entries) that may call /verify and read /metrics, besides the pods of `services`. An empty list allows all peers.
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
  # Allowed destinations for traffic to providers and to Redis. An empty list allows any destination, on the ports in their URLs.
  issuerPeers: []
  redisPeers: []
  # If a URL names a Service whose pods listen on a different port, list the pods' ports here, such as [8443].
  issuerPodPorts: []
  redisPodPorts: []
  # Peers that may gossip with the nodes, in addition to this release and gossip.extraSeeds.
  members: []
  extraIngress: []
  extraEgress: []

metrics:
  serviceMonitor:
    enabled: false
    labels: {}
    interval: 15s
    scrapeTimeout: 10s
  prometheusRule:
    enabled: false
    labels: {}
    # URL of your copy of docs/reference/alerts.md, to which the alerts link. If empty, each alert names the file and section.
    runbookUrl: ""
    # Names of alerts to omit.
    disabled: []
    thresholds:
      missRatio: 0.4
      couldNotAskRatio: 0.01
      blindSeconds: 15
      suspectsPer10m: 30
      marks: 900000
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}

# `helm test` sends tokens to the nodes and checks the responses.
test:
  enabled: true
  # The Jobs that write secrets also use this image.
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
    audience: ""
    resource: ""
