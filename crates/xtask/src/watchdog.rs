//! Runs a test program, and kills it if no test finishes for too long.

use std::io::Read;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use crate::libtest::{self, Progress};
use crate::shell::{CommandOutput, spawn_error};
use crate::{Error, Result};

/// How often to check whether the program has exited. EOF is not reliable: a leftover child may keep the pipes open.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Captures the output of a test program. Fails, naming the unfinished tests, if none has finished for `timeout`.
pub(crate) fn capture(
    command: &mut Command,
    timeout: Duration,
    on_progress: impl Fn(Progress),
) -> Result<CommandOutput> {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| spawn_error(command, &error))?;
    let (sender, chunks) = mpsc::channel();
    forward(child.stdout.take(), Stream::Out, sender.clone());
    forward(child.stderr.take(), Stream::Err, sender);
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let mut finished_count = 0;
    let mut deadline = Instant::now() + timeout;
    let mut has_exited = false;
    let status = loop {
        match chunks.recv_timeout(POLL_INTERVAL) {
            Ok((Stream::Out, chunk)) => stdout.extend(chunk),
            Ok((Stream::Err, chunk)) => stderr.extend(chunk),
            Err(recv_error) => match child.try_wait() {
                Ok(Some(status)) if has_exited => break status,
                // Its last output may have been written after the wait above, so that is repeated once.
                Ok(Some(_)) => has_exited = true,
                Ok(None) if recv_error == RecvTimeoutError::Disconnected => thread::sleep(POLL_INTERVAL / 100),
                Ok(None) => {}
                Err(error) => return Err(Error(format!("could not wait for the tests: {error}"))),
            },
        }
        let output = String::from_utf8_lossy(&stdout);
        let progress = Progress::parse(&output);
        on_progress(progress);
        if progress.finished > finished_count {
            (finished_count, deadline) = (progress.finished, Instant::now() + timeout);
        } else if Instant::now() >= deadline {
            // `kill` fails if the child has just exited. Either way, `wait` reaps it.
            let _ = child.kill();
            let _ = child.wait();
            let culprit = match libtest::unfinished_tests(&output) {
                tests if tests.is_empty() => "the program hangs outside of a test".to_owned(),
                tests => format!("these tests hang: {}", tests.join(", ")),
            };
            return Err(Error(format!(
                "killed after {} s without progress: {culprit}",
                timeout.as_secs()
            )));
        }
    };
    Ok(CommandOutput {
        ok: status.success(),
        stdout: String::from_utf8_lossy(&stdout).into_owned(),
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
    })
}

#[derive(Clone, Copy)]
enum Stream {
    Out,
    Err,
}

/// Sends what a pipe yields to `sender`. The thread is never joined, because the pipe may never close.
fn forward(pipe: Option<impl Read + Send + 'static>, stream: Stream, sender: Sender<(Stream, Vec<u8>)>) {
    let Some(mut pipe) = pipe else { return };
    thread::spawn(move || {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = pipe.read(&mut buffer) {
            if sender.send((stream, buffer[..length].to_vec())).is_err() {
                return;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const HANG_VARIABLE: &str = "XTASK_TEST_HANGS";

    /// Runs itself in a second process, where it hangs.
    #[test]
    fn a_test_that_hangs_is_killed_and_named() {
        if std::env::var_os(HANG_VARIABLE).is_some() {
            loop {
                thread::park();
            }
        }
        let name = "watchdog::tests::a_test_that_hangs_is_killed_and_named";
        let mut this_program = Command::new(std::env::current_exe().unwrap());
        this_program.args([name, "--test-threads=1"]).env(HANG_VARIABLE, "1");
        let error = capture(&mut this_program, Duration::from_secs(3), |_| {}).unwrap_err();
        assert!(
            error.to_string().ends_with(&format!("these tests hang: {name}")),
            "{error}"
        );
    }

    #[test]
    fn a_process_that_keeps_the_output_open_does_not_hang_the_run() {
        let mut shell = Command::new("sh");
        // The loop ends when it can no longer write, or after a minute.
        shell.args(["-c", "echo done; (for i in $(seq 20); do sleep 3; echo late; done) &"]);
        let captured = capture(&mut shell, Duration::from_secs(30), |_| {}).unwrap();
        assert!(captured.ok, "{captured:?}");
        assert!(captured.stdout.starts_with("done\n"), "{captured:?}");
    }
}
