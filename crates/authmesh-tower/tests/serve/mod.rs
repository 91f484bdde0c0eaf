//! Real servers behind the layer: axum and gRPC over loopback.
mod axum_app;
mod bad_input;
mod bound;
mod contract;
mod freshness;
mod grpc;
mod rollout;
pub(crate) mod setup;
mod streams;
mod websocket;
