//! Tests invalid requests to the forward-auth port. They must get the right status, and cause neither a crash nor a
//! memory leak.

use std::time::Duration;

use authmesh_test_support::client::Answer;
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::raw;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

const TIMEOUT: Duration = Duration::from_secs(20);
const MIB: usize = 1024 * 1024;
/// Maximum growth of the process. Storing one megabyte per connection would need 64 MiB.
const MAX_GROWTH_KIB: u64 = 48 * 1024;
/// Number of connections with incomplete requests.
const HALF_OPEN_CONNECTIONS: usize = 200;

fn bearer(token: &[u8]) -> Vec<u8> {
    [b"Authorization: Bearer ".as_slice(), token].concat()
}

/// Expects one of these statuses, or that the server closed the connection if 431 is allowed.
#[track_caller]
fn expect_refusal(answer: Option<Answer>, allowed: &[u16], why: &str) {
    if let Some(answer) = answer {
        assert!(
            allowed.contains(&answer.status),
            "{why}: expected one of {allowed:?}: {answer:?}"
        );
        assert!(
            !answer.has("x-auth-subject") || answer.header("x-auth-subject").is_empty(),
            "{why}: {answer:?}"
        );
    } else {
        assert!(allowed.contains(&431), "{why}: closed without a response");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_tokens_get_the_right_status() {
    let mut cluster = DevCluster::start(1).await;
    let address = cluster.address(0);
    let good = cluster.token(&[("sub", "alice")]).await;
    cluster.verify(0, &good).await.expect(200, "before");
    let before = cluster.process().resident_kib();

    let good_line = bearer(good.as_bytes());
    let twice: &[&[u8]] = &[&good_line, &bearer(b"other")];
    let twice_good: &[&[u8]] = &[&good_line, &good_line];
    let send_raw = async |headers: &[&[u8]]| raw::exchange(address, &raw::get("/verify", headers), TIMEOUT).await;

    let malformed: &[u16] = &[400, 401];
    let oversized: &'static [u16] = &[400, 401, 413, 431];
    let other_scheme: &[u16] = &[401];
    let not_base64 = [b"eyJhbGciOiJSUzI1NiJ9.".as_slice(), &vec![b'['; 12 * 1024]].concat();
    let basic = b"Authorization: Basic YWxpY2U6c2VjcmV0".to_vec();
    let longer_scheme = b"Authorization: Bearerx y".to_vec();
    for (line, allowed, why) in [
        (bearer(b""), malformed, "a token of 0 bytes"),
        (b"Authorization: Bearer".to_vec(), malformed, "only a scheme"),
        (b"Authorization:".to_vec(), malformed, "an empty header"),
        (bearer(b" . . "), malformed, "spaces in a token"),
        (bearer(b".."), malformed, "three empty parts"),
        (bearer("пароль.ключ.😀".as_bytes()), malformed, "UTF-8 in a token"),
        (bearer(&[0xff, 0xfe, b'.', 0x80]), malformed, "invalid UTF-8"),
        (bearer(b"a\0b.c.d"), malformed, "a zero byte"),
        (bearer(&not_base64), malformed, "a payload that is not base64"),
        (basic, other_scheme, "another scheme"),
        (longer_scheme, other_scheme, "a scheme that only starts like Bearer"),
        (bearer(&vec![b'.'; 200 * 1024]), oversized, "200 KiB of dots"),
        (bearer(&vec![b'.'; MIB]), oversized, "a million dots"),
        (bearer(&vec![b'A'; MIB]), oversized, "1 MiB of token"),
    ] {
        expect_refusal(send_raw(&[&line]).await, allowed, why);
    }
    expect_refusal(send_raw(twice).await, malformed, "two tokens, one of them valid");
    expect_refusal(
        send_raw(twice_good).await,
        malformed,
        "the same token twice (RFC 9110 section 5.3)",
    );
    let lowercase = [b"authorization: bearer ".as_slice(), good.as_bytes()].concat();
    assert_eq!(
        send_raw(&[&lowercase]).await.unwrap().status,
        200,
        "schemes are case-insensitive (RFC 9110 section 11.1)"
    );

    for target in [&b"/\xff\xfe"[..], b"/%zz", b"//", b"/a/../../..", &[b'/'; 64 * 1024]] {
        let line = [b"X-Forwarded-Uri: ".as_slice(), target].concat();
        let answer = send_raw(&[&good_line, &line]).await;
        let status = answer.map_or(431, |answer| answer.status);
        assert!(status < 500, "an unusual original URI gets {status}");
    }

    // Send long tokens concurrently.
    let mut clients = JoinSet::new();
    for _ in 0..64 {
        clients.spawn(async move {
            let request = raw::get("/verify", &[&bearer(&vec![b'A'; MIB])]);
            let answer = raw::exchange(address, &request, TIMEOUT).await;
            expect_refusal(answer, oversized, "1 MiB of token");
        });
    }
    clients.join_all().await;

    assert!(cluster.process().is_alive(), "the process has ended");
    cluster.verify(0, &good).await.expect(200, "a valid token afterwards");
    let grown = cluster.process().resident_kib().saturating_sub(before);
    assert!(grown < MAX_GROWTH_KIB, "the process grew by {grown} KiB");
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_requests_do_not_block_others() {
    let mut cluster = DevCluster::start(1).await;
    let address = cluster.address(0);
    let good = cluster.token(&[("sub", "alice")]).await;
    cluster.verify(0, &good).await.expect(200, "before");
    let before = cluster.process().resident_kib();

    let mut half_open = Vec::new();
    for number in 0..HALF_OPEN_CONNECTIONS {
        let mut connection = TcpStream::connect(address).await.unwrap();
        // Send nothing, a part of the first line, or a part of the head.
        let beginning: &[u8] = match number % 3 {
            0 => b"",
            1 => b"GET /ver",
            _ => b"GET /verify HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ",
        };
        connection.write_all(beginning).await.unwrap();
        half_open.push(connection);
    }
    for _ in 0..20 {
        let line = bearer(good.as_bytes());
        let answer = raw::exchange(address, &raw::get("/verify", &[&line]), TIMEOUT)
            .await
            .unwrap();
        answer.expect(200, "a valid request");
    }
    assert!(cluster.process().is_alive(), "the process has ended");
    let grown = cluster.process().resident_kib().saturating_sub(before);
    assert!(grown < MAX_GROWTH_KIB, "the process grew by {grown} KiB");
    drop(half_open);
}
