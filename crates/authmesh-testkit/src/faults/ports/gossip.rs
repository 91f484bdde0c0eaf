//! Injects faults into the `Gossip` port: its calls, and its incoming events.

use std::net::SocketAddr;
use std::sync::Arc;

use authmesh_core::ports::{
    BoxFuture, Gossip, GossipCensus, GossipCounts, GossipEvent, GossipNode, GossipPeer, GossipSeeds, GossipStream,
    PortError,
};

use crate::faults::stream::{FaultyStream, MessageKind};
use crate::faults::{Call, Faulty, IncomingEvent};

#[deny(clippy::missing_trait_methods)]
impl<T: Gossip + ?Sized + 'static> Gossip for Faulty<T> {
    fn open(&self, me: GossipNode) -> BoxFuture<'_, Result<GossipStream, PortError>> {
        Box::pin(async move {
            let forward = || self.inner.open(me.clone());
            let events = self.faults.request(Call::Open, forward).await?;
            let kind = MessageKind {
                to_call: |event: &GossipEvent| Call::Hear(IncomingEvent::from_event(event)),
                copy: IncomingEvent::copy,
                // A fault that fails an event drops it, because the stream has no error event.
                replacement: || None,
            };
            Ok(Box::pin(FaultyStream::new(events, self.faults.clone(), kind)) as GossipStream)
        })
    }

    fn broadcast(&self, item: Vec<u8>) {
        let inner = Arc::clone(&self.inner);
        let call = Call::Broadcast(item.clone());
        self.faults.send_message(call, move || inner.broadcast(item.clone()));
    }

    fn ask(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>> {
        let to = to.clone();
        let call = Call::Ask {
            to: to.clone(),
            request: request.clone(),
        };
        let forward = move || self.inner.ask(&to, request.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn pull(&self, to: &GossipPeer, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, PortError>> {
        let to = to.clone();
        let call = Call::Pull {
            to: to.clone(),
            request: request.clone(),
        };
        let forward = move || self.inner.pull(&to, request.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn suggest(&self, members: Vec<GossipPeer>) {
        let inner = Arc::clone(&self.inner);
        let call = Call::Suggest(members.clone());
        self.faults.send_message(call, move || inner.suggest(members.clone()));
    }

    fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let forward = || {
                Box::pin(async {
                    self.inner.leave().await;
                    Ok::<(), PortError>(())
                }) as _
            };
            // The method returns no error, so a failure only means that members do not get the message.
            let _ = self.faults.request(Call::Leave, forward).await;
        })
    }

    fn address(&self) -> Option<SocketAddr> {
        self.inner.address()
    }

    fn seeds(&self) -> Option<GossipSeeds> {
        self.inner.seeds()
    }

    fn census(&self, members: Vec<SocketAddr>) -> BoxFuture<'_, Result<GossipCensus, PortError>> {
        self.inner.census(members)
    }

    fn counts(&self) -> GossipCounts {
        self.inner.counts()
    }
}
