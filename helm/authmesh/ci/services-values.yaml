# Services that use a package, beside a follower without a Secret. The network policy admits only listed peers.
image: {repository: registry.example.com/authmesh}
issuers:
  - { url: https://login.example.com, audience: [orders-api, billing-api] }
services:
  - { name: orders, audience: orders-api, maySignOut: true }
  - { name: billing, audience: billing-api, namespace: finance }
  - { name: reports, audience: [orders-api, billing-api], podLabels: { team: data } }
  - { name: orders-api }
config:
  server: {followers: legacy=orders-api, followers_may_sign_out: legacy}
networkPolicy:
  askers:
    - podSelector: {matchLabels: {app: proxy}}
