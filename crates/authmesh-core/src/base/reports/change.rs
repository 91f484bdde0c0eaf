//! Records in the audit trail what became of a change whose caller does not get its result.

use super::client_address::current_client_address;
use super::without_tokens;

const INTERRUPTED: &str = "the change was interrupted, and may be incomplete: repeat it";

/// Writes a line for each target when it is dropped, unless it was [dismissed](Self::dismiss).
pub(crate) struct ChangeReport {
    change: &'static str,
    client_address: Option<String>,
    targets: Vec<TargetOutcome>,
}

struct TargetOutcome {
    id: Option<String>,
    error: Option<String>,
}

impl ChangeReport {
    /// `targets` has the ID of each user or token that the change is about. They count as interrupted until
    /// [`Self::finish`].
    pub(crate) fn begin<'a>(change: &'static str, targets: impl IntoIterator<Item = Option<&'a str>>) -> Self {
        let targets = targets.into_iter().map(|id| TargetOutcome {
            id: id.map(str::to_owned),
            error: Some(INTERRUPTED.to_owned()),
        });
        Self {
            change,
            client_address: current_client_address(),
            targets: targets.collect(),
        }
    }

    /// `error_at` returns why the change has failed for the target with this index, if it has.
    pub(crate) fn finish(&mut self, error_at: impl Fn(usize) -> Option<String>) {
        for (index, target) in self.targets.iter_mut().enumerate() {
            target.error = error_at(index);
        }
    }

    /// The caller has the result.
    pub(crate) fn dismiss(mut self) {
        self.targets.clear();
    }
}

impl Drop for ChangeReport {
    fn drop(&mut self) {
        let change = self.change;
        let from = self.client_address.as_deref();
        for target in &self.targets {
            let id = target.id.as_deref().map(without_tokens);
            let whom = id.as_deref();
            match target.error.as_deref() {
                None => tracing::info!(target: "authmesh::audit", change, whom, from, "completed an abandoned change"),
                Some(error) => tracing::warn!(
                    target: "authmesh::audit",
                    change, whom, error, from, "could not complete an abandoned change"
                ),
            }
        }
    }
}
