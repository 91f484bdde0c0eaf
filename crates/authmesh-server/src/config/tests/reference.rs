//! The page about the configuration, and the settings on other pages.

use std::fmt::Write as _;

use super::Setup;
use crate::config::engine::schema::Fallback;
use crate::config::output::print;
use crate::config::settings::catalog::{SECTIONS, is_section, setting};
use crate::manual::{cell, check_generated, pages};

/// The text before the tables of settings.
const INTRODUCTION: &str = r#"This page lists every setting of `authmesh serve`. The server reads its settings from a TOML file and from environment variables. The [glossary](glossary.md) defines the terms. Most deployments need only these settings:

```toml
[[issuers]]
url = "https://login.example.com"
audience = "orders-api"

[[routes]]
path = "/admin"
roles_any = ["admin"]

[admin]
token_file = "/run/secrets/authmesh-admin-token"

[cluster]
key_ring_file = "/run/secrets/authmesh-keyring"

[redis]
url = "rediss://redis.example.com:6379"

[gossip]
bind = "0.0.0.0:7946"
```

Write durations as `500ms`, `30s`, `1h30m`, `1.5h` or `7d`. Write sizes as `64MiB`, `1.5GiB` or `500MB`. 1 MiB is 1,048,576 bytes, and 1 MB is 1,000,000 bytes.

| command | purpose |
| --- | --- |
| `authmesh config default` | Prints this reference as a commented configuration file. |
| `authmesh config check FILE` | Reports errors with their line numbers, and runs the checks of a start. It opens no connection and writes no file. What only this machine may lack is a warning: a directory for output, root certificates, a collector, a `sign_out` secret, or a usable `tokens.key_ring_file`. |
| `authmesh config print FILE` | Shows the effective value of each setting and where that value comes from. |

Some defaults adjust to related settings. For example, if you set `soft_lifetime = "2h"`, the default of `lifetime_ceiling` rises to 2h.

## Reloading

A node checks its configuration file every 5 s, and at once on SIGHUP. Changes to `[[routes]]`, `issuers[].audience`,
`server.clients`, `server.followers` and `server.followers_may_sign_out` take effect without a dropped request.
The stream of a removed follower is closed.
The node checks the files with its keys, credentials and certificates in the same way.

An invalid file changes nothing, and is a [problem](../run/troubleshooting.md#file_unusable) until you fix it. A change to
any other setting is a [problem](../run/troubleshooting.md#restart_needed) until you restart the node. To be sure that
the node never reads half a file, write a new file and rename it.

A mistake that cannot affect routes does not hold them up. Examples are an unreadable key file and an invalid `log.level`.
Commands that call a running node, such as `revoke` and `health`, need only its address and a credential from the file.

These rules keep a reload from opening a route by accident:

- If the file also changes which tokens or requests are accepted, such as an issuer's `url`, its routes, its audiences
  and its new clients and followers wait for the restart.
  Removing a client, a follower or its permission always takes effect.
- Routes always use the `cluster.when_blind` of their own file.
- A file without settings is invalid.
- An issuer starts or stops accepting any audience only at a restart.
- To remove the last route, begin the file with `routes = []`, or send SIGHUP.
- The audit trail records each route that is removed.

SIGTERM and SIGINT shut the node down gracefully.

## Environment variables

Every setting has an environment variable, which overrides the file. For example, `AUTHMESH_SERVER_LISTEN` sets `server.listen`, and `AUTHMESH_ISSUERS_0_URL` sets the first issuer's `url`.

- Write a list as `a, b` or `["a", "b"]`. `[]` is the empty list.
- The value `off` disables a listener that the file enables.
- An empty variable counts as not set, with two exceptions. An empty `AUTHMESH_ADMIN_LISTEN` disables the admin API, and an empty `AUTHMESH_SERVER_HEADERS_...` disables that header.
"#;

/// Shortens the description of valid values for a table cell.
fn short_kind(description: &str) -> String {
    let mut text = cell(description);
    for (long, short) in [
        (" in quotes", ""),
        (", such as \"127.0.0.1:8500\"", ""),
        (" to disable the header,", ""),
        ("true or false", "boolean"),
        ("the path of a file", "file"),
    ] {
        text = text.replace(long, short);
    }
    let text = ["a whole ", "a ", "an ", "the "]
        .iter()
        .find_map(|article| text.strip_prefix(article))
        .unwrap_or(&text);
    match text.split_once(" from ") {
        Some((what @ ("number" | "duration" | "size"), range)) => format!("{what}, {}", range.replace(" to ", " – ")),
        _ => text.to_owned(),
    }
}

#[test]
fn reference_of_the_configuration_is_up_to_date() {
    let mut page = INTRODUCTION.to_owned();
    // What most readers look for comes first.
    let mut sections: Vec<_> = SECTIONS.iter().collect();
    let first = ["issuers", "routes", "server"];
    sections.sort_by_key(|section| {
        let name = section.path.split(['[', '.']).next().unwrap_or_default();
        first.iter().position(|one| *one == name).unwrap_or(first.len())
    });
    for section in sections {
        if !section.doc.is_empty() {
            writeln!(
                page,
                "\n## `{}`\n\n{}\n",
                print::header(section.path),
                cell(section.doc)
            )
            .unwrap();
            writeln!(
                page,
                "| setting | type | default | meaning |\n| --- | --- | --- | --- |"
            )
            .unwrap();
        }
        let mut rows: Vec<(String, String)> = Vec::new();
        for setting in section.settings.iter().flatten() {
            let default = match &setting.fallback {
                _ if setting.kind.is_secret() => format!("only as `{}`", setting.variable(0)),
                Fallback::Fixed(_) | Fallback::SdkDefault(_) => format!("`{}`", print::example(setting)),
                Fallback::Computed { description, .. } => cell(description),
                Fallback::Unset { .. } => "not set".to_owned(),
                Fallback::Required { .. } => "required".to_owned(),
            };
            let rest = format!(
                "{} | {default} | {}",
                short_kind(&setting.kind.describe()),
                cell(setting.doc)
            );
            let name = format!("`{}`", setting.key());
            match rows.last_mut() {
                Some((names, same)) if *same == rest => *names = format!("{names}, {name}"),
                _ => rows.push((name, rest)),
            }
        }
        for (names, rest) in rows {
            writeln!(page, "| {names} | {rest} |").unwrap();
        }
    }
    check_generated("configuration.md", "Configuration", &page);
}

#[test]
fn configurations_in_the_manual_are_valid() {
    let issuer = "\n[[issuers]]\nurl = \"https://login.example.com\"\naudience = \"orders-api\"\nclaims = [\"tenant=/org_id\"]\n";
    let mut checked = 0;
    for page in pages() {
        for block in page.blocks("toml") {
            if block.contains("authmesh = {") {
                continue;
            }
            let more = if block.contains("[[issuers]]") { "" } else { issuer };
            let Err(problems) = Setup::new(format!("{block}{more}")).load(&[]) else {
                checked += 1;
                continue;
            };
            let problems = problems.to_string();
            let mut real = problems
                .lines()
                .filter(|line| !line.ends_with("names a file that does not exist."))
                .filter(|line| !line.contains("names only files that do not exist"));
            assert_eq!(real.next(), None, "{}:\n{block}\n{problems}", page.name);
            checked += 1;
        }
    }
    assert!(checked > 20, "only {checked} configurations were found");
}

/// Subsections of `issuers[]` that the manual names without that prefix.
const ISSUER_SUBSECTIONS: [&str; 5] = ["keys", "upstream", "preset", "http", "own"];

#[test]
fn settings_in_the_manual_exist() {
    let top = |name: &str| {
        let name = name.trim_end_matches("[]");
        is_section(name) || is_section(&format!("{name}[]"))
    };
    let mut checked = 0;
    for page in pages()
        .iter()
        .filter(|page| page.name != "docs/reference/configuration.md")
    {
        for code in page.code() {
            let path = code.split(" = ").next().unwrap_or_default();
            let Some((first, rest)) = path.split_once('.') else {
                continue;
            };
            let is_path = |letter: char| letter.is_ascii_lowercase() || "_.[]0".contains(letter);
            if rest.is_empty() || !path.chars().all(is_path) || ["toml", "md", "rs"].contains(&rest) {
                continue;
            }
            let path = match first {
                _ if ISSUER_SUBSECTIONS.contains(&first) => format!("issuers[].{path}"),
                _ if top(first) => path.to_owned(),
                _ => continue,
            };
            let known = setting(&path).is_some() || is_section(&path);
            assert!(known, "{}: there is no setting `{path}`", page.name);
            checked += 1;
        }
    }
    assert!(checked > 40, "only {checked} settings were found");
}

/// Defaults that the text of a page states: the page, what it says, the setting, and its default.
const STATED_DEFAULTS: &[(&str, &str, &str, &str)] = &[
    (
        "docs/start/compare.md",
        "The limit is 24 hours by default",
        "issuers[].max_token_lifetime",
        "24h",
    ),
    (
        "README.md",
        "lifetime exceeds 24 hours",
        "issuers[].max_token_lifetime",
        "24h",
    ),
    (
        "docs/rust/sdk.md",
        "a lifetime over 24 h",
        "issuers[].max_token_lifetime",
        "24h",
    ),
    (
        "docs/providers/opaque-tokens.md",
        "after `lifetime` (5 min)",
        "issuers[].upstream.lifetime",
        "5m",
    ),
    (
        "docs/outages.md",
        "for 5 more minutes (`stale_for`)",
        "issuers[].upstream.stale_for",
        "5m",
    ),
    (
        "docs/proxies/forward-auth.md",
        "valid for 60 s (`window`)",
        "possession.window",
        "60s",
    ),
    (
        "docs/outages.md",
        "(stale-serve) for 24 h (`keys.max_trust_age`)",
        "issuers[].keys.max_trust_age",
        "24h",
    ),
    (
        "docs/run/troubleshooting.md",
        "one rejected request per minute",
        "log.refusals",
        "1",
    ),
    (
        "docs/reference/limits.md",
        "| token lifetime, by default | 24 h |",
        "issuers[].max_token_lifetime",
        "24h",
    ),
    (
        "docs/reference/limits.md",
        "| size of a token, by default | 16 KiB |",
        "cache.max_token_bytes",
        "16KiB",
    ),
    (
        "docs/run/sizing.md",
        "64 MiB (`cache.verdict_bytes`)",
        "cache.verdict_bytes",
        "64MiB",
    ),
    (
        "docs/run/sizing.md",
        "24 h unless you set `max_token_lifetime`",
        "issuers[].max_token_lifetime",
        "24h",
    ),
];

#[test]
fn defaults_in_the_manual_are_right() {
    let pages = pages();
    for (name, text, path, stated) in STATED_DEFAULTS {
        let page = pages.iter().find(|page| page.name == *name).unwrap();
        let joined = page.text.replace('\n', " ");
        assert!(joined.contains(text), "{name} no longer says {text:?}");
        let default = setting(path).unwrap().fallback.example();
        assert_eq!(default, *stated, "{name} says {text:?}, but {path} has another default");
    }
}

/// Limits that the text of a page states: the page, what it says, the setting, and its limit.
const STATED_LIMITS: &[(&str, &str, &str, &str)] = &[
    (
        "docs/start/compare.md",
        "you can raise it to 7 days",
        "issuers[].max_token_lifetime",
        "to 168h",
    ),
    (
        "docs/reference/limits.md",
        "| token lifetime, at the highest setting | 7 days |",
        "issuers[].max_token_lifetime",
        "to 168h",
    ),
    (
        "docs/run/monitoring.md",
        "to 168 h at most",
        "issuers[].keys.max_trust_age",
        "to 168h",
    ),
    (
        "docs/sign-out/at-the-provider.md",
        "`covers = \"subject\"`",
        "issuers[].logout.covers",
        "subject",
    ),
];

#[test]
fn limits_in_the_manual_are_right() {
    let pages = pages();
    for (name, text, path, stated) in STATED_LIMITS {
        let page = pages.iter().find(|page| page.name == *name).unwrap();
        assert!(
            page.text.replace('\n', " ").contains(text),
            "{name} no longer says {text:?}"
        );
        let limits = setting(path).unwrap().kind.describe();
        assert!(
            limits.contains(stated),
            "{name} says {text:?}, but {path} takes {limits}"
        );
    }
}
