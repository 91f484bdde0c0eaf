//! The actix-web middleware that admits or rejects each request.

use std::future::{Future, Ready, ready};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready as poll_ready};

use actix_web::body::{EitherBody, MessageBody};
use actix_web::dev::{Service, ServiceRequest, ServiceResponse, Transform};
use actix_web::http::header::AUTHORIZATION;
use actix_web::{Error, HttpMessage as _};
use authmesh_tower::guard::{Admission, ResponseChanges};
use authmesh_tower::{Guard, Rejection};
use pin_project_lite::pin_project;

use crate::head::Head;
use crate::respond;

/// Admits only requests with a valid token: `App::new().wrap(mesh.protect())`, also on a `Scope` or `Resource`.
///
/// Cheap to clone. A cached token needs no allocation for the middleware's future. Nested middlewares verify a token
/// once, and the token must meet the policies of all of them.
#[derive(Debug, Clone)]
#[must_use]
pub struct Protection(Guard);

impl Protection {
    /// Uses a configured guard, which says where the token is, what it must allow, and how to respond to rejections.
    pub const fn new(guard: Guard) -> Self {
        Self(guard)
    }

    /// The guard that admits or rejects each request.
    #[must_use]
    pub const fn guard(&self) -> &Guard {
        &self.0
    }
}

impl From<Guard> for Protection {
    fn from(guard: Guard) -> Self {
        Self::new(guard)
    }
}

impl<S, B> Transform<S, ServiceRequest> for Protection
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<EitherBody<B>>;
    type Error = Error;
    type Transform = ProtectionService<S>;
    type InitError = ();
    type Future = Ready<Result<Self::Transform, ()>>;

    fn new_transform(&self, service: S) -> Self::Future {
        ready(Ok(ProtectionService {
            inner: Rc::new(service),
            guard: self.0.clone(),
        }))
    }
}

/// A service behind a [`Protection`].
#[derive(Debug)]
pub struct ProtectionService<S> {
    inner: Rc<S>,
    guard: Guard,
}

impl<S, B> Service<ServiceRequest> for ProtectionService<S>
where
    S: Service<ServiceRequest, Response = ServiceResponse<B>, Error = Error> + 'static,
    B: MessageBody + 'static,
{
    type Response = ServiceResponse<EitherBody<B>>;
    type Error = Error;
    type Future = ProtectionFuture<S::Future, B>;

    fn poll_ready(&self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&self, mut request: ServiceRequest) -> Self::Future {
        if let Some(token) = request.headers_mut().get_mut(AUTHORIZATION) {
            token.set_sensitive(true);
        }
        let head = match Head::convert(request.request(), Some(&self.guard)) {
            Ok(head) => head,
            Err(rejection) => return ProtectionFuture::rejected(&self.guard, request, &rejection),
        };
        match self.guard.try_admit(&head.as_ref()) {
            Some(Ok(admission)) => {
                let changes = store_caller(&request, admission);
                ProtectionFuture::admitted(self.inner.call(request), changes)
            }
            Some(Err(rejection)) => ProtectionFuture::rejected(&self.guard, request, &rejection),
            // The token is not cached, so the decision has to wait for a verification.
            None => {
                let guard = self.guard.clone();
                let inner = Rc::clone(&self.inner);
                ProtectionFuture {
                    state: State::Verifying {
                        response: Box::pin(async move {
                            match guard.admit(&head.as_ref()).await {
                                Ok(admission) => {
                                    let changes = store_caller(&request, admission);
                                    let mut response = inner.call(request).await?;
                                    respond::apply_changes(changes, response.headers_mut());
                                    Ok(response.map_into_left_body())
                                }
                                Err(rejection) => Ok(reject(&guard, request, &rejection)),
                            }
                        }),
                    },
                }
            }
        }
    }
}

/// Stores the caller in the request's extensions for the extractors. Returns the changes to make to the response.
fn store_caller(request: &ServiceRequest, admission: Admission) -> ResponseChanges {
    // An outer middleware may already have stored the scope.
    if admission.is_new {
        request.extensions_mut().insert(admission.scope.clone());
    }
    admission.into_response_changes()
}

fn reject<B>(guard: &Guard, request: ServiceRequest, rejection: &Rejection) -> ServiceResponse<EitherBody<B>> {
    // `None` converts all headers, not only those that a guard reads: a custom `MapRejection` may read any of them.
    let response = match Head::convert(request.request(), None) {
        Ok(head) => guard.respond(rejection, &head.as_ref()),
        Err(rejection) => rejection.into_response().map(bytes::Bytes::from),
    };
    request.into_response(respond::to_actix(&response).map_into_right_body())
}

type ResponseFuture<B> = Pin<Box<dyn Future<Output = Result<ServiceResponse<EitherBody<B>>, Error>>>>;

pin_project! {
    /// The response of a service behind a [`Protection`].
    ///
    /// Cancel safety: dropping it also drops the inner service's future. A key fetch that it started continues for
    /// other requests.
    pub struct ProtectionFuture<F, B> {
        #[pin]
        state: State<F, B>,
    }
}

pin_project! {
    #[project = StateProj]
    enum State<F, B> {
        /// Verifies the token, then calls the inner service.
        Verifying { response: ResponseFuture<B> },
        Admitted { #[pin] future: F, changes: Option<ResponseChanges> },
        Rejected { response: Option<ServiceResponse<EitherBody<B>>> },
    }
}

impl<F, B> ProtectionFuture<F, B> {
    const fn admitted(future: F, changes: ResponseChanges) -> Self {
        Self {
            state: State::Admitted {
                future,
                changes: Some(changes),
            },
        }
    }

    fn rejected(guard: &Guard, request: ServiceRequest, rejection: &Rejection) -> Self {
        Self {
            state: State::Rejected {
                response: Some(reject(guard, request, rejection)),
            },
        }
    }
}

impl<F, B> std::fmt::Debug for ProtectionFuture<F, B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProtectionFuture").finish_non_exhaustive()
    }
}

impl<F, B> Future for ProtectionFuture<F, B>
where
    F: Future<Output = Result<ServiceResponse<B>, Error>>,
    B: MessageBody + 'static,
{
    type Output = Result<ServiceResponse<EitherBody<B>>, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.project().state.project() {
            StateProj::Verifying { response } => response.as_mut().poll(context),
            StateProj::Admitted { future, changes } => {
                let mut response = poll_ready!(future.poll(context))?;
                if let Some(changes) = changes.take() {
                    respond::apply_changes(changes, response.headers_mut());
                }
                Poll::Ready(Ok(response.map_into_left_body()))
            }
            // `None` only if the future is polled again after it has completed.
            StateProj::Rejected { response } => match response.take() {
                Some(response) => Poll::Ready(Ok(response)),
                None => Poll::Pending,
            },
        }
    }
}
