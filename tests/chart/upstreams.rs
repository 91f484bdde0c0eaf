//! Tests each snippet with each upstream protocol of its proxy, which strips the prefix `/api` from the path. A forged
//! identity must not reach the service, and the route for `/api/reports` must still apply.

use authmesh_test_support::apache::Apache;
use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, REQUEST_TIMEOUT, UpstreamRequest};
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::envoy::Setup;
use authmesh_test_support::gateway::{Gateway, Kind};
use authmesh_test_support::manual::block;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::process::{command, run};
use authmesh_test_support::spellings::{IDENTITY, forged};
use authmesh_test_support::{raw, tools};
use serde_json::{Value, json};

use super::cases::rendered;
use super::envoy::{istio_provider, snippet};
use super::protocols::Protocol::{Ajp, FastCgi, Http1, Http2, Scgi, Uwsgi};
use super::protocols::{Protocol, Service};

const ROUTE: &str = "\n[[routes]]\npath = \"/api/reports\"\nscopes = [\"admin\"]\n";
/// Request targets that a service could take for `/reports` once the prefix is gone.
const PROTECTED_TARGETS: [&str; 10] = [
    "/api/reports",
    "/api/reports/7?page=2",
    "/api/%72eports",
    "/api//reports",
    "//api/reports",
    "/API/reports",
    "/orders/../api/reports",
    "/api/../reports",
    "/api/%2e%2E/reports",
    "http://127.0.0.1/api/reports",
];
/// The punctuation that a header's name may have besides `-`, `_` and `.`. Some CGI servers turn all of it into `_`.
const RARE_SEPARATORS: &str = "!#$%&'*+^`|~";

/// nginx's upstream modules, with their directives.
const NGINX_MODULES: [(Protocol, &str); 5] = [
    (Http1, "proxy_pass http://service;"),
    (Http2, "grpc_pass service;"),
    (FastCgi, "fastcgi_pass service;"),
    (Uwsgi, "uwsgi_pass service;"),
    (Scgi, "scgi_pass service;"),
];
/// Like the files `fastcgi_params`, `uwsgi_params` and `scgi_params` of nginx.
const NGINX_PARAMETERS: &str =
    "fastcgi_param DOCUMENT_URI $uri; uwsgi_param DOCUMENT_URI $uri; scgi_param DOCUMENT_URI $uri;";
const NGINX_REWRITE: &str = "rewrite ^/api(/.*) $1 break;";

/// Edits of the snippet for Traefik.
const TRAEFIK_STRIP_DEFINITION: (&str, &str) = (
    "kind: IngressRoute",
    "kind: Middleware\nmetadata: {name: strip}\nspec: {stripPrefix: {prefixes: [/api]}}\n---\nkind: IngressRoute",
);
const TRAEFIK_STRIP_LAST: (&str, &str) = ("# Add your own middlewares here.", "- name: strip #");

/// A node with [`ROUTE`], and the header lines with two tokens of alice.
struct Site {
    node: Authmesh,
    /// Has no scopes, so authmesh has no value with which to overwrite a forged `X-Auth-Scopes`.
    user: String,
    admin: String,
    _cluster: Cluster<MockProvider, NoRedis>,
}

impl Site {
    async fn start() -> Self {
        let cluster = Cluster::new(MockProvider::start().await, NoRedis);
        let bearer = |scope| {
            format!(
                "Authorization: Bearer {}",
                cluster.idp.token_with(json!({"scope": scope}))
            )
        };
        let node = cluster.node("a").server("clients = \"billing=orders-api\"\n");
        Self {
            node: node.log_level("warn").sections(ROUTE).start().await,
            user: bearer(""),
            admin: bearer("admin"),
            _cluster: cluster,
        }
    }

    /// Runs [`check`](Self::check) on a snippet with these edits.
    async fn check_edited(&self, kind: Kind, protocol: Protocol, edits: &[(&str, &str)]) {
        let service = Service::start(protocol).await;
        let proxy = Gateway::start_edited(kind, self.node.address(), service.address, edits.iter().copied()).await;
        self.check(&proxy, &format!("{kind:?}, {protocol:?}, {edits:?}")).await;
    }

    async fn check(&self, proxy: &Gateway, case: &str) {
        let seen = received(&get(proxy, "/api/orders", &[&self.user]).await, case);
        assert_eq!(seen.target, "/orders", "{case}");
        self.check_identity(proxy, case).await;
        self.check_route(proxy, case).await;
    }

    async fn check_identity(&self, proxy: &Gateway, case: &str) {
        let mut requests = forged_in_all_spellings(&IDENTITY[..9]);
        // Some frameworks read the path from these.
        requests.push(vec!["X-Original-URL: /forged".into(), "X-Rewrite-URL: /forged".into()]);
        // A proxy removes the headers that `Connection` names.
        requests.push(vec!["Connection: X-Auth-Issuer, x-auth-subject".into()]);
        for mut lines in requests {
            if case.starts_with("Envoy Gateway") {
                // It rejects requests with such names.
                lines.retain(|line| !line.contains('_'));
            }
            lines.push(self.user.clone());
            let seen = received(&get(proxy, "/api/orders", &lines).await, case);
            assert_nothing_forged(&seen, case);
            assert_eq!(seen.all("x-auth-subject"), ["alice"], "{case}: {}", lines[0]);
        }
    }

    async fn check_route(&self, proxy: &Gateway, case: &str) {
        received(&get(proxy, "/api/reports", &[&self.admin]).await, case);
        for target in PROTECTED_TARGETS {
            let answer = get(proxy, target, &[&self.user]).await;
            // ingress-nginx turns a 400 into 500. Caddy responds with an empty 200 if no handler matches.
            let is_rejected = (300..=500).contains(&answer.status) || (answer.status, &*answer.body) == (200, "");
            assert!(is_rejected, "{case}: {target} skips the route: {answer:?}");
        }
    }

    async fn nginx(&self, service: &Service, server: &str) -> Gateway {
        Gateway::nginx([self.node.address(); 2], service.address, server).await
    }
}

async fn get(proxy: &Gateway, target: &str, lines: &[impl AsRef<str>]) -> Answer {
    let lines: Vec<&[u8]> = lines.iter().map(|line| line.as_ref().as_bytes()).collect();
    let answer = raw::exchange(proxy.address(), &raw::get(target, &lines), REQUEST_TIMEOUT).await;
    answer.expect("the proxy responds")
}

/// Returns the request that the service received.
#[track_caller]
fn received(answer: &Answer, case: &str) -> UpstreamRequest {
    let mut answer = answer.expect(200, case).clone();
    if answer.has("transfer-encoding") {
        // JSON has no line breaks, so the lines alternate between the length of a chunk and its data.
        answer.body = answer.body.split("\r\n").skip(1).step_by(2).collect();
    }
    answer.seen_upstream()
}

#[track_caller]
fn assert_nothing_forged(seen: &UpstreamRequest, case: &str) {
    let passed: Vec<_> = seen
        .headers
        .iter()
        .filter(|(_, value)| value.contains("forged"))
        .collect();
    assert!(passed.is_empty(), "{case}: the service received {passed:?}");
}

/// Returns the header lines of several requests.
fn forged_in_all_spellings(names: &[&str]) -> Vec<Vec<String>> {
    let rare = RARE_SEPARATORS
        .matches(|_| true)
        .flat_map(|separator| [1, 2].map(|count| format!("{}: forged", names[0].replacen('-', separator, count))));
    let mut requests = forged(names);
    requests.push(rare.collect());
    requests
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_protects_every_upstream_module() {
    let site = Site::start().await;
    for (protocol, pass) in NGINX_MODULES {
        let directives = format!("{NGINX_PARAMETERS} {NGINX_REWRITE} {pass}");
        let edits = [
            ("location / {", "location /api/ {"),
            ("proxy_pass http://service;", &directives),
        ];
        site.check_edited(Kind::Nginx, protocol, &edits).await;

        let service = Service::start(protocol).await;
        let server = |in_server: &str, in_location: &str| {
            format!(
                "server {{ listen ${{LISTEN}}; include authmesh-server.conf; {in_server}
                     location /api/ {{ include authmesh-location.conf; {in_location} {NGINX_REWRITE} {pass} }} }}"
            )
        };
        let proxy = site.nginx(&service, &server("", NGINX_PARAMETERS)).await;
        site.check(&proxy, &format!("{pass} with parameters in the location"))
            .await;

        // The request line names the host that authmesh checks.
        let seen = received(
            &get(&proxy, "http://shop.example/api/orders", &[&site.user]).await,
            pass,
        );
        assert_ne!(seen.all("host"), ["127.0.0.1"], "{pass}");

        // These forward the client's header, so the test fails if the location inherits them.
        let inherited = [
            "proxy_set_header X-Auth-Subject",
            "grpc_set_header X-Auth-Subject",
            "fastcgi_param HTTP_X_AUTH_SUBJECT",
            "uwsgi_param HTTP_X_AUTH_SUBJECT",
            "scgi_param HTTP_X_AUTH_SUBJECT",
        ];
        let inherited = inherited.map(|start| format!("{start} $http_x_auth_subject;")).concat();
        let proxy = site.nginx(&service, &server(&(inherited + NGINX_PARAMETERS), "")).await;
        let case = format!("{pass} with parameters in the server");
        site.check_identity(&proxy, &case).await;
        site.check_route(&proxy, &case).await;
        // The manual therefore tells users to move them.
        let seen = received(&get(&proxy, "/api/orders", &[&site.user]).await, &case);
        assert!(seen.all("document_uri").is_empty(), "{case}");
    }
}

/// `try_files` hands the request over to a second location.
#[tokio::test(flavor = "multi_thread")]
async fn nginx_protects_the_php_site_of_the_manual() {
    let site = Site::start().await;
    let service = Service::start(FastCgi).await;
    let locations = block("docs/proxies/nginx.md", "fastcgi_pass").text;
    let locations = locations
        .replace("include fastcgi.conf;", NGINX_PARAMETERS)
        .replace("unix:/run/php/php-fpm.sock", "service");
    let server = format!("server {{ listen ${{LISTEN}}; root .; include authmesh-server.conf; {locations} }}");
    let proxy = site.nginx(&service, &server).await;

    let seen = received(&get(&proxy, "/api/orders", &[&site.user]).await, "PHP");
    assert_eq!(seen.target, "/index.php");
    site.check_identity(&proxy, "PHP").await;
    get(&proxy, "/api/reports", &[&site.user]).await.expect(403, "no scope");
    get(&proxy, "/index.php", &[""; 0]).await.expect(401, "no token");
}

#[tokio::test(flavor = "multi_thread")]
async fn caddy_protects_every_transport_after_a_rewrite() {
    let site = Site::start().await;
    let handlers = [
        (Http1, "reverse_proxy {$UPSTREAM} {"),
        (Http2, "reverse_proxy h2c://{$UPSTREAM} {"),
        (FastCgi, "reverse_proxy {$UPSTREAM} {\ntransport fastcgi"),
    ];
    for (protocol, handler) in handlers {
        let edits = [
            ("\troute {", "\thandle_path /api/* {\nroute {"),
            ("Credentials\n\t\t}\n", "Credentials\n\t\t}\n}\n"),
            (handlers[0].1, handler),
        ];
        site.check_edited(Kind::Caddy, protocol, &edits).await;
    }
    // Caddy runs these directives before the route, wherever they are in the site's block.
    for rewrite in ["uri strip_prefix /api", "uri path_regexp ^/api/ /"] {
        let directives = format!("@other not path /api/*\nredir @other /api/\n{rewrite}\n\troute {{");
        site.check_edited(Kind::Caddy, Http1, &[("\troute {", &directives)])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn caddy_accepts_a_long_query() {
    let site = Site::start().await;
    let service = Service::start(Http1).await;
    let proxy = Gateway::start(Kind::Caddy, site.node.address(), service.address).await;
    let target = format!("/charts?series={}", "a".repeat(40_000));
    let seen = received(&get(&proxy, &target, &[&site.user]).await, "a long query");
    assert_eq!(seen.target, target);
}

#[tokio::test(flavor = "multi_thread")]
async fn haproxy_protects_every_protocol_after_a_rewrite() {
    const SERVER: &str = "server service \"$UPSTREAM\"";
    let site = Site::start().await;
    let rewrite = "http-request deny unless { path_beg /api/ }\nhttp-request replace-path ^/api(/.*) \\1\n";
    let rewrite = format!("{rewrite}http-request lua.authmesh");
    for (protocol, options) in [
        (Http1, ""),
        (Http2, "proto h2"),
        (
            FastCgi,
            "proto fcgi\nuse-fcgi-app php\nfcgi-app php\ndocroot /srv\nno option keep-conn",
        ),
    ] {
        let server = format!("{SERVER} {options}");
        let edits = [("http-request lua.authmesh", &*rewrite), (SERVER, &server)];
        site.check_edited(Kind::Haproxy, protocol, &edits).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn traefik_protects_every_protocol_before_a_rewrite() {
    let site = Site::start().await;
    for (protocol, port) in [(Http1, "port: 80"), (Http2, "port: 80\n          scheme: h2c")] {
        let edits = [
            TRAEFIK_STRIP_DEFINITION,
            TRAEFIK_STRIP_LAST,
            ("Host(`api.example.com`)", "PathPrefix(`/api/`) || Path(`/`)"),
            ("port: 80", port),
        ];
        site.check_edited(Kind::Traefik, protocol, &edits).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn setup_check_finds_a_rewrite_before_authmesh() {
    tools::require("curl");
    let site = Site::start().await;
    let service = Service::start(Http1).await;
    let commands = block("docs/proxies/forward-auth.md", "X-Auth-Subject: forged").text;
    let strip_first = (
        "- name: drop-descriptions",
        "- name: strip\n        - name: drop-descriptions",
    );
    for (order, without_role) in [(TRAEFIK_STRIP_LAST, 403), (strip_first, 200)] {
        let edits = [TRAEFIK_STRIP_DEFINITION, order];
        let proxy = Gateway::start_edited(Kind::Traefik, site.node.address(), service.address, edits).await;
        let run_line = |line: &str| {
            let mut shell = command("sh");
            shell.args(["-c", &line.replace("https://api.example.com", &proxy.url(""))]);
            shell
                .env("TOKEN", site.user.rsplit(' ').next().unwrap())
                .env("no_proxy", "*");
            raw::parse(run(&mut shell).as_bytes())
        };
        let answers: Vec<Answer> = commands.lines().map(run_line).collect();
        let statuses: Vec<u16> = answers.iter().map(|answer| answer.status).collect();
        assert_eq!(statuses, [401, 200, without_role]);
        assert_nothing_forged(&answers[1].seen_upstream(), "the second request");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn envoy_protects_every_protocol_before_a_rewrite() {
    let site = Site::start().await;
    for kind in [Kind::Envoy, Kind::EnvoyGrpc] {
        for (protocol, options) in [(Http1, ""), (Http2, "      http2_protocol_options: {}\n")] {
            let cluster = format!("\n    - name: service\n{options}");
            let edits = [
                ("{ prefix: \"/\" }", "{ prefix: /api/ }"),
                ("{ cluster: service }", "{ cluster: service, prefix_rewrite: / }"),
                ("\n    - name: service\n", &cluster),
            ];
            site.check_edited(kind, protocol, &edits).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gateways_built_on_envoy_protect_every_protocol_before_a_rewrite() {
    let site = Site::start().await;
    let setups = [
        ("Contour", Setup::contour(snippet("contour.yaml", "HTTPProxy"))),
        (
            "Envoy Gateway",
            Setup::envoy_gateway(snippet("envoy-gateway.yaml", "SecurityPolicy")),
        ),
        ("Istio", Setup::istio(&istio_provider())),
    ];
    for protocol in [Http1, Http2] {
        let service = Service::start(protocol).await;
        for (name, setup) in &setups {
            let proxy = Gateway::envoy_edited(setup, site.node.address(), service.address, |config| {
                let resources = &mut config["static_resources"];
                let manager = &mut resources["listeners"][0]["filter_chains"][0]["filters"][0]["typed_config"];
                let route = &mut manager["route_config"]["virtual_hosts"][0]["routes"][0];
                route["match"]["prefix"] = json!("/api/");
                route["route"]["prefix_rewrite"] = json!("/");
                if protocol == Http2 {
                    resources["clusters"][1]["http2_protocol_options"] = json!({});
                }
            });
            site.check(&proxy.await, &format!("{name}, {protocol:?}")).await;
        }
    }
}

/// Returns the `server` that ingress-nginx 1.15 writes for the snippet, according to its `nginx.tmpl`. Only the
/// directives for authentication are present.
fn ingress_nginx_server(set_header: &str, pass: &str) -> String {
    let annotations = &snippet("ingress-nginx.yaml", "Ingress")["metadata"]["annotations"];
    let annotation = |name| {
        annotations[format!("nginx.ingress.kubernetes.io/{name}")]
            .as_str()
            .unwrap_or_default()
    };
    let from_config_map = |directive: &str, reference: &str| -> String {
        let name = reference.rsplit('/').next().unwrap();
        let objects = rendered().manifests["ingress-nginx.yaml"].iter();
        let maps = objects.filter(|object| object["metadata"]["name"] == name);
        let entries = maps.flat_map(|map| map["data"].as_object().unwrap());
        let line = |(key, value): (&String, &Value)| format!("{directive} {key} {value};");
        entries.map(line).collect::<Vec<_>>().concat()
    };
    let request_headers = from_config_map("proxy_set_header", annotation("auth-proxy-set-headers"));
    let parameters = from_config_map("fastcgi_param", annotation("fastcgi-params-configmap"));
    let response_headers = annotation("auth-response-headers")
        .split(',')
        .enumerate()
        .map(|(index, name)| {
            let variable = name.to_ascii_lowercase().replace('-', "_");
            format!(
                "auth_request_set $authHeader{index} $upstream_http_{variable}; {set_header} {name} $authHeader{index};"
            )
        });
    let response_headers = response_headers.collect::<Vec<_>>().concat();
    let method = annotation("auth-method");
    format!(
        "server {{
            listen ${{LISTEN}}; underscores_in_headers off; ignore_invalid_headers on;
            location = /_external-auth {{
                internal; proxy_pass_request_body off; proxy_method {method};
                proxy_set_header Content-Length ''; proxy_set_header X-Forwarded-Proto '';
                proxy_set_header X-Original-URI $request_uri; proxy_set_header X-Original-Method $request_method;
                proxy_set_header X-Original-URL $scheme://$http_host$request_uri;
                {request_headers} proxy_pass http://authmesh/verify;
            }}
            location /api/ {{
                auth_request /_external-auth; {response_headers} {NGINX_PARAMETERS} {parameters} {NGINX_REWRITE} {pass}
            }}
        }}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn ingress_nginx_protects_every_backend_protocol() {
    let site = Site::start().await;
    for (protocol, pass) in &NGINX_MODULES[..3] {
        let set_header = if *protocol == Http2 {
            "grpc_set_header"
        } else {
            "proxy_set_header"
        };
        let service = Service::start(*protocol).await;
        let proxy = site.nginx(&service, &ingress_nginx_server(set_header, pass)).await;
        site.check(&proxy, pass).await;
    }
}

/// Apache has its own identity headers, and its own rules in place of routes.
#[tokio::test(flavor = "multi_thread")]
async fn apache_protects_every_proxy_module() {
    let site = Site::start().await;
    let (_, secret, _) = site.node.command(&["client-secret", "billing"]);
    for (protocol, module, scheme) in [
        (Http1, "http", "http"),
        (Http2, "http2", "h2c"),
        (FastCgi, "fcgi", "fcgi"),
        (Uwsgi, "uwsgi", "uwsgi"),
        (Scgi, "scgi", "scgi"),
        (Ajp, "ajp", "ajp"),
    ] {
        let service = Service::start(protocol).await;
        let [module, pass] = [format!("proxy_{module}"), format!("ProxyPass {scheme}:")];
        let edits = [
            ("proxy_http", &*module),
            ("ProxyPass http:", &pass),
            ("<Location \"/\">", "<Location \"/api/\">"),
            ("<Location \"/admin\">", "<Location \"/api/reports\">"),
        ];
        let apache = Apache::start_edited(site.node.address(), service.address, "billing", secret.trim(), &edits).await;
        for mut lines in forged_in_all_spellings(&["OIDC-CLAIM-sub", "OIDC-CLAIM-roles"]) {
            lines.push(site.user.clone());
            let seen = received(&get(&apache.gateway, "/api/orders", &lines).await, scheme);
            assert_nothing_forged(&seen, scheme);
            assert_eq!(seen.all("oidc_claim_sub"), ["alice"], "{scheme}");
        }
        site.check_route(&apache.gateway, scheme).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Go: cargo xtask providers go"]
async fn go_middleware_protects_a_handler_after_a_rewrite() {
    let site = Site::start().await;
    let service = Service::start(Http1).await;
    let edit = ("protect(handler)", "http.StripPrefix(\"/api\", protect(handler))");
    let proxy = Gateway::start_edited(Kind::Go, site.node.address(), service.address, [edit]).await;
    for mut lines in forged_in_all_spellings(&IDENTITY) {
        lines.push(site.user.clone());
        let seen = received(&get(&proxy, "/api/orders", &lines).await, "Go");
        assert_eq!(seen.target, "/orders");
        assert_nothing_forged(&seen, "Go");
    }
    for target in ["/api/reports", "http://127.0.0.1/api/reports"] {
        get(&proxy, target, &[&site.user]).await.expect(403, target);
    }
}
