//! A running node, its traffic, and its views of a problem.

use std::net::{SocketAddr, TcpStream};

use authmesh_core::internal::ProblemKind;
use authmesh_core::internal::sign_out::CallLimits;
use authmesh_core::jose::{Algorithm, pair};
use authmesh_core::proto::keys::KeyPolicy;
use authmesh_core::proto::time::Unix;
use authmesh_core::{LogoutRules, OwnTokens, Rules, Severity, SignOutProvider, Status, Token, UpstreamRules};
use authmesh_oidc::{HttpClient, SignOut};
use authmesh_tokens::{MemoryStore, NewToken, Table, Tokens, WithTokens as _};
use parking_lot::Mutex;
use tokio::time::advance;

use super::environment::{Environment, PARTNER};
use super::mocks::{Conditions, Mock, SelectResponse};
use crate::cli::tests::run_at;
use crate::config::tests::config_with;
use crate::output::{LineKind, LineQueue};
use crate::serve::base::problems::{StartupProblems, watch_queue};
use crate::serve::base::reload::WatchedFile;
use crate::serve::node::state_dir;
use crate::serve::observe::telemetry::Exporters;
use crate::serve::routing::original::OriginalRequest;
use crate::serve::routing::routes::Sender;
use crate::serve::run::config_reload::ConfigReloader;
use crate::serve::tests::forward::reports::with_followers;
use crate::serve::tests::telemetry::collector::export_span;
use crate::serve::tests::*;
use crate::serve::{Node, RunningNode, ServerCertificate, Sockets, api};

const RECHECK_LIFETIME: Duration = Duration::from_secs(10);

/// Whether a case begins when the node starts, and which tokens arrive meanwhile.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Traffic {
    NoneSinceStart,
    OpaqueSinceStart,
    SignedSinceStart,
    None,
    Signed,
    /// The same token in every step.
    OneSigned,
    OpaquePairs,
    Revocations,
    KeyRefreshes,
    ApiKeys,
    CacheReads,
    TokenRevocations,
    RevocationBatches,
    Tags,
    Lines,
    Spans,
    FollowerCalls,
    Logouts,
    SignOuts,
    Connections,
    ProxyRequests,
    /// The fault is there at the start, and only a restart ends the problem.
    NoneUntilRestart,
}

/// A logout token without `sub`.
fn logout_token(key: &pair::KeyPair, issuer: &str, now: Unix) -> String {
    let header = json!({ "alg": "EdDSA", "kid": "logout", "typ": "logout+jwt" });
    let claims = json!({
        "iss": issuer, "aud": "web", "iat": now, "exp": now + 120, "jti": "j1", "sid": "s1",
        "events": { "http://schemas.openid.net/event/backchannel-logout": {} },
    });
    key.jws(&header, claims.to_string().as_bytes()).unwrap()
}

pub(super) struct Fixture {
    pub(super) node: RunningNode,
    member: AuthMesh,
    tokens: Tokens,
    issuer: DevIssuer,
    token: String,
    metrics: Metrics,
    files: WatchedFiles,
    admin: Router,
    /// The forward-auth API, with the settings that a case needs.
    forward: Router,
    forward_address: SocketAddr,
    logout_token: String,
    admin_url: String,
    config_file: String,
    conditions: Arc<Mutex<Conditions>>,
    lines: LineQueue,
    exporters: Arc<Exporters>,
}

impl Fixture {
    pub(super) async fn start(environment: &Environment) -> Self {
        let bind = async || tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        // `doctor` fetches the JWKS itself.
        let issuer_listener = bind().await;
        let issuer_url = &format!("http://{}", issuer_listener.local_addr().unwrap());
        let issuer = DevIssuer::with_shared_keys(issuer_url);
        let app = issuer.router();
        tokio::spawn(async move { axum::serve(issuer_listener, app).await.unwrap() });

        let metrics = Metrics::new().unwrap();
        let files = WatchedFiles::default();
        let jwks = fetch_jwks(&issuer).await;
        let ring = || KeyRing::new([1; 32], [[2; 32]]).unwrap();
        let redis = || Arc::clone(&environment.redis);
        let builder = |name: &str, index: usize| {
            let mut builder = AuthMesh::builder().name(name).key_ring(ring());
            if environment.conditions.lock().is_application_renamed {
                let tokens = OwnTokens::secret([b'x'; 32]).omits_issuer().signs_only_access_tokens();
                builder = builder.own_tokens(name, tokens, Rules::for_audiences(["dev-api"]));
            }
            builder
                .join_with_adapters(
                    Arc::new(environment.mock(redis())),
                    Arc::new(environment.mock(redis())),
                    Arc::clone(&environment.l2) as _,
                    Arc::clone(&environment.registrations) as _,
                )
                .gossip(Arc::clone(&environment.gossip[index]) as _)
        };
        let rules = Rules::for_audiences(["dev-api"]);
        let keys = || FixedKeys::new(jwks.clone());
        let mut recheck_rules = UpstreamRules::recheck_every(RECHECK_LIFETIME);
        // The rechecks of a single token fall behind long before they open the circuit breaker.
        recheck_rules.failures = 20;
        let token_rules = rules.clone().danger_issued_at_from_exp(rules.max_token_lifetime);
        let mut opaque_rules = UpstreamRules::new(token_rules.opaque(true));
        (opaque_rules.calls, opaque_rules.queue) = (1, 0);
        let provider = |select: SelectResponse| Arc::new(environment.mock(select));
        let table = Table::new(environment.mock(MemoryStore::default())).ring(ring());
        let table = table.clock(Arc::new(Mock(Arc::default(), environment.started)));
        let signing_keys = [(); 2].map(|()| pair::KeyPair::generate(Algorithm::EdDSA).unwrap());
        let key_sets = signing_keys.each_ref().map(|key| {
            let mut jwks: Value = serde_json::from_slice(&jwks).unwrap();
            jwks["keys"].as_array_mut().unwrap().push(key.jwk("logout"));
            FixedKeys::new(jwks.to_string())
        });
        let mut key_policy = KeyPolicy::DEFAULT;
        key_policy.refuse_changed_keys = true;
        let mut logout_rules = LogoutRules::for_clients(["web"]);
        logout_rules.whole_subject = true;
        let mesh = builder("a", 0)
            .clock(Arc::new(environment.mock(environment.started)))
            .max_revocations(10)
            .publish_keys(Arc::new(environment.mock(())))
            .snapshot(environment.path("state/marks"))
            .issuer_with(
                issuer_url,
                Arc::new(environment.mock(key_sets)),
                key_policy,
                rules.clone(),
            )
            .logout(issuer_url, logout_rules)
            .recheck(issuer_url, provider(|c| c.rechecks), recheck_rules)
            .upstream(PARTNER, provider(|c| c.introspection), opaque_rules)
            .tokens(&table, "https://own.test", "dev-api")
            .meter(metrics.meter());
        let mesh = mesh.start().await.unwrap();
        let mut member = builder("b", 1)
            .clock(Arc::new(Mock(Arc::default(), environment.started)))
            .issuer("https://other.test", Arc::new(keys()), rules.clone());
        if environment.conditions.lock().does_only_member_call_provider {
            let client = Arc::new(SignOut::new(&HttpClient::new().unwrap()));
            member = member
                .issuer(PARTNER, Arc::new(keys()), rules)
                .sign_out(PARTNER, client);
        }
        let member = member.start().await.unwrap();
        let tokens = table.tokens(&mesh).await.unwrap();
        let password_file = WatchedFile::new(
            "redis.password_file",
            environment.path("password"),
            "password",
            (),
            authmesh_core::setup::file::check_password,
        );
        files.watch(password_file, |()| Ok(()));

        let forward_listener = bind().await;
        let admin_listener = bind().await;
        let address = admin_listener.local_addr().unwrap();
        let config = format!(
            "admin.listen = \"{address}\"\ndanger.allow_http = true\n\
             [[issuers]]\nurl = \"{issuer_url}\"\naudience = \"x\"\n"
        );
        std::fs::write(environment.path("authmesh.toml"), config).unwrap();
        let settings = ForwardSettings::for_dev(&mesh, &[]);
        let node = Node {
            sign_out: SignOutService::new(mesh, Some(tokens.clone())),
            metrics: metrics.clone(),
            files: files.clone(),
        };
        let forward_address = forward_listener.local_addr().unwrap();
        // As with a limit of open files that leaves no room for clients.
        let limits = Limits {
            connections: 0,
            overflow_wait: Duration::ZERO,
            ..Limits::default()
        };
        let sockets = Sockets::new(forward_listener, Some((admin_listener, admin_access(CREDENTIAL))));
        Self {
            admin: admin_router(node.sign_out.clone(), admin_access(CREDENTIAL), files.clone()),
            node: RunningNode::start(node, sockets, settings.unwrap(), limits),
            forward: Router::new(),
            forward_address,
            logout_token: logout_token(&signing_keys[0], issuer_url, environment.started.1),
            admin_url: format!("http://{address}"),
            config_file: environment.path("authmesh.toml").display().to_string(),
            token: issuer.issue(&DevClaims::default(), DevAlg::Es256).unwrap(),
            issuer,
            member,
            tokens,
            metrics,
            files,
            conditions: Arc::clone(&environment.conditions),
            lines: LineQueue::default(),
            exporters: Arc::new(Exporters::none()),
        }
    }

    /// Starts the part of the server that has problems of this kind. Its threads and waits would slow down other cases.
    pub(super) async fn start_part(&mut self, environment: &Environment, kind: &'static ProblemKind) {
        let mesh = self.node.mesh.clone();
        let path = environment.path("watched.toml");
        let started_with = Config::load(Some(&path), std::iter::empty()).unwrap();
        match kind.name {
            "restart_needed" => {
                let forward = self.node.forward_state.clone().unwrap();
                ConfigReloader {
                    started_with,
                    forward,
                    mesh,
                }
                .watch(&path, Vec::new(), &self.files);
            }
            "certificate_expiring" | "certificate_invalid" => {
                let certificate = ServerCertificate::load(&started_with.config.tls.unwrap());
                Arc::new(certificate.unwrap()).watch(&self.files, &mesh);
            }
            "audit_file_failing" | "log_lines_dropped" => {
                let lines = self.lines.clone();
                let destination = environment.mock(());
                std::thread::spawn(move || lines.write_to(destination));
                watch_queue(&mesh, self.files.stop_token(), kind, self.lines.clone());
            }
            "telemetry_failing" => {
                let conditions = Arc::clone(&self.conditions);
                let respond = async move || match conditions.lock().is_collector_down {
                    true => StatusCode::UNAUTHORIZED,
                    false => StatusCode::OK,
                };
                let mut config = started_with.config;
                config.telemetry.endpoint = Some(serve(Router::new().fallback(respond)).await);
                self.exporters = Arc::new(Exporters::new(&config, |_| None).unwrap());
                self.exporters.report_to(&mesh);
            }
            "sign_outs_failing" => {
                let conditions = Arc::clone(&self.conditions);
                let respond = async move || match conditions.lock().are_sign_outs_denied {
                    true => StatusCode::FORBIDDEN,
                    false => StatusCode::NO_CONTENT,
                };
                let request = format!("POST {}/{{subject}}", serve(Router::new().fallback(respond)).await);
                let http = HttpClient::builder().danger_allow_http(true).build().unwrap();
                let client: Arc<dyn SignOutProvider> = Arc::new(SignOut::new(&http).subject([request]).unwrap());
                let mut service = service_for(&mesh);
                service.steps = service
                    .steps
                    .with_providers([(PARTNER.to_owned(), client)].into(), CallLimits::default());
                self.admin = admin_router(service, admin_access(CREDENTIAL), self.files.clone());
            }
            "state_dir_unusable" => {
                let folder = environment.path(if self.conditions.lock().is_state_dir_missing {
                    "missing"
                } else {
                    ""
                });
                let mut problems = StartupProblems::default();
                state_dir::apply_defaults_in(&mut config_with(&[]), Some(&folder), &mut problems).unwrap();
                problems.report_to(&mesh);
            }
            "snapshot_unused" => {
                environment.write("marks", "");
                let is_moved = self.conditions.lock().is_snapshot_moved;
                let mut config = started_with.config;
                config.revocations.snapshot = Some(environment.path(if is_moved { "moved" } else { "state/../marks" }));
                let mut problems = StartupProblems::default();
                state_dir::apply_defaults_in(&mut config, Some(&environment.path("")), &mut problems).unwrap();
                problems.report_to(&mesh);
            }
            "admin_api_disabled" => {
                let mut config = config_with(&[("SERVER_LISTEN", "127.0.0.1:0"), ("ADMIN_TOKEN", CREDENTIAL)]);
                let is_taken = self.conditions.lock().is_admin_port_taken;
                config.admin.listen = Some(if is_taken {
                    self.forward_address
                } else {
                    config.server.listen
                });
                let sockets = Sockets::bind(&config, true, &self.files).await;
                sockets.unwrap().problems.report_to(&mesh);
            }
            "proxy_headers_missing" => {
                let route = [
                    ("ROUTES_0_PATH", "/"),
                    ("ROUTES_0_METHODS", "POST"),
                    ("ROUTES_0_SCOPES", "write"),
                ];
                let settings = &self.node.forward_state.as_ref().unwrap().settings;
                settings.reload(&config_with(&route), &mesh).unwrap();
            }
            "follower_refused" => {
                let settings = ForwardSettings::from_config(&with_followers(&["orders"]), &mesh).unwrap();
                let metrics = Metrics::new().unwrap();
                self.forward = api::forward::service(service_for(&mesh), settings, metrics, Limits::default()).router;
            }
            _ => {}
        }
    }

    pub(super) async fn stop(self) {
        self.files.stop();
        tokio::join!(self.node.stop(), self.member.shutdown());
    }

    /// Sends the traffic of one step. Its results do not matter.
    pub(super) async fn send(&self, traffic: Traffic, step: u32) {
        let mesh = &self.node.mesh;
        let name = format!("opaque-{}", crate::random::hex::<8>().unwrap());
        let signed = || self.issuer.issue(&DevClaims::default(), DevAlg::Es256).unwrap();
        match traffic {
            Traffic::OpaqueSinceStart => drop(mesh.verifier().verify(&name).await),
            Traffic::Signed | Traffic::SignedSinceStart => drop(mesh.verifier().verify(&signed()).await),
            Traffic::OpaquePairs if self.conditions.lock().is_provider_slow => {
                let (verifier, other) = (mesh.verifier(), name.repeat(2));
                drop(tokio::join!(verifier.verify(&name), verifier.verify(&other)));
            }
            Traffic::OneSigned => drop(mesh.verifier().verify(&self.token).await),
            Traffic::CacheReads => {
                let cache = mesh.cache::<u32>(authmesh_core::Namespace::new("profiles")).unwrap();
                let is_down = self.conditions.lock().is_cache_source_down;
                let loaded = std::future::ready(if is_down { Err(()) } else { Ok(step) });
                assert_eq!(cache.get_or_load(name, || loaded).await.is_err(), is_down);
                if self.conditions.lock().is_flooded_with_writes {
                    authmesh_core::internal::remote::count_refusal(&cache);
                }
            }
            Traffic::Revocations if step == 0 => drop(mesh.revoke(Subject::new(PARTNER, name)).await),
            Traffic::RevocationBatches if step < 2 && self.conditions.lock().are_commits_refused => {
                drop(
                    mesh.revoke_all((0..512).map(|_| Subject::new(PARTNER, name.clone())))
                        .await,
                );
            }
            Traffic::KeyRefreshes if step == 0 => {
                drop(send(&self.admin, "POST", "/v1/keys/refresh", "{}".into()).await)
            }
            Traffic::ApiKeys if step == 0 => drop(self.tokens.create(NewToken::api_key(name)).await),
            Traffic::TokenRevocations if step < 9 && self.conditions.lock().is_flooded_with_revocations => {
                drop(mesh.revoke(Token::new(signed())).await);
            }
            // Lets the revocations expire.
            Traffic::TokenRevocations if step == 0 && mesh.stats().revocations() >= 9 => {
                advance(Duration::from_secs(48 * 3600)).await
            }
            Traffic::Tags if self.conditions.lock().is_flooded_with_tags => {
                let cache = mesh.cache::<u32>(authmesh_core::Namespace::new("profiles")).unwrap();
                cache.invalidate_tag(&name).await.unwrap();
                let series = format!("authmesh_cache_invalidated_tags{{node=\"a\"}} {}\n", (step + 1).min(11));
                assert!(self.metrics.text().unwrap().contains(&series), "{series}");
            }
            Traffic::Tags if step == 0 && mesh.stats().invalidated_tags >= 10 => {
                advance(Duration::from_secs(48 * 3600)).await
            }
            Traffic::Lines => {
                // No further line is needed to notice the recovery.
                if self.conditions.lock().is_output_broken {
                    self.lines.push(LineKind::Audit, b"line\n");
                }
                self.lines.finish(Duration::MAX);
            }
            Traffic::Spans => export_span(&self.exporters).await,
            Traffic::Logouts if self.conditions.lock().do_logouts_lack_sub => {
                mesh.back_channel_logout(&self.logout_token).await.unwrap();
            }
            // No further sign-out is needed to notice the recovery.
            Traffic::SignOuts if self.conditions.lock().are_sign_outs_denied => {
                let body = json!({ "subject": "alice", "issuer": PARTNER });
                send(&self.admin, "POST", "/v1/revocations", body.to_string()).await;
            }
            Traffic::Connections if self.conditions.lock().are_connections_too_many => {
                TcpStream::connect(self.forward_address).unwrap();
            }
            Traffic::ProxyRequests if step == 0 && self.conditions.lock().does_proxy_omit_method => {
                let headers = http::HeaderMap::new();
                let routes = self.node.forward_state.as_ref().unwrap().settings.routes.load();
                routes
                    .rules_for(&OriginalRequest::parse(&headers).unwrap(), &headers, Sender::Proxy)
                    .unwrap();
            }
            Traffic::FollowerCalls if self.conditions.lock().is_refused_service_running => {
                let basic = basic("orders", &mesh.follower_secret("orders"));
                call(
                    &self.forward,
                    "POST",
                    "/follow/verify",
                    &[("Authorization", &basic)],
                    "{}",
                )
                .await;
            }
            _ => {}
        }
    }

    /// Whether each view shows the problem: `Health`, the two requests for JSON, the metric, `status` and `doctor`.
    pub(super) async fn views(&self, kind: &ProblemKind, cause: &str) -> [bool; 6] {
        let name = kind.name;
        let command = |args: Vec<String>| {
            let url = self.admin_url.clone();
            tokio::task::spawn_blocking(move || {
                run_at(&url, CREDENTIAL, &args.iter().map(String::as_str).collect::<Vec<_>>())
            })
        };
        let status = command(vec!["status".into()]);
        let doctor = command(vec!["doctor".into(), "--config".into(), self.config_file.clone()]);
        let commands = [status.await.unwrap(), doctor.await.unwrap()];

        let health = self.node.mesh.health();
        let problem = health.problems.iter().find(|problem| problem.kind == name);
        let expected_status = match problem.map(|problem| problem.severity) {
            None | Some(Severity::Warning) => Status::Ok,
            Some(Severity::Blind) => Status::Blind,
            Some(_) => Status::Degraded,
        };
        assert_eq!(health.status, expected_status, "{name}: {:#?}", health.problems);
        let has_deadline = health
            .blind_in_seconds
            .is_some_and(|seconds| (3500..=3600).contains(&seconds));
        assert_eq!(
            has_deadline,
            problem.is_some() && name == "redis_unavailable",
            "{health:#?}"
        );

        let in_json = async |path| {
            let (_, json) = send(&self.admin, "GET", path, String::new()).await;
            assert_eq!(json["status"], json!(expected_status), "{json}");
            let mut listed = json["problems"].as_array().unwrap().iter();
            listed.any(|listed| listed["kind"] == name && listed["remedy"] == kind.remedy)
        };
        let [in_status, in_doctor] = commands.map(|(has_succeeded, text)| {
            assert_eq!(has_succeeded, expected_status == Status::Ok, "{name}: {text}");
            [&format!("({name}, for "), cause, kind.remedy]
                .iter()
                .all(|part| text.contains(part))
        });
        let series = format!("authmesh_problems{{kind=\"{name}\",node=\"a\"}} 1");
        [
            problem.is_some_and(|problem| problem.cause.contains(cause)),
            in_json("/v1/health").await,
            // The status page's request.
            in_json("/v1/health?troubled=true").await,
            self.metrics.text().unwrap().contains(&series),
            in_status,
            in_doctor,
        ]
    }
}
