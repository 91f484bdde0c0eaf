//! Links and codes: one use, few guesses.

use std::time::Duration;

use authmesh_tokens::{Error, NewToken, Refusal};
use tokio::task::JoinSet;

use crate::setup::TokenCluster;

pub(crate) fn refused<T: std::fmt::Debug>(answer: Result<T, Error>) -> Refusal {
    match answer {
        Err(Error::Refused(why)) => why,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_is_bound_to_its_purpose_and_expires() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    assert_eq!(
        refused(tokens.consume("confirm-email", &link.value).await),
        Refusal::Unknown
    );
    setup.mesh.clock().skip(Duration::from_secs(3600));
    assert_eq!(refused(tokens.peek("reset", &link.value).await), Refusal::Expired);
    assert_eq!(refused(tokens.consume("reset", &link.value).await), Refusal::Expired);
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn codes_are_limited_to_five_guesses_and_five_per_hour() {
    let setup = TokenCluster::in_memory(4).await;
    for n in 0..5 {
        let code = setup.tokens[n % 4]
            .create(NewToken::code("phone", "alice"))
            .await
            .unwrap();
        assert_eq!(code.value.len(), 6);
        assert!(code.value.parse::<u32>().is_ok());
        let wrong = if &*code.value == "000000" { "000001" } else { "000000" };
        let mut guesses = JoinSet::new();
        for guess in 0..100 {
            let tokens = setup.tokens[guess % 4].clone();
            guesses.spawn(async move { refused(tokens.consume_code("phone", "alice", wrong).await) });
        }
        assert_eq!(guesses.join_all().await, vec![Refusal::Unknown; 100]);
        let late = setup.tokens[0].consume_code("phone", "alice", &code.value).await;
        assert_eq!(refused(late), Refusal::Unknown, "the right code comes too late");
    }
    let many = setup.tokens[0].create(NewToken::code("phone", "alice")).await;
    assert!(matches!(many, Err(Error::TooMany { retry_after }) if retry_after <= Duration::from_secs(3600)));
    setup.tokens[0]
        .create(NewToken::code("phone", "bob"))
        .await
        .expect("others are not concerned");

    setup.mesh.clock().skip(Duration::from_secs(3601));
    let code = setup.tokens[1].create(NewToken::code("phone", "alice")).await.unwrap();
    let typed = format!(" {}-{} ", &code.value[..3], &code.value[3..]);
    assert_eq!(
        setup.tokens[2]
            .consume_code("phone", "alice", &typed)
            .await
            .unwrap()
            .owner,
        "alice"
    );
    assert_eq!(
        refused(setup.tokens[2].consume_code("phone", "alice", &typed).await),
        Refusal::Unknown
    );
    setup.mesh.shutdown().await;
}

#[tokio::test]
async fn pasted_code_is_normalized() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let digits = |code: &str, zero: u32| -> String {
        let digit = |c: char| char::from_u32(zero + c.to_digit(10).unwrap()).unwrap();
        code.chars().map(digit).collect()
    };
    let ways: [&dyn Fn(&str) -> String; 8] = [
        &|code| format!("{code}\u{200b}"),
        &|code| format!("\u{feff}{}\u{ad}{}", &code[..3], &code[3..]),
        &|code| format!("{}\u{2013}{}", &code[..3], &code[3..]),
        &|code| format!("\u{202a}{}.{}\u{202c}", &code[..3], &code[3..]),
        &|code| format!("\u{201c}{code}\u{201d}"),
        &|code| digits(code, 0xff10),
        &|code| digits(code, 0x0660),
        &|code| digits(code, 0x0966),
    ];
    for (n, way) in ways.into_iter().enumerate() {
        let owner = n.to_string();
        let code = tokens.create(NewToken::code("login", &owner)).await.unwrap();
        let typed = way(&code.value);
        let used = tokens.consume_code("login", &owner, &typed).await;
        assert!(used.is_ok(), "{typed:?}: {used:?}");
    }
    setup.mesh.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_code_replaces_the_earlier_codes_of_its_second() {
    let setup = TokenCluster::in_memory(1).await;
    let tokens = &setup.tokens[0];
    let link = tokens.create(NewToken::link("login", "ann")).await.unwrap();
    tokens.create(NewToken::code("login", "ann")).await.unwrap();
    let latest = tokens.create(NewToken::code("login", "ann")).await.unwrap();
    assert_eq!(tokens.list_live("ann", Some("code")).await.unwrap(), [latest.record]);
    tokens.peek("login", &link.value).await.unwrap();
    tokens.consume_code("login", "ann", &latest.value).await.unwrap();
}
