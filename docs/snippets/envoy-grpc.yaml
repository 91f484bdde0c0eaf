# Protects a service behind Envoy. Envoy calls authmesh to verify each request (ext_authz over gRPC). No header rules are needed.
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
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      transport_api_version: V3
                      # If authmesh is unreachable, reject the request with 503.
                      failure_mode_allow: false
                      status_on_error: { code: ServiceUnavailable }
                      # For tokens that are bound to a client certificate.
                      include_peer_certificate: true
                      grpc_service:
                        envoy_grpc: { cluster_name: authmesh }
                        timeout: 10s
                        # Declares that authmesh receives all headers. It then lists only the ones that are present for removal,
                        # which is faster. Delete this line if you set `allowed_headers` or `disallowed_headers`.
                        initial_metadata: [{ key: x-authmesh-headers, value: all }]
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
  clusters:
    - name: authmesh
      type: STRICT_DNS
      connect_timeout: 1s
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      # Optional: TLS to the nodes. The name must be in their certificate. A certificate with a P-384 key needs TLS 1.3.
      #tls transport_socket:
      #tls   name: envoy.transport_sockets.tls
      #tls   typed_config:
      #tls     "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
      #tls     sni: authmesh.example.com
      #tls     common_tls_context:
      #tls       tls_params: { tls_maximum_protocol_version: TLSv1_3 }
      #tls       alpn_protocols: [h2]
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
