use crate::keys::KnownGenerations;

const FETCHED: &char = &'a';
const OTHER: &char = &'b';

type Jwks = Option<(u64, &'static char)>;

/// The generation of [`FETCHED`], and whether it is new.
fn assign(own: Jwks, announced: u64, stored: u64, from_l2: Jwks, skewed: Jwks) -> (u64, bool) {
    let known = KnownGenerations {
        own,
        announced,
        stored,
        from_l2,
        skewed,
    };
    let assigned = known.assign(FETCHED);
    (assigned.generation, assigned.is_new)
}

#[test]
fn the_first_generation_is_one() {
    assert_eq!(assign(None, 0, 0, None, None), (1, true));
    assert_eq!(assign(Some((0, FETCHED)), 0, 0, None, None), (1, true));
}

#[test]
fn changed_keys_exceed_the_own_the_announced_and_the_stored_generation() {
    for (own, announced, stored) in [(7, 3, 5), (3, 7, 5), (3, 5, 7)] {
        assert_eq!(assign(Some((own, OTHER)), announced, stored, None, None), (8, true));
    }
}

#[test]
fn unchanged_keys_keep_their_generation_until_a_newer_one_is_announced() {
    let own = Some((4, FETCHED));
    assert_eq!(assign(own, 0, 0, None, None), (4, false));
    assert_eq!(assign(own, 4, 9, Some((9, OTHER)), None), (4, false));
    assert_eq!(assign(own, 5, 0, None, None), (6, true));
}

#[test]
fn the_highest_generation_that_another_node_gave_the_same_keys_is_reused() {
    let (lower, higher) = (Some((5, FETCHED)), Some((6, FETCHED)));
    for own in [None, Some((4, OTHER)), Some((4, FETCHED)), Some((5, OTHER))] {
        assert_eq!(assign(own, 5, 5, lower, None), (5, false));
        assert_eq!(assign(own, 5, 0, None, lower), (5, false));
        assert_eq!(assign(own, 0, 5, lower, higher), (6, false));
        assert_eq!(assign(own, 0, 6, higher, lower), (6, false));
    }
}

#[test]
fn the_generation_of_other_keys_is_not_reused() {
    assert_eq!(assign(None, 5, 5, Some((5, OTHER)), Some((5, OTHER))), (6, true));
}

#[test]
fn an_outdated_generation_is_not_reused() {
    let outdated = Some((4, FETCHED));
    assert_eq!(assign(None, 5, 4, outdated, outdated), (6, true));
    assert_eq!(assign(Some((5, OTHER)), 0, 4, outdated, outdated), (6, true));
}
