//! Reports how much of a test run was spent on compiling.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use crate::steps::format_duration;
use crate::{Error, Result};

pub(crate) struct Times {
    pub(crate) compiling: Duration,
    /// Whether tests already ran while others compiled, which slows both down.
    pub(crate) overlaps: bool,
    /// The time from the end of the build to the end of the last test.
    pub(crate) testing: Duration,
}

impl Times {
    /// Prints one line, and appends it to `file`.
    pub(crate) fn report(&self, command: &str, file: Option<&Path>) -> Result<()> {
        let line = self.line(command);
        println!("{line}");

        let Some(path) = file else { return Ok(()) };
        let file = OpenOptions::new().create(true).append(true).open(path);
        file.and_then(|mut file| writeln!(file, "{line}"))
            .map_err(|error| Error(format!("could not write {}: {error}", path.display())))
    }

    fn line(&self, command: &str) -> String {
        let (compiling, testing) = (format_duration(self.compiling), format_duration(self.testing));
        let overlap = if self.overlaps { " with tests beside it" } else { "" };
        format!("{command}: {compiling} of compiling{overlap}, then {testing} of testing")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_adds_its_line_to_the_file() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("times");
        for (command, overlaps) in [("test", true), ("integration", false)] {
            let times = Times {
                compiling: Duration::from_secs(70),
                overlaps,
                testing: Duration::from_secs(5),
            };
            times.report(command, Some(&file)).unwrap();
        }
        assert_eq!(
            std::fs::read_to_string(file).unwrap(),
            "test: 1 min 10 s of compiling with tests beside it, then 5.0 s of testing\n\
             integration: 1 min 10 s of compiling, then 5.0 s of testing\n"
        );
    }
}
