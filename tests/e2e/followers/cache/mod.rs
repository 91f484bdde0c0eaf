//! The behavior that all packages share. Each test runs against the same small service in every language.

mod callers;
mod deployment;
mod failover;
mod frameworks;
mod issuers;
mod metrics;
mod options;
mod outages;
mod pair;
mod revocations;
mod slow_providers;
mod tags;
mod tls;

use authmesh_test_support::servers::{Language, ServerSet};

macro_rules! behavior_tests {
    ($($module:ident: $language:expr,)*) => {$(
        mod $module {
            use super::{Language, ServerSet, callers, outages, revocations, tls};

            #[tokio::test(flavor = "multi_thread")]
            async fn agrees_with_the_node_about_every_revocation() {
                revocations::run($language, ServerSet::Basic).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn signs_callers_out() {
                callers::run($language).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn follows_the_provider_and_outlasts_the_nodes() {
                outages::without_nodes($language, ServerSet::Basic).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn eight_workers_cause_one_jwks_fetch() {
                outages::without_the_provider($language).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn follows_a_node_over_tls_until_it_is_removed() {
                tls::run($language).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn signs_callers_out_at_the_previous_release() {
                callers::with_the_previous_release($language).await;
            }
        }
    )*};
}

behavior_tests! {
    python: Language::Python,
    node: Language::Node,
    go: Language::Go,
}
