# TLS only on the listener that identity providers call. The API of token records stays inside the pod.
image: {repository: registry.example.com/authmesh}
issuers:
  - url: https://login.example.com
    audience: orders-api
    logout: {client_ids: [orders-web]}
redis: {url: "rediss://redis.example.com:6379"}
tls: {existingSecret: authmesh-tls}
logout: {enabled: true}
cacheApi: {enabled: true}
secretFiles:
  - {name: tokens, secretName: authmesh-tokens}
config:
  tls: {listeners: [logout]}
  tokens:
    database: postgres://auth@db.example.com/auth?sslmode=verify-full
    key_ring_file: /run/secrets/tokens/ring
    issuer: https://auth.example.com
    audience: [orders-api]
    listen: localhost:8450
metrics:
  serviceMonitor: {enabled: true}
