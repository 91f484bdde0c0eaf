# Sidecars with a certificate from a public CA.
image: {repository: registry.example.com/authmesh}
issuers:
  - url: https://login.example.com
    audience: orders-api
workload: {kind: Sidecar}
redis: {url: "rediss://redis.example.com:6379"}
tls: {existingSecret: authmesh-tls, caSecretKey: "", serverName: authmesh.example.com}
metrics:
  serviceMonitor: {enabled: true}
