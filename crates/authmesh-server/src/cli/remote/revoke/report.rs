//! Prints the result of `authmesh revoke --from` and selects the exit code.

use std::collections::BTreeMap;

use authmesh_core::internal::sign_out::{Effect, join_names};
use serde_json::json;

use super::bulk::{BulkRun, Interruption};
use super::journal::{EffectCount, Journal, LineProblem};
use super::list::RowNote;
use super::receipt::MAX_EFFECT_CHARS;
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{count, row, sanitize, sanitize_up_to, thousands};

/// Later problems are grouped by their reason.
const MAX_SINGLE_ROWS: usize = 100;

impl BulkRun<'_> {
    /// `interruption` is set if the run stopped before the end of the list.
    pub(super) fn report(&self, interruption: Option<Interruption>, io: &mut Io<'_>) -> Result<Exit, Failure> {
        let Journal {
            committed,
            everywhere,
            missing,
            failed,
            id_warnings,
            first_id_warning,
            has_provider,
            unknown_users,
            effects,
            ..
        } = &self.journal;

        let damaged_rows = self
            .list
            .skipped
            .iter()
            .chain(&self.list.rounded)
            .map(LineProblem::from);
        let mut failed: Vec<_> = damaged_rows
            .chain(failed.iter().map(|rejection| rejection.problem.clone()))
            .collect();
        failed.sort_by_key(|row| row.line);
        let warnings: Vec<_> = self.list.warnings.iter().map(LineProblem::from).collect();
        let total = self.list.entries.len() + self.list.skipped.len();
        let processed = self.processed_by_provider();
        let provider_failures = self.list_provider_failures();
        let first_id_warning = first_id_warning.as_ref().map(|warning| &warning.problem);

        if self.args.json {
            let provider = json!({ "done": processed, "unknown": unknown_users, "failed": provider_failures });
            let report = json!({
                "kind": self.id_kind, "total": total, "warnings": warnings, "committed": committed, "everywhere": everywhere,
                "missing": missing, "failed": failed, "doubtful": id_warnings, "first_doubt": first_id_warning,
                "provider": has_provider.then_some(provider),
                "effects": effects.iter().map(effect_to_json).collect::<Vec<_>>(),
                "stopped": interruption.as_ref().map(|interruption| &interruption.reason),
            });
            writeln!(io.stdout, "{report}")?;
        } else {
            self.print_summary(total, io)?;
            print_problems(io, Effect::PROVIDER, &provider_failures)?;
            print_problems(io, "warning", &warnings)?;
            print_problems(io, "failed", &failed)?;
        }

        if let Some(Interruption { reason, exit }) = interruption {
            let rest = self
                .list
                .entries
                .get(self.journal.next_index)
                .map(|entry| format!(" The list is not revoked from line {} on.", entry.line))
                .unwrap_or_default();
            io.note(&format!(
                "stopped: {reason}.{rest} To continue, run the same command again"
            ))?;
            return Ok(exit);
        }

        if let Some(file) = &self.progress_file {
            // Without the file, the same command starts from the beginning, which is harmless.
            let _ = std::fs::remove_file(file);
        }

        let is_incomplete = self.journal.has_unsuccessful
            || !provider_failures.is_empty()
            || (self.args.confirm == "all-live" && everywhere < committed);
        let may_be_ineffective = *id_warnings > 0 || effects.iter().any(|effect| effect.name == Effect::OTHER_ISSUERS);
        // The exit codes are 1, 2, 3 and 0, in this order.
        Ok(if !failed.is_empty() {
            Exit::CheckFailed
        } else if is_incomplete {
            Exit::Error
        } else if self.args.strict && may_be_ineffective {
            Exit::Warning
        } else {
            Exit::Success
        })
    }

    /// Prints the totals of the run. `total` is the number of rows in the list.
    fn print_summary(&self, total: usize, io: &mut Io<'_>) -> Result<(), Failure> {
        let Journal {
            committed,
            everywhere,
            missing,
            id_warnings,
            first_id_warning,
            has_provider,
            unknown_users,
            effects,
            ..
        } = &self.journal;
        let first_id_warning = first_id_warning.as_ref().map(|warning| &warning.problem);

        let total_text = self.count(total);
        writeln!(io.stdout, "revoked: {} of {total_text}", thousands(*committed))?;
        writeln!(io.stdout, "  in effect on all nodes: {}", thousands(*everywhere))?;
        if !missing.is_empty() {
            let names = join_names(missing.iter().map(String::as_str));
            let names = sanitize_up_to(&names, MAX_EFFECT_CHARS);
            row(io.stdout, Effect::MISSING_NODES, &names)?;
        }

        if let Some(LineProblem { line, reason }) = first_id_warning {
            let text = format!(
                "{} no token, first in line {line}: {}",
                count(*id_warnings, "ID probably matches", "IDs probably match"),
                sanitize(reason)
            );
            row(io.stdout, "warning", &text)?;
        }

        if *has_provider && !self.args.tokens_only {
            let text = format!(
                "terminated the sessions of {} ({} not found)",
                self.count(self.terminated_by_provider()),
                thousands(*unknown_users as u64)
            );
            row(io.stdout, "provider", &text)?;
        }

        for effect in effects {
            let LineProblem { line, reason } = &effect.first.problem;
            let text = format!("{}, first in line {line}: {reason}", self.count(effect.count));
            let text = sanitize_up_to(&text, MAX_EFFECT_CHARS);
            row(io.stdout, &sanitize(&effect.name), &text)?;
        }
        Ok(())
    }

    fn list_provider_failures(&self) -> Vec<LineProblem> {
        let mut problems = Vec::new();
        for (reason, indexes) in &self.journal.provider_failures {
            problems.extend(indexes.iter().map(|index| LineProblem {
                line: self.list.entries[*index].line,
                reason: reason.clone(),
            }));
        }
        problems.sort_by_key(|problem| problem.line);
        problems
    }
}

fn effect_to_json(effect: &EffectCount) -> serde_json::Value {
    json!({ "name": effect.name, "status": effect.status, "count": effect.count, "first": effect.first.problem })
}

fn print_problems(io: &mut Io<'_>, label: &str, problems: &[LineProblem]) -> Result<(), Failure> {
    let (single, grouped) = problems.split_at(problems.len().min(MAX_SINGLE_ROWS));
    for LineProblem { line, reason } in single {
        row(io.stdout, label, &format!("line {line}: {}", sanitize(reason)))?;
    }

    let mut lines_by_reason = BTreeMap::<_, Vec<_>>::new();
    for LineProblem { line, reason } in grouped {
        lines_by_reason.entry(reason).or_default().push(*line);
    }
    for (reason, mut lines) in lines_by_reason {
        lines.dedup();
        let ranges = lines
            .chunk_by(|line, next| line + 1 == *next)
            .map(|run| match run {
                [first, .., last] => format!("{first}-{last}"),
                _ => run[0].to_string(),
            })
            .collect::<Vec<_>>()
            .join(", ");
        row(io.stdout, label, &format!("lines {ranges}: {}", sanitize(reason)))?;
    }
    Ok(())
}

impl From<&RowNote> for LineProblem {
    fn from(note: &RowNote) -> Self {
        Self {
            line: note.line,
            reason: format!("the row {}", note.reason),
        }
    }
}
