//! Tests that configured files are reloaded when they change.

use std::path::{Path, PathBuf};

use authmesh_core::ports::{KeyFetch, KeySource as _};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::*;
use crate::serve::api::admin::auth::access::load_access;
use crate::serve::base::credential::Credential;
use crate::serve::node::issuer::IssuerClients;

const ANN: &str = "ann:admin:the-credential-of-ann";
const BEN: &str = "ben:revoke:the-credential-of-ben";

/// A file in a Kubernetes volume. Kubernetes updates it by replacing a symlink to its directory.
pub(super) struct MountedFile {
    folder: TempDir,
    version: u32,
}

impl MountedFile {
    pub(super) fn new(text: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("..data/file", folder.path().join("file")).unwrap();
        let mut mounted = Self { folder, version: 0 };
        mounted.publish(text);
        mounted
    }

    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join("file")
    }

    fn publish(&mut self, text: &str) {
        self.version += 1;
        let name = format!("..{}", self.version);
        let at = self.folder.path();
        std::fs::create_dir(at.join(&name)).unwrap();
        std::fs::write(at.join(&name).join("file"), text).unwrap();
        std::os::unix::fs::symlink(&name, at.join("..data_tmp")).unwrap();
        std::fs::rename(at.join("..data_tmp"), at.join("..data")).unwrap();
    }

    /// Replaces the file, and waits for the documented reload time.
    pub(super) async fn replace(&mut self, text: &str) {
        self.publish(text);
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(10)).await;
        tokio::time::resume();
    }
}

fn with_file(name: &str, path: &Path, more: &[(&str, &str)]) -> Config {
    let base = [
        ("ISSUERS_0_URL", ISSUER),
        ("ISSUERS_0_AUDIENCE", "dev-api"),
        ("DANGER_ALLOW_HTTP", "true"),
        (name, path.to_str().unwrap()),
    ];
    config(&[&base[..], more].concat())
}

/// Signs in to the status page. Returns the headers that it sends from then on, or `None` if the credential is wrong.
async fn sign_in(router: &Router, credential: &str) -> Option<[(&'static str, String); 2]> {
    let page = ("x-authmesh-page", "1".to_owned());
    let request = Request::post("/v1/session").header(page.0, &page.1);
    let body = Body::from(json!({ "credential": credential }).to_string());
    let response = router.clone().oneshot(request.body(body).unwrap()).await.unwrap();
    let cookie = response.headers().get("set-cookie")?.to_str().unwrap().to_owned();
    Some([("cookie", cookie.split(';').next().unwrap().to_owned()), page])
}

async fn status(router: &Router, headers: &[(&str, &str)]) -> u16 {
    call(router, "GET", "/v1/health", headers, "").await.status().as_u16()
}

#[tokio::test]
async fn a_removed_operator_loses_all_rights() {
    let setup = TestServer::new(&[]).await;
    let files = WatchedFiles::default();
    let mut operators = MountedFile::new(&format!("{ANN}\n{BEN}\n"));
    let config = with_file("ADMIN_OPERATORS_FILE", &operators.path(), &[]);
    let access = load_access(&config, &files).unwrap();
    let router = admin_router(service_for(&setup.mesh), access, files);
    let page = sign_in(&router, "the-credential-of-ben").await.unwrap();
    let page = page.each_ref().map(|(name, value)| (*name, value.as_str()));
    let [ann, ben, carl] = ["ann", "ben", "carl"].map(|name| format!("Bearer the-credential-of-{name}"));
    let [ann, ben, carl] = [&ann, &ben, &carl].map(|bearer| [("authorization", bearer.as_str())]);
    let all = async || {
        let of = async |headers: &[(&str, &str)]| status(&router, headers).await;
        [of(&ann).await, of(&ben).await, of(&page).await, of(&carl).await]
    };
    assert_eq!(all().await, [200, 200, 200, 401]);

    operators.replace(ANN).await;
    assert_eq!(all().await, [200, 401, 401, 401]);

    let trouble = async || {
        let response = call(&router, "GET", "/v1/health", &ann, "").await;
        json_body(response).await["files"][0]["trouble"].clone()
    };
    assert_eq!(trouble().await, Value::Null);
    operators
        .replace(&format!("{ANN}\ncarl:root:the-credential-of-carl"))
        .await;
    assert_eq!(all().await, [200, 401, 401, 401], "a wrong file changes nothing");
    let shown = trouble().await.as_str().unwrap().to_owned();
    assert!(shown.starts_with("admin.operators_file "), "{shown}");
    assert!(shown.contains("entry 2"), "{shown}");
    assert!(!shown.contains("carl"), "{shown}");

    operators
        .replace(&format!("{ANN}\ncarl:read:the-credential-of-carl"))
        .await;
    assert_eq!(all().await, [200, 401, 401, 200]);
    assert_eq!(trouble().await, Value::Null);
}

#[tokio::test]
async fn credentials_of_the_listeners_can_be_replaced() {
    let setup = TestServer::new(&[]).await;
    let files = WatchedFiles::default();
    let mut file = MountedFile::new("the-former-credential");
    let config = with_file("ADMIN_TOKEN_FILE", &file.path(), &[]);
    let access = load_access(&config, &files).unwrap();
    let cache = [("CACHE_API_LISTEN", "127.0.0.1:1")];
    let config = with_file("CACHE_API_TOKEN_FILE", &file.path(), &cache);
    let cache = Credential::for_cache_api(&config, config.cache_api.token.as_ref().unwrap(), &files);
    let router = admin_router(service_for(&setup.mesh), access, files.clone());
    let accepts = async |credential| (sign_in(&router, credential).await.is_some(), cache.matches(credential));
    assert_eq!(accepts("the-former-credential").await, (true, true));
    file.replace("the-present-credential\n").await;
    assert_eq!(accepts("the-former-credential").await, (false, false));
    assert_eq!(accepts("the-present-credential").await, (true, true));
    file.replace("short").await;
    assert_eq!(accepts("the-present-credential").await, (true, true));
    assert!(files.status().iter().all(|file| file.trouble.is_some()));
}

/// Answers every request over TLS, with a certificate of the authority in `root.pem` there. Returns the URL.
pub(super) async fn issuer_with_private_authority() -> String {
    let certificate = CertificateDer::from_pem_slice(include_bytes!("../../../../authmesh-oidc/tests/tls/server.pem"));
    let key = PrivateKeyDer::from_pem_slice(include_bytes!("../../../../authmesh-oidc/tests/tls/server.key"));
    let tls = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.unwrap()], key.unwrap())
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/keys", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            // Clients that do not trust the certificate leave.
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let _ = stream.read(&mut [0; 4096]).await;
            let response =
                "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 11\r\n\r\n{\"keys\":[]}";
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    });
    url
}

#[tokio::test]
async fn the_bearer_token_for_introspection_can_be_replaced() {
    let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
    let app = Router::new().fallback(move |headers: http::HeaderMap| {
        sender.send(headers["authorization"].clone()).unwrap();
        async { axum::Json(json!({ "active": false })) }
    });
    let endpoint = format!("{}/introspect", serve(app).await);
    let mut token = MountedFile::new("first\n");
    let files = WatchedFiles::default();
    let more = [
        ("ISSUERS_0_VALIDATE", "introspection"),
        ("ISSUERS_0_UPSTREAM_ENDPOINT", &endpoint),
    ];
    let config = with_file("ISSUERS_0_UPSTREAM_TOKEN_FILE", &token.path(), &more);
    let clients = IssuerClients::for_node(&config, &files).unwrap();
    let source = clients[0].token_source(config.issuers[0].upstream.as_ref().unwrap());
    let source = source.unwrap();
    source.ask("opaque").await.unwrap();
    assert_eq!(received.recv().await.unwrap(), "Bearer first");
    token.replace("second").await;
    source.ask("opaque").await.unwrap();
    assert_eq!(received.recv().await.unwrap(), "Bearer second");
}

#[tokio::test]
async fn ca_file_of_an_issuer_can_be_replaced() {
    let root = include_str!("../../../../authmesh-oidc/tests/tls/root.pem");
    let url = issuer_with_private_authority().await;
    let files = WatchedFiles::default();
    let mut file = MountedFile::new(include_str!("../../config/tests/certificate.pem"));
    let own = [("ISSUERS_0_JWKS_URL", url.as_str())];
    let config = with_file("ISSUERS_0_HTTP_CA_FILE", &file.path(), &own);
    let clients = IssuerClients::for_node(&config, &files).unwrap();
    let source = clients[0].key_source().unwrap();
    let error = source.fetch(KeyFetch::default()).await.unwrap_err();
    assert!(error.what.contains("unknown authority"), "{}", error.what);

    file.replace(root).await;
    source.fetch(KeyFetch::default()).await.unwrap();
    file.replace("garbage").await;
    source.fetch(KeyFetch::default()).await.unwrap();
    let status = files.status();
    let trouble = status[0].trouble.as_ref().unwrap();
    assert!(trouble.starts_with("issuers[0].http.ca_file names a file"), "{trouble}");
}
