//! Sign-outs by the claims of a caller, and their effects in the service, at the node and at the provider.

use authmesh_test_support::client::{Answer, http, send};
use authmesh_test_support::fleet::Program;
use authmesh_test_support::mock_provider::{self, MockProvider};
use authmesh_test_support::packages::Service;
use authmesh_test_support::{forge, now, tools};
use serde_json::{Value, json};

use super::deployment::{Deployment, cache, sign_out};
use super::library::{Library, is_sdk};
use crate::followers::NAME;

struct Scenario<'a> {
    deployment: &'a Deployment,
    /// The provider's admin API. It refuses to sign out a user whose ID starts with "refused".
    admin_api: &'a MockProvider,
    service: Service,
}

pub(super) async fn run(library: &Library) {
    run_with(library, &Program::authmesh()).await;
}

pub(super) async fn with_the_previous_release(library: &Library) {
    let Some(program) = Program::previous() else {
        tools::missing("AUTHMESH_PREVIOUS_BIN is not set");
    };
    run_with(library, &program).await;
}

async fn run_with(library: &Library, program: &Program) {
    let admin_api = MockProvider::scripted(|request| match request.path.contains("/refused") {
        true => mock_provider::status("403 Forbidden", ""),
        false => mock_provider::json("{}"),
    })
    .await;
    let credential = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&credential, "a-credential-at-the-provider").unwrap();
    let file = credential.path();
    let url = admin_api.issuer();
    let settings = format!(
        "[issuers.sign_out]\ntoken_file = {file:?}\nsubject = [\"POST {url}/users/{{subject}}\"]\n\
         session = [\"POST {url}/sessions/{{session}}\"]\n"
    );
    let mut deployment = Deployment::start_with(program, "5m", |node| node.issuer(&settings)).await;
    let variables = [("ADMIN_API", url), ("ADMIN_TOKEN_FILE", file.display().to_string())];
    deployment.member_variables.extend(variables);
    for service in library.start_each_api(&deployment).await {
        let scenario = Scenario {
            deployment: &deployment,
            admin_api: &admin_api,
            service,
        };
        scenario.sessions_at_the_provider().await;
        scenario.an_issuer_without_a_provider_sign_out().await;
        scenario.token_records().await;
        scenario.the_provider_refuses().await;
        scenario.ids_are_exact().await;
        scenario.an_expired_token_is_signed_out().await;
    }
}

impl Scenario<'_> {
    /// Each service has its own users.
    fn id(&self, name: &str) -> String {
        format!("{name}-{}", self.service.port.number())
    }

    fn jwt(&self, user: &str, session: &str) -> String {
        let claims = json!({ "sub": self.id(user), "sid": self.id(session) });
        self.deployment.cluster.idp.token_with(claims)
    }

    /// The claims that a handler gets. The token is cached afterwards.
    async fn claims(&self, token: &str) -> Value {
        cache(&self.service, token).await;
        self.service.get(Some(token)).await.json()
    }

    /// The SDK takes the verified caller instead of claims, so the request has the token too.
    async fn call(&self, kind: &str, token: &str, claims: &Value) -> Answer {
        let url = self.service.port.url(&format!("/sign-out/{kind}"));
        send(http().post(url).bearer_auth(token).json(claims)).await
    }

    async fn succeeds(&self, kind: &str, token: &str) {
        let answer = self.call(kind, token, &self.claims(token).await).await;
        assert_eq!(answer.expect(200, self.service.name).json()["succeeded"], true);
    }

    /// Returns the fields of the error. `succeeded` is from its receipt.
    async fn fails(&self, kind: &str, token: &str) -> Value {
        let answer = self.call(kind, token, &self.claims(token).await).await;
        answer.expect(502, self.service.name).json()
    }

    async fn assert_statuses(&self, expected: &[(&str, u16)], why: &str) {
        for (index, (token, status)) in expected.iter().enumerate() {
            let why = format!("{}: {why}: token {index}", self.service.name);
            self.service.get(Some(token)).await.expect(*status, &why);
            self.deployment.node().verify(token).await.expect(*status, &why);
        }
    }

    async fn sessions_at_the_provider(&self) {
        let laptop = self.jwt("pia", "laptop");
        let phone = self.jwt("pia", "phone");
        let other = self.jwt("bob", "b");
        self.succeeds("session", &laptop).await;
        self.assert_statuses(&[(&laptop, 401), (&phone, 200)], "a session")
            .await;
        // The caller's token may expire while the handler runs.
        let mut claims = self.claims(&phone).await;
        claims["exp"] = json!(now() - 10);
        self.call("user", &phone, &claims).await.expect(200, "expired claims");
        self.assert_statuses(&[(&phone, 401), (&other, 200)], "a user").await;
        let calls = ["/sessions/laptop", "/users/pia"].map(|path| self.id(path));
        let paths = self.admin_api.paths();
        assert!(calls.iter().all(|call| paths.contains(call)), "{paths:?}");
    }

    async fn an_issuer_without_a_provider_sign_out(&self) {
        let id = self.id("oda");
        let token = self.deployment.opaque_token(json!({ "sub": id, "jti": id }));
        assert_eq!(self.fails("session", &token).await["retryable"], false);
        self.succeeds("user", &token).await;
        self.assert_statuses(&[(&token, 401), (&self.jwt("oda", "o"), 200)], "an opaque token")
            .await;
    }

    async fn token_records(&self) {
        let deployment = self.deployment;
        for (name, kind, by_key) in [("sam", "session", false), ("uma", "user", false), ("kim", "user", true)] {
            let owner = self.id(name);
            let [access, refresh] = deployment.session(&owner).await;
            let [second, _] = deployment.session(&owner).await;
            let record = deployment.api_key(&owner).await;
            let key = record["value"].as_str().unwrap();
            let namesake = self.jwt(name, "n");
            assert_eq!(self.fails("session", key).await["retryable"], false);
            self.succeeds(kind, if by_key { key } else { &access }).await;
            let of_second = if kind == "user" { 401 } else { 200 };
            self.assert_statuses(
                &[(&access, 401), (&second, of_second), (key, 200), (&namesake, 200)],
                name,
            )
            .await;
            let request = json!({ "token": refresh, "access": { "audience": NAME } });
            deployment
                .call_records("/v1/tokens/refresh", &request)
                .await
                .expect(422, name);
        }
    }

    async fn the_provider_refuses(&self) {
        let token = self.jwt("refused", "r");
        assert_eq!(self.fails("user", &token).await["succeeded"], false);
        self.assert_statuses(&[(&token, 401)], "the provider refuses").await;
        let by_id = json!({ "subject": self.id("refused"), "issuer": self.deployment.cluster.idp.issuer() });
        // The service with the SDK calls `revoke`, which leaves the provider out.
        let status = if is_sdk(&self.service) { 200 } else { 502 };
        sign_out(&self.service, &by_id).await.expect(status, "a sign-out by ID");
    }

    async fn ids_are_exact(&self) {
        let encoded = self.jwt("%61nn", "e");
        let ann = self.jwt("ann", "a");
        self.succeeds("user", &encoded).await;
        self.assert_statuses(&[(&encoded, 401), (&ann, 200)], "an encoded ID")
            .await;

        let number = self.service.port.number();
        let token = self.deployment.cluster.idp.token(&number.to_string());
        let mut claims = forge::claims(&token);
        claims["sub"] = number.into();
        self.call("user", &token, &claims).await.expect(200, "an integer ID");
        self.assert_statuses(&[(&token, 401)], "an integer ID").await;
    }

    async fn an_expired_token_is_signed_out(&self) {
        let times = json!({ "iat": now() - 20, "exp": now() - 10 });
        let target = json!({ "token": self.deployment.cluster.idp.token_with(times) });
        let status = if is_sdk(&self.service) { 502 } else { 200 };
        sign_out(&self.service, &target)
            .await
            .expect(status, "an expired token");
    }
}
