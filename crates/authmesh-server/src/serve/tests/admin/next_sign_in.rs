//! Tests which revocations by the admin API wait for the second after their cutoff.

use std::time::Duration;

use authmesh_testkit::TestMesh;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::serve::tests::{CREDENTIAL, admin_api, send};

type OrderAt = fn(u64) -> Value;

#[tokio::test(start_paused = true)]
async fn only_the_sign_out_of_one_user_up_to_now_waits() {
    let cluster = TestMesh::of(1).await;
    let admin = admin_api(cluster[0].clone(), CREDENTIAL);
    let clock = cluster.clock();
    let orders: [(OrderAt, bool); 7] = [
        (|_| json!({ "subject": "ann" }), true),
        (|_| json!({ "subject": "ann", "all_issuers": true }), true),
        (|_| json!({ "subject": "ann", "wait_for_next_second": false }), false),
        (|now| json!({ "subject": "ann", "not_before": now }), false),
        (|_| json!([{ "subject": "ann" }]), false),
        (|_| json!({ "session": "s1" }), false),
        (|_| json!({ "jti": "t1" }), false),
    ];
    for (order, waits) in orders {
        let second = clock.unix() + 1;
        while clock.unix() < second {
            sleep(Duration::from_millis(1)).await;
        }
        let order = order(second);
        let began = Instant::now();
        let (status, receipt) = send(&admin, "POST", "/v1/revocations", order.to_string()).await;
        assert_eq!(status, 200, "{order}: {receipt}");
        assert_eq!(clock.unix(), second + u64::from(waits), "{order}");
        assert!(began.elapsed() < Duration::from_millis(1100), "{order}");
        if waits {
            cluster.verify(0, &cluster.issuer().token("ann")).await.unwrap();
        }
    }
}
