//! A table that was restored from a backup, when no revocation of that time is left.

use authmesh_test_support::eventually;
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::{EarlierRevocation, Error, IssuedToken, NewToken, Refusal, Table, Tokens};
use sqlx::{Connection as _, PgConnection, SqliteConnection};

use crate::links::refused;
use crate::sessions::access;
use crate::setup::TokenCluster;
use crate::signing::{kid, kids, sign};

const BACKUP: &str = "CREATE TABLE backup AS SELECT * FROM authmesh_tokens";
const RESTORE: &str = "DELETE FROM authmesh_tokens; INSERT INTO authmesh_tokens SELECT * FROM backup";

async fn run(url: &str, sql: &'static str) {
    if url.starts_with("sqlite") {
        let mut connection = SqliteConnection::connect(url).await.unwrap();
        sqlx::raw_sql(sql).execute(&mut connection).await.unwrap();
    } else {
        let mut connection = PgConnection::connect(url).await.unwrap();
        sqlx::raw_sql(sql).execute(&mut connection).await.unwrap();
    }
}

async fn refreshed(tokens: &Tokens, mut session: IssuedToken) -> IssuedToken {
    for _ in 0..4 {
        session = tokens.refresh(&session.value).await.unwrap();
    }
    session
}

async fn assert_tokens_stay_revoked(url: &str) {
    Table::migrate(url).await.unwrap();
    let setup = TokenCluster::on_url(1, url).await;
    let tokens = &setup.tokens[0];
    let stolen = sign(tokens);
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    let key = async |owner: &str| tokens.create(NewToken::api_key(owner)).await.unwrap();
    let leaked = key("alice").await;
    let of_bob = key("bob").await;
    let kept = key("carol").await;
    run(url, BACKUP).await;

    let session = refreshed(tokens, session).await;
    tokens.rotate(Some(&kid(&stolen))).await.unwrap();
    tokens.consume("reset", &link.value).await.unwrap();
    tokens.revoke(leaked.id).await.unwrap();
    tokens.revoke_all("bob", "api-key").await.unwrap();
    setup.mesh.shutdown().await;

    run(url, RESTORE).await;
    // Two nodes, without the revocations of that time.
    let setup = TokenCluster::on_url(2, url).await;
    let tokens = &setup.tokens[0];
    let verifier = setup.node(1).verifier();
    let before = access(tokens, &tokens.create(NewToken::session("dave")).await.unwrap());
    let mut next = None;
    let mut links = 0;
    loop {
        let done = tokens.secure_after_restore(next).await.unwrap();
        links += done.links;
        next = done.next;
        if next.is_none() {
            break;
        }
    }
    assert_eq!(links, 1);
    let ended = tokens.revoke_again(&EarlierRevocation::Key(leaked.id)).await.unwrap();
    let at = of_bob.record.created_at;
    tokens.create(NewToken::api_key("bob")).await.unwrap();
    let of_owner = |at| EarlierRevocation::Owner {
        owner: "bob".into(),
        at,
    };
    assert_eq!(
        tokens.revoke_again(&of_owner(at - 1)).await.unwrap(),
        0,
        "it was made later"
    );
    assert!(tokens.revoke_again(&of_owner(at)).await.unwrap() >= 1);
    assert_eq!(ended, 1);

    for token in [&stolen, &before] {
        setup.until_refused(1, token, "what was signed before is refused").await;
    }
    assert!(!kids(tokens).contains(&kid(&stolen)));
    for key in [&leaked, &of_bob] {
        setup.until_refused(1, &key.value, "the key is refused").await;
    }
    verifier.verify(&kept.value).await.unwrap();
    for tokens in &setup.tokens {
        eventually("sessions end without an alarm", async || {
            let answer = tokens.refresh(&session.value).await.unwrap_err();
            assert_ne!(answer, Error::Refused(Refusal::Copied));
            answer == Error::Refused(Refusal::Ended)
        })
        .await;
    }
    assert_eq!(refused(tokens.consume("reset", &link.value).await), Refusal::Ended);
    eventually("their rows say so", async || {
        tokens.get(session.id).await.unwrap().unwrap().ended_at.is_some()
    })
    .await;
    eventually("users sign in again", async || {
        let session = tokens.create(NewToken::session("alice")).await.unwrap();
        verifier.verify(&access(tokens, &session)).await.is_ok() && tokens.refresh(&session.value).await.is_ok()
    })
    .await;
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_stay_revoked_after_a_sqlite_restore() {
    let folder = tempfile::tempdir().unwrap();
    assert_tokens_stay_revoked(&format!("sqlite://{}/t.db", folder.path().display())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn tokens_stay_revoked_after_a_postgresql_restore() {
    let server = Postgres::start().await;
    assert_tokens_stay_revoked(&server.url()).await;
}
