//! Injects faults into the `Bus` port.

use authmesh_core::ports::{BoxFuture, Bus, BusEvent, BusStream, Origin, PortError};

use crate::faults::stream::{FaultyStream, MessageKind};
use crate::faults::{Call, Faulty};

#[deny(clippy::missing_trait_methods)]
impl<T: Bus + ?Sized> Bus for Faulty<T> {
    fn subscribe(&self) -> BoxFuture<'_, Result<BusStream, PortError>> {
        Box::pin(self.subscribe_with_faults(|| self.inner.subscribe()))
    }

    fn subscribe_as(&self, me: Origin) -> BoxFuture<'_, Result<BusStream, PortError>> {
        Box::pin(self.subscribe_with_faults(move || self.inner.subscribe_as(me)))
    }

    fn current_error(&self) -> Option<String> {
        self.inner.current_error()
    }

    fn tell(&self, member: Origin, message: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>> {
        let call = Call::Tell {
            member,
            message: message.clone(),
        };
        let forward = move || self.inner.tell(member, message.clone());
        Box::pin(self.faults.request(call, forward))
    }
}

impl<T: Bus + ?Sized> Faulty<T> {
    async fn subscribe_with_faults<'a>(
        &'a self,
        forward: impl Fn() -> BoxFuture<'a, Result<BusStream, PortError>> + Send + Sync + 'a,
    ) -> Result<BusStream, PortError> {
        let notifications = self.faults.request(Call::Subscribe, forward).await?;
        // Tells the stream how to match a notification against the configured faults, and how to duplicate it.
        let kind = MessageKind {
            to_call: |notification: &BusEvent| Call::Bell(notification.clone()),
            copy: |notification| Some(notification.clone()),
            // A fault can deliver `Broken` instead of the notification. It means that notifications may have been lost.
            replacement: || Some(BusEvent::Broken),
        };
        Ok(Box::pin(FaultyStream::new(notifications, self.faults.clone(), kind)))
    }
}
