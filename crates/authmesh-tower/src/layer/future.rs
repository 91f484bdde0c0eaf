//! The layer's response future: it waits for the token's verification, then calls the inner service or rejects.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use pin_project_lite::pin_project;
use tower_service::Service;

use super::AuthBody;
use crate::guard::{Admission, Guard, ResponseChanges};
use crate::head::RequestHead;

/// The head of the request, and either the decision to admit the request or the response that rejects it.
type Decision = (Parts, Result<Admission, Response<Bytes>>);

pin_project! {
    /// The response of a service behind an [`AuthLayer`](super::AuthLayer).
    ///
    /// Cancel safety: dropping it also drops the inner service's future. A JWKS fetch that the verification started
    /// continues for other requests.
    pub struct AuthFuture<S, B>
    where
        S: Service<Request<B>>,
    {
        #[pin]
        state: FutureState<S, B, S::Future>,
    }
}

pin_project! {
    #[project = FutureStateProj]
    enum FutureState<S, B, F> {
        /// The token is being verified. The verification owns the head of the request.
        Verifying {
            verification: Pin<Box<dyn Future<Output = Decision> + Send>>,
            body: Option<B>,
            service: S,
        },
        /// The inner service is running. `changes` are the headers to add to its response.
        Admitted { #[pin] future: F, changes: Option<ResponseChanges> },
        Rejected { response: Option<Response<Bytes>> },
    }
}

impl<S, B> AuthFuture<S, B>
where
    S: Service<Request<B>>,
{
    pub(super) fn admit(service: &mut S, request: Request<B>, admission: Admission) -> Self {
        Self {
            state: FutureState::admitted(service, request, admission),
        }
    }

    pub(super) const fn reject(response: Response<Bytes>) -> Self {
        Self {
            state: FutureState::Rejected {
                response: Some(response),
            },
        }
    }

    pub(super) fn verify(guard: Guard, service: S, request: Request<B>) -> Self {
        let (parts, body) = request.into_parts();
        let verification = Box::pin(async move {
            let decision = {
                let head = RequestHead::from(&parts);
                match guard.admit(&head).await {
                    Ok(admission) => Ok(admission),
                    Err(rejection) => Err(guard.respond(&rejection, &head)),
                }
            };
            (parts, decision)
        });
        Self {
            state: FutureState::Verifying {
                verification,
                body: Some(body),
                service,
            },
        }
    }
}

impl<S, B> FutureState<S, B, S::Future>
where
    S: Service<Request<B>>,
{
    fn admitted(service: &mut S, mut request: Request<B>, admission: Admission) -> Self {
        // The first auth layer stores the scope, so that inner layers and handlers reuse it.
        if admission.is_new {
            request.extensions_mut().insert(admission.scope);
        }
        Self::Admitted {
            future: service.call(request),
            changes: Some(admission.response_changes).filter(|changes| !changes.is_empty()),
        }
    }
}

impl<S, B, R> Future for AuthFuture<S, B>
where
    S: Service<Request<B>, Response = Response<R>>,
{
    type Output = Result<Response<AuthBody<R>>, S::Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        loop {
            let next_state = match this.state.as_mut().project() {
                FutureStateProj::Verifying {
                    verification,
                    body,
                    service,
                } => {
                    let (parts, decision) = ready!(verification.as_mut().poll(context));
                    match (decision, body.take()) {
                        (Ok(admission), Some(body)) => {
                            FutureState::admitted(service, Request::from_parts(parts, body), admission)
                        }
                        (Err(response), _) => FutureState::Rejected {
                            response: Some(response),
                        },
                        // Cannot happen: the state changes once the body is taken.
                        (Ok(_), None) => return Poll::Pending,
                    }
                }
                FutureStateProj::Admitted { future, changes } => {
                    let mut response = ready!(future.poll(context))?.map(AuthBody::service);
                    if let Some(changes) = changes.take() {
                        changes.write(response.headers_mut());
                    }
                    return Poll::Ready(Ok(response));
                }
                FutureStateProj::Rejected { response } => {
                    // `response` is `None` only if the future is polled again after it has completed.
                    return response.take().map_or(Poll::Pending, |response| {
                        Poll::Ready(Ok(response.map(AuthBody::rejection)))
                    });
                }
            };
            this.state.set(next_state);
        }
    }
}

impl<S, B> std::fmt::Debug for AuthFuture<S, B>
where
    S: Service<Request<B>>,
{
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = match &self.state {
            FutureState::Verifying { .. } => "verifying",
            FutureState::Admitted { .. } => "admitted",
            FutureState::Rejected { .. } => "refused",
        };
        f.debug_tuple("AuthFuture").field(&state).finish()
    }
}
