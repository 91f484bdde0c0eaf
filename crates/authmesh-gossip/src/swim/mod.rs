//! SWIM membership and failure detection, implemented by the `foca` crate.
//!
//! Wraps foca in a state machine that gets the time as an argument. It also stores what foca leaves to its user:
//! timers, members, and the addresses of former members.

mod codec;
mod identity;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use authmesh_core::ports::GossipPeer;
use authmesh_proto::ident::Origin;
use authmesh_proto::time::Moment;
use foca::{Config, Foca, Member, NoCustomBroadcast, Notification, PeriodicParams, Runtime, State, Timer};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::datagram::TARGET_BODY_BYTES;

pub(crate) use codec::{Codec, decode_identity, encode_identity};
pub(crate) use identity::{Identity, MAX_NAME_BYTES};

/// Limit on members and, separately, on former members.
const MAX_MEMBERS: usize = 4096;
/// How long to remember a member that went down.
const RETENTION: Duration = Duration::from_secs(3600);
/// How long timeouts stay stretched after this node was slow, for example because it got no CPU time.
const STRETCH_DURATION: Duration = Duration::from_secs(30);
/// The largest factor by which timeouts are stretched.
const MAX_STRETCH: u32 = 8;
/// How often foca sends membership updates, while it has any.
const UPDATE_PERIOD: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    Up(GossipPeer),
    Down(Origin),
}

/// See the fields of the same names in [`GossipConfig`](crate::GossipConfig).
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timings {
    pub(crate) probe_period: Duration,
    pub(crate) probe_rtt: Duration,
    pub(crate) suspicion: Duration,
}

type FocaNode = Foca<Identity, Codec, SmallRng, NoCustomBroadcast>;

pub(crate) struct Swim {
    foca: FocaNode,
    runtime: SwimRuntime,
    /// Timers for sending membership updates, held back while there are none, so that an idle node sleeps.
    paused_timers: Vec<Timer<Identity>>,
}

/// Implements foca's [`Runtime`]: stores its timers and collects its output.
struct SwimRuntime {
    now: Moment,
    timings: Timings,
    /// Keyed by due time and serial number. The `bool` says that the timer was postponed because this node was slow.
    timers: BTreeMap<(Moment, u64), (Timer<Identity>, bool)>,
    last_timer_number: u64,
    /// The factor by which timeouts are lengthened after this node was slow.
    stretch: u32,
    stretch_ends_at: Moment,
    outbox: VecDeque<(SocketAddr, Vec<u8>)>,
    changes: VecDeque<Change>,
    members: BTreeMap<Origin, GossipPeer>,
    /// Addresses to contact again, with the time at which their member went down.
    former_members: BTreeMap<SocketAddr, Moment>,
}

impl Swim {
    pub(crate) fn new(me: Identity, timings: Timings, seed: [u8; 32]) -> Self {
        let codec = Codec { address: me.address };
        Self {
            foca: Foca::new(me, config(timings), SmallRng::from_seed(seed), codec),
            runtime: SwimRuntime {
                now: Moment::ORIGIN,
                timings,
                timers: BTreeMap::new(),
                last_timer_number: 0,
                stretch: 1,
                stretch_ends_at: Moment::ORIGIN,
                outbox: VecDeque::new(),
                changes: VecDeque::new(),
                members: BTreeMap::new(),
                former_members: BTreeMap::new(),
            },
            paused_timers: Vec::new(),
        }
    }

    pub(crate) fn me(&self) -> &Identity {
        self.foca.identity()
    }

    pub(crate) const fn members(&self) -> &BTreeMap<Origin, GossipPeer> {
        &self.runtime.members
    }

    pub(crate) fn poll_send(&mut self) -> Option<(SocketAddr, Vec<u8>)> {
        self.runtime.outbox.pop_front()
    }

    pub(crate) fn poll_change(&mut self) -> Option<Change> {
        self.runtime.changes.pop_front()
    }

    pub(crate) fn next_timer(&self) -> Option<Moment> {
        self.runtime.timers.first_key_value().map(|((due, _), _)| *due)
    }

    /// Asks the node at an address for its members.
    pub(crate) fn announce(&mut self, to: SocketAddr, now: Moment) {
        self.call_foca(now, |foca, runtime| foca.announce(Identity::unknown(to), runtime));
    }

    /// Handles a message from a member. Returns `false` if the message is malformed.
    pub(crate) fn handle_message(&mut self, from: Origin, message: &[u8], now: Moment) -> bool {
        let is_member = self.runtime.members.contains_key(&from);
        // There is no room for a new member. The message is ignored, but it is not malformed.
        if !is_member && self.foca.iter_membership_state().len() >= MAX_MEMBERS {
            return true;
        }
        // The sender that the message names must be `from`, the authenticated sender of the datagram.
        let mut header = message;
        match decode_identity(&mut header) {
            Ok(identity) if identity.origin == from => {}
            _ => return false,
        }
        if message.len() <= TARGET_BODY_BYTES {
            return self.call_foca(now, |foca, runtime| foca.handle_data(message, runtime));
        }
        // foca rejects messages above `TARGET_BODY_BYTES`, but other releases of authmesh may send larger ones.
        // So the membership updates that do not fit are cut off, and applied separately (`true`: and passed on).
        let Ok((message, cut_off)) = self.codec().shorten(message, TARGET_BODY_BYTES) else {
            return false;
        };
        self.call_foca(now, |foca, runtime| foca.handle_data(&message, runtime))
            && self.call_foca(now, |foca, runtime| foca.apply_many(cut_off.into_iter(), true, runtime))
    }

    fn codec(&self) -> Codec {
        Codec {
            address: self.me().address,
        }
    }

    /// Marks a member as down because it announced that it leaves. `true` makes foca spread that to the other members.
    pub(crate) fn handle_leave(&mut self, origin: Origin, now: Moment) {
        let member = self.foca.iter_members().find(|member| member.id().origin == origin);
        let Some(down) = member.map(|member| Member::new(member.id().clone(), member.incarnation(), State::Down))
        else {
            return;
        };
        self.call_foca(now, |foca, runtime| foca.apply_many([down].into_iter(), true, runtime));
    }

    pub(crate) fn leave(&mut self, now: Moment) {
        self.call_foca(now, |foca, runtime| foca.leave_cluster(runtime));
    }

    /// Runs the timers that are due, sorted by foca's `Ord` for `Timer` instead of by due time.
    pub(crate) fn run_timers(&mut self, now: Moment) {
        let future_timers = self.runtime.timers.split_off(&(now, u64::MAX));
        let mut due: Vec<_> = std::mem::replace(&mut self.runtime.timers, future_timers)
            .into_values()
            .collect();
        due.sort();
        for (timer, _) in due {
            if matches!(timer, Timer::PeriodicGossip(_)) && self.foca.updates_backlog() == 0 {
                self.paused_timers.push(timer);
            } else {
                self.call_foca(now, |foca, runtime| foca.handle_timer(timer, runtime));
            }
        }
        if self.runtime.stretch > 1 && now >= self.runtime.stretch_ends_at {
            self.runtime.stretch = 1;
        }
    }

    /// Compensates for a stall of this node. Due timers are postponed by a round trip, so that responses that wait in
    /// the socket still count, and all timeouts are stretched for a while. A suspected member gets `lag` more time. It
    /// also gets a full extra suspicion period, but only once, so that an often slow node still detects dead members.
    pub(crate) fn compensate_for_lag(&mut self, lag: Duration, now: Moment) {
        let runtime = &mut self.runtime;
        let round_trips = lag.as_nanos() / runtime.timings.probe_rtt.as_nanos().max(1);
        let stretch = u32::try_from(round_trips).unwrap_or(MAX_STRETCH).saturating_add(2);
        runtime.stretch = runtime.stretch.max(stretch.min(MAX_STRETCH));
        runtime.stretch_ends_at = now.plus(STRETCH_DURATION);
        let earliest_due = now.plus(runtime.timings.probe_rtt);
        let timers = std::mem::take(&mut runtime.timers);
        for ((due, order), (timer, was_postponed)) in timers {
            let due = match timer {
                Timer::ChangeSuspectToDown { .. } if was_postponed => due.plus(lag).max(earliest_due),
                Timer::ChangeSuspectToDown { .. } => due.plus(lag).max(earliest_due).plus(runtime.timings.suspicion),
                _ => due.max(earliest_due),
            };
            runtime.timers.insert((due, order), (timer, true));
        }
    }

    #[cfg(test)]
    pub(crate) const fn stretch(&self) -> u32 {
        self.runtime.stretch
    }

    pub(crate) fn former_members(&self) -> impl Iterator<Item = SocketAddr> + '_ {
        self.runtime.former_members.keys().copied()
    }

    /// Forgets the addresses of members that went down long ago.
    pub(crate) fn sweep(&mut self, now: Moment) {
        self.runtime
            .former_members
            .retain(|_, since| now.since(*since) < RETENTION);
    }

    /// Runs `f` on foca at the time `now`. Returns `false` if foca reports malformed input.
    fn call_foca(
        &mut self,
        now: Moment,
        f: impl FnOnce(&mut FocaNode, &mut SwimRuntime) -> Result<(), foca::Error>,
    ) -> bool {
        self.runtime.now = now;
        let result = f(&mut self.foca, &mut self.runtime);
        if self.foca.updates_backlog() > 0 {
            for timer in self.paused_timers.drain(..) {
                // A running timer would be halfway through its period, on average.
                (&mut self.runtime).submit_after(timer, UPDATE_PERIOD / 2);
            }
        }
        match result {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(%error, "gossip: foca rejected a message");
                !matches!(
                    error,
                    foca::Error::Decode(_) | foca::Error::MalformedPacket | foca::Error::DataTooBig
                )
            }
        }
    }
}

impl Runtime<Identity> for &mut SwimRuntime {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::MemberUp(member) => self.mark_up(member),
            Notification::MemberDown(member) => self.mark_down(member),
            // If the old identity is no longer a member, foca reports the new one with `MemberUp`.
            Notification::Rename(old_identity, new_identity) if self.members.contains_key(&old_identity.origin) => {
                if old_identity.origin != new_identity.origin {
                    self.mark_down(old_identity);
                }
                self.mark_up(new_identity);
            }
            _ => {}
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.outbox.push_back((to.address, data.to_vec()));
    }

    fn submit_after(&mut self, event: Timer<Identity>, delay: Duration) {
        let delay = match event {
            Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } | Timer::ChangeSuspectToDown { .. } => {
                delay * self.stretch
            }
            _ => delay,
        };
        self.last_timer_number += 1;
        self.timers
            .insert((self.now.plus(delay), self.last_timer_number), (event, false));
    }
}

impl SwimRuntime {
    fn mark_up(&mut self, identity: &Identity) {
        self.former_members.remove(&identity.address);
        let member = identity.to_member();
        if self.members.get(&identity.origin) != Some(&member) {
            self.members.insert(identity.origin, member.clone());
            self.changes.push_back(Change::Up(member));
        }
    }

    fn mark_down(&mut self, identity: &Identity) {
        if self.members.remove(&identity.origin).is_some() {
            if self.former_members.len() < MAX_MEMBERS {
                self.former_members.insert(identity.address, self.now);
            }
            self.changes.push_back(Change::Down(identity.origin));
        }
    }
}

fn config(timings: Timings) -> Config {
    Config {
        probe_period: timings.probe_period,
        probe_rtt: timings.probe_rtt,
        num_indirect_probes: NonZeroUsize::new(3).unwrap_or(NonZeroUsize::MIN),
        max_transmissions: NonZeroU8::new(12).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: timings.suspicion,
        remove_down_after: Some(RETENTION),
        max_packet_size: NonZeroUsize::new(TARGET_BODY_BYTES).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: true,
        periodic_announce: Some(periodic(Duration::from_secs(10), 1)),
        periodic_announce_to_down_members: Some(periodic(Duration::from_secs(3), 3)),
        periodic_gossip: Some(periodic(UPDATE_PERIOD, 3)),
    }
}

fn periodic(frequency: Duration, members: usize) -> PeriodicParams {
    PeriodicParams {
        frequency,
        num_members: NonZeroUsize::new(members).unwrap_or(NonZeroUsize::MIN),
    }
}

impl std::fmt::Debug for Swim {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Swim")
            .field("me", self.me())
            .field("members", &self.runtime.members.len())
            .finish_non_exhaustive()
    }
}
