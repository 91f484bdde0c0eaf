//! `authmesh revoke --from`: revokes the IDs that a file lists, and continues after an interruption.
//!
//! The first pass revokes the IDs in batches. If the identity provider supports it, a second pass terminates the users'
//! sessions there. The [`Journal`] records the progress of both passes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use authmesh_core::Confirmer;
use authmesh_core::internal::sign_out::{Effect, EffectStatus, SignOutReceipt};
use authmesh_core::internal::text::id;
use serde::Deserialize;
use serde_json::{Value, json};

use super::RevokeArgs;
use super::journal::{EntryProblem, Journal, default_path};
use super::list::{self, List, ListEntry, RowNote};
use super::meter::ProgressMeter;
use crate::cli::common::client::AdminClient;
use crate::cli::common::input_file::InputFile;
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{HIDDEN, count, sanitize, thousands};

const MAX_BATCH_ENTRIES: usize = 1000;
/// Half of the node's limit for a request body.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The node's limit for `--why` and `--by`.
const MAX_NOTE_BYTES: usize = 256;
/// The node works on a batch for a few seconds before it responds.
const EXTRA_TIMEOUT: Duration = Duration::from_secs(30);
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The command gives up after this long without progress.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// The command stops when the node has rejected this many lines. The IDs are checked, so an option is the cause.
const MAX_REJECTED_LINES: usize = 100;
/// The second pass warns if the provider signs out none of this many users.
const USERS_BEFORE_WARNING: usize = 100;
/// Batches of the second pass are smaller, because the provider handles only a few users per second.
const MAX_PROVIDER_BATCH: usize = 100;

const OPEN_SLOT_MESSAGE: &str = "the running nodes have the whole list, but Redis cannot store a part of it while a \
     hash slot is open. `authmesh status` names the slot";

/// The response of `POST /v1/revocations/bulk`.
#[derive(Deserialize)]
struct RevokeProgress {
    /// Number of committed revocations, counted from the start of the batch.
    committed: usize,
    /// Number of further revocations that an open hash slot keeps from counting as committed.
    #[serde(default)]
    pending: usize,
    /// Number of revocations that are in effect on all nodes.
    everywhere: u64,
    /// Members that have not confirmed every revocation.
    missing: Vec<Confirmer>,
    /// Number of revocations that probably match no token.
    #[serde(default, rename = "doubtful")]
    id_warnings: u64,
    #[serde(rename = "first_doubt")]
    first_id_warning: Option<IdWarning>,
    /// Whether the node can terminate sessions at the provider. If so, the second pass is needed.
    #[serde(default)]
    provider: bool,
    #[serde(default)]
    receipts: Vec<SignOutReceipt>,
}

/// The response of `POST /v1/revocations/bulk?provider=true`.
#[derive(Deserialize)]
struct ProviderProgress {
    /// Number of processed entries, counted from the start of the batch.
    done: usize,
    /// Number of those entries that the provider did not find.
    unknown: usize,
    /// The provider's last error.
    reason: Option<String>,
    #[serde(default)]
    receipts: Vec<SignOutReceipt>,
}

/// Why the ID at index `at` of the batch probably matches no token.
#[derive(Deserialize)]
struct IdWarning {
    at: usize,
    #[serde(rename = "doubt")]
    reason: String,
}

/// The fields of `GET /v1/stats` that say how many revocations the node has, and how many it can hold.
#[derive(Deserialize)]
struct Capacity {
    #[serde(rename = "marks")]
    revocations: usize,
    #[serde(rename = "mark_cap")]
    max_revocations: Option<usize>,
}

/// An error response. `at` is the index of the invalid entry in the batch, if one entry is the cause.
#[derive(Deserialize)]
struct BulkProblem {
    #[serde(rename = "type")]
    kind: String,
    at: Option<usize>,
}

/// The result of one request.
enum Step {
    /// The request changed the journal. Contains the number of entries that are done in this pass.
    Progress(usize),
    /// Like `Progress`, with a warning to print at once.
    Warning(usize, String),
    /// The request may succeed later. Contains the reason and the node's `Retry-After`.
    Retry(String, Option<Duration>),
    Stop(Interruption),
    /// The end of the list was reached, so no request was sent.
    End,
}

/// Why a run stopped before the end of the list.
pub(super) struct Interruption {
    pub(super) reason: String,
    /// `CheckFailed` if the node rejected the request, and `Error` if the request failed.
    pub(super) exit: Exit,
}

impl Interruption {
    fn failure(reason: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            exit: Exit::Error,
        }
    }
}

/// The state of one run of the command.
pub(super) struct BulkRun<'a> {
    pub(super) args: &'a RevokeArgs,
    /// The request field for the list's values: `subject`, `session`, `client` or `jti`.
    pub(super) id_kind: &'static str,
    pub(super) list: List,
    pub(super) journal: Journal,
    /// Where the journal is saved. `None` if the list is not a regular file and `--progress` is missing.
    pub(super) progress_file: Option<PathBuf>,
    /// The index of the first entry that was never sent. It is ahead of the journal if a hash slot was open.
    next_unsent: usize,
    /// Whether the journal's next entry waits for an open slot.
    is_stalled: bool,
}

pub(super) fn run(args: &RevokeArgs, list_path: &Path, io: &mut Io<'_>) -> Result<Exit, Failure> {
    for (name, note) in [("--why", &args.why), ("--by", &args.by)] {
        if note.as_ref().is_some_and(|note| note.len() > MAX_NOTE_BYTES) {
            return Err(Failure::new(format!(
                "{name} has more than {MAX_NOTE_BYTES} bytes: shorten it"
            )));
        }
    }

    let list = read_list(args, list_path, io)?;
    let id_kind = match args.kind.as_deref() {
        Some("session") => "session",
        Some("client") => "client",
        Some("jti") => "jti",
        _ => "subject",
    };
    if args.all_issuers && id_kind != "subject" {
        return Err(Failure::new(
            "--all-issuers applies only to subjects: select one issuer with --issuer",
        ));
    }

    let progress_file = args.progress.clone().or_else(|| default_path(list_path));
    let mut journal = new_journal(args, id_kind, &list);
    if let Some(file) = &progress_file {
        journal = journal.resume(file, &list.entries)?;
    }
    let mut run = BulkRun {
        args,
        id_kind,
        list,
        journal,
        progress_file,
        next_unsent: 0,
        is_stalled: false,
    };

    if !args.yes && !io.is_stdin_terminal {
        return Err(Failure::new(format!(
            "{} Nothing was revoked: add --yes, because standard input is not a terminal",
            run.describe_consequences()
        )));
    }
    let admin = AdminClient::new(&args.client, io)?;
    run.check_node(&admin, io)?;
    if !args.yes && !io.confirm(&run.describe_consequences())? {
        io.note("nothing was revoked")?;
        return Ok(Exit::CheckFailed);
    }

    run.save()?;
    let path = match args.rate {
        Some(rate) => format!("v1/revocations/bulk?rate={rate}"),
        None => "v1/revocations/bulk".to_owned(),
    };
    let total = run.list.entries.len();
    let meter = ProgressMeter::new(io, "revoked", run.journal.next_index, total);
    let mut interruption = run.repeat(meter, io, |run| run.revoke_batch(&admin, &path))?;

    if interruption.is_none() && run.journal.has_provider && !args.tokens_only {
        io.note("the list is revoked. Terminating the sessions at the provider, a few per second")?;
        let revoked = total.saturating_sub(run.journal.failed.len());
        let meter = ProgressMeter::new(io, "processed by the provider", run.processed_by_provider(), revoked);
        interruption = run.repeat(meter, io, |run| run.terminate_sessions_batch(&admin))?;
    }
    run.report(interruption, io)
}

fn new_journal(args: &RevokeArgs, id_kind: &str, list: &List) -> Journal {
    let issuer = args.issuer.as_deref().or(args.all_issuers.then_some("*"));
    Journal::new(id_kind, issuer, &list.entries)
}

/// Reads the list completely, before anything is revoked.
fn read_list(args: &RevokeArgs, list_path: &Path, io: &mut Io<'_>) -> Result<List, Failure> {
    let InputFile { name, bytes } = InputFile::read(list_path, io)?;
    let to_failure = |problem| Failure::new(format!("{name}: {problem}. Nothing was revoked"));
    let list = list::read(&bytes, args.column.as_deref(), args.exact).map_err(to_failure)?;
    match (list.entries.is_empty(), list.skipped.first()) {
        (true, Some(RowNote { line, reason })) => Err(to_failure(format!("line {line} {reason}"))),
        (true, None) => Err(Failure::new(format!("{name} has no values: write one per line"))),
        (false, _) => Ok(list),
    }
}

impl BulkRun<'_> {
    fn remaining(&self) -> usize {
        self.list.entries.len() - self.journal.next_index
    }

    /// Formats a number with the kind of ID: `12,345 subjects`.
    pub(super) fn count(&self, number: usize) -> String {
        let (singular, plural) = match self.id_kind {
            "session" => ("session", "sessions"),
            "client" => ("client", "clients"),
            "jti" => ("token ID", "token IDs"),
            _ => ("subject", "subjects"),
        };
        count(number as u64, singular, plural)
    }

    /// Describes the revocation for the prompt. Includes the first and the last value, so that the user can see whether
    /// the right column was read.
    fn describe_consequences(&self) -> String {
        let issuer = self.args.describe_issuer();
        let values = match &*self.list.entries {
            [first, .., last] => format!("{} to {}", printable_value(first), printable_value(last)),
            [only] => printable_value(only),
            [] => String::new(),
        };

        let progress = match self.journal.next_index {
            0 => String::new(),
            done => format!(" {} of them are already revoked.", thousands(done as u64)),
        };
        let tokens = match self.id_kind {
            "jti" => "the tokens with",
            _ => "every token of",
        };
        let skipped = match &*self.list.skipped {
            [] => String::new(),
            rows @ [first, ..] => {
                let rows = count(rows.len() as u64, "damaged row", "damaged rows");
                format!(" It skips {rows}, beginning with line {}.", first.line)
            }
        };

        format!(
            "This revokes {tokens} {} ({values}) from {issuer} on every node.{progress}{skipped}",
            self.count(self.list.entries.len())
        )
    }

    /// Restarts the list if the node lacks the previous run's revocations. Fails if it has no room for the rest.
    fn check_node(&mut self, admin: &AdminClient, io: &mut Io<'_>) -> Result<(), Failure> {
        let last_revoked = (0..self.journal.next_index).rfind(|index| !self.journal.is_rejected(*index));
        if let Some(index) = last_revoked
            && !self.is_revoked(admin, index)?
        {
            io.note(
                "this cluster does not have the revocations of the previous run, so the list starts from the \
                 beginning",
            )?;
            self.journal = new_journal(self.args, self.id_kind, &self.list);
        }

        let capacity: Capacity = admin.get("v1/stats")?.check_status(&[])?.parse()?;
        let free_capacity = capacity
            .max_revocations
            .map(|cap| cap.saturating_sub(capacity.revocations));
        match free_capacity {
            Some(free_capacity) if free_capacity < self.remaining() => Err(Failure::new(format!(
                "the node has room for {} more revocations, and the list needs {}. Nothing was revoked. Revoke a whole \
                 client (--client) or issuer (--whole-issuer) instead, or wait until older revocations expire",
                thousands(free_capacity as u64),
                thousands(self.remaining() as u64)
            ))),
            _ => Ok(()),
        }
    }

    /// Whether the cluster has a revocation for the entry at `index`.
    fn is_revoked(&self, admin: &AdminClient, index: usize) -> Result<bool, Failure> {
        let mut query = json!({ self.id_kind: self.list.entries[index].value });
        if let Some(issuer) = self.args.issuer.as_ref().or(self.journal.issuer.as_ref()) {
            query["issuer"] = issuer.as_str().into();
        }
        if self.args.exact {
            query["exact"] = true.into();
        }

        let response = admin.post("v1/marks/explain", &query)?;
        // Another cluster may not even know the issuer.
        if response.is_rejection() {
            return Ok(false);
        }

        let body: Value = response.check_status(&[])?.parse()?;
        let revocations = body["marks"].as_array();
        Ok(revocations
            .into_iter()
            .flatten()
            .any(|revocation| revocation["kind"] == self.id_kind))
    }

    fn save(&self) -> Result<(), Failure> {
        self.progress_file
            .as_ref()
            .map_or(Ok(()), |path| self.journal.save(path))
    }

    /// Repeats `step` until the list ends, with exponential backoff after failures. Returns `Some` if it stops early.
    fn repeat(
        &mut self,
        mut meter: ProgressMeter,
        io: &mut Io<'_>,
        step: impl Fn(&mut Self) -> Step,
    ) -> Result<Option<Interruption>, Failure> {
        let mut failing_since = None;
        let mut pause = MIN_BACKOFF;
        loop {
            let step = step(self);
            if let Step::Warning(_, warning) = &step {
                meter.note(io, warning)?;
            }

            match step {
                Step::Progress(done) | Step::Warning(done, _) => {
                    failing_since = None;
                    pause = MIN_BACKOFF;
                    self.save()?;
                    meter.show(io, done as u64)?;
                }
                Step::Retry(reason, retry_after) => {
                    let now = io.timer.elapsed();
                    if now - *failing_since.get_or_insert(now) >= RETRY_TIMEOUT {
                        return Ok(Some(Interruption::failure(reason)));
                    }
                    if failing_since == Some(now) {
                        meter.note(io, &format!("{reason}. Retrying for up to 5 minutes"))?;
                    }
                    io.timer
                        .pause(retry_after.unwrap_or_default().clamp(pause, RETRY_TIMEOUT));
                    pause = (pause * 2).min(MAX_BACKOFF);
                }
                Step::Stop(interruption) => {
                    self.save()?;
                    return Ok(Some(interruption));
                }
                Step::End => return Ok(None),
            }
        }
    }

    fn revoke_batch(&mut self, admin: &AdminClient, path: &str) -> Step {
        // An open slot must not delay the rest of the list. After that, one entry tests whether the slot has closed.
        let total = self.list.entries.len();
        let is_ahead = self.is_stalled && (self.next_unsent..total).any(|index| !self.journal.is_rejected(index));
        let first = if is_ahead {
            self.next_unsent
        } else {
            self.journal.next_index
        };
        let limit = if self.is_stalled && !is_ahead {
            1
        } else {
            MAX_BATCH_ENTRIES
        };
        let (batch, bodies) = self.next_batch(first..total, limit);
        if batch.is_empty() {
            self.journal.next_index = self.list.entries.len();
            return Step::End;
        }

        let response = match admin.post_slow(path, &Value::Array(bodies), EXTRA_TIMEOUT) {
            Ok(response) => response,
            Err(failure) => return Step::Retry(error_message(failure), None),
        };
        let reason = response.problem(&[]);
        match response.status {
            200 => match response.parse() {
                Ok(progress) => self.record_progress(&batch, progress, is_ahead),
                Err(failure) => Step::Stop(Interruption::failure(error_message(failure))),
            },
            408 | 429 | 502 | 503 | 504 => Step::Retry(reason, response.retry_after),
            _ => match response.parse() {
                Ok(BulkProblem { kind, at: Some(at) }) if kind.ends_with("/bad-value") && at < batch.len() => {
                    self.record_rejection(batch[at], reason)
                }
                _ if response.is_rejection() => Step::Stop(Interruption {
                    reason,
                    exit: Exit::CheckFailed,
                }),
                _ => Step::Stop(Interruption::failure(reason)),
            },
        }
    }

    /// Adds a response to the journal. `batch` has the list indexes of the entries in the request.
    fn record_progress(&mut self, batch: &[usize], progress: RevokeProgress, is_ahead: bool) -> Step {
        let sent = progress.committed.saturating_add(progress.pending);
        if !(1..=batch.len()).contains(&sent) {
            let reason = "the node returned an impossible number of revocations";
            return Step::Stop(Interruption::failure(reason));
        }

        self.next_unsent = self.next_unsent.max(batch[sent - 1] + 1);
        if is_ahead {
            return Step::Progress(self.journal.next_index);
        }
        let was_stalled = std::mem::replace(&mut self.is_stalled, progress.pending > 0);
        if progress.committed == 0 && was_stalled {
            return Step::Retry(OPEN_SLOT_MESSAGE.to_owned(), None);
        } else if progress.committed == 0 {
            return Step::Progress(self.journal.next_index);
        }

        let journal = &mut self.journal;
        journal.next_index = batch[progress.committed - 1] + 1;
        journal.committed += progress.committed as u64;
        journal.everywhere += progress.everywhere;
        let missing = progress.missing.into_iter().map(|member| member.node);
        journal.missing.extend(missing);
        journal.id_warnings += progress.id_warnings;
        journal.has_provider |= progress.provider;
        if let (None, Some(IdWarning { at, reason })) = (&journal.first_id_warning, progress.first_id_warning) {
            journal.first_id_warning = batch
                .get(at)
                .map(|index| EntryProblem::new(&self.list.entries, *index, reason));
        }
        if let Some(receipt) = progress.receipts.first() {
            journal.issuer.clone_from(&receipt.issuer);
        }

        self.count_effects(batch, &progress.receipts, |effect| match (effect.name, effect.status) {
            // The ID could not be checked.
            (Effect::ID_WARNING, EffectStatus::Info) => true,
            // The summary reports ID warnings and missing nodes separately.
            (Effect::ID_WARNING | Effect::MISSING_NODES, _) | (_, EffectStatus::Done | EffectStatus::Info) => false,
            // The second pass reports on the provider.
            (Effect::PROVIDER, _) => !progress.provider,
            _ => true,
        });
        Step::Progress(self.journal.next_index)
    }

    /// Counts the selected effects in a batch's receipts.
    fn count_effects(&mut self, batch: &[usize], receipts: &[SignOutReceipt], is_counted: impl Fn(&Effect) -> bool) {
        for receipt in receipts {
            let Some(index) = receipt.at.and_then(|at| batch.get(at)) else {
                continue;
            };
            for effect in receipt.list_effects().into_iter().filter(&is_counted) {
                self.journal.has_unsuccessful |= receipt.is_failure(&effect);
                self.journal.count_effect(&self.list.entries, *index, effect);
            }
        }
    }

    fn record_rejection(&mut self, index: usize, reason: String) -> Step {
        self.journal
            .failed
            .push(EntryProblem::new(&self.list.entries, index, reason));
        if self.journal.failed.len() >= MAX_REJECTED_LINES {
            let reason = format!("the node rejected {MAX_REJECTED_LINES} lines");
            return Step::Stop(Interruption {
                reason,
                exit: Exit::CheckFailed,
            });
        }
        Step::Progress(self.journal.next_index)
    }

    /// After the end of the list, the entries that failed get a second attempt, because an outage may have ended.
    fn terminate_sessions_batch(&mut self, admin: &AdminClient) -> Step {
        let remaining = self.journal.next_provider_index..self.list.entries.len();
        let (mut batch, mut bodies) = self.next_batch(remaining, MAX_PROVIDER_BATCH);
        let is_retry = batch.is_empty();
        if is_retry {
            (batch, bodies) = self.next_batch(self.journal.next_retries(MAX_PROVIDER_BATCH), MAX_PROVIDER_BATCH);
        }
        if batch.is_empty() {
            return Step::End;
        }

        let path = "v1/revocations/bulk?provider=true";
        let response = admin.post_slow(path, &Value::Array(bodies), EXTRA_TIMEOUT);
        let progress = response.and_then(|response| response.check_status(&[])?.parse());
        let ProviderProgress {
            done,
            unknown,
            reason,
            receipts,
        } = match progress {
            Ok(progress) => progress,
            Err(failure) => return Step::Retry(error_message(failure), None),
        };

        // The node revokes each ID again, to cover tokens that were refreshed before the provider responded. Those
        // revocations must be committed too.
        if !receipts.iter().all(SignOutReceipt::is_committed) {
            return Step::Retry("the cluster has not confirmed the revocations".to_owned(), None);
        }
        let reason = sanitize(&reason.unwrap_or_default());
        let Some(last) = batch[..done.min(batch.len())].last() else {
            return Step::Retry(format!("line {}: {reason}", self.list.entries[batch[0]].line), None);
        };

        let processed_before = self.processed_by_provider();
        if is_retry {
            self.journal.next_retry_index = last + 1;
        } else {
            self.journal.next_provider_index = last + 1;
        }
        self.journal.unknown_users += unknown;
        self.record_provider_outcomes(&batch, &receipts);

        let processed = self.processed_by_provider();
        if (processed_before + 1..=processed).contains(&USERS_BEFORE_WARNING) && self.terminated_by_provider() == 0 {
            let subjects = self.count(processed);
            let warning = format!("warning: the provider has signed out none of the first {subjects}: {reason}");
            return Step::Warning(processed, warning);
        }
        Step::Progress(processed)
    }

    fn record_provider_outcomes(&mut self, batch: &[usize], receipts: &[SignOutReceipt]) {
        self.count_effects(batch, receipts, |effect| match effect.name {
            Effect::PROVIDER => effect.status == EffectStatus::Warning,
            _ => effect.status == EffectStatus::Failed,
        });
        // An entry has one receipt for each issuer.
        for entry in receipts.chunk_by(|a, b| a.at == b.at) {
            let mut effects = entry.iter().flat_map(SignOutReceipt::list_effects);
            let failure =
                effects.find(|effect| effect.name == Effect::PROVIDER && effect.status == EffectStatus::Failed);
            if let Some(index) = entry[0].at.and_then(|at| batch.get(at)) {
                self.journal
                    .set_provider_failure(*index, failure.map(|effect| effect.text));
            }
        }
    }

    /// Returns the indexes and the request bodies of the first of these entries. Skips entries that the node has
    /// rejected, because one of them would fail the whole request.
    fn next_batch(&self, indexes: impl IntoIterator<Item = usize>, max_entries: usize) -> (Vec<usize>, Vec<Value>) {
        let mut batch = Vec::new();
        let mut bodies = Vec::new();
        let mut bytes = 0;
        for index in indexes.into_iter().filter(|index| !self.journal.is_rejected(*index)) {
            let entry = &self.list.entries[index];
            let mut body = self.args.bulk_fields();
            body.insert(self.id_kind.to_owned(), entry.value.as_str().into());
            // The API revokes a whole client only if the request repeats the client's ID.
            if self.id_kind == "client" {
                body.insert("confirm".to_owned(), entry.value.as_str().into());
            }
            let body = Value::Object(body);
            bytes += body.to_string().len();
            if batch.len() == max_entries || (bytes > MAX_BATCH_BYTES && !batch.is_empty()) {
                break;
            }
            batch.push(index);
            bodies.push(body);
        }
        (batch, bodies)
    }

    /// Number of entries that the provider has processed. `next_provider_index` also counts rejected entries.
    pub(super) fn processed_by_provider(&self) -> usize {
        // `index` is always `Some` here: `Journal::resume` fills it in if a journal of an older release lacks it.
        let skipped = self
            .journal
            .failed
            .iter()
            .filter(|failed| failed.index < Some(self.journal.next_provider_index))
            .count();
        self.journal.next_provider_index.saturating_sub(skipped)
    }

    pub(super) fn terminated_by_provider(&self) -> usize {
        let others = self.journal.unknown_users + self.journal.provider_failure_count();
        self.processed_by_provider().saturating_sub(others)
    }
}

fn printable_value(entry: &ListEntry) -> String {
    if id::is_token(&entry.value) {
        HIDDEN.to_owned()
    } else {
        sanitize(&entry.value)
    }
}

fn error_message(failure: Failure) -> String {
    match failure {
        Failure::Message(reason) => reason,
        Failure::Output(error) => sanitize(&error.to_string()),
    }
}
