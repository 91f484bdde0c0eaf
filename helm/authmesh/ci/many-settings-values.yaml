# Several issuers, routes and nearly every section of authmesh.toml, numbers and quotes included.
image: {repository: registry.example.com/authmesh}
issuers:
  - url: https://login.example.com
    audience: [orders-api, billing-api]
    typ: [at+jwt]
    leeway: 10s
    required_claims: [tenant]
    claims: [tenant=/org_id, roles=/groups]
    keys: {max_trust_age: 12h, unknown_kid_burst: 20, refuse_changed_keys: true}
    http: {total_timeout: 4s, ca_file: /run/secrets/login-ca/ca.crt}
    logout: {client_ids: [orders-web], require_typ: true}
  - url: "https://partners.example.com:8443/realms/a"
    audience: orders-api
    validate: introspection
    upstream:
      client_id: "orders \"api\""
      client_secret_file: /run/secrets/partners/secret
      lifetime: 1m
      calls: 4096
      opaque: true
  - preset: {name: auth0, tenant: acme.eu.auth0.com}
    audience: orders-api
  - url: "https://app.example.com|login"
    audience: orders-api
    claim_rules: [/token_type=access]
    own: {secret_files: [/run/secrets/partners/secret, /run/secrets/partners/next], omits: [aud]}
routes:
  - {path: /health, access: public}
  - {path: /admin, scopes: [admin], sensitive: true, methods: [POST, DELETE]}
  - {host: api.example.com, path: /orders, any_scope: ["orders:read", "orders:write"], max_age: 30s, when_blind: serve 1m}
secretFiles:
  - {name: partners, secretName: partners-client}
  - {name: login-ca, secretName: login-ca}
redis: {url: "rediss://redis.example.com:6379"}
logout: {enabled: true, port: 8700, annotations: {example.com/public: "true"}}
cacheApi: {enabled: true, port: 8900, annotations: {example.com/team: orders}}
admin: {expose: true}
networkPolicy:
  operators: [{podSelector: {matchLabels: {app: console}}}]
  logoutSenders: [{ipBlock: {cidr: 203.0.113.0/24}}]
  cacheClients: [{podSelector: {matchLabels: {app: orders}}}]
config:
  server:
    explain: true
    drain: 10s
    max_connections: 1000000
    cookie: auth_token
    headers: {email: ""}
    followers: [orders-api, billing=billing-api]
    followers_may_sign_out: [billing]
  possession: {origins: ["https://api.example.com"], require_nonce: true}
  cache: {verdict_bytes: 256MiB, max_verdict_age: 1m}
  logout: {per_second: 50}
  log: {level: debug, format: text}
  telemetry: {endpoint: "http://otel-collector.monitoring.svc:4318", sample: "0.1", attributes: [deployment.environment.name=prod]}
