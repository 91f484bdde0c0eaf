# Protects a service behind Envoy 1.36 or newer. Envoy calls authmesh to verify each request (ext_authz over HTTP).
#
# Replace these placeholders:
#
#   ${LISTEN_HOST} ${LISTEN_PORT}        where clients connect             for example 0.0.0.0 and 8080
#   ${AUTHMESH_HOST} ${AUTHMESH_PORT}    authmesh's forward-auth listener  for example 127.0.0.1 and 8400
#   ${UPSTREAM_HOST} ${UPSTREAM_PORT}    your service                      for example 127.0.0.1 and 8081
#
# Your service trusts the X-Auth-* headers, so it must be reachable only through Envoy.
# The authmesh test suite runs this file.
static_resources:
  listeners:
    - name: clients
      address:
        socket_address: { address: "${LISTEN_HOST}", port_value: ${LISTEN_PORT} }
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: clients
                # Envoy sets X-Forwarded-Proto from the connection, and ignores the client's value.
                use_remote_address: true
                # Make Envoy, authmesh and the service see the same path. Encoded slashes are kept: authmesh rejects a path in
                # which they could bypass a route.
                normalize_path: true
                merge_slashes: true
                path_with_escaped_slashes_action: KEEP_UNCHANGED
                # Allow upgrades to WebSocket only: another protocol could tunnel requests past authmesh.
                upgrade_configs: [{ upgrade_type: websocket }]
                route_config:
                  name: service
                  virtual_hosts:
                    - name: service
                      domains: ["*"]
                      routes:
                        - match: { prefix: "/" }
                          route: { cluster: service }
                      # Optional: CORS for a web page at another origin. It also needs the first filter below.
                      #cors typed_per_filter_config:
                      #cors   envoy.filters.http.cors:
                      #cors     "@type": type.googleapis.com/envoy.extensions.filters.http.cors.v3.CorsPolicy
                      #cors     allow_origin_string_match: [{ exact: "https://app.example.com" }]
                      #cors     allow_credentials: true
                      #cors     allow_methods: GET, POST, PUT, PATCH, DELETE
                      #cors     allow_headers: Authorization, Content-Type, DPoP
                      #cors     expose_headers: WWW-Authenticate, Retry-After, DPoP-Nonce
                      #cors     max_age: "600"
                      #cors response_headers_to_remove: [access-control-allow-origin]
                      #cors response_headers_to_add: [{ header: { key: vary, value: Origin } }]
                http_filters:
                  #cors - name: envoy.filters.http.cors
                  #cors   typed_config:
                  #cors     "@type": type.googleapis.com/envoy.extensions.filters.http.cors.v3.Cors
                  # This filter must precede ext_authz. It removes identity headers that the client sent, and sets the
                  # X-Forwarded-* headers that describe the request to authmesh.
                  - name: envoy.filters.http.header_mutation
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
                      mutations:
                        request_mutations:
                          # Add your custom identity headers here and below if they do not start with x-auth-.
                          - remove_on_match: { key_matcher: { prefix: x-auth- } }
                          # Remove headers with `_`, `.` or similar characters in their names, because many frameworks treat
                          # X-Auth_Subject as X-Auth-Subject.
                          - remove_on_match: { key_matcher: { safe_regex: { regex: ".*[^:a-z0-9-].*" } } }
                          # The service must see the same request that authmesh checked.
                          - remove_on_match: { key_matcher: { prefix: x-original- } }
                          - remove: x-rewrite-url
                          - remove: forwarded
                          - append: { header: { key: x-forwarded-method, value: "%REQ(:METHOD)%" }, append_action: OVERWRITE_IF_EXISTS_OR_ADD }
                          - append: { header: { key: x-forwarded-uri, value: "%REQ(:PATH)%" }, append_action: OVERWRITE_IF_EXISTS_OR_ADD }
                          - append: { header: { key: x-forwarded-host, value: "%REQ(:AUTHORITY)%" }, append_action: OVERWRITE_IF_EXISTS_OR_ADD }
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      # If authmesh is unreachable, reject the request with 503.
                      failure_mode_allow: false
                      status_on_error: { code: ServiceUnavailable }
                      allowed_headers:
                        patterns:
                          # If you set `server.token_header`, add that header here.
                          - exact: cookie
                          - exact: dpop
                          - exact: sec-websocket-protocol
                          # Many frameworks let these headers override the method.
                          - prefix: x-http-method
                          - exact: x-method-override
                          - exact: x-forwarded-proto
                          - exact: x-forwarded-method
                          - exact: x-forwarded-uri
                          - exact: x-forwarded-host
                          # Used only in the authmesh log.
                          - exact: x-forwarded-for
                      http_service:
                        server_uri: { uri: "http://authmesh", cluster: authmesh, timeout: 10s }
                        # Envoy appends the client's path. The question mark turns it into a query, which authmesh ignores.
                        path_prefix: "/verify?"
                        authorization_response:
                          allowed_upstream_headers:
                            patterns: [{ prefix: x-auth- }]
                          allowed_client_headers:
                            patterns: [{ exact: www-authenticate }, { exact: retry-after }, { exact: cache-control }, { exact: content-type }, { exact: dpop-nonce }]
                          allowed_client_headers_on_success:
                            patterns: [{ exact: dpop-nonce }]
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: authmesh
      type: STRICT_DNS
      connect_timeout: 1s
      # Optional: TLS to the nodes. The name must be in their certificate. A certificate with a P-384 key needs TLS 1.3.
      #tls transport_socket:
      #tls   name: envoy.transport_sockets.tls
      #tls   typed_config:
      #tls     "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
      #tls     sni: authmesh.example.com
      #tls     common_tls_context:
      #tls       tls_params: { tls_maximum_protocol_version: TLSv1_3 }
      #tls       validation_context:
      #tls         trusted_ca: { filename: /etc/authmesh/ca.crt }
      #tls         match_typed_subject_alt_names: [{ san_type: DNS, matcher: { exact: authmesh.example.com } }]
      load_assignment:
        cluster_name: authmesh
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: "${AUTHMESH_HOST}", port_value: ${AUTHMESH_PORT} } } }
    - name: service
      type: STRICT_DNS
      connect_timeout: 1s
      load_assignment:
        cluster_name: service
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: "${UPSTREAM_HOST}", port_value: ${UPSTREAM_PORT} } } }
