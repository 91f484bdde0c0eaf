//! Controls that alter responses in transit, so that the requester accepts what it must not.

use authmesh_proto::gossip::message::{Poll, Request, Response, State};

use crate::gossip_explorer::scenarios::Control;
use crate::gossip_explorer::world::{NodeIndex, World};

/// The age that stands for "no evidence".
const NONE: u8 = u8::MAX;

/// A response as it arrives.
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
        // The view passes for the requester's own. Evidence of others is removed, since it cannot be matched to
        // members.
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

/// A poll that carries no statements.
pub(crate) fn empty_poll() -> Vec<u8> {
    Request::Poll(Poll::default()).encode()
}

/// The digest of the responder's view.
pub(crate) fn view_in(response: &[u8]) -> Option<u64> {
    match Response::decode(response) {
        Ok(Response::Poll(poll_response)) => Some(poll_response.state.view),
        _ => None,
    }
}
