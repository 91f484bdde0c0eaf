//! `[marks]` is an alias of `[revocations]`.

use std::path::Path;

use serde_json::{Value, json};

use super::super::{Source, default_file, settings_as_json};
use super::*;
use crate::config::settings::catalog::{is_section, setting};

/// Each name of the section, with the variable of its `snapshot`.
const NAMES: [(&str, &str); 2] = [
    ("revocations", "AUTHMESH_REVOCATIONS_SNAPSHOT"),
    ("marks", "AUTHMESH_MARKS_SNAPSHOT"),
];

/// A file that sets the snapshot in line 7.
fn with_snapshot(section: &str, path: &str) -> Setup {
    clustered(&format!("[{section}]\nsnapshot = \"{path}\"\n"))
}

#[track_caller]
fn assert_snapshot(setup: &Setup, env: &[(&str, &str)], expected: &str) -> LoadedConfig {
    let loaded = setup.loaded(env);
    assert_eq!(loaded.config.revocations.snapshot.as_deref(), Some(Path::new(expected)));
    assert_eq!(loaded.warnings, []);
    loaded
}

#[test]
fn both_names_work_without_a_warning() {
    for (section, variable) in NAMES {
        assert_snapshot(&with_snapshot(section, "/file"), &[], "/file");
        assert_snapshot(&clustered(""), &[(variable, "/env")], "/env");
        assert!(is_section(section));
        let found = setting(&format!("{section}.snapshot")).unwrap();
        assert_eq!(found.path, "revocations.snapshot");
    }
}

#[test]
fn environment_overrides_the_file_under_either_name() {
    for (section, _) in NAMES {
        for (_, variable) in NAMES {
            let loaded = assert_snapshot(&with_snapshot(section, "/file"), &[(variable, "/env")], "/env");
            let effective = loaded.effective.iter().find(|e| e.setting == "revocations.snapshot");
            assert_eq!(effective.unwrap().source, Source::Env(variable.to_owned()));
        }
    }
}

#[test]
fn both_names_in_one_source_are_an_error() {
    let setup = clustered("[revocations]\nsnapshot = \"/a\"\n[marks]\nsnapshot = \"/a\"\n");
    // A variable that overrides both values does not hide the mistake.
    for env in [&[][..], &[("AUTHMESH_MARKS_SNAPSHOT", "/env")]] {
        let found = setup.problems(env);
        for part in [
            "toml:7",
            "toml:9",
            "marks.snapshot",
            "revocations.snapshot",
            "Remove one",
        ] {
            assert_one(&found, part);
        }
    }
    let env = NAMES.map(|(_, variable)| (variable, "/env"));
    assert_eq!(
        with_snapshot("marks", "/file").problems(&env),
        [
            "AUTHMESH_REVOCATIONS_SNAPSHOT: revocations.snapshot is also set as marks.snapshot \
             (AUTHMESH_MARKS_SNAPSHOT), which is another name for the same setting. Remove one of the two."
        ]
    );
}

#[test]
fn empty_sections_and_variables_do_not_conflict() {
    for ((section, variable), (other_section, other_variable)) in [(NAMES[0], NAMES[1]), (NAMES[1], NAMES[0])] {
        let setup = clustered(&format!("[{section}]\nsnapshot = \"/file\"\n[{other_section}]\n"));
        assert_snapshot(&setup, &[(other_variable, "")], "/file");
        assert_snapshot(&setup, &[(variable, "/env"), (other_variable, "")], "/env");
    }
}

#[test]
fn errors_use_the_name_that_the_user_wrote() {
    for (section, variable) in NAMES {
        let message = format!("{section}.snapshot is not the path of a file");
        with_snapshot(section, "folder/").assert_rejected(&format!("7: {message}"));
        for (in_file, _) in NAMES {
            with_snapshot(in_file, "/file")
                .assert_rejected_with(&[(variable, "folder/")], &format!("{variable}: {message}"));
        }
        let found = clustered("").problems(&[(variable, "/env # ours")]);
        assert_one(&found, &format!("{variable}: {section}.snapshot ends with a comment"));
        clustered(&format!("[{section}]\ncolour = 1\n")).assert_rejected(&format!(
            "7: {section}.colour is not a setting. Valid in [{section}]: snapshot."
        ));
    }
}

#[test]
fn suggestions_and_printed_files_use_the_preferred_name() {
    for variable in ["AUTHMESH_MARKS_SNAPSOHT", "AUTHMESH_MARKS", "AUTHMESH_SNAPSHOT"] {
        clustered("").assert_rejected_with(&[(variable, "/env")], "did you mean AUTHMESH_REVOCATIONS_SNAPSHOT?");
    }
    clustered("snapshot = \"/file\"\n")
        .assert_rejected("6: cluster.snapshot is not a setting: did you mean revocations.snapshot?");
    let printed = with_snapshot("marks", "/file").loaded(&[]).print();
    for text in [printed, default_file()] {
        assert!(text.contains("\n[revocations]\n"), "{text}");
        assert!(!text.contains("\n[marks]\n"), "{text}");
    }
}

#[test]
fn only_the_whole_section_name_is_an_alias() {
    file("[marksman]\nsnapshot = \"/file\"\n").assert_rejected("4: marksman is not a setting");
    file("[cluster.marks]\nsnapshot = \"/file\"\n").assert_rejected("4: cluster.marks is not a setting");
    file("").assert_rejected_with(&[("AUTHMESH_MARKSSNAPSHOT", "/env")], "is not a variable of authmesh");
}

#[test]
fn json_keeps_its_keys_and_adds_the_preferred_names() {
    let all: Value = serde_json::from_str(&settings_as_json()).unwrap();
    let snapshot = &all["settings"]["marks.snapshot"];
    assert_eq!(snapshot["variable"], "AUTHMESH_MARKS_SNAPSHOT");
    assert_eq!(
        snapshot["preferred"],
        json!({"setting": "revocations.snapshot", "variable": "AUTHMESH_REVOCATIONS_SNAPSHOT"})
    );
    // A program that writes every listed setting must not set this one twice.
    assert_eq!(all["settings"].get("revocations.snapshot"), None);
    assert_eq!(all["settings"]["audit.file"].get("preferred"), None);
}
