//! What follows a comparison that found missing messages: their list, the resend and its wait.

use std::fs::File;
use std::io::{BufWriter, IsTerminal, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use outbox_core::Order;
use outbox_operations::reconcile::{self, Resent, Stalled};
use outbox_operations::text::count;
use outbox_operations::{Progress, Stage};
use outbox_reconcile::{Missing, ReconcileError, Report};

use super::ledgers::{Compared, Consumers};
use crate::args::Reconcile;
use crate::commands::resend;
use crate::exit::{Exit, Problem};
use crate::output::{Output, shell_word, thousands, wrapped};

/// The messages that are checked for a warning.
const SAMPLED: usize = 1_000;

/// Without a terminal, progress is a line at this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Writes the ID of each of `missing`, one per line, oldest first.
pub fn write_ids(path: &Path, missing: &Missing, replaces: bool) -> Result<(), Problem> {
    let write = || {
        let file = match replaces {
            true => File::create(path)?,
            false => File::options().append(true).open(path)?,
        };
        let (mut file, mut rows) = (BufWriter::new(file), missing.clone());
        while let Some(row) = rows.next_row()? {
            if row.is_first {
                writeln!(file, "{}", row.id)?;
            }
        }
        file.flush()
    };
    write().map_err(|error: std::io::Error| {
        let text = format!("write the missing IDs to {}: {error}", path.display());
        Problem::new(Exit::Failed, text)
    })
}

/// The missing messages of one comparison.
pub struct Repair<'a> {
    pub args: &'a Reconcile,
    pub compared: &'a Compared<'a>,
    pub report: &'a Report,
    pub consumers: &'a Consumers,
    pub missing: &'a Missing,
    pub output: Output,
}

impl Repair<'_> {
    /// Warns of what the resend will do beside the repair, or will not do. It never fails.
    pub async fn warn(&self) {
        if self.output.json {
            return;
        }
        let declared = self.compared.admin.declared().await.unwrap_or_default();
        let Some(destination) = declared.iter().find(|d| d.name == self.report.destination) else {
            return;
        };
        let mut warnings = Vec::new();
        if destination.order == Order::Key {
            let text = "a resend changes the order of a key. Each message arrives after the later \
                        ones of its key that were already sent";
            warnings.push(text.to_owned());
        }
        if !destination.broker.starts_with("inbox:") {
            warnings.push(self.copies().await);
        }
        warnings.extend(self.skipped().await.unwrap_or_default());
        for warning in warnings {
            self.output.note(wrapped("Warning: ", &warning).trim_end());
        }
    }

    /// Names the compared consumers that lack nothing, and have applied some of these messages.
    async fn copies(&self) -> String {
        let mut rows = self.missing.clone();
        let rows = std::iter::from_fn(|| rows.next_row().ok()?);
        let (ids, mut names) = (Vec::from_iter(rows.take(SAMPLED).map(|row| row.id)), vec![]);
        for (ledger, consumer) in self.report.ledgers.iter().zip(self.consumers) {
            if let Some((inbox, name)) = consumer.as_ref().filter(|_| ledger.missing == 0)
                && (inbox.applied_among(name, &ids).await).is_ok_and(|found| !found.is_empty())
            {
                names.push(name.as_str());
            }
        }
        let others = match names.is_empty() {
            true => String::new(),
            false => format!(", such as {}", names.join(", ")),
        };
        format!(
            "all other consumers of these topics get copies{others}. An inbox drops those, but a \
             consumer without one handles them again"
        )
    }

    /// A file can lack a message that an inbox has, if its handler ran without doing the work.
    async fn skipped(&self) -> Result<Vec<String>, Problem> {
        let (mut rows, mut ids, mut warnings) = (self.missing.clone(), Vec::new(), Vec::new());
        while let Some(row) = rows
            .next_row()
            .map_err(ReconcileError::Disk)?
            .filter(|_| ids.len() < SAMPLED)
        {
            let is_file = self.report.ledgers[row.ledger].name.starts_with("file ");
            ids.extend(is_file.then_some(row.id));
        }
        if ids.is_empty() {
            return Ok(warnings);
        }
        for (inbox, name) in self.compared.all_consumers().await {
            let applied = inbox.applied_among(&name, &ids).await?.len() as u64;
            warnings.extend((applied > 0).then(|| {
                format!(
                    "consumer {name} has already applied {} of the {} checked, and will skip their \
                     copies. Hint: if its handler must run again, pass --missing-ids FILE, and run \
                     `outbox rerun {} --ids FILE`",
                    thousands(applied),
                    count(ids.len() as u64, "message"),
                    shell_word(&name)
                )
            }));
        }
        Ok(warnings)
    }

    /// Asks unless `--yes` was passed, and requests the resend. Returns the number of messages.
    pub async fn resend(&self) -> Result<u64, Problem> {
        let (destination, missing) = (&self.report.destination, self.missing.clone());
        if !self.args.consent.yes {
            resend::confirm(missing.count(), destination, self.output)?;
        }
        Ok(reconcile::resend(self.compared.admin, destination, missing, self.args.rate).await?)
    }

    /// Waits for the relay and the consumers. Returns where nothing moved for `timeout`.
    pub async fn wait(&self, timeout: Duration) -> Result<Option<Stalled>, Problem> {
        let (bars, output) = (self.output.bars(), self.output);
        let shown = Mutex::new(Instant::now());
        let progress = |progress: Progress| {
            bars(progress);
            let mut shown = shown.lock().unwrap_or_else(PoisonError::into_inner);
            if !std::io::stderr().is_terminal() && shown.elapsed() > PROGRESS_INTERVAL {
                *shown = Instant::now();
                let stage = if progress.stage == Stage::Sending {
                    "sent"
                } else {
                    "applied"
                };
                let (done, total) = (thousands(progress.done), thousands(progress.total));
                output.note(&format!("{stage} {done} of {total}"));
            }
        };
        let resent = Resent {
            admin: self.compared.admin,
            destination: &self.report.destination,
            consumers: self.consumers,
            timeout,
            progress: &progress,
        };
        Ok(resent.wait(self.missing).await?)
    }
}
