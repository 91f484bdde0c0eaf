# Protects a Gateway API route. The gateway calls authmesh over gRPC to verify each request.
# It assumes that the Helm chart is installed as the release `authmesh` in the namespace `auth`.
# The ExternalAuth filter is in the experimental channel, and not every gateway supports it.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: orders
  namespace: auth
spec:
  parentRefs:
    - name: public
  hostnames: [api.example.com]
  rules:
    - filters:
        - type: ExternalAuth
          externalAuth:
            protocol: GRPC
            # Required with this protocol, even if empty.
            grpc: {}
            backendRef:
              name: authmesh
              port: 8400
        # Add URLRewrite and your other filters here, so that authmesh checks the path that the client requested.
      backendRefs:
        - name: orders
          port: 80
