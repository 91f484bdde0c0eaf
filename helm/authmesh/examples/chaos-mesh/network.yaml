# Expected: The node reports within 4 s that it is blind. The other nodes keep serving.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: node-cut-off
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  action: partition
  mode: one
  duration: 30s
  direction: both
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: node}
  target:
    mode: all
    selector:
      namespaces: [auth]
      labelSelectors: {app.kubernetes.io/name: authmesh}
---
# Expected: No running node is declared dead. A revocation reaches every node within 5 s.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: gossip-loss
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  action: loss
  mode: all
  duration: 60s
  direction: to
  loss: {loss: "30", correlation: "0"}
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: node}
  target:
    mode: all
    selector:
      namespaces: [auth]
      labelSelectors: {app.kubernetes.io/component: node}
---
# Put your identity provider's host name here.
# Expected: Nodes keep verifying tokens with the cached signing keys.
apiVersion: chaos-mesh.org/v1alpha1
kind: DNSChaos
metadata:
  name: issuer-away
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  action: error
  mode: all
  duration: 120s
  patterns: [login.example.com]
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: node}
