//! A change that returns an error may still take effect.

use authmesh_core::ChangeResult;

use super::*;

const HOLD: Duration = Duration::from_secs(10);

async fn fail() -> Result<(), &'static str> {
    Err("the connection broke")
}

#[tokio::test(start_paused = true)]
async fn a_commit_after_the_error_leaves_no_old_value() {
    for namespace in [plain(), plain().l2(false)] {
        let setup = Setup::new();
        let [writer, reader] = [setup.node(namespace.clone()).await, setup.node(namespace).await];
        let (written, elapsed) = timed(writer.cache.write([KEY], fail)).await;
        assert!(written.unwrap().result().is_err());
        assert_eq!(elapsed, Duration::ZERO);

        pass(HOLD - SECOND).await;
        assert_eq!(reader.text().await, "old");
        setup.respond(Duration::ZERO, Ok(value("new")));
        pass(2 * SECOND).await;
        for _ in 0..2 {
            assert_eq!(reader.text().await, "new");
        }
        assert_eq!(setup.calls(), 1, "the key is cached again");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_definite_error_releases_the_keys_at_once() {
    for (is_definite, expected_loads) in [(true, 1), (false, 2)] {
        let setup = Setup::new();
        let node = setup.node(plain()).await;
        let change = move || async move { ChangeResult::new(fail().await).definite_if(|_| is_definite) };
        assert!(node.cache.write([KEY], change).await.unwrap().result().is_err());

        node.text().await;
        node.text().await;
        assert_eq!(setup.calls(), expected_loads);
    }
}
