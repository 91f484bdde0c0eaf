use serde_json::json;

use super::*;

/// A report whose counters are all multiples of `count` and `acknowledged`.
fn report(process: &str, sequence: u64, count: u64, acknowledged: u64) -> Report {
    let report = json!({
        "process": process, "sequence": sequence, "package": "go", "version": "1.2.3", "cached": 7, "coherent": true,
        "counts": counts(count), "acknowledged": counts(acknowledged),
    });
    serde_json::from_value(report).unwrap()
}

fn counts(count: u64) -> Counts {
    Counts {
        hits: count,
        misses: 2 * count,
        stale: 3 * count,
        miss_ms: 4 * count,
        blind_ms: 5 * count,
        rejections: [("expired".to_owned(), 6 * count), ("other".to_owned(), 0)].into(),
    }
}

fn summary(services: &Services, now: Instant) -> ServiceSummary {
    services.summaries(&BTreeMap::new(), now).remove(0)
}

#[test]
fn each_check_is_counted_once() {
    let services = Services::default();
    let now = Instant::now();
    let mut total = 0;
    for (case, report, increase) in [
        ("the first report", report("a", 1, 10, 0), 10),
        ("a repeat", report("a", 1, 10, 0), 0),
        ("after a lost response", report("a", 3, 15, 0), 5),
        ("a late report", report("a", 2, 12, 0), 0),
        ("back from another node", report("a", 9, 50, 47), 3),
        ("counts that fall", report("a", 10, 20, 0), 0),
        ("and rise again", report("a", 11, 51, 20), 1),
        ("a fork", report("b", 1, 4, 0), 4),
        ("from another node", report("c", 8, 100, 98), 2),
    ] {
        total += increase;
        assert_eq!(services.record("orders", report, now, 1).hits, increase, "{case}");
        assert_eq!(summary(&services, now).counts, counts(total), "{case}");
    }
}

#[test]
fn workers_count_until_they_close_or_fall_silent() {
    let services = Services::default();
    let now = Instant::now();
    let mut blind = report("a", 1, 1, 0);
    blind.coherent = false;
    let mut closing = report("c", 2, 1, 0);
    closing.closing = true;
    // The last report was overtaken by the closing one.
    for (report, wall) in [blind, report("b", 1, 1, 0), closing, report("c", 1, 1, 0)]
        .into_iter()
        .zip(1..)
    {
        services.record("orders", report, now, wall);
    }
    let running = summary(&services, now);
    assert_eq!((running.workers, running.blind_workers, running.cached), (2, 1, 14));
    assert_eq!(
        (running.last_running_report, running.last_closing_report),
        (Some(2), Some(3))
    );
    assert_eq!(running.packages, ["go 1.2.3"]);
    let silent = summary(&services, now + RUNNING_FOR);
    assert_eq!((silent.workers, silent.blind_workers, silent.cached), (0, 0, 0));

    services.retain(&["orders"].into(), now + REMEMBERED_FOR);
    assert!(services.0.lock()["orders"].workers.is_empty());
    assert_eq!(summary(&services, now).counts, counts(3));
    services.retain(&["stock"].into(), now);
    assert_eq!(summary(&services, now).name, "stock");
}

#[test]
fn a_service_cannot_make_the_node_store_more_than_its_limits() {
    let services = Services::default();
    let now = Instant::now();
    let report_count = MAX_WORKERS as u64 + 10;
    for number in 0..report_count {
        let mut report = report(&number.to_string(), 1, 1, 0);
        report.version = number.to_string();
        report.cached = u64::MAX;
        report.counts.misses = u64::MAX;
        report.counts.rejections = [(format!("r{number}"), 1), ("<b>".to_owned(), 1), ("x".repeat(41), 1)].into();
        services.record("orders", report, now, 1);
    }
    let summary = summary(&services, now);
    assert_eq!(summary.workers, MAX_WORKERS as u64);
    assert_eq!(summary.packages.len(), MAX_LISTED_PACKAGES);
    assert_eq!((summary.counts.hits, summary.counts.misses), (report_count, u64::MAX));
    let rejections = summary.counts.rejections;
    assert_eq!(rejections.len(), MAX_REASONS);
    assert!(!rejections.keys().any(|reason| reason.starts_with(['<', 'x'])));
    assert_eq!(rejections.values().sum::<u64>(), 3 * report_count);
}
