# A namespace with Istio's sidecars.
image: {repository: registry.example.com/authmesh}
issuers:
  - url: https://login.example.com
    audience: orders-api
redis: {url: "rediss://redis.example.com:6379"}
networkPolicy:
  extraEgress:
    - to: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: istio-system}}}]
      ports: [{port: 15012}]
secretJobs:
  podAnnotations: {sidecar.istio.io/inject: "false"}
