//! The file formats of `authmesh revoke --from`.

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::{block, blocks};

const PAGE: &str = "docs/sign-out/many-users.md";

/// A list on the page, with the command that reads it.
struct Example {
    /// A string that only this list contains.
    list: &'static str,
    /// The file name in the command.
    file: &'static str,
    /// The claim whose values the list contains.
    claim: &'static str,
    revoked: &'static [&'static str],
    /// Values that a wrong reading of the list would revoke.
    spared: &'static [&'static str],
    exit_code: u8,
}

const EXAMPLES: [Example; 4] = [
    Example {
        list: "# Left in May",
        file: "leavers.txt",
        claim: "sub",
        revoked: &["alice", "auth0|6512bd43", "CN=bob,OU=sales"],
        spared: &["# Left in May", "auth0", "CN=bob"],
        exit_code: 0,
    },
    Example {
        list: "name,user_id",
        file: "users.csv",
        claim: "sub",
        revoked: &["u-1001", "u-1002"],
        spared: &["user_id", "Carol Diaz", "Dan", "Sales"],
        exit_code: 0,
    },
    Example {
        list: "08a5019c",
        file: "sessions.txt",
        claim: "sid",
        revoked: &["08a5019c", "5d41402a"],
        spared: &["7d793037"],
        // The development issuer cannot terminate a single session.
        exit_code: 2,
    },
    Example {
        list: "#N/A",
        file: "leavers.txt",
        claim: "sub",
        revoked: &["erin"],
        spared: &["1.08E+20", "#N/A"],
        exit_code: 1,
    },
];

const SETUP: &str = r#"
export AUTHMESH_ADMIN_TOKEN=only-for-this-test
server authmesh 8502 <<< 'exec authmesh serve --dev --nodes 3'
sign_in() { curl -sSf "$@" http://127.0.0.1:8600/token; }
verify_all() { for token in "${tokens[@]}"; do status -H "Authorization: Bearer $token" http://127.0.0.1:8400/verify; done; }"#;

#[tokio::test]
async fn documented_lists_revoke_their_tokens() {
    let lists = blocks(PAGE).into_iter().filter(|block| block.language != "sh");
    assert_eq!(lists.count(), EXAMPLES.len(), "add the new list to EXAMPLES");
    for command in blocks(PAGE).iter().filter(|block| block.language == "sh") {
        let is_run = EXAMPLES.iter().any(|example| command.text.contains(example.file));
        assert!(is_run, "no example runs {}", command.text);
    }

    let mut reader = Reader::new("documented_lists_revoke_their_tokens").run(SETUP);
    let mut expected = String::new();
    for example in &EXAMPLES {
        let Example { file, claim, .. } = example;
        let list = block(PAGE, example.list).text;
        let command = block(PAGE, file).text;
        let subject = if *claim == "sub" { "" } else { "-d sub=frank" };
        reader = reader.run("tokens=()");
        for value in example.revoked.iter().chain(example.spared) {
            reader = reader.run(&format!(
                "tokens+=(\"$(sign_in {subject} --data-urlencode '{claim}={value}')\")"
            ));
        }
        reader = reader
            .run(&format!("echo {file}; verify_all\ncat > {file} <<'LIST'\n{list}LIST"))
            .run(&format!("code=0; {} >&2 || code=$?", command.trim_end()))
            .run("echo \"exit code $code\"; verify_all");

        let revoked = example.revoked.len();
        let spared = example.spared.len();
        expected += &format!(
            "{file}\n{}exit code {}\n{}{}",
            "200\n".repeat(revoked + spared),
            example.exit_code,
            "401\n".repeat(revoked),
            "200\n".repeat(spared),
        );
    }
    assert_eq!(reader.printed().await, expected);
}
