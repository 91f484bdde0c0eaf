//! A cluster in which every step of a change has to wait.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, UpstreamError};
use authmesh_core::{
    AuthMesh, Cache, LogoutRules, Namespace, ProviderResponse, ProviderSessions, SignOutProvider, Verdict,
};
use authmesh_testkit::{Port, TestClock, TestIssuer, TestMesh, key_ring};
use authmesh_tokens::{Claims, IssuedToken, NewToken, Store as _, Table, Tokens, WithTokens as _};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::sleep;

use crate::faulty_store::FaultyStore;
use crate::setup::{AUDIENCE, ISSUER, rarely_polling};

pub(super) const LATENCY: Duration = Duration::from_millis(10);

fn provider_token(issuer: &TestIssuer) -> String {
    issuer.token_with(json!({"sub": "alice", "sid": "s1"}))
}

/// Refreshes alice's token just before it terminates her session.
#[derive(Debug)]
struct Provider {
    issuer: TestIssuer,
    last_token: Mutex<Option<String>>,
}

impl SignOutProvider for Provider {
    fn supports(&self, _: ProviderSessions<'_>) -> bool {
        true
    }

    fn terminate<'a>(&'a self, _: ProviderSessions<'a>) -> BoxFuture<'a, Result<ProviderResponse, UpstreamError>> {
        Box::pin(async {
            sleep(Duration::from_secs(1)).await;
            *self.last_token.lock() = Some(provider_token(&self.issuer));
            Ok(ProviderResponse::Ended {
                settles: Duration::ZERO,
            })
        })
    }

    fn test(&self) -> BoxFuture<'_, Result<(), UpstreamError>> {
        Box::pin(async { Ok(()) })
    }

    fn rate_limit(&self) -> u32 {
        u32::MAX
    }
}

/// Two nodes, and all that alice has. Node 0 makes the changes, and node 1 has cached her tokens.
pub(crate) struct Fixture {
    pub(crate) cluster: TestMesh,
    pub(crate) node: AuthMesh,
    pub(crate) tokens: Tokens,
    /// Node 1 can verify API keys only while this exists.
    pub(crate) other_tokens: Tokens,
    pub(super) store: FaultyStore,
    provider: Arc<Provider>,
    /// From the provider.
    pub(crate) jwt: String,
    pub(crate) caller: Arc<Verdict>,
    /// Signed by the token records, without a session.
    pub(crate) signed: String,
    pub(crate) key: IssuedToken,
    pub(crate) session: IssuedToken,
    pub(super) link: IssuedToken,
    pub(super) code: IssuedToken,
}

impl Fixture {
    pub(crate) async fn start() -> Self {
        let clock = Arc::new(TestClock::new());
        let issuer = TestIssuer::at(clock.clone());
        let store = FaultyStore::with_latency(LATENCY);
        let tables = [(); 2].map(|()| Table::new(store.clone()).ring(key_ring()).clock(clock.clone()));
        let provider = Arc::new(Provider {
            issuer: issuer.clone(),
            last_token: Mutex::default(),
        });

        let builder = TestMesh::builder()
            .nodes(2)
            .gossip(false)
            .clock(clock)
            .issuer(issuer)
            .customize({
                let tables = tables.clone();
                let provider = Arc::clone(&provider);
                move |node, builder| {
                    builder
                        .log_reader(rarely_polling())
                        .tokens(&tables[node], ISSUER, AUDIENCE)
                        .sign_out(provider.issuer.url(), provider.clone())
                        .logout(provider.issuer.url(), LogoutRules::for_clients(["web"]))
                }
            });
        let cluster = builder.start().await;
        let tokens = tables[0].tokens(&cluster[0]).await.unwrap();

        let jwt = provider_token(cluster.issuer());
        let fixture = Self {
            node: cluster[0].clone(),
            other_tokens: tables[1].tokens(&cluster[1]).await.unwrap(),
            caller: cluster.verify(0, &jwt).await.unwrap(),
            signed: tokens.sign(Claims::new("alice", AUDIENCE)).unwrap(),
            key: tokens.create(NewToken::api_key("alice")).await.unwrap(),
            session: tokens.create(NewToken::session("alice")).await.unwrap(),
            link: tokens
                .create(NewToken::link("reset", "alice").also_revokes("session"))
                .await
                .unwrap(),
            code: tokens
                .create(NewToken::code("unlock", "alice").also_revokes("api-key"))
                .await
                .unwrap(),
            cluster,
            tokens,
            store,
            provider,
            jwt,
        };

        for token in [&*fixture.jwt, &*fixture.signed, &*fixture.key.value] {
            fixture.cluster.wait_until_accepted(1, token).await;
        }
        for port in [Port::Log, Port::Store, Port::Members] {
            fixture.cluster.node(0).redis_faults().on(port).delay(LATENCY);
        }
        fixture
    }

    pub(crate) async fn rejects(&self, token: &str) -> bool {
        self.cluster.verify(1, token).await.is_err()
    }

    pub(crate) async fn has_ended(&self, token: &IssuedToken) -> bool {
        let row = self.store.get(token.id).await.unwrap();
        row.is_none_or(|row| row.ended_at.is_some())
    }

    /// The provider was called, and the last token that it issued is revoked.
    pub(crate) async fn is_signed_out_at_provider(&self) -> bool {
        let Some(token) = self.provider.last_token.lock().clone() else {
            return false;
        };
        self.rejects(&token).await
    }

    pub(super) fn cache(&self, node: usize) -> Cache<u32> {
        self.cluster[node].cache(Namespace::new("numbers")).unwrap()
    }
}
