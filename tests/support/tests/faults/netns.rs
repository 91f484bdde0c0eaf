//! Tests network namespaces, if the system allows them. The chaos scenarios prove that the faults have an effect.

use std::process::Command;

use authmesh_test_support::netns::Namespaces;

fn names() -> String {
    let output = Command::new("ip").args(["netns", "list"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn namespaces_are_always_removed() {
    if let Err(why) = Namespaces::available() {
        authmesh_test_support::tools::missing(&why);
    }
    let namespaces = Namespaces::create(1);
    let name = namespaces.name(0);
    assert!(names().contains(&name));
    let panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || {
        let _spaces = namespaces;
        std::panic::resume_unwind(Box::new("a test failed"));
    }));
    assert!(panicked.is_err());
    assert!(!names().contains(&name), "{}", names());

    let mut dead = Command::new("true").spawn().unwrap();
    dead.wait().unwrap();
    let remains = format!("amesh-{}-1-249-1-0", dead.id());
    let added = Command::new("ip").args(["netns", "add", &remains]).status();
    assert!(added.unwrap().success());
    let fresh = Namespaces::create(1);
    assert!(!names().contains(&remains), "{}", names());
    assert!(names().contains(&fresh.name(0)));
}
