//! The invariants of `docs/guarantees.md`, on nodes that share an in-memory cluster. Each invariant has a module named
//! after it; the other modules apply them to one feature.
//!
//! Tests wait for an event by polling with a deadline of 30 s, or hold a call at a port. Where time matters, it is
//! virtual.

mod a_bound_token_needs_its_proof;
mod a_cluster_is_bootstrapped_once;
mod a_dead_member_delays_nobody;
mod a_deploy_loses_no_value;
mod a_logout_is_idempotent;
mod a_sign_in_after_a_sign_out_works;
mod a_sign_out_needs_every_step;
mod a_write_leaves_nothing_old;
mod an_invalidation_evicts_what_it_names;
mod an_outage_is_never_a_verdict;
mod bounded_blindness;
mod bounded_everything;
mod bulk_leaves_room;
mod cache_writes_cost_nothing_else;
mod clocks_never_decide_order;
mod coherent_by_gossip;
mod confirmed_by_members;
mod flaws_of_other_token_caches;
mod follow_ups_survive_their_node;
mod gossip_reports_its_gaps;
mod graceful_shutdown;
mod kept_answers_are_revalidated;
mod key_rotation;
mod local_keys_stay_local;
mod no_guess_blocks_a_sign_out;
mod no_lost_statement_is_silent;
mod no_stale_fill;
mod one_fetch_per_cluster;
mod one_of_many_wins;
mod ready_means_loaded;
mod redis_is_hostile;
mod requests_go_on_without_redis;
mod revocations_are_accounted_for;
mod revocations_of_one_subject_collapse;
mod revocations_outlive_tokens;
mod revocations_survive;
mod revocations_survive_on_disk;
mod revoked_by_combination;
mod revoked_is_never_served;
mod statements_without_a_position;
mod tokens_follow_their_issuers_clock;
mod two_clocks_overrule_one;
mod unverified_input_evicts_nothing;
mod waiters_learn_that_a_verdict_ended;
