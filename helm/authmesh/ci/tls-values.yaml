# TLS on every listener, with a Secret such as cert-manager's.
image: {repository: registry.example.com/authmesh}
issuers:
  - url: https://login.example.com
    audience: orders-api
    logout: {client_ids: [orders-web]}
redis: {url: "rediss://redis.example.com:6379"}
tls: {existingSecret: authmesh-tls}
gossip: {enabled: false}
admin: {expose: true}
logout: {enabled: true}
cacheApi: {enabled: true}
networkPolicy:
  operators: [{podSelector: {matchLabels: {app: console}}}]
secretFiles:
  - {name: tokens, secretName: authmesh-tokens}
config:
  tls: {expiry_warning: 7d}
  tokens:
    database: postgres://auth@db.example.com/auth?sslmode=verify-full
    key_ring_file: /run/secrets/tokens/ring
    issuer: https://auth.example.com
    audience: [orders-api]
    listen: ":8450"
metrics:
  serviceMonitor: {enabled: true}
