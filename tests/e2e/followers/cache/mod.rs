//! The behavior that all packages and the Rust SDK share. Each test runs against the same small service in every
//! language.

mod callers;
mod deployment;
mod failover;
mod frameworks;
mod issuers;
mod library;
mod metrics;
mod options;
mod outages;
mod pair;
mod revocations;
mod slow_providers;
mod tags;
mod tls;

use authmesh_test_support::servers::{Language, ServerSet};

use library::Library;

macro_rules! behavior_tests {
    ($($module:ident: $library:expr,)*) => {$(
        mod $module {
            use super::*;

            #[tokio::test(flavor = "multi_thread")]
            async fn agrees_with_the_node_about_every_revocation() {
                revocations::run(&$library, ServerSet::Basic).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn signs_callers_out() {
                callers::run(&$library).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn follows_the_provider_and_outlasts_the_nodes() {
                outages::without_nodes(&$library, ServerSet::Basic).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn eight_workers_cause_one_jwks_fetch() {
                outages::without_the_provider(&$library).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "needs the last release: cargo xtask release-check compatibility"]
            async fn signs_callers_out_at_the_previous_release() {
                callers::with_the_previous_release(&$library).await;
            }
        }
    )*};
}

behavior_tests! {
    python: Library::package(Language::Python),
    node: Library::package(Language::Node),
    go: Library::package(Language::Go),
    rust: Library::Sdk,
}

#[tokio::test(flavor = "multi_thread")]
async fn packages_follow_a_node_over_tls_until_they_are_removed() {
    for language in [Language::Python, Language::Node, Language::Go] {
        tls::run(language).await;
    }
}
