# Protects a service behind ingress-nginx. The ingress-nginx project is retired, so consider another controller.
# It assumes that the Helm chart is installed as the release `authmesh` in the namespace `auth`.
# The controller describes each request to authmesh in X-Original-URL and X-Original-Method.
#
# The controller understands only 2xx, 401 and 403. Clients get 500 if authmesh is unreachable, or responds with 400 or 503. If
# that matters, use plain nginx with nginx.conf.
apiVersion: v1
kind: ConfigMap
metadata:
  name: authmesh-request
  namespace: auth
data:
  # Overwrite these headers. Otherwise, ingress-nginx forwards the client's values to authmesh.
  X-Forwarded-Method: $request_method
  X-Forwarded-Uri: $request_uri
  X-Forwarded-Host: $host
---
# With `backend-protocol: FCGI`, only these parameters overwrite the client's headers. Add your own, such as SCRIPT_FILENAME.
# Each number is a position in auth-response-headers, so change both lists together. nginx rejects a number that does not exist.
apiVersion: v1
kind: ConfigMap
metadata:
  name: authmesh-fastcgi
  namespace: auth
data:
  HTTP_X_AUTH_SUBJECT: $authHeader0
  HTTP_X_AUTH_ISSUER: $authHeader1
  HTTP_X_AUTH_CLIENT: $authHeader2
  HTTP_X_AUTH_SCOPES: $authHeader3
  HTTP_X_AUTH_SESSION: $authHeader4
  HTTP_X_AUTH_EMAIL: $authHeader5
  HTTP_X_AUTH_EXPIRES: $authHeader6
  HTTP_X_AUTH_ROLES: $authHeader7
  HTTP_X_AUTH_TENANT: $authHeader8
  HTTP_X_ORIGINAL_URL: $authHeader9
  HTTP_X_REWRITE_URL: $authHeader10
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: orders
  namespace: auth
  annotations:
    nginx.ingress.kubernetes.io/auth-url: http://authmesh.auth.svc.cluster.local:8400/verify
    # Required. Without it, the client's own X-Original-URI is forwarded to authmesh.
    nginx.ingress.kubernetes.io/auth-method: GET
    nginx.ingress.kubernetes.io/auth-proxy-set-headers: auth/authmesh-request
    # List every identity header, including those from server.claim_headers, to overwrite any that the client sent. Keep the
    # controller's enable-underscores-in-headers=false and ignore-invalid-headers=true, because many frameworks treat
    # X-Auth_Subject as X-Auth-Subject. Some frameworks read the path from the last two headers. authmesh never sends them, so
    # the controller removes them.
    nginx.ingress.kubernetes.io/auth-response-headers: X-Auth-Subject,X-Auth-Issuer,X-Auth-Client,X-Auth-Scopes,X-Auth-Session,X-Auth-Email,X-Auth-Expires,X-Auth-Roles,X-Auth-Tenant,X-Original-URL,X-Rewrite-URL
    nginx.ingress.kubernetes.io/fastcgi-params-configmap: authmesh-fastcgi
    # Do not set auth-cache-*. A cached response would ignore revocations.
spec:
  ingressClassName: nginx
  rules:
    - host: api.example.com
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: orders
                port:
                  number: 80
