# Protects a Contour virtual host. Contour calls authmesh over gRPC to verify each request.
# It assumes that the Helm chart is installed as the release `authmesh` in the namespace `auth`.
# authmesh sets the identity headers, and removes any that the client sent.
#
# Contour authorizes only virtual hosts with TLS, unless its configuration sets `globalExtAuth`.
# While authmesh is unreachable, clients get 403.
apiVersion: projectcontour.io/v1alpha1
kind: ExtensionService
metadata:
  name: authmesh
  namespace: auth
spec:
  protocol: h2c
  services:
    - name: authmesh
      port: 8400
---
apiVersion: projectcontour.io/v1
kind: HTTPProxy
metadata:
  name: shop
  namespace: shop
spec:
  virtualhost:
    fqdn: shop.example.com
    tls:
      secretName: shop-tls
    authorization:
      extensionRef:
        apiVersion: projectcontour.io/v1alpha1
        name: authmesh
        namespace: auth
      responseTimeout: 10s
      failOpen: false
  routes:
    - enableWebsockets: true
      services:
        - name: shop
          port: 80
