//! The public fields of settings: programs write them out.

use std::time::Duration;

use authmesh::proto::follower::FollowerConfig;
use authmesh::proto::gossip::GossipConfig;

const SECOND: Duration = Duration::from_secs(1);

pub fn gossip() -> GossipConfig {
    GossipConfig {
        period: SECOND,
        fanout: 3,
        push_to: 16,
        lease: SECOND,
        ring_life: SECOND,
        ring_cap: 1,
        redis_limit: SECOND,
        registration_life: SECOND,
        gone_after: SECOND,
        has_log: true,
        expect: 1,
        member_cap: 1,
        origin_cap: 1,
        seed: 1,
        speaks: Default::default(),
    }
}

pub fn follower() -> FollowerConfig {
    FollowerConfig {
        watermark_period: SECOND,
        lease: SECOND,
        repair_period: SECOND,
        mint_period: SECOND,
        retry_period: SECOND,
        audit_period: SECOND,
    }
}
