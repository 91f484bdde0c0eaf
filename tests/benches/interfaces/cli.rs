//! Makes a call with the CLI.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::deployment::Deployment;
use crate::features::Action;
use crate::inputs::Call;

/// The time includes the start of the process.
pub(crate) fn execute(deployment: &Deployment, call: &Call) -> Duration {
    let Call {
        issuer,
        owner,
        items,
        payload,
        ..
    } = call;
    let item = &items[0];
    let write_file = |lines: &[String]| deployment.cluster.write(owner, &lines.join("\n")).display().to_string();
    let write_json = |lines: Vec<Value>| write_file(&Vec::from_iter(lines.iter().map(Value::to_string)));
    let line = match call.action {
        Action::WarmTokens => format!("warm --no-keys --tokens {}", write_file(items)),
        Action::RevokeSession => format!("revoke --issuer {issuer} --session {item}"),
        Action::SignOut => format!("revoke --issuer {issuer} --subject {owner}"),
        Action::RevokeList => format!("revoke --issuer {issuer} --yes --from {}", write_file(items)),
        Action::ListRevocations => format!("revocations list --limit {}", items.len()),
        Action::ExplainRevocation => format!("revocations explain --issuer {issuer} --subject {item}"),
        Action::Create => format!("tokens create --owner {owner} --label {payload}"),
        Action::ListRecords => format!("tokens list --owner {owner}"),
        Action::ListUnused => "tokens list --unused 30m".to_owned(),
        Action::RevokeRecord => format!("tokens end {item}"),
        Action::RevokeKeys => format!("tokens end --owner {owner} --kind api-key"),
        Action::Import => format!("tokens import {}", write_json(call.build_imports())),
        Action::Rotate => "tokens rotate".to_owned(),
        Action::Restore => "tokens restored".to_owned(),
        Action::RevokeKeysAgain | Action::RevokeOwnersAgain => {
            format!("tokens restored --audit {}", write_json(call.build_trail()))
        }
        action => panic!("the CLI does not offer {action:?}"),
    };
    let started_at = Instant::now();
    let (code, _, errors) = deployment.server.command(&Vec::from_iter(line.split(' ')));
    assert_eq!(code, 0, "{line}: {errors}");
    started_at.elapsed()
}
