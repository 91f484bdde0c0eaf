//! Programs that check one token all the time, one for each package.

use authmesh_test_support::eventually;
use authmesh_test_support::process::Process;

use super::Packages;

pub(super) struct Watchers(pub(super) [Process; 2]);

impl Watchers {
    /// `arguments`: the address, the secret, the token, and optionally a file with the certificate of an authority.
    pub(super) fn start(packages: &Packages, arguments: &[&str]) -> Self {
        Self(["watch.mjs", "watch.py"].map(|script| {
            let mut run = packages.run(script);
            run.args(arguments);
            Process::spawn(script, run)
        }))
    }

    /// Waits until both programs report this result. Returns when one of them last accepted the token before that, in
    /// milliseconds since the Unix epoch, or 0.
    pub(super) async fn until(&self, result: &str) -> u128 {
        let mut last_accepted = 0;
        for process in &self.0 {
            let read = || {
                let log = process.log();
                let line = log.lines().rev().find_map(|line| line.strip_prefix("out | "))?;
                line.trim().strip_prefix(result)?.trim().parse::<u128>().ok()
            };
            eventually(&format!("the result is {result}"), async || {
                read().inspect(|at| last_accepted = last_accepted.max(*at)).is_some()
            })
            .await;
        }
        last_accepted
    }

    /// Waits until both programs have logged this text.
    pub(super) async fn until_logged(&self, text: &str) {
        eventually(text, async || self.0.iter().all(|process| process.log().contains(text))).await;
    }

    pub(super) fn signal(&self, name: &str) {
        self.0.iter().for_each(|process| process.signal(name));
    }
}
