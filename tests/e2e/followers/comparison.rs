//! Checks that the packages and a node agree about random tokens after random revocations.

use std::fs::File;
use std::io::Write as _;

use authmesh_core::jose::Algorithm;
use authmesh_core::ports::UpstreamError;
use authmesh_core::{
    Claim, Client, JwtId, RevocationRequest, Session, SigningKey, Subject, Target, Token, WholeIssuer,
};
use authmesh_test_support::process::run;
use authmesh_test_support::rng::Rng;
use authmesh_testkit::{TestIssuer, TestMesh, forge};
use serde_json::{Value, json};

use super::Packages;

const REVOCATIONS: usize = 100;
const TOKENS: usize = 1000;
const PATTERN: &str = "https://{tenant}.example.com/v2/{realm}";

/// A value that several tokens have, or none.
fn name(rng: &mut Rng, kind: &str, count: usize) -> Value {
    // Often missing, so that what takes its place is compared too.
    match (rng.below(4), rng.below(count)) {
        (0, _) => Value::Null,
        (_, 0) => json!(format!("{kind}, \u{e9}\"\\\u{1f600}")),
        (_, number) => json!(format!("{kind}{number}")),
    }
}

fn token(rng: &mut Rng, issuer: &TestIssuer) -> String {
    let issued_at = issuer.now() - rng.below(7200) as u64;
    let role = |rng: &mut Rng| {
        rng.choose(&[json!("admin"), json!("user"), json!(7), json!(true), json!([1])])
            .clone()
    };
    let member = |rng: &mut Rng| {
        rng.choose(&[json!({ "id": "7" }), json!(0), json!(false), Value::Null])
            .clone()
    };
    let roles = match rng.below(4) {
        0 => json!([role(rng), role(rng)]),
        1 => role(rng),
        2 => json!({ "admin": member(rng), "true": member(rng) }),
        _ => Value::Null,
    };
    // More than a day cannot be revoked.
    let lifetime = *rng.choose(&[7300, 20_000, 86_400, 86_401]);
    let claims = json!({
        "iat": issued_at, "exp": issued_at + lifetime, "sub": name(rng, "user", 150), "sid": name(rng, "session", 300),
        "jti": name(rng, "token", 500), "client_id": name(rng, "client", 12), "azp": name(rng, "client", 12),
        "cid": name(rng, "client", 12), "oid": name(rng, "user", 150), "roles": roles, "org": { "a/b": [name(rng, "org", 30)] },
    });
    issuer.mint().claims(claims).sign()
}

/// Something that a token has, or could have.
fn target(rng: &mut Rng, issuer: &str, token: &str, deep: bool) -> Target {
    let claims = forge::claims(token);
    let value = |name: &str| claims[name].as_str().unwrap_or("user5").to_owned();
    match rng.below(if deep { 12 } else { 5 }) {
        0 => Session::new(issuer, value("sid")).into(),
        1 => Client::new(issuer, value(["client_id", "azp", "cid"][rng.below(3)])).into(),
        2 => Claim::new(issuer, "/org/a~1b", claims["org"]["a/b"][0].as_str().unwrap_or("org5")).into(),
        3 => Claim::new(issuer, "/roles", *rng.choose(&["admin", "7", "true"])).into(),
        4 | 5 => Subject::new(issuer, value(if rng.below(2) == 0 { "sub" } else { "oid" })).into(),
        6 => JwtId::new(issuer, value("jti")).into(),
        7 => Token::new(token).into(),
        8 => SigningKey::kid(issuer, forge::header(token)["kid"].as_str().unwrap()).into(),
        9 => WholeIssuer::new(issuer).into(),
        _ => {
            let one = target(rng, issuer, token, false);
            let other = target(rng, issuer, token, false);
            one.only(other)
        }
    }
}

#[tokio::test(start_paused = true)]
async fn packages_and_node_agree_about_random_revocations() {
    let mut rng = Rng::new(20, &[]);
    let first = TestIssuer::new();
    let others: Vec<TestIssuer> = [
        "https://other.example",
        "https://a.example.com/v2/x",
        "https://b.example.com/v2/x..y",
    ]
    .map(|url| TestIssuer::named(url, first.clock()))
    .into();
    let fixed = others[0].clone();
    let learned = others[1..].to_vec();
    let mesh = TestMesh::builder().nodes(1).gossip(false).issuer(first.clone());
    let mesh = mesh.customize(move |_, builder| {
        let learned = learned.clone();
        let source = move |url: &str| {
            let known = learned.iter().find(|issuer| issuer.url() == url);
            Ok::<_, UpstreamError>(known.unwrap().source())
        };
        let named = fixed.rules().named_claim("client", "/cid").also_subject("/oid");
        builder.issuer(fixed.url(), fixed.source(), named).issuer_template(
            PATTERN,
            source,
            TestIssuer::eager_keys(),
            fixed.rules(),
        )
    });
    let mesh = mesh.start().await;
    let node = &mesh[0];
    let issuers: Vec<TestIssuer> = [first].into_iter().chain(others).collect();
    let mut tokens = Vec::new();
    for round in 0..TOKENS {
        if round == TOKENS / 2 {
            issuers.iter().for_each(|issuer| issuer.rotate_to(Algorithm::ES256));
        }
        let issuer = rng.choose(&issuers);
        tokens.push(token(&mut rng, issuer));
    }
    let stranger = TestIssuer::named("https://c.example.com/v2/..", issuers[0].clock());
    tokens.push(stranger.token("alice"));

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("lines");
    let mut file = File::create(&path).unwrap();
    let mut write = |line: &Value| writeln!(file, "{line}").unwrap();
    let claimed: Vec<Value> = tokens
        .iter()
        .map(|token| json!([token, forge::claims(token)]))
        .collect();
    write(&json!({ "tokens": claimed }));
    let mut follower = node.follow().unwrap();
    let mut counts = [0, 0];
    for _ in 0..REVOCATIONS {
        let (index, issuer) = loop {
            let index = rng.below(TOKENS);
            let claims = forge::claims(&tokens[index]);
            // Only tokens that are still valid can be revoked by themselves.
            if node.verifier().verify(&tokens[index]).await.is_ok() {
                break (index, claims["iss"].as_str().unwrap().to_owned());
            }
        };
        let target = target(&mut rng, &issuer, &tokens[index], true);
        let mut order = RevocationRequest::new(target).not_before(issuers[0].now() - rng.below(7200) as u64);
        if rng.below(6) == 0 {
            order = order.except_session(format!("session{}", rng.below(300)));
        }
        // Some combinations make no sense, and are refused.
        let _ = node.revoke_all([order]).await;
        loop {
            let message: Value = serde_json::from_str(&follower.next().await.unwrap()).unwrap();
            write(&json!({ "message": message }));
            if message.get("until").is_some() {
                break;
            }
        }
        let mut answers = String::new();
        for token in &tokens {
            let is_valid = node.verifier().verify(token).await.is_ok();
            counts[usize::from(is_valid)] += 1;
            answers.push(if is_valid { '1' } else { '0' });
        }
        write(&json!({ "answers": answers }));
    }
    assert!(counts.into_iter().all(|count| count > 10_000), "{counts:?}");
    mesh.shutdown().await;
    let packages = Packages::install();
    for script in ["compare.mjs", "compare.py"] {
        let output = run(packages.run(script).stdin(File::open(&path).unwrap()));
        let all = REVOCATIONS * (TOKENS + 1);
        assert_eq!(output.trim(), format!("{all} pairs agree"));
    }
}
