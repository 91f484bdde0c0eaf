# Expected: No request fails. Nodes are blind for less time than the failover takes.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: valkey-primary-killed
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  action: pod-kill
  mode: fixed
  value: "1"
  gracePeriod: 0
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: valkey, statefulset.kubernetes.io/pod-name: authmesh-valkey-0}
---
# Packets are dropped in one direction only: connections stay open, but no responses arrive.
# Expected: The same as for valkey-primary-killed.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: valkey-half-open
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  action: loss
  mode: fixed
  value: "1"
  duration: 6s
  direction: to
  loss: {loss: "100", correlation: "0"}
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: valkey}
---
# Expected: No request fails. Gossip delivers a revocation to every node within 1 s.
apiVersion: chaos-mesh.org/v1alpha1
kind: NetworkChaos
metadata:
  name: valkey-away
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  action: partition
  mode: all
  duration: 60s
  direction: both
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: node}
  target:
    mode: all
    selector:
      namespaces: [auth]
      labelSelectors: {app.kubernetes.io/component: valkey}
