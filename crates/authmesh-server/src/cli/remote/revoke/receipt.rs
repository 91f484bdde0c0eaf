//! Prints the receipt of a revocation, and selects the exit code.

use authmesh_core::sign_out::{EffectStatus, SignOutReceipt};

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

/// `Error` if a step failed or, with `all_live`, if a live node has not acknowledged a revocation. With `strict`,
/// `Warning` for any other sign-out that has not succeeded, or that may be ineffective.
pub(super) fn select_exit(results: &[SignOutReceipt], all_live: bool, strict: bool) -> Exit {
    let mut effects = results.iter().flat_map(SignOutReceipt::list_effects);
    let has_failed = effects.any(|effect| effect.status == EffectStatus::Failed);
    if has_failed || (all_live && results.iter().any(SignOutReceipt::has_missing_nodes)) {
        Exit::Error
    } else if strict
        && results
            .iter()
            .any(|result| !result.succeeded() || result.may_be_ineffective())
    {
        Exit::Warning
    } else {
        Exit::Success
    }
}
