# Rust services as embedded members, beside a service that uses a package.
image: {repository: registry.example.com/authmesh}
issuers:
  - { url: https://login.example.com, audience: orders-api }
services:
  - { name: users, member: true }
  - { name: search, member: true, container: app }
  - { name: orders-api }
redis:
  url: ["rediss://a.example.com:26379", "rediss://b.example.com:26379"]
  existingSecret: redis
  tls: {caSecret: redis-ca}
  sentinel: {primary: mymaster, existingSecret: sentinel}
config:
  redis: {log_entries: 1000000}
