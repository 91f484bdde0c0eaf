//! Injects faults into a stream of incoming messages: pub/sub notifications or gossip events.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio_stream::{Stream, StreamExt as _};

use super::{Action, Call, Faults, apply_delays, delivery_count};

/// How to inject faults into messages of type `E`.
pub(super) struct MessageKind<E> {
    /// Describes the message in the form that fault injections match.
    pub(super) to_call: fn(&E) -> Call,
    /// A copy of the message; `None` if it cannot be copied.
    pub(super) copy: fn(&E) -> Option<E>,
    /// The message to deliver instead when a fault's action is `Fail`, if any.
    pub(super) replacement: fn() -> Option<E>,
}

/// Applies the faults to the next message. The future owns the injector, and returns it with the messages to deliver:
/// `None` at the end of the stream.
type Step<E> = Pin<Box<dyn Future<Output = (FaultInjector<E>, Option<Vec<E>>)> + Send>>;

pub(super) struct FaultyStream<E> {
    /// Messages that have passed the injector, and wait to be delivered.
    ready: VecDeque<E>,
    /// `None` once the inner stream has ended.
    next: Option<Step<E>>,
}

struct FaultInjector<E> {
    inner: Pin<Box<dyn Stream<Item = E> + Send>>,
    faults: Faults,
    kind: MessageKind<E>,
    /// A message to deliver after the next one.
    deferred: Option<E>,
}

impl<E: Send + 'static> FaultyStream<E> {
    pub(super) fn new(inner: Pin<Box<dyn Stream<Item = E> + Send>>, faults: Faults, kind: MessageKind<E>) -> Self {
        let injector = FaultInjector {
            inner,
            faults,
            kind,
            deferred: None,
        };
        Self {
            ready: VecDeque::new(),
            next: Some(Box::pin(injector.step())),
        }
    }
}

impl<E: Send + 'static> FaultInjector<E> {
    async fn step(mut self) -> (Self, Option<Vec<E>>) {
        let Some(message) = self.inner.next().await else {
            let last = self.deferred.take().map(|message| vec![message]);
            return (self, last);
        };
        let call = (self.kind.to_call)(&message);
        let op = call.op();
        let actions = self.faults.plan(call).actions;
        apply_delays(&actions).await;
        let mut out = Vec::new();
        match delivery_count(&actions) {
            0 => {
                let has_failure = actions.iter().any(|(_, action)| matches!(action, Action::Fail(_)));
                out.extend(has_failure.then(self.kind.replacement).flatten());
            }
            count => {
                let copies: Vec<E> = (1..count).filter_map(|_| (self.kind.copy)(&message)).collect();
                let should_swap = actions.iter().any(|(_, action)| matches!(action, Action::Swap));
                match self.deferred.take() {
                    None if should_swap => self.deferred = Some(message),
                    deferred => {
                        out.push(message);
                        out.extend(deferred);
                    }
                }
                out.extend(copies);
            }
        }
        // Tests can wait for this count of finished calls.
        self.faults.count_end(op);
        (self, Some(out))
    }
}

impl<E: Send + Unpin + 'static> Stream for FaultyStream<E> {
    type Item = E;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<E>> {
        loop {
            if let Some(message) = self.ready.pop_front() {
                return Poll::Ready(Some(message));
            }
            let Some(step) = self.next.as_mut() else {
                return Poll::Ready(None);
            };
            let Poll::Ready((injector, messages)) = step.as_mut().poll(context) else {
                return Poll::Pending;
            };
            match messages {
                Some(messages) => {
                    self.ready.extend(messages);
                    self.next = Some(Box::pin(injector.step()));
                }
                None => self.next = None,
            }
        }
    }
}
