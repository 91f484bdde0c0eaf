use std::format;

use super::Decision::{Admit, AdmitAndFlush, Wait};
use super::*;

fn at(secs: u64) -> Moment {
    Moment::ORIGIN.plus(Duration::from_secs(1000 + secs))
}

fn address(number: u8) -> String {
    format!("10.0.0.{number}:7946")
}

fn addresses(numbers: &[u8]) -> BTreeSet<String> {
    numbers.iter().copied().map(address).collect()
}

fn wait_for(numbers: &[u8]) -> Decision {
    Decision::WaitFor(addresses(numbers))
}

const fn origin(number: u8) -> Origin {
    Origin([number; 16])
}

/// Node 0, which has registered at second 0.
struct Fixture {
    admission: Admission,
    members: BTreeMap<Origin, Member>,
    config: GossipConfig,
    census: Census,
}

impl Fixture {
    /// These members are registered, and silent.
    fn beside(numbers: &[u8]) -> Self {
        let to_member = |number: &u8| {
            let address = address(*number);
            let member = Member {
                address,
                ..Member::default()
            };
            (origin(*number), member)
        };
        let mut fixture = Self {
            admission: Admission::new(address(0)),
            members: numbers.iter().map(to_member).collect(),
            config: GossipConfig::default(),
            census: Census::default(),
        };
        fixture.admission.begin(at(0), &fixture.config);
        fixture.read(0, numbers, &[]);
        fixture
    }

    fn read(&mut self, secs: u64, members: &[u8], gone: &[u8]) {
        let members = members.iter().copied().map(origin);
        self.admission
            .on_registrations(at(secs), members, addresses(gone).into_iter());
    }

    /// A coherent member responds, and confirms the node.
    fn respond(&mut self, secs: u64, number: u8) {
        let member = self.members.get_mut(&origin(number)).unwrap();
        (member.is_up, member.knows_me, member.joined, member.coherent) = (true, true, true, true);
        member.completed_at = Some(at(secs));
        self.admission.on_confirmed(at(secs), origin(number));
    }

    fn remove(&mut self, number: u8) {
        self.members.remove(&origin(number));
        self.admission.on_removed(&origin(number));
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut Admission, Surroundings<'_>) -> T) -> T {
        let (members, config, rules) = (&self.members, &self.config, GossipRules::default());
        call(&mut self.admission, Surroundings { members, config, rules })
    }

    fn decide_without_census(&mut self, secs: u64) -> Decision {
        self.with(|admission, around| admission.decide(at(secs), around))
    }

    fn decide(&mut self, secs: u64) -> Decision {
        self.admission.on_census(at(secs), Some(self.census.clone()));
        self.decide_without_census(secs)
    }

    fn begin_census(&mut self, secs: u64) -> Option<Vec<String>> {
        self.with(|admission, around| admission.begin_census(at(secs), around))
    }
}

#[test]
fn two_silent_members_are_awaited_until_no_lease_can_be_left() {
    let mut node = Fixture::beside(&[1, 2]);
    assert_eq!(node.decide(3635), wait_for(&[1, 2]));
    assert_eq!(node.decide(3636), AdmitAndFlush);
    assert_eq!(node.decide_without_census(3700), AdmitAndFlush);
}

#[test]
fn a_silent_member_is_awaited_unless_it_was_the_only_one() {
    assert_eq!(Fixture::beside(&[1]).decide(4), AdmitAndFlush);

    let mut node = Fixture::beside(&[1, 2]);
    node.census.vacant = addresses(&[1]);
    assert_eq!(node.decide(4), wait_for(&[2]));
    node.census.vacant = addresses(&[1, 2]);
    assert_eq!(node.decide(5), AdmitAndFlush);
}

#[test]
fn a_decision_without_a_witness_needs_a_recent_census() {
    let mut node = Fixture::beside(&[]);
    assert_eq!(node.decide_without_census(0), Wait);
    assert_eq!(node.decide(1), Admit);
    assert_eq!(node.decide_without_census(4), Wait);

    assert_eq!(node.decide(5), Admit);
    node.admission.begin(at(5), &node.config);
    assert_eq!(node.decide_without_census(5), Wait);
}

#[test]
fn a_witness_for_skipped_members_must_have_known_the_node_for_a_lease_and_still_respond() {
    let mut node = Fixture::beside(&[1, 2, 3]);
    node.respond(1, 1);
    node.respond(3, 1);
    assert_eq!(node.decide(3), Wait);
    node.respond(4, 1);
    assert_eq!(node.decide(4), Admit);
    assert_eq!(node.decide(7), Wait);
    node.members.get_mut(&origin(1)).unwrap().is_up = false;
    assert_eq!(node.decide(8), wait_for(&[2, 3]));
}

#[test]
fn a_blind_member_is_no_witness() {
    let mut node = Fixture::beside(&[1]);
    node.respond(0, 1);
    assert_eq!(node.decide_without_census(0), Admit);
    node.members.get_mut(&origin(1)).unwrap().coherent = false;
    assert_eq!(node.decide_without_census(0), Wait);
}

#[test]
fn a_coherent_member_prevents_the_flush_before_it_is_a_witness() {
    let mut node = Fixture::beside(&[1, 2]);
    node.census.vacant = addresses(&[2]);
    node.respond(3, 1);
    assert_eq!(node.decide(3), Admit);
}

#[test]
fn listed_addresses_count_without_a_registration_and_other_seeds_get_a_lease() {
    let mut node = Fixture::beside(&[]);
    node.census.seeds = addresses(&[0, 1, 2]);
    assert_eq!([2, 3].map(|secs| node.decide(secs)), [Wait, Admit]);
    node.census.listed = addresses(&[0, 1, 2]);
    assert_eq!(node.decide(60), wait_for(&[1, 2]));
}

#[test]
fn a_forgotten_member_is_not_awaited_although_dns_lists_it() {
    let mut node = Fixture::beside(&[1, 2]);
    node.census.listed = addresses(&[0, 1, 2]);
    for (number, decision) in [(1, wait_for(&[2])), (2, AdmitAndFlush)] {
        node.admission.on_forgotten(&address(number));
        node.remove(number);
        assert_eq!(node.decide(4), decision);
    }
}

#[test]
fn a_registration_that_another_node_has_removed_is_not_awaited() {
    let mut node = Fixture::beside(&[1, 2]);
    node.read(40, &[], &[]);
    assert_eq!(node.decide(40), AdmitAndFlush);
}

#[test]
fn after_a_leave_the_next_read_shows_whether_the_member_had_redis() {
    for (gone, decision) in [(&[][..], AdmitAndFlush), (&[1], wait_for(&[2]))] {
        let mut node = Fixture::beside(&[1, 2]);
        node.admission.on_left(at(5));
        node.remove(1);
        node.read(4, &[2], &[1]);
        assert_eq!(node.decide(5), Wait);
        node.read(6, &[2], gone);
        assert_eq!(node.decide(6), decision);
    }
}

#[test]
fn an_earlier_run_of_the_node_causes_a_flush_only_if_it_never_left() {
    let mut node = Fixture::beside(&[]);
    assert_eq!(node.decide(0), Admit);
    node.read(0, &[], &[0]);
    assert_eq!(node.decide(0), AdmitAndFlush);
}

#[test]
fn a_node_is_its_own_witness_if_redis_has_just_lost_all_registrations() {
    for (secs, registered, decision) in [
        (29, &[][..], Admit),
        (29, &[1], wait_for(&[1, 2])),
        (30, &[], wait_for(&[1, 2])),
    ] {
        let mut node = Fixture::beside(&[1, 2]);
        node.admission.on_lapse(Some(at(0)));
        node.admission.begin(at(secs), &node.config);
        node.read(secs, registered, &[]);
        assert_eq!(node.decide(secs + 4), decision, "{secs} {registered:?}");
    }
}

#[test]
fn one_census_runs_at_a_time_with_a_pause_and_none_after_the_admission() {
    let mut node = Fixture::beside(&[1]);
    assert_eq!(node.begin_census(0), Some([address(1)].into()));
    assert_eq!(node.begin_census(9), None);
    node.admission.on_census(at(9), None);
    assert_eq!([9, 10].map(|secs| node.begin_census(secs).is_some()), [false, true]);

    node.admission.on_census(at(10), None);
    node.admission.end();
    assert_eq!(node.begin_census(20), None);
}

#[test]
fn a_listed_address_is_unreached_until_it_responds_is_vacant_or_leaves_dns() {
    let mut node = Fixture::beside(&[1]);
    let unreached_after = |node: &mut Fixture, listed: &[u8], vacant: &[u8]| -> BTreeSet<String> {
        let census = Census {
            listed: addresses(listed),
            vacant: addresses(vacant),
            ..Census::default()
        };
        node.admission.on_census(at(0), Some(census));
        node.admission
            .unreached_addresses(&node.members)
            .map(Into::into)
            .collect()
    };
    assert_eq!(unreached_after(&mut node, &[0, 1, 2, 3], &[]), addresses(&[1, 2, 3]));
    assert_eq!(
        unreached_after(&mut node, &[], &[]),
        addresses(&[1, 2, 3]),
        "DNS has failed"
    );
    node.respond(0, 1);
    assert_eq!(unreached_after(&mut node, &[0, 1, 2, 3], &[2]), addresses(&[3]));
    assert_eq!(unreached_after(&mut node, &[0, 1], &[]), addresses(&[]));
}
