//! Lets every command that has `--config FILE` also take the file alone, as in `authmesh doctor authmesh.toml`.
//!
//! Declaring the file as a positional argument would collide with other ones, such as the ID in `authmesh tokens end`.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

const OPTION: &str = "--config";

pub(crate) fn has_toml_extension(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
}

/// Parses a command line. If that fails, tries again with `--config` before an argument that may be a configuration
/// file. A valid command line therefore never changes its meaning.
pub(super) fn parse_with_config_fallback<T>(
    args: &[OsString],
    parse: impl Fn(&[OsString]) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut error = match parse(args) {
        Err(error) if error.use_stderr() => error,
        result => return result,
    };
    // The first two arguments are the names of the program and of the command.
    for (index, arg) in args.iter().enumerate().skip(2).rev() {
        let path = Path::new(arg);
        if !has_toml_extension(path) && !path.is_file() {
            continue;
        }
        let mut with_option = args.to_vec();
        with_option.insert(index, OPTION.into());
        match parse(&with_option) {
            Ok(command) => return Ok(command),
            // The first error only rejected the file, and the command accepts `--config`. So the new error names the
            // real mistake.
            Err(other) if is_unexpected(&error, arg) && !is_unexpected(&other, OPTION.as_ref()) => error = other,
            Err(_) => {}
        }
    }
    Err(error)
}

/// Whether `error` says that the command does not know the argument `arg`.
fn is_unexpected(error: &Error, arg: &OsStr) -> bool {
    error.kind() == ErrorKind::UnknownArgument
        && matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::String(name)) if arg == name.as_str())
}
