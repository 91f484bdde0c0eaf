//! One cluster of three nodes: the server, an SDK node, and a second SDK node that prepares the inputs.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, Cache, Namespace, Rules, Subject, UpstreamRules};
use authmesh_oidc::{ClientAuth, HttpClient, HttpKeySource, Introspection};
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Client, http};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::mock_provider::{AUDIENCE, MockProvider};
use authmesh_test_support::ports::Port;
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::{NewToken, Table, Tokens, WithTokens as _};
use tempfile::TempDir;

use crate::link::{Link, Links};

pub(crate) const RECORDS_ISSUER: &str = "https://auth.example.com";
pub(crate) const CACHE_TOKEN: &str = "the-credential-of-the-cache-api";

pub(crate) struct SdkNode {
    pub(crate) mesh: AuthMesh,
    pub(crate) tokens: Tokens,
}

impl SdkNode {
    pub(crate) fn open_cache<V>(&self, name: &str) -> Cache<V>
    where
        V: serde::Serialize + serde::de::DeserializeOwned + Send + Sync + 'static,
    {
        // The cache API declares the same lifetime.
        let namespace = Namespace::new(name).lifetime(Duration::from_secs(86_400));
        self.mesh.cache(namespace).unwrap()
    }
}

pub(crate) struct Deployment {
    pub(crate) server: Authmesh,
    pub(crate) server_links: Links,
    pub(crate) sdk: SdkNode,
    pub(crate) sdk_links: Links,
    /// Its requests are neither delayed nor counted, and what it creates is in no L1 of the other nodes.
    pub(crate) preparer: SdkNode,
    pub(crate) http: Client,
    pub(crate) cache_api: Port,
    pub(crate) token_api: Port,
    pub(crate) service_key: String,
    pub(crate) client_secret: String,
    pub(crate) follower_secret: String,
    pub(crate) cluster: Cluster,
    pub(crate) opaque_provider: MockProvider,
    pub(crate) database: Postgres,
    _folder: TempDir,
}

impl Deployment {
    pub(crate) async fn start(distance: Duration) -> Self {
        let (cluster, opaque_provider, database) =
            tokio::join!(Cluster::start(), MockProvider::start(), Postgres::start());
        Table::migrate(&database.url()).await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let records_ring = key_ring(folder.path());
        let start_links = async || Links {
            redis: Link::start(cluster.redis.address(), distance).await,
            database: Link::start(database.address(), distance).await,
        };
        let (server_links, sdk_links) = (start_links().await, start_links().await);
        let (jwt_issuer, opaque_issuer) = (cluster.idp.issuer(), opaque_provider.issuer());

        let start_sdk = async |name: &str, redis: String, database: String| {
            let http = HttpClient::builder().danger_allow_http(true).build().unwrap();
            let keys = HttpKeySource::discover(&jwt_issuer, &http).unwrap();
            let provider = Introspection::discover(&opaque_issuer, ClientAuth::none(), &http).unwrap();
            let table = Table::read_only(&database).await.unwrap();
            let table = table.ring_file(&records_ring).unwrap();
            let builder = AuthMesh::builder()
                .name(name)
                .key_ring_file(cluster.key_ring())
                .join(Arc::new(RedisAdapter::lazy(RedisConfig::new(&redis).unwrap()).unwrap()))
                .issuer(&jwt_issuer, Arc::new(keys), Rules::for_audiences([AUDIENCE]))
                .upstream(
                    &opaque_issuer,
                    Arc::new(provider),
                    UpstreamRules::for_audiences([AUDIENCE]),
                )
                .tokens(&table, RECORDS_ISSUER, AUDIENCE);
            let mesh = builder.start().await.unwrap();
            eventually("the node is ready", async || mesh.is_ready()).await;
            let tokens = table.tokens(&mesh).await.unwrap();
            SdkNode { mesh, tokens }
        };
        let preparer = start_sdk("preparer", cluster.redis.url(), database.url()).await;
        let sdk = start_sdk("sdk", sdk_links.redis.relay.url("redis"), sdk_links.database_url()).await;

        let (cache_api, token_api) = (Port::reserve(), Port::reserve());
        let callers =
            format!("clients = [{AUDIENCE:?}]\nfollowers = [{AUDIENCE:?}]\nfollowers_may_sign_out = [{AUDIENCE:?}]\n");
        let secret_file = cluster.write("secret", CACHE_TOKEN);
        let sections = format!(
            "[[issuers]]\nurl = {opaque_issuer:?}\naudience = {AUDIENCE:?}\nvalidate = \"introspection\"\n\
             [issuers.upstream]\nclient_id = {AUDIENCE:?}\nclient_secret_file = {secret_file:?}\n\
             [cache_api]\nlisten = \"{}\"\ntoken_file = {secret_file:?}\n\
             [tokens]\nlisten = \"{}\"\ndatabase = {:?}\nkey_ring_file = {records_ring:?}\n\
             issuer = {RECORDS_ISSUER:?}\naudience = {AUDIENCE:?}\n",
            cache_api.address(),
            token_api.address(),
            server_links.database_url(),
        );
        let server = cluster.node("server").redis(&[server_links.redis.relay.url("redis")]);
        let server = server
            .log_level("warn")
            .server(&callers)
            .sections(&sections)
            .start()
            .await;

        // In its first seconds, a node does not know whose confirmations to wait for.
        eventually("the nodes know each other", async || {
            let receipt = sdk.mesh.revoke(Subject::new(&jwt_issuer, "first")).await;
            receipt.unwrap().missing.is_empty()
        })
        .await;

        let create = async |new| preparer.tokens.create(new).await.unwrap().value.to_string();
        create(NewToken::session("template")).await;
        create(NewToken::api_key("template")).await;
        let scopes = ["issue", "read", "end", "sign"].map(|scope| format!("tokens:{scope}"));
        let derive_secret = |arguments| server.command(arguments).1.trim().to_owned();
        Self {
            service_key: create(NewToken::api_key("service").scopes(scopes)).await,
            client_secret: derive_secret(&["client-secret", AUDIENCE][..]),
            follower_secret: derive_secret(&["client-secret", AUDIENCE, "--follower"]),
            http: http(),
            server,
            server_links,
            sdk,
            sdk_links,
            preparer,
            cache_api,
            token_api,
            cluster,
            opaque_provider,
            database,
            _folder: folder,
        }
    }

    /// Keeps the table small, because the nodes scan it after each revocation.
    pub(crate) fn delete_records(&self) {
        let delete = "DELETE FROM authmesh_tokens WHERE owner LIKE 'user-%' OR owner = ''";
        self.database.sql("postgres", delete);
    }

    pub(crate) async fn stop(self) {
        tokio::join!(self.sdk.mesh.shutdown(), self.preparer.mesh.shutdown());
    }
}
