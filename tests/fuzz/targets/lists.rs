//! `authmesh revoke --from` neither invents an ID nor drops one silently, and reads IDs back from every format.
#![cfg_attr(fuzzing, no_main)]

use authmesh_core::internal::text::{decode, unquote};
use authmesh_fuzz::seeds::literals;
use authmesh_fuzz::to_utf16;
use authmesh_server::parsers::{List, is_json, read_list};
use serde_json::json;

authmesh_fuzz::target!(check, seeds);

/// The first byte of the input selects one of these. They are the columns that the seeds have.
const COLUMNS: [Option<&str>; 5] = [None, Some("id"), Some("sub"), Some("user_id"), Some("/a/0/b~1c")];

fn seeds() -> Vec<Vec<u8>> {
    let mut files = literals(include_str!(
        "../../../crates/authmesh-server/src/cli/remote/revoke/list.rs"
    ));
    files.extend(literals(include_str!("../../../crates/authmesh-server/src/ids.rs")));
    let with_column = |column| files.iter().map(move |file| [&[column][..], file].concat());
    (0..COLUMNS.len() as u8).flat_map(with_column).collect()
}

fn values(list: &List) -> Vec<&str> {
    list.entries.iter().map(|entry| &*entry.value).collect()
}

fn check(input: &[u8]) {
    let Some((selector, file)) = input.split_first() else {
        return;
    };
    let column = COLUMNS[usize::from(*selector) % COLUMNS.len()];
    let Ok(list) = read_list(file, column, true) else {
        return;
    };
    let checked = read_list(file, column, false).unwrap();
    for entry in &list.entries {
        assert!(checked.entries.contains(entry) || checked.skipped.iter().any(|note| note.line == entry.line));
    }
    let text = decode(file).unwrap();
    assert_eq!(read_list(&to_utf16(&text), column, true).unwrap().entries, list.entries);
    if !is_json(&text) && !text.contains('"') {
        check_lines(&text, column.is_some(), &list);
    }
    check_round_trips(values(&list));
}

/// Without quotation marks, each line is one row.
fn check_lines(text: &str, has_header: bool, list: &List) {
    let text = text.replace("\r\n", "\n");
    let lines: Vec<_> = text.split(['\r', '\n']).collect();
    for entry in &list.entries {
        assert!(
            lines[entry.line - 1].contains(&entry.value),
            "{entry:?} is not in its line"
        );
    }
    let unreported = (1..).zip(lines).filter(|(number, line)| {
        let is_comment = line.trim_start().starts_with('#') || line.starts_with("sep=");
        let has_note = list
            .skipped
            .iter()
            .chain(&list.warnings)
            .any(|note| note.line == *number);
        let has_id = list.entries.iter().any(|entry| line.contains(&entry.value));
        line.contains(char::is_alphanumeric) && !is_comment && !has_note && !has_id
    });
    assert!(unreported.count() <= usize::from(has_header), "a row is lost");
}

fn check_round_trips(mut ids: Vec<&str>) {
    let expect = |file: String, column, ids: &[&str]| {
        let list = read_list(file.as_bytes(), column, true).unwrap();
        assert_eq!(values(&list), ids, "{file:?}");
        assert_eq!(list.skipped, []);
    };
    expect(json!(ids).to_string(), None, &ids);
    if !ids.is_empty() {
        let pages = ids.iter().map(|id| format!("{}\n", json!({"value": [{"id": id}]})));
        expect(pages.collect(), Some("id"), &ids);
    }
    // Only JSON can express the other IDs.
    ids.retain(|id| unquote(id) == *id && !id.contains(['\r', '\n']));
    let quote = |id: &str| format!("\"{}\"\r\n", id.replace('"', "\"\""));
    expect(ids.iter().map(|id| quote(id)).collect(), None, &ids);
    // A table is refused if a row could be a second header, with any separator.
    let is_column = |word: &str| matches!(&*word.to_lowercase(), "n" | "id");
    ids.retain(|id| !id.split(|c: char| !c.is_alphanumeric()).any(is_column));
    let rows: String = ids.iter().map(|id| format!("1;{}", quote(id))).collect();
    expect(format!("n;id\r\n{rows}"), Some("id"), &ids);
}
