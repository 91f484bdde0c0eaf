# Expected: No request fails, as long as Redis is available.
apiVersion: chaos-mesh.org/v1alpha1
kind: PodChaos
metadata:
  name: node-killed
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  action: container-kill
  mode: one
  containerNames: [authmesh]
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: node}
---
# Expected: The starved node does not remove healthy nodes from the cluster.
apiVersion: chaos-mesh.org/v1alpha1
kind: StressChaos
metadata:
  name: node-starved
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  mode: one
  duration: 20s
  stressors:
    cpu: {workers: 16, load: 100}
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: node}
---
# Expected: That node treats tokens as expired up to 5 min early. No node accepts an expired token.
apiVersion: chaos-mesh.org/v1alpha1
kind: TimeChaos
metadata:
  name: clock-ahead
  namespace: auth
  labels: {app.kubernetes.io/part-of: authmesh-chaos}
spec:
  mode: one
  duration: 60s
  timeOffset: 5m
  clockIds: [CLOCK_REALTIME]
  containerNames: [authmesh]
  selector:
    namespaces: [auth]
    labelSelectors: {app.kubernetes.io/component: node}
