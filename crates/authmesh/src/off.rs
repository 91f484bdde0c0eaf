//! Placeholders for the methods of Cargo features that are off. A call does not compile, and the error names the
//! missing feature instead of saying "no method named `redis`".
#![allow(
    missing_docs,
    reason = "these items are hidden, and their compiler errors explain them"
)]

/// Declares `$trait` with the methods that a feature would add to `$type`. Each method requires the trait `$bound`,
/// which no type implements, so a call fails to compile with `$message`. Each `$any` is a type parameter.
#[allow(unused_macros, reason = "every feature may be on")]
macro_rules! off {
    ($trait:ident, $bound:ident, $type:ty, $message:literal, $($method:ident($($argument:ident: $any:ident),*))+) => {
        pub trait $trait: Sized {
            $(
                #[must_use]
                fn $method<$($any),*>(self, $($argument: $any),*) -> Self
                where
                    Self: $bound,
                {
                    $(drop($argument);)*
                    self
                }
            )+
        }

        impl $trait for $type {}

        #[diagnostic::on_unimplemented(
            message = $message,
            label = "needs a feature that is off",
            note = "add it to the `features` of authmesh in Cargo.toml"
        )]
        pub trait $bound {}
    };
}

#[cfg(not(feature = "oidc"))]
off!(
    Oidc, FeatureOidc, crate::Builder, "the feature `oidc` of authmesh is off",
    oidc(issuer: A, rules: B)
    oidc_through(http: A, issuer: B, rules: C)
    provider(http: A, provider: B)
);
#[cfg(not(feature = "redis"))]
off!(
    Redis, FeatureRedis, crate::Builder, "the feature `redis` of authmesh is off",
    redis(url: A)
    redis_with(settings: A)
);
#[cfg(not(feature = "gossip"))]
off!(
    Gossip, FeatureGossip, crate::Builder, "the feature `gossip` of authmesh is off",
    swim(bind: A, seeds: B)
    swim_with(settings: A)
);
#[cfg(not(feature = "tokens"))]
off!(
    Tokens, FeatureTokens, crate::Builder, "the feature `tokens` of authmesh is off",
    tokens(table: A, issuer: B, audiences: C)
);
#[cfg(not(any(feature = "axum", feature = "tonic")))]
off!(
    Layer,
    FeatureAxum,
    &crate::AuthMesh,
    "the feature `axum` of authmesh is off (for gRPC: `tonic`)",
    layer()
);
#[cfg(not(feature = "actix"))]
off!(
    Actix, FeatureActix, &crate::AuthMesh, "the feature `actix` of authmesh is off",
    protect()
    guard()
);
#[cfg(not(feature = "opentelemetry"))]
off!(
    Meter, FeatureOpentelemetry, crate::Builder, "the feature `opentelemetry` of authmesh is off",
    meter(meter: A)
);
