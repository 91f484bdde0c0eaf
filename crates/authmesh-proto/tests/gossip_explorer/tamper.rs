//! Controls that lie on the way: answers that say what their sender must not have said, or that the asker must not have believed.

use authmesh_proto::gossip::message::{Poll, Request, Response, State};

use crate::gossip_explorer::scenarios::Control;
use crate::gossip_explorer::world::{NodeIndex, World};

/// No age at all.
const NONE: u8 = u8::MAX;

/// An answer as it arrives.
pub(crate) fn alter_response(world: &World, requester: NodeIndex, responder: NodeIndex, bytes: &[u8]) -> Vec<u8> {
    let untouched = bytes.to_vec();
    let Some(control @ (Control::NoContainment | Control::NoAge)) = world.control else {
        return untouched;
    };
    let Ok(mut response) = Response::decode(bytes) else {
        return untouched;
    };
    let state: &mut State = match &mut response {
        Response::Poll(poll_response) => &mut poll_response.state,
        Response::FullSync { state, .. } => state,
        _ => return untouched,
    };
    match control {
        // Taken for a view like the asker's own. Evidence of others is left out: it could not be told whose it is.
        Control::NoContainment => {
            if let Some(own) = world.view_digest(requester, responder)
                && own != state.view
            {
                state.view = own;
                state.evidence = Vec::new();
            }
        }
        _ => {
            for age in state.evidence.iter_mut().filter(|age| **age != NONE) {
                *age = 0;
            }
            state.redis_age = state.redis_age.map(|_| 0);
        }
    }
    response.encode()
}

/// A question that brings nothing.
pub(crate) fn empty_poll() -> Vec<u8> {
    Request::Poll(Poll::default()).encode()
}

/// The digest of the answerer's view.
pub(crate) fn view_in(response: &[u8]) -> Option<u64> {
    match Response::decode(response) {
        Ok(Response::Poll(poll_response)) => Some(poll_response.state.view),
        _ => None,
    }
}
