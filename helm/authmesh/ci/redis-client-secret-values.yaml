# Redis Sentinel with mutual TLS, using only existing Secrets.
image: {repository: registry.example.com/authmesh}
issuers:
  - url: https://login.example.com
    audience: orders-api
redis:
  url: [rediss://sentinel-1.example.com:26379, rediss://sentinel-2.example.com:26379]
  username: authmesh
  existingSecret: redis-password
  existingSecretKey: secret
  sentinel: {primary: mymaster, username: authmesh, existingSecret: sentinel-password}
  tls:
    caSecret: redis-tls
    clientSecret: redis-tls
keyRing:
  existingSecret: orders-key-ring
  existingSecretKey: ring.toml
admin:
  existingSecret: orders-admin
  existingSecretKey: credential
cacheApi:
  enabled: true
  existingSecret: orders-cache
  existingSecretKey: credential
test:
  clientCredentials: {tokenUrl: "https://login.example.com/token", existingSecret: test-client, authMethod: client_secret_post}
