//! Tests what failed tests with several processes print. The chaos scenarios kill, suspend and restart nodes.

use std::time::Duration;

use authmesh_test_support::client::Answer;
use authmesh_test_support::fleet::Fleet;
use authmesh_test_support::ports::Port;
use authmesh_test_support::tools;

#[test]
fn timeouts_show_the_responses_and_save_the_logs() {
    let test = std::thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(async {
            // An unreachable issuer does not prevent nodes from listening.
            let issuer = Port::reserve();
            let fleet = Fleet::start(2, |node_site| node_site.base_config(&issuer.url(""), "info")).await;
            let deadline = Duration::from_millis(50);
            let only_first = |index, _: &Answer| index == 0;
            fleet
                .until_all("the impossible", "/v1/stats", deadline, only_first)
                .await;
        });
    });
    let failed = test.join().unwrap_err();
    let text = failed.downcast_ref::<String>().unwrap();
    assert!(text.contains("the impossible"), "{text}");
    assert!(text.contains("node 1: Ok("), "{text}");
    assert!(!text.contains("node 0:"), "{text}");

    // Fleets of failed tests save their logs. Delete these, because this failure was intended.
    let prefix = format!("fleet-{}-", std::process::id());
    let folders: Vec<_> = std::fs::read_dir(tools::target_dir().join("tmp"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| {
            path.file_name()
                .is_some_and(|name| name.to_string_lossy().starts_with(&prefix))
        })
        .filter(|path| std::fs::read_dir(path).unwrap().count() == 2)
        .collect();
    assert_eq!(folders.len(), 1, "{folders:?}");
    for name in ["node-0.log", "node-1.log"] {
        let log = std::fs::read_to_string(folders[0].join(name)).unwrap();
        assert!(log.contains(" | "), "{name} is empty");
    }
    std::fs::remove_dir_all(&folders[0]).unwrap();
}
