//! A test's log does not depend on the other tests of its program.

use authmesh_test_support::logs::subscribe;

#[test]
fn an_event_is_captured_after_a_thread_without_a_subscriber_reached_it_first() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let _subscribed = subscribe(tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish());
    let emit = || tracing::warn!("the event");

    std::thread::spawn(emit).join().unwrap();
    emit();

    let text = std::fs::read_to_string(log.path()).unwrap();
    assert_eq!(text.matches("the event").count(), 1, "{text}");
}
