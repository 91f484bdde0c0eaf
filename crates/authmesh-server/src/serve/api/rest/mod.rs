//! What the JSON APIs share: tables of endpoints, extractors, problem details and OpenAPI documents.

pub(crate) mod endpoint;
pub(crate) mod handler_types;
pub(crate) mod lists;
pub(crate) mod openapi;
pub(crate) mod problem;
pub(crate) mod responses;
