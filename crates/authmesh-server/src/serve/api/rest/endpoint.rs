//! Endpoint tables, which list the permission, timeout and handler of each endpoint. The OpenAPI document and the
//! manual are generated from these tables and from the handlers' types.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::handler::Handler;
use axum::middleware::map_request;
use axum::routing::{MethodFilter, MethodRouter, on};
use http::Method;

use super::handler_types::{Input, Output, reject_body, reject_query};
use super::openapi::{Operation, Schemas, Tag};
use super::problem::{self, Problem, ProblemKind};
use crate::config::Role;

/// An endpoint of an API. [`endpoints!`] builds a table of them.
pub(crate) struct Endpoint<S> {
    /// The `operationId`, which names the method in generated clients.
    pub(crate) id: Option<&'static str>,
    pub(crate) rule: EndpointRule,
    pub(crate) tag: Tag,
    /// A one-line summary, an empty line, and a paragraph.
    pub(crate) doc_comment: &'static str,
    /// Problems besides those that the handler's extractors imply.
    pub(crate) problems: Vec<ProblemKind>,
    /// Adds the handler's request and response types to the OpenAPI document.
    pub(crate) describe: fn(&mut Operation, &mut Schemas),
    route: MethodRouter<S>,
}

/// What the middleware checks before it calls an endpoint.
#[derive(Debug, Clone)]
pub(crate) struct EndpointRule {
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) permission: Permission,
    /// Added to the request timeout.
    pub(crate) extra_timeout: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Permission {
    /// The role that operators need. `None` if they do not have to be signed in.
    pub(crate) role: Option<Role>,
    /// A service's API key needs one of these scopes, given without the `tokens:` prefix. Empty allows all services.
    pub(crate) scopes: &'static [&'static str],
}

impl Permission {
    pub(crate) const ANYONE: Self = Self {
        role: None,
        scopes: &[],
    };
}

impl From<Role> for Permission {
    fn from(role: Role) -> Self {
        Self {
            role: Some(role),
            scopes: &[],
        }
    }
}

impl<const N: usize> From<&'static [&'static str; N]> for Permission {
    fn from(scopes: &'static [&'static str; N]) -> Self {
        Self { role: None, scopes }
    }
}

impl<const N: usize> From<(Role, &'static [&'static str; N])> for Permission {
    fn from((role, scopes): (Role, &'static [&'static str; N])) -> Self {
        Self {
            role: Some(role),
            scopes,
        }
    }
}

/// Builds a table of endpoints that share a [`Tag`], which comes first. A row is `METHOD "path" as operationId,
/// permission, handler`. Its doc comment has a one-line summary, and then a description. `extra` adds to the request
/// timeout, and `problems` lists the errors that the handler returns.
macro_rules! endpoints {
    ($tag:ident: $(
        $(#[doc = $line:literal])+
        $method:ident $path:literal $(as $id:ident)?, $permission:expr, $handler:expr $(, extra $extra:expr)? $(, problems $problems:expr)*;
    )*) => {
        vec![$(
            $crate::serve::api::rest::endpoint::Endpoint::new(
                None$(.or(Some(stringify!($id))))?,
                (http::Method::$method, axum::routing::MethodFilter::$method, $path),
                $tag,
                concat!($($line, "\n"),+),
                $permission,
                $handler,
            )
            $(.extra_timeout($extra))?
            $(.problems(&$problems))*
        ),*]
    };
}

pub(crate) use endpoints;

impl<S: Clone + Send + Sync + 'static> Endpoint<S> {
    pub(crate) fn new<H, T, A>(
        id: Option<&'static str>,
        (method, filter, path): (Method, MethodFilter, &'static str),
        tag: Tag,
        doc_comment: &'static str,
        permission: impl Into<Permission>,
        handler: H,
    ) -> Self
    where
        H: Handler<T, S> + DescribeHandler<A>,
        T: 'static,
    {
        Self {
            id,
            rule: EndpointRule {
                method,
                path,
                permission: permission.into(),
                extra_timeout: Duration::ZERO,
            },
            tag,
            doc_comment,
            problems: Vec::new(),
            describe: H::describe,
            route: reject_unread_input(on(filter, handler), H::READS_QUERY, H::READS_BODY),
        }
    }

    pub(crate) const fn extra_timeout(mut self, timeout: Duration) -> Self {
        self.rule.extra_timeout = timeout;
        self
    }

    pub(crate) fn problems(mut self, problems: &[ProblemKind]) -> Self {
        self.problems.extend_from_slice(problems);
        self
    }

    pub(crate) const fn needs_role(&self) -> bool {
        self.rule.permission.role.is_some()
    }

    pub(crate) fn routes(table: impl IntoIterator<Item = Self>) -> Router<S> {
        table.into_iter().fold(Router::new(), |routes, endpoint| {
            routes.route(endpoint.rule.path, endpoint.route)
        })
    }

    /// Like [`Self::routes`], with problem responses for unknown paths and methods.
    pub(crate) fn all_routes(table: impl IntoIterator<Item = Self>) -> Router<S> {
        Self::routes(table)
            .fallback(|| async { Problem::new(problem::NOT_FOUND, "unknown path") })
            .method_not_allowed_fallback(|| async {
                Problem::new(problem::METHOD_NOT_ALLOWED, "this method is not allowed for this path")
            })
    }
}

fn reject_unread_input<S: Clone + Send + Sync + 'static>(
    mut route: MethodRouter<S>,
    reads_query: bool,
    reads_body: bool,
) -> MethodRouter<S> {
    if !reads_query {
        route = route.route_layer(map_request(reject_query));
    }
    if !reads_body {
        route = route.route_layer(map_request(reject_body));
    }
    route
}

/// The rules of a table, for the middleware around its routes.
#[derive(Debug, Clone)]
pub(crate) struct EndpointRules(Arc<[EndpointRule]>);

impl EndpointRules {
    pub(crate) fn from_table<S>(table: &[Endpoint<S>]) -> Self {
        Self(table.iter().map(|endpoint| endpoint.rule.clone()).collect())
    }

    /// Returns `None` if the API has no such path or method.
    pub(crate) fn find(&self, request: &Request) -> Option<&EndpointRule> {
        let path = request.extensions().get::<MatchedPath>()?.as_str();
        let method = match request.method() {
            &Method::HEAD => &Method::GET,
            method => method,
        };
        self.0.iter().find(|rule| rule.path == path && rule.method == method)
    }
}

/// A handler whose request and response can be described from its signature. `A` is the tuple of its argument types.
pub(crate) trait DescribeHandler<A> {
    const READS_QUERY: bool;
    const READS_BODY: bool;

    fn describe(operation: &mut Operation, schemas: &mut Schemas);
}

macro_rules! impl_describe_handler {
    ($($input:ident)*) => {
        impl<F, R, O, $($input),*> DescribeHandler<($($input,)*)> for F
        where
            F: Fn($($input),*) -> R,
            R: Future<Output = O>,
            O: Output,
            $($input: Input,)*
        {
            const READS_QUERY: bool = false $(|| $input::READS_QUERY)*;
            const READS_BODY: bool = false $(|| $input::READS_BODY)*;

            fn describe(operation: &mut Operation, schemas: &mut Schemas) {
                $($input::describe(operation, schemas);)*
                O::describe(operation, schemas);
            }
        }
    };
}

impl_describe_handler!();
impl_describe_handler!(A);
impl_describe_handler!(A B);
impl_describe_handler!(A B C);
impl_describe_handler!(A B C D);
impl_describe_handler!(A B C D E);
