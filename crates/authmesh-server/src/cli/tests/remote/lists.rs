//! `authmesh revoke --from` accounts for every entry of its input: it revokes the entry, or names its line.

use std::cell::Cell;
use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use serde_json::json;

use super::bulk::TestNode;
use crate::cli::common::io::Exit;
use crate::cli::tests::CommandOutput;

fn revoke(node: &TestNode, column: &str, text: &str) -> CommandOutput {
    node.revoke(&["-", "--yes", "--json", "--column", column])
        .stdin(text)
        .run()
}

/// The lines under `failed` or `warnings` in a report.
fn lines(output: &CommandOutput, field: &str) -> Vec<u64> {
    let report = output.json();
    let rows = report[field].as_array().unwrap().iter();
    rows.map(|row| row["line"].as_u64().unwrap()).collect()
}

#[derive(Debug, Clone, Copy)]
enum Format {
    Lines,
    Table(&'static str),
    JsonLines,
    JsonArray,
    Pages,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Entry {
    Intact,
    Formula,
    /// The ID is in another column or member than the selected one.
    Misplaced,
    Overlong,
    /// A cell too few, or an error in place of an object or page.
    Broken,
}

/// One line of the file. `manager` is the ID of someone who must stay signed in.
fn write_entry(format: Format, entry: Entry, id: &str, manager: &str) -> String {
    let id = match entry {
        Entry::Formula => format!("={id}"),
        Entry::Overlong => id.repeat(200),
        _ => id.to_owned(),
    };
    let member = if entry == Entry::Misplaced { "login" } else { "id" };
    let object = json!({ "manager": manager, member: id });
    match (format, entry) {
        (Format::Lines, Entry::Misplaced | Entry::Broken) => format!("{manager},{id}"),
        (Format::Lines, _) => id,
        (Format::Table(separator), Entry::Misplaced) => ["Ann", manager, &id, manager].join(separator),
        (Format::Table(separator), Entry::Broken) => [&id, manager].join(separator),
        (Format::Table(separator), _) => ["Ann", &id, manager].join(separator),
        (_, Entry::Broken) => json!({ "error": "throttled" }).to_string(),
        (Format::Pages, _) => json!({ "value": [object] }).to_string(),
        _ => object.to_string(),
    }
}

#[test]
fn entries_revoked_plus_entries_reported_equal_entries_given() {
    use {Entry::*, Format::*};

    let formats = vec![Lines, Table(","), Table(";"), Table("\t"), JsonLines, JsonArray, Pages];
    let faults = prop::sample::select(vec![Formula, Misplaced, Overlong, Broken]);
    let entries = prop::collection::vec(prop_oneof![3 => Just(Intact), 1 => faults], 1..12);
    let line_ends = prop::sample::select(vec!["\n", "\r\n"]);
    let config = ProptestConfig {
        cases: 100,
        max_shrink_iters: 50,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let node = TestNode::start(10_000, []);
    let case = Cell::new(0);
    let files = (prop::sample::select(formats), entries, line_ends);
    let result = runner.run(&files, |(format, entries, line_end)| {
        case.set(case.get() + 1);
        let id = |index: usize| format!("user-{}-{index}", case.get());
        let manager = format!("manager-{}", case.get());
        let rows = entries.iter().enumerate();
        let rows: Vec<_> = rows
            .map(|(index, entry)| write_entry(format, *entry, &id(index), &manager))
            .collect();
        // The entries begin in line 2.
        let text = match format {
            Table(separator) => ["name", "id", "manager"].join(separator) + line_end + &rows.join(line_end),
            JsonArray => format!("[{line_end}{}]", rows.join(&format!(",{line_end}"))),
            _ => format!("# leavers{line_end}{}", rows.join(line_end)),
        };
        let output = match format {
            Lines => node.revoke(&["-", "--yes", "--json"]).stdin(text).run(),
            _ => revoke(&node, "id", &text),
        };

        let given = 0..entries.len();
        let revoked: BTreeSet<_> = given.clone().filter(|index| node.is_revoked(&id(*index))).collect();
        let (intact, faulty): (BTreeSet<_>, BTreeSet<_>) = given.partition(|index| entries[*index] == Intact);
        prop_assert!(!node.is_revoked(&manager), "{output:?}");
        if output.exit == Exit::Error {
            prop_assert!(revoked.is_empty());
            prop_assert!(output.stderr.contains("Nothing was revoked"));
            prop_assert!(faulty.len() > intact.len(), "a usable file was refused: {output:?}");
            return Ok(());
        }
        let reported: Vec<_> = lines(&output, "failed").iter().map(|line| *line as usize - 2).collect();
        prop_assert_eq!(revoked.len() + reported.len(), entries.len(), "{:?}", output);
        prop_assert_eq!(output.exit == Exit::Success, faulty.is_empty());
        prop_assert_eq!((revoked, reported), (intact, Vec::from_iter(faulty)));
        Ok(())
    });
    result.unwrap();
}

#[test]
fn column_in_both_a_row_and_its_nested_list_is_ambiguous() {
    let node = TestNode::start(10, []);
    let group = json!({ "id": "g1", "members": [{ "id": "u1" }] });
    let nested = json!({ "id": "g1", "members": { "edges": [{ "node": { "id": "u1" } }] } });
    for file in [&group, &nested, &json!([group]), &json!({ "value": [group] })] {
        let output = revoke(&node, "id", &file.to_string());
        output
            .assert_error("line 1 has \"id\" both")
            .assert_error("in \"members\"");
        output.assert_error("--column /id");
    }
    assert!(!node.is_revoked("g1"));
    revoke(&node, "/id", &group.to_string()).assert_exit(Exit::Success);
    assert_eq!(["g1", "u1"].map(|id| node.is_revoked(id)), [true, false]);
}

#[test]
fn pages_that_failed_or_are_missing_are_reported() {
    let node = TestNode::start(10, []);
    let first = json!({ "value": [{ "id": "u1" }], "@odata.nextLink": "https://graph.example.com/2" });
    for (last, is_complete) in [
        (json!({ "value": [] }), true),
        (json!({ "value": [], "next": null, "errors": [], "total": 1 }), true),
        (json!({ "error": { "code": "throttled" } }), false),
        (json!("Too Many Requests"), false),
        (json!({ "value": [], "errors": [{ "message": "timeout" }] }), false),
        (json!({ "value": [{ "mail": "ann@example.com" }] }), false),
        (first.clone(), false),
        (json!({ "value": [], "list_metadata": { "after": "u1" } }), false),
        (json!({ "value": [], "has_more": true }), false),
        (json!({ "value": [], "totalResults": 2 }), false),
    ] {
        let output = revoke(&node, "id", &format!("{first}\n{last}\n"));
        let expected = if is_complete {
            (Exit::Success, vec![])
        } else {
            (Exit::CheckFailed, vec![2])
        };
        assert_eq!((output.exit, lines(&output, "failed")), expected, "{last}");
        assert_eq!(output.json()["committed"], 1);
    }
}

#[test]
fn joined_tables_with_different_headers_are_rejected() {
    let node = TestNode::start(10, []);
    for text in [
        "user_id,manager_id\nu1,m1\nmanager_id,user_id\nm2,u2\n",
        "user_id,manager_id\nu1,m1\n\u{feff}\"name\",\"User_ID\"\nAnn,u2\n",
        "user_id,manager_id\nu1,m1\nmanager_id,login\nm2,u2\n",
        "user_id,manager_id\nu1,m1\nmanager_id;user_id\nm2;u2\n",
        "user_id,manager_id\nu1,m1\nname;manager_id;user_id\nAnn;m2;u2\n",
        "user_id\nu1\nmanager_id|user_id\nm2|u2\n",
    ] {
        revoke(&node, "user_id", text)
            .assert_error("line 3")
            .assert_error("split the file");
    }
    assert!(!node.is_revoked("u1"));

    let output = revoke(&node, "id", "id,name\nu1,Ann\nid,name\nu2,Ben\n");
    assert_eq!((output.exit, lines(&output, "warnings")), (Exit::Success, vec![3]));
    revoke(&node, "email", "email,method\nann@example.com,email\n").assert_exit(Exit::Success);
}

#[test]
fn rows_that_do_not_fit_the_header_are_reported() {
    let node = TestNode::start(10, []);
    for (text, line) in [
        ("name,id,manager\nu2,m2\nAnn,u1,m1\n", 2),
        ("id,name\nu1,Ann\nu-10", 3),
        ("id\nu1\nm2,u2\n", 3),
        ("name,id,\nMiller,Dan,u2\nAnn,u1,\n", 2),
        // Sorting has moved the header.
        ("a1,Ben\nid,name\nu1,Ann\n", 1),
        ("a1\nid\nu1\n", 1),
    ] {
        let output = revoke(&node, "id", text);
        assert_eq!(
            (output.exit, lines(&output, "failed")),
            (Exit::CheckFailed, vec![line]),
            "{text:?}"
        );
        assert_eq!(output.json()["committed"], 1, "{text:?}");
    }
    let output = revoke(&node, "id", "Left in May,\nid,name\nu1,Ann\n");
    assert_eq!((output.exit, lines(&output, "warnings")), (Exit::Success, vec![1]));
}

#[test]
fn any_number_of_failed_lines_is_named_and_stops_no_other() {
    let node = TestNode::start(10, []);
    let overlong = |lines: std::ops::Range<usize>| -> String { lines.map(|n| format!("{n:x>1025}\n")).collect() };
    let text = format!("{}ann\n{}ben\n", overlong(1..151), overlong(152..153));
    let output = node.revoke(&["-", "--yes", "--exact"]).stdin(text).run();
    output
        .assert_exit(Exit::CheckFailed)
        .assert_stdout_has("failed   line 100: ");
    output.assert_stdout_has("failed   lines 101-150, 152: the row is longer than 1,024 bytes\n");
    assert!(node.is_revoked("ann"));
    assert!(node.is_revoked("ben"));
}

#[test]
fn a_list_says_that_its_ids_were_not_checked() {
    let node = TestNode::start(10, []);
    let output = node.revoke(&["-", "--yes"]).stdin("u1|Ann Lee\nu2|Bo Ek\n").run();
    output.assert_stdout_has("warning  2 subjects, first in line 1: ID not checked");
}

#[test]
fn reading_stops_at_the_limits() {
    let node = TestNode::start(10, []);
    // A reader that goes on to the last line fails because of the quotation mark.
    let text = format!("id,name\n{}\"", ",a\n".repeat(1_000_001));
    revoke(&node, "id", &text).assert_error("more than 1000000 values");
    let text = format!("id,name\nu1{}\"", ",".repeat(20_000));
    revoke(&node, "id", &text).assert_error("line 2 has more than 16384 columns");
}
