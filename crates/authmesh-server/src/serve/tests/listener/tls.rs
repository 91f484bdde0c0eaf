//! Tests listeners with TLS on real sockets.

use std::net::SocketAddr;

use authmesh_core::keyring::RingFile;
use rcgen::{CertificateParams, KeyPair};
use reqwest::tls::TlsInfo;
use time::OffsetDateTime;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::serve::tests::files::MountedFile;
use crate::serve::tests::*;
use crate::serve::{Node, RunningNode, ServerCertificate, Sockets};

/// A self-signed certificate for 127.0.0.1 that is valid between two days, counted from today.
pub(in crate::serve::tests) fn certificate(key: &KeyPair, [first_day, last_day]: [i64; 2]) -> rcgen::Certificate {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let day = |number| OffsetDateTime::now_utc() + time::Duration::days(number);
    (params.not_before, params.not_after) = (day(first_day), day(last_day));
    params.self_signed(key).unwrap()
}

/// The PEM of a valid certificate, and that of its authority, which is valid until `last_day`.
fn chain(key: &KeyPair, last_day: i64) -> [String; 2] {
    chain_signed_by(&KeyPair::generate().unwrap(), key, last_day)
}

fn chain_signed_by(authority_key: &KeyPair, key: &KeyPair, last_day: i64) -> [String; 2] {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "intermediate");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.not_after = OffsetDateTime::now_utc() + time::Duration::days(last_day);
    let authority = rcgen::CertifiedIssuer::self_signed(params, authority_key).unwrap();
    let leaf = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    [leaf.signed_by(key, &authority).unwrap().pem(), authority.pem()]
}

const VALID: [i64; 2] = [-1, 90];

struct TlsFixture {
    node: RunningNode,
    address: SocketAddr,
    admin: SocketAddr,
    key: KeyPair,
    cert_file: MountedFile,
    key_file: MountedFile,
}

fn tls_config(cert_file: &MountedFile, key_file: &MountedFile, more: &[(&str, &str)]) -> Config {
    let paths = [cert_file, key_file].map(|file| file.path().display().to_string());
    let settings = [
        ("ISSUERS_0_URL", "https://login.example.com"),
        ("ISSUERS_0_AUDIENCE", "dev-api"),
        ("SERVER_LISTEN", "127.0.0.1:0"),
        ("ADMIN_LISTEN", "127.0.0.1:0"),
        ("ADMIN_TOKEN", CREDENTIAL),
        ("TLS_CERT_FILE", &paths[0]),
        ("TLS_KEY_FILE", &paths[1]),
    ];
    config(&[&settings[..], more].concat())
}

impl TlsFixture {
    async fn start(more: &[(&str, &str)]) -> Self {
        let key = KeyPair::generate().unwrap();
        let cert_file = MountedFile::new(&certificate(&key, VALID).pem());
        let key_file = MountedFile::new(&key.serialize_pem());
        let mesh = TestServer::new(&[]).await.mesh;
        let files = WatchedFiles::default();
        let config = tls_config(&cert_file, &key_file, more);
        let sockets = Sockets::bind(&config, false, &files).await.unwrap();
        let address = sockets.forward_address().unwrap();
        let admin = sockets.admin_address().unwrap();
        let sign_out = service_for(&mesh);
        let metrics = Metrics::new().unwrap();
        let settings = ForwardSettings::for_dev(&mesh, &[]).unwrap();
        let node = RunningNode::start(
            Node {
                sign_out,
                metrics,
                files,
            },
            sockets,
            settings,
            Limits::default(),
        );
        Self {
            node,
            address,
            admin,
            key,
            cert_file,
            key_file,
        }
    }

    /// The certificate that a new connection gets.
    async fn served_certificate(&self) -> Vec<u8> {
        let response = client()
            .get(format!("https://{}/livez", self.address))
            .send()
            .await
            .unwrap();
        assert_eq!(response.status(), 200);
        let info = response.extensions().get::<TlsInfo>().unwrap();
        info.peer_certificate().unwrap().to_vec()
    }
}

/// Accepts any certificate, which the tests then compare.
fn client() -> reqwest::Client {
    let builder = reqwest::Client::builder().no_proxy().tls_info(true);
    builder.tls_danger_accept_invalid_certs(true).build().unwrap()
}

#[tokio::test]
async fn a_certificate_is_replaced_only_by_a_usable_one() {
    let mut tls = TlsFixture::start(&[]).await;
    let first = tls.served_certificate().await;
    let new_key = KeyPair::generate().unwrap();
    let renewed = certificate(&new_key, VALID);
    for (content, cause) in [
        (String::new(), "contains no certificate"),
        (certificate(&tls.key, [-9, -1]).pem(), "expired at"),
        (certificate(&tls.key, [1, 90]).pem(), "is not valid before"),
        (chain(&tls.key, -1).concat(), "(number 2 in the file) that expired at"),
        (
            chain(&tls.key, 90)[0].clone() + &chain(&tls.key, 90)[1],
            "is not signed by any",
        ),
        (
            renewed.pem(),
            "does not begin with the certificate for the key in tls.key_file",
        ),
    ] {
        tls.cert_file.replace(&content).await;
        assert_eq!(tls.served_certificate().await, first, "{cause}");
        let causes = causes(&tls.node.mesh, "file_unusable");
        assert!(matches!(&causes[..], [only] if only.contains(cause)), "{causes:?}");
    }
    tls.key_file.replace(&new_key.serialize_pem()).await;
    assert_eq!(tls.served_certificate().await, renewed.der().to_vec());
    assert_eq!(causes(&tls.node.mesh, "file_unusable"), [""; 0]);

    // The next restart would fail, so a broken key is a problem even if the certificate has not changed.
    tls.key_file.replace("").await;
    assert!(causes(&tls.node.mesh, "file_unusable")[0].contains("tls.key_file names a file that contains no"));
}

#[tokio::test]
async fn a_chain_expires_with_its_intermediate_certificate() {
    let mut tls = TlsFixture::start(&[]).await;
    let first = tls.served_certificate().await;
    tls.cert_file.replace(&chain(&tls.key, 3).concat()).await;
    assert_ne!(tls.served_certificate().await, first);
    let settings = tls_config(&tls.cert_file, &tls.key_file, &[]).tls.unwrap();
    let certificate = ServerCertificate::load(&settings).unwrap();
    assert!(certificate.expiry_warning(now()).unwrap().contains("intermediate"));
    assert!(
        certificate
            .date_error(now() + 4 * 86_400)
            .unwrap()
            .contains("intermediate")
    );
}

#[tokio::test]
async fn only_the_certificates_that_a_path_needs_must_be_valid() {
    let mut tls = TlsFixture::start(&[]).await;
    let first = tls.served_certificate().await;
    let authority_key = KeyPair::generate().unwrap();
    let [leaf, authority] = chain_signed_by(&authority_key, &tls.key, 90);
    let [_, expired_copy] = chain_signed_by(&authority_key, &tls.key, -1);
    let spare_root = certificate(&KeyPair::generate().unwrap(), [-90, -1]).pem();
    let bundle = [expired_copy, authority, spare_root].concat();
    // This expired authority has the same name, but another key.
    tls.cert_file.replace(&(chain(&tls.key, -1).concat() + &bundle)).await;
    assert_eq!(tls.served_certificate().await, first);
    tls.cert_file.replace(&(leaf + &bundle)).await;
    assert_ne!(tls.served_certificate().await, first);
    let settings = tls_config(&tls.cert_file, &tls.key_file, &[]).tls.unwrap();
    assert_eq!(ServerCertificate::load(&settings).unwrap().date_error(now()), None);
}

#[cfg(feature = "tokens")]
#[tokio::test(start_paused = true)]
async fn client_certificates_are_a_problem_until_they_are_renewed() {
    use authmesh_redis::WithRedis as _;
    use authmesh_tokens::WithTokens as _;

    let key = KeyPair::generate().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let [pem, ring] = ["client.pem", "ring"].map(|name| folder.path().join(name).display().to_string());
    let write = |days| std::fs::write(&pem, certificate(&key, days).pem() + &key.serialize_pem()).unwrap();
    write(VALID);
    RingFile::generate().unwrap().create(ring.as_ref()).unwrap();
    // The SDK does the checks, so this node has no part of the server.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let redis = authmesh_redis::RedisConfig::new(&format!("rediss://{address}"))
        .unwrap()
        .client_certificate(&pem, &pem);
    let database = format!("postgres://{address},{address}/auth?sslcert={pem}&sslkey={pem}");
    let table = authmesh_tokens::Table::new(authmesh_tokens::SqlStore::new(&database).unwrap());
    let builder = AuthMesh::builder().key_ring_file(ring).redis_with(redis);
    let mesh = builder
        .tokens(&table, "https://own.test", "dev-api")
        .start()
        .await
        .unwrap();
    table.tokens(&mesh).await.unwrap();
    // The last certificate is short-lived, and not due for renewal.
    for (days, expected) in [([-80, 10], [2, 0]), ([-90, -1], [0, 2]), ([-1, 1], [0, 0])] {
        write(days);
        tokio::time::sleep(Duration::from_secs(6)).await;
        let listed = ["certificate_expiring", "certificate_invalid"].map(|kind| causes(&mesh, kind).len());
        assert_eq!(listed, expected, "{days:?}");
    }
}

#[tokio::test]
async fn stalled_handshakes_hold_up_no_one_and_time_out() {
    let tls = TlsFixture::start(&[]).await;
    let mut stalled = Vec::new();
    // Nothing, the start of a handshake, and a record that is not one.
    for start in [&[][..], &[22, 3, 1, 2, 0, 1], &[23, 3, 3, 0, 1, 0]].repeat(10) {
        let mut stream = TcpStream::connect(tls.address).await.unwrap();
        stream.write_all(start).await.unwrap();
        stalled.push(stream);
    }
    tls.served_certificate().await;
    let error = stalled[0].try_read(&mut [0]).unwrap_err();
    assert_eq!(
        error.kind(),
        std::io::ErrorKind::WouldBlock,
        "the first handshake is still open"
    );
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(11)).await;
    tokio::time::resume();
    for mut stream in stalled {
        let closed = tokio::time::timeout(Duration::from_secs(60), stream.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok());
    }
}

#[tokio::test]
async fn plain_http_is_told_to_use_https() {
    let tls = TlsFixture::start(&[("TLS_LISTENERS", "server")]).await;
    let response = client()
        .get(format!("http://{}/livez", tls.address))
        .send()
        .await
        .unwrap();
    assert_eq!(response.status(), 400);
    assert!(response.text().await.unwrap().contains("https://"));
    let request = client().get(format!("http://{}/v1/stats", tls.admin));
    assert_eq!(request.bearer_auth(CREDENTIAL).send().await.unwrap().status(), 200);
}

#[tokio::test]
async fn the_cookie_of_the_status_page_is_secure() {
    let tls = TlsFixture::start(&[]).await;
    let request = client()
        .post(format!("https://{}/v1/session", tls.admin))
        .header("x-authmesh-page", "1");
    let response = request
        .body(json!({ "credential": CREDENTIAL }).to_string())
        .send()
        .await
        .unwrap();
    assert!(response.headers()["set-cookie"].to_str().unwrap().ends_with("; Secure"));
}

#[test]
fn the_dates_of_a_certificate_are_read_to_the_second() {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
    // X.509 has another format for dates after 2049.
    let (not_before, not_after) = (1_700_000_000, 2_600_000_000);
    let date = |unix: u64| OffsetDateTime::from_unix_timestamp(unix.try_into().unwrap()).unwrap();
    (params.not_before, params.not_after) = (date(not_before), date(not_after));
    // `openssl req -x509` makes such a certificate.
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let both = MountedFile::new(&(params.self_signed(&key).unwrap().pem() + &key.serialize_pem()));
    let settings = tls_config(&both, &both, &[("TLS_EXPIRY_WARNING", "1h")]).tls.unwrap();
    let certificate = ServerCertificate::load(&settings).unwrap();
    let problems_at = |now| [certificate.date_error(now), certificate.expiry_warning(now)].map(|text| text.is_some());
    for (now, expected) in [
        (not_before - 1, [true, false]),
        (not_before, [false, false]),
        (not_after - 3600, [false, false]),
        (not_after - 3599, [false, true]),
        (not_after, [false, true]),
        (not_after + 1, [true, false]),
    ] {
        assert_eq!(problems_at(now), expected, "{now}");
    }
    assert!(
        certificate
            .expiry_warning(not_after)
            .unwrap()
            .ends_with("expires at 2052-05-22 14:13 UTC")
    );
}
