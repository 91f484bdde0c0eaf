//! The bound that every user of a token bucket relies on.

use std::time::Duration;

use authmesh_proto::time::Moment;
use authmesh_proto::token_bucket::TokenBucket;
use proptest::collection::vec;
use proptest::prelude::*;

const PERIOD_SECONDS: u64 = 10;

proptest! {
    #[test]
    fn no_interval_has_more_permits_than_the_burst_and_the_rate_even_if_the_clock_goes_back(
        burst in 1..5_u32,
        steps in vec(-15..20_i64, 1..60),
    ) {
        let mut bucket = TokenBucket::new(burst, Duration::from_secs(PERIOD_SECONDS));
        let mut second = 1_000_u64;
        let mut granted = Vec::new();
        for step in steps {
            second = second.saturating_add_signed(step);
            if bucket.take(Moment::ORIGIN.plus(Duration::from_secs(second))).is_ok() {
                granted.push(second);
            }
        }
        prop_assert!(!granted.is_empty());
        granted.sort_unstable();
        for interval in (1..=granted.len()).flat_map(|length| granted.windows(length)) {
            let gained = (interval[interval.len() - 1] - interval[0]) / PERIOD_SECONDS;
            prop_assert!(interval.len() as u64 <= u64::from(burst) + gained, "{interval:?}");
        }
    }
}
