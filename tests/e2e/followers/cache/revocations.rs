//! Revocations, sign-outs and route rules, for JWTs, opaque tokens and API keys.

use std::time::Duration;

use authmesh_test_support::client::Method;
use authmesh_test_support::now;
use authmesh_test_support::packages::Service;
use authmesh_test_support::servers::ServerSet;
use serde_json::{Value, json};

use super::deployment::{API_KEYS_ISSUER, Deployment, Stream, cache, count, sign_out};
use super::library::{Library, is_sdk};
use super::options;
use crate::followers::slow_link::SlowLink;

struct Scenario {
    deployment: Deployment,
    services: Vec<Service>,
    link: SlowLink,
}

pub(super) async fn run(library: &Library, set: ServerSet) {
    let deployment = Deployment::start("5m").await;
    let link = SlowLink::to(deployment.node().address()).await;
    let services = library.start_each(set, &deployment, &link.url()).await;
    let scenario = Scenario {
        deployment,
        services,
        link,
    };
    scenario.invalid_tokens_and_route_rules().await;
    options::run(&scenario.deployment, &scenario.services).await;
    scenario.streams_close().await;
    scenario.revocations_of_api_keys().await;
    scenario.revocations_of_tokens().await;
    scenario.sign_outs().await;
}

/// Claims in which every ID is `name`.
fn claims(name: &str) -> Value {
    json!({ "sub": name, "sid": name, "jti": name, "client_id": name, "org": [name] })
}

impl Scenario {
    async fn cache_everywhere(&self, tokens: &[&str]) {
        for token in tokens {
            self.deployment.node().verify(token).await.expect(200, "before");
            for service in &self.services {
                cache(service, token).await;
            }
        }
    }

    /// Caches both tokens, and revokes. The services must then find the revocation without calling the node.
    async fn assert_revokes(&self, victim: &str, bystander: &str, revocation: impl Future<Output = Value>) {
        self.cache_everywhere(&[victim, bystander]).await;
        let mut misses = Vec::new();
        for service in &self.services {
            misses.push(count(service, "misses").await);
        }
        let revocation = revocation.await;
        let node = self.deployment.node();
        let why = revocation.to_string();
        node.verify(victim).await.expect(401, &why);
        node.verify(bystander).await.expect(200, &why);
        for (service, misses) in self.services.iter().zip(misses) {
            let why = format!("{}: {why}", service.name);
            let answer = service.until(victim, 401).await;
            assert!(
                answer.header("www-authenticate").contains("is revoked"),
                "{why}: {answer:?}"
            );
            // The first revocation by a claim outdates the cache.
            if revocation.get("claims").is_none() {
                assert_eq!(count(service, "misses").await, misses, "{why}");
            }
            service.get(Some(bystander)).await.expect(200, &why);
        }
    }

    async fn revoke(&self, mut target: Value, issuer: &str) -> Value {
        target["issuer"] = issuer.into();
        self.deployment.node().revoke(&target).await;
        target
    }

    async fn revocations_of_tokens(&self) {
        let Deployment {
            cluster, introspected, ..
        } = &self.deployment;
        let signer = &cluster.idp;
        let jwt = |claims| signer.token_with(claims);
        let opaque = |claims| self.deployment.opaque_token(claims);
        let formats: [(String, &dyn Fn(Value) -> String); 2] =
            [(signer.issuer(), &jwt), (introspected.issuer(), &opaque)];
        for (issuer, issue) in formats {
            // Each case has its own victim. The bystander differs from it in the listed claims.
            let cases = [
                ("a", json!({ "token": issue(claims("a")) }), &["jti"][..]),
                ("b", json!({ "jti": "b" }), &["jti"]),
                ("c", json!({ "session": "c" }), &["jti", "sid"]),
                ("d", json!({ "subject": "d" }), &["jti", "sub"]),
                (
                    "e",
                    json!({ "subject": "e", "except_session": "other-e" }),
                    &["jti", "sid"],
                ),
                ("f", json!({ "client": "f", "confirm": "f" }), &["jti", "client_id"]),
                ("g", json!({ "subject": "g", "client": "g" }), &["jti", "client_id"]),
                (
                    "h",
                    json!({ "claims": ["/org=h"], "confirm": "/org=h" }),
                    &["jti", "org"],
                ),
                ("i", json!({ "subject": "i", "claims": ["/org=i"] }), &["jti", "org"]),
            ];
            for (name, target, differences) in cases {
                let victim = target["token"]
                    .as_str()
                    .map_or_else(|| issue(claims(name)), str::to_owned);
                let mut bystander = claims(name);
                for claim in differences {
                    bystander[claim] = format!("other-{name}").into();
                }
                self.assert_revokes(&victim, &issue(bystander), self.revoke(target, &issuer))
                    .await;
            }
        }
        let kid = signer.kid();
        let issuer = signer.issuer();
        let key = self.revoke(json!({ "kid": kid, "confirm": kid }), &issuer);
        self.assert_revokes(&jwt(claims("j")), &opaque(claims("j")), key).await;

        signer.rotate(true);
        let (code, output, errors) = self.deployment.node().command(&["warm"]);
        assert_eq!(code, 0, "{output}{errors}");
        let issuer = introspected.issuer();
        let whole_issuer = self.revoke(json!({ "whole_issuer": true, "confirm": issuer }), &issuer);
        self.assert_revokes(&opaque(claims("k")), &jwt(claims("k")), whole_issuer)
            .await;
    }

    async fn revocations_of_api_keys(&self) {
        let deployment = &self.deployment;
        let value = |record: &Value| record["value"].as_str().unwrap().to_owned();
        let bystander = value(&deployment.api_key("kim").await);

        let key = value(&deployment.api_key("kim").await);
        let by_value = self.revoke(json!({ "token": key }), API_KEYS_ISSUER);
        self.assert_revokes(&key, &bystander, by_value).await;

        let key = value(&deployment.api_key("lee").await);
        let by_owner = self.revoke(json!({ "subject": "lee" }), API_KEYS_ISSUER);
        self.assert_revokes(&key, &bystander, by_owner).await;

        let by_id = deployment.api_key("kim").await;
        let by_query = deployment.api_key("max").await;
        let deletions = [
            (&by_id, format!("/v1/tokens/{}", by_id["id"].as_str().unwrap())),
            (&by_query, "/v1/tokens?owner=max&kind=api-key".to_owned()),
        ];
        for (record, path) in deletions {
            let deletion = async {
                let deleted = deployment.node().admin(Method::DELETE, &path, None).await;
                deleted.expect(200, &path);
                json!({ "path": path })
            };
            self.assert_revokes(&value(record), &bystander, deletion).await;
        }
    }

    async fn invalid_tokens_and_route_rules(&self) {
        let signer = &self.deployment.cluster.idp;
        let invalid = [
            signer.token_with(json!({ "aud": "another-api" })),
            signer.token_with(json!({ "iat": now() - 20, "exp": now() - 10 })),
            signer.token_with(json!({ "cnf": { "jkt": "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I" } })),
            "unknown-to-the-provider".to_owned(),
        ];
        let reader = signer.token("rea");
        let clerk = signer.token_with(json!({ "scp": ["read", "refunds"] }));
        for service in &self.services {
            let name = service.name;
            for token in &invalid {
                self.deployment.node().verify(token).await.expect(401, token);
                let answer = service.get(Some(token)).await;
                assert!(
                    answer
                        .expect(401, name)
                        .header("www-authenticate")
                        .contains("invalid_token")
                );
            }
            // The SDK caches the bound token, which it would accept with a proof.
            assert_eq!(count(service, "cached").await, u64::from(is_sdk(service)), "{name}");
            let realm = if is_sdk(service) { " realm=\"authmesh\"" } else { "" };
            assert_eq!(
                service.get(None).await.expect(401, name).header("www-authenticate"),
                format!("Bearer{realm}")
            );
            // `username` is a named claim of the issuer.
            let claims = service.get(Some(&reader)).await.expect(200, name).json();
            assert_eq!(
                (&claims["sub"], &claims["username"]),
                (&json!("rea"), &json!("rea")),
                "{name}"
            );
            let answer = service.get_path("/refunds", Some(&reader)).await;
            assert!(
                answer
                    .expect(403, name)
                    .header("www-authenticate")
                    .contains("insufficient_scope")
            );
            service.get_path("/refunds", Some(&clerk)).await.expect(200, name);

            // A route with a maximum age of zero calls the provider, although the token is cached.
            let leaver = format!("leaver-{}", service.port.number());
            let token = self.deployment.opaque_token(self::claims(&leaver));
            cache(service, &token).await;
            self.deployment.introspected.disable(&leaver);
            service.get(Some(&token)).await.expect(200, name);
            service.get_path("/fresh", Some(&token)).await.expect(401, name);
        }
    }

    async fn streams_close(&self) {
        let signer = &self.deployment.cluster.idp;
        let tokens =
            [claims("by-subject"), claims("by-claim"), claims("stays")].map(|claims| signer.token_with(claims));
        let mut streams = [Vec::new(), Vec::new(), Vec::new()];
        for (token, streams) in tokens.iter().zip(&mut streams) {
            for service in &self.services {
                streams.push(Stream::open(service, token).await);
            }
        }
        let [by_subject, by_claim, mut stays] = streams;
        let claim = json!({ "claims": ["/sid=by-claim"], "confirm": "/sid=by-claim" });
        for (target, streams) in [(json!({ "subject": "by-subject" }), by_subject), (claim, by_claim)] {
            let target = self.revoke(target, &signer.issuer()).await;
            for stream in streams {
                stream.closes(&target.to_string()).await;
            }
        }
        for stream in &mut stays {
            stream.assert_open("other tokens were revoked").await;
        }
    }

    /// Comes last, because it holds the streams of revocations back.
    async fn sign_outs(&self) {
        let signer = &self.deployment.cluster.idp;
        let issuer = self.deployment.cluster.idp.issuer();
        let mut users = Vec::new();
        for service in &self.services {
            let subject = format!("user-{}", service.port.number());
            let sessions = [0, 1, 2, 3].map(|number| format!("{subject}-{number}"));
            let tokens = sessions
                .clone()
                .map(|id| signer.token_with(json!({ "sub": subject, "sid": id })));
            for token in &tokens {
                cache(service, token).await;
            }
            users.push((subject, sessions, tokens));
        }
        self.link.delay(Duration::from_secs(600));
        for (service, (subject, sessions, tokens)) in self.services.iter().zip(users) {
            if !is_sdk(service) {
                let refused = sign_out(service, &json!({ "subject": subject })).await;
                assert!(
                    refused.expect(502, service.name).body.contains("several issuers"),
                    "{refused:?}"
                );
            }
            let targets = [
                json!({ "token": tokens[0], "why": "signed out" }),
                json!({ "session": sessions[1], "issuer": issuer }),
                json!({ "subject": subject, "issuer": issuer, "except_session": sessions[3] }),
                json!({ "subject": subject, "issuer": issuer }),
            ];
            for (done, target) in targets.iter().enumerate() {
                let why = format!("{}: {target}", service.name);
                assert_eq!(
                    sign_out(service, target).await.expect(200, &why).json()["state"],
                    "committed"
                );
                for (index, token) in tokens.iter().enumerate() {
                    let status = if index <= done { 401 } else { 200 };
                    service.get(Some(token)).await.expect(status, &why);
                    self.deployment.node().verify(token).await.expect(status, &why);
                }
            }
        }
    }
}
