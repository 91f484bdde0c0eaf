//! An embedded node reloads its files, and takes its name from its machine.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::pair::{Key, KeyPair};
use authmesh_core::keyring::{Place, RingFile};
use authmesh_core::memory::{Cluster, Limits};
use authmesh_core::{AuthMesh, Builder, Subject};
use authmesh_testkit::TestClock;
use aws_lc_rs::encoding::{AsDer as _, PublicKeyX509Der};
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
    RsaKeyPair,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::support::{TestIssuer, accepted, join, rare_polling, until_revoked};

const RSA_1024: &str = "-----BEGIN PUBLIC KEY-----
MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQClq05T4oypm1jXa1p3jPW9mV/I
fjhcoMBDn8fy0t3B+xU9Rxe5fqI+KswTMNCcYcsIhLI9t30zYEa3HSfpvS0DcjSr
mZdRmh9uY3Omg9YpnzOfAytmcd6Q4xUVy/C0x4+XBD7qDQH/g/UKSv3n1kVhA5G0
MaSpROgdg764KsOnVQIDAQAB
-----END PUBLIC KEY-----";

pub(crate) async fn wait_for_reload() {
    tokio::time::sleep(Duration::from_secs(6)).await;
}

fn has_unusable_file(mesh: &AuthMesh) -> bool {
    mesh.health()
        .problems
        .iter()
        .any(|problem| problem.kind == "file_unusable")
}

fn issuer() -> TestIssuer {
    TestIssuer::at(Arc::new(TestClock::new()))
}

fn builder(issuer: &TestIssuer) -> Builder {
    AuthMesh::builder().clock(issuer.clock()).log_reader(rare_polling())
}

fn pem(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        STANDARD.encode(der)
    )
}

/// A public key, and a token that it verifies. The token has a `kid`.
fn pem_and_token(issuer: &TestIssuer, key: Key) -> (String, String) {
    let der: PublicKeyX509Der<'static> = match &key {
        Key::Ed(key) => key.public_key().as_der().unwrap(),
        Key::Ec(key) => key.public_key().as_der().unwrap(),
        Key::Rsa(key) => key.public_key().as_der().unwrap(),
    };
    let claims = issuer.claims(json!({})).to_string();
    let token = KeyPair::from_key(key).access_token("k1", claims.as_bytes()).unwrap();
    (pem("PUBLIC KEY", der.as_ref()), token)
}

fn ed25519() -> Key {
    Key::Ed(Ed25519KeyPair::generate().unwrap())
}

fn with_pem(issuer: &TestIssuer, path: &Path, pem: &str) -> Builder {
    fs::write(path, pem).unwrap();
    builder(issuer).public_key_file(issuer.url(), path, issuer.rules())
}

#[tokio::test(start_paused = true)]
async fn a_rotated_key_ring_is_reloaded() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ring");
    let mut ring = RingFile::generate().unwrap();
    ring.create(&path).unwrap();
    let issuer = issuer();
    let cluster = Cluster::with(Limits::default(), issuer.clock());
    let start = || join(issuer.add_to(builder(&issuer)).key_ring_file(&path), &cluster);
    let service = start().await;
    let token = issuer.token("alice");

    RingFile::generate().unwrap().replace(&path).unwrap();
    wait_for_reload().await;
    assert!(has_unusable_file(&service), "the key ring of another cluster");
    accepted(&service, &token).await;

    ring.add(Place::First).unwrap();
    ring.replace(&path).unwrap();
    wait_for_reload().await;
    assert!(!has_unusable_file(&service));
    start().await.revoke(Subject::new(issuer.url(), "alice")).await.unwrap();
    until_revoked(&service, &token).await;
}

#[tokio::test(start_paused = true)]
async fn a_pem_file_decides_which_keys_are_trusted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let issuer = issuer();
    let rsa = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
    let pkcs1 = pem("RSA PUBLIC KEY", rsa.public_key().as_ref());
    let curves = [&ECDSA_P256_SHA256_FIXED_SIGNING, &ECDSA_P384_SHA384_FIXED_SIGNING];
    let [p256, p384] = curves.map(|curve| Key::Ec(EcdsaKeyPair::generate(curve).unwrap()));
    let keys = [Key::Rsa(rsa), ed25519(), p256, p384].map(|key| pem_and_token(&issuer, key));
    let pems = keys.each_ref().map(|(pem, _)| pem.as_str());
    let mesh = with_pem(&issuer, file.path(), &pkcs1).start().await.unwrap();
    accepted(&mesh, &keys[0].1).await;
    for (pem, expected) in [
        (pems.concat(), [true; 4]),
        ("damaged".to_owned(), [true; 4]),
        (pems[1].replace('\n', "\r\n"), [false, true, false, false]),
        (pem_and_token(&issuer, ed25519()).0, [false; 4]),
    ] {
        fs::write(file.path(), &pem).unwrap();
        wait_for_reload().await;
        for ((_, token), expected) in keys.iter().zip(expected) {
            assert_eq!(mesh.verifier().verify(token).await.is_ok(), expected, "{pem}");
        }
        assert_eq!(has_unusable_file(&mesh), pem == "damaged");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unusable_pem_file_fails_the_start() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let issuer = issuer();
    let private = pem("PRIVATE KEY", b"s3cret");
    let (good, _) = pem_and_token(&issuer, ed25519());
    for (pem, part) in [
        (private.clone(), "contains no public key"),
        (good.clone() + &private, "such as a private key"),
        (good.repeat(5), "more than 4 keys"),
        (good.replace("MCow", ""), "damaged"),
        // X25519, which does not sign.
        (good.replace("K2Vw", "K2Vu"), "is not for RSA"),
        (good.clone() + RSA_1024, "cannot be used"),
    ] {
        let error = with_pem(&issuer, file.path(), &pem).start().await.unwrap_err();
        assert_eq!(error.setting, "public_key_file", "{error}");
        assert!(error.problem.contains(part), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_programs_own_file_is_watched_until_shutdown() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let issuer = issuer();
    let mesh = issuer.add_to(builder(&issuer)).start().await.unwrap();
    let (sender, applied) = std::sync::mpsc::channel();
    fs::write(file.path(), "1\n").unwrap();
    mesh.watch_file(file.path(), |_| Err("wrong".into())).unwrap_err();
    mesh.watch_file(file.path(), move |text| Ok(sender.send(text.parse::<u8>()?)?))
        .unwrap();
    for text in ["wrong", "2", "2"] {
        fs::write(file.path(), text).unwrap();
        wait_for_reload().await;
        assert_eq!(has_unusable_file(&mesh), text == "wrong");
    }
    mesh.shutdown().await;
    fs::write(file.path(), "3").unwrap();
    wait_for_reload().await;
    assert_eq!(Vec::from_iter(applied.try_iter()), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_node_is_named_after_its_host() {
    let issuer = issuer();
    let mesh = issuer.add_to(builder(&issuer)).start().await.unwrap();
    assert_eq!(mesh.stats().node, authmesh_core::setup::host::node_name(None));
}
