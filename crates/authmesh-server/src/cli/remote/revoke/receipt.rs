//! Prints the receipt of a revocation, and selects the exit code.

use authmesh_core::internal::sign_out::SignOutReceipt;

use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{format_time, row, sanitize_up_to};

/// The text of an effect may suggest a shell command that contains an ID. This limit fits the longest ID.
pub(super) const MAX_EFFECT_CHARS: usize = 4096;

/// Prints one row for each effect. `target` says what was revoked.
pub(super) fn print(result: &SignOutReceipt, target: &str, io: &mut Io<'_>) -> Result<(), Failure> {
    let headline = if result.is_committed() {
        "revoked"
    } else {
        "unconfirmed"
    };
    writeln!(io.stdout, "{headline}: {target}")?;
    for effect in result.list_effects() {
        let mut text = sanitize_up_to(&effect.text, MAX_EFFECT_CHARS);
        if let Some(time) = effect.time {
            text += &format!(" {} UTC", format_time(time, io.now));
        }
        row(io.stdout, effect.name, &text)?;
    }
    Ok(())
}

/// `Error` unless every sign-out has succeeded and, with `all_live`, every live node has acknowledged it. With
/// `strict`, `Warning` for a sign-out that may be ineffective.
pub(super) fn select_exit(results: &[SignOutReceipt], all_live: bool, strict: bool) -> Exit {
    let is_complete = |result: &SignOutReceipt| result.succeeded() && !(all_live && result.has_missing_nodes());
    if !results.iter().all(is_complete) {
        Exit::Error
    } else if strict && results.iter().any(SignOutReceipt::may_be_ineffective) {
        Exit::Warning
    } else {
        Exit::Success
    }
}
