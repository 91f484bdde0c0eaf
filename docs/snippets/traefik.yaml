# Protects a service behind the Traefik 3 ingress controller. Traefik calls authmesh to verify each request.
# It assumes that the Helm chart is installed as the release `authmesh` in the namespace `auth`.
# Add both middlewares, first and in this order, to every route of a service that trusts the X-Auth-* headers.
# While authmesh is unreachable, clients get 500.
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata:
  name: drop-descriptions
  namespace: auth
spec:
  headers:
    # Remove headers that could describe a different request to authmesh or to the service. An empty value removes a header.
    customRequestHeaders:
      X-Original-Method: ""
      X-Original-URI: ""
      X-Original-URL: ""
      X-Rewrite-URL: ""
      Forwarded: ""
    # Optional: CORS for a web page at another origin.
    #cors accessControlAllowOriginList: ["https://app.example.com"]
    #cors accessControlAllowCredentials: true
    #cors accessControlAllowMethods: [GET, POST, PUT, PATCH, DELETE]
    #cors accessControlAllowHeaders: [Authorization, Content-Type, DPoP]
    #cors accessControlExposeHeaders: [WWW-Authenticate, Retry-After, DPoP-Nonce]
    #cors accessControlMaxAge: 600
    #cors addVaryHeader: true
    #cors customResponseHeaders: { Access-Control-Allow-Origin: "" }
---
apiVersion: traefik.io/v1alpha1
kind: Middleware
metadata:
  name: authmesh
  namespace: auth
spec:
  forwardAuth:
    address: http://authmesh.auth.svc:8400/verify
    # Traefik describes the request in X-Forwarded-*, and must ignore the client's values. Do not set authRequestHeaders, because
    # authmesh also needs the method override headers.
    trustForwardHeader: false
    # In bytes. Remove this line if your Traefik is older than 3.6.9.
    maxResponseBodySize: 65536
    # Traefik removes the client's headers that match this pattern, and copies the matching headers from authmesh's response.
    # Names with `_`, `.` or similar characters also match, because many frameworks treat X-Auth_Subject as X-Auth-Subject. For
    # custom identity headers that do not start with X-Auth-, add authResponseHeaders: [X-Tenant].
    authResponseHeadersRegex: (?i)^x-auth-|[^a-z0-9-]
---
apiVersion: traefik.io/v1alpha1
kind: IngressRoute
metadata:
  name: orders
  namespace: auth
spec:
  entryPoints: [websecure]
  routes:
    - kind: Rule
      match: Host(`api.example.com`)
      middlewares:
        - name: drop-descriptions
        - name: authmesh
        # Add your own middlewares here. After stripPrefix or replacePath, authmesh would check another path than the client's.
      services:
        - name: orders
          port: 80
