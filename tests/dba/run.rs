//! One seed: the set-up, the operations under load, and the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::{join, join_all};
use outbox_core::{Admin, LeadState, Severity};
use outbox_tests::condition::until;
use outbox_tests::seed::Seed;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::database::{Database, Dumped, Table};
use crate::ledger::{Kind, SharedLedger, State, index_of, own_key};
use crate::plan::{self, Load, Operation};
use crate::relays::Relays;
use crate::writer::{Target, Writer};

/// The shortest pause between two checks for a report.
const REPORT_INTERVAL: Duration = Duration::from_millis(600);

/// Some operations affect a relay only at its next heartbeat or round of maintenance.
const LATE_MESSAGE_AFTER: Duration = Duration::from_secs(1);

const REPAIRS_MAX: u32 = 3;

/// These can fail for a moment on a healthy store, if its relays are slow.
const TRANSIENT_CHECKS: [&str; 2] = ["relays", "waiting"];

/// Runs `seed`. Returns a summary, or a description of the failure.
pub async fn run<D: Database>(database: D, seed: u64, timeout: Duration) -> Result<String, String> {
    let mut seed = Seed::new(seed);
    let opened = database.address().open().await;
    let ledger = SharedLedger::new();
    let mut run = Run {
        load: Load::draw(&mut seed),
        timeout,
        admin: opened.map_err(|error| error.to_string())?.1,
        target: watch::Sender::new((0, database.address())),
        relays: Relays::new(ledger.clone()),
        database,
        ledger,
        tables: Vec::new(),
        dump: Vec::new(),
        records: BTreeSet::new(),
        unrelated_checks: BTreeSet::new(),
        lost_history: Vec::new(),
        repairs: 0,
    };
    let limit = timeout * (REPAIRS_MAX + 5);
    let result = tokio::time::timeout(limit, run.all_steps(seed)).await;
    let result = match result.context("a step did not return").flatten() {
        Ok(operations) => Ok(format!("{} repairs after {operations:?}", run.repairs)),
        Err(error) => Err(format!("{error:#}\n{}", run.describe().await)),
    };
    run.relays.stop().await;
    run.database.close().await;
    result
}

struct Run<D> {
    load: Load,
    timeout: Duration,
    database: D,
    admin: Arc<dyn Admin>,
    target: watch::Sender<Target>,
    relays: Relays,
    ledger: SharedLedger,
    tables: Vec<Table>,
    dump: Vec<Dumped>,
    /// The destination and message of each delivery record that must exist.
    records: BTreeSet<(String, usize)>,
    /// Checks that fail before the first operation, and so report none of them.
    unrelated_checks: BTreeSet<String>,
    /// The operator's backup of the migration history.
    lost_history: Vec<Dumped>,
    repairs: u32,
}

impl<D: Database> Run<D> {
    async fn all_steps(&mut self, mut seed: Seed) -> Result<Vec<Operation>> {
        self.set_up().await.context("set up")?;
        let operations = plan::operations(&mut seed, &self.tables, D::supports);
        let stop = CancellationToken::new();
        let writers = (0..self.load.writers).map(|_| self.writer().run(seed.fork(), &stop));
        let writers = join_all(writers);
        self.relays.set_last_broker_down(self.load.has_backlog);
        let dba = async {
            let _stop = stop.drop_guard_ref();
            for (pause, operation) in &operations {
                sleep(*pause).await;
                self.ledger.note(format_args!("DBA: {operation:?}"));
                self.apply(operation).await.context("apply an operation")?;
                self.ledger.note(format_args!("done: {operation:?}"));
            }
            anyhow::Ok(())
        };
        join(dba, writers).await.0?;
        self.relays.set_last_broker_down(false);
        self.await_delivery(self.load.last_batch).await?;
        sleep(LATE_MESSAGE_AFTER).await;
        self.await_delivery(1).await?;
        if self.repairs == 0 {
            self.check_records().await?;
        } else {
            // Adopting may queue a message again. Its record returns when the relay settles.
            until(
                "dead and scheduled records exist",
                self.timeout,
                async || Ok(self.read_records().await?.is_superset(&self.records)),
            )
            .await?;
        }
        let forbidden = self.ledger.lock().forbidden();
        ensure!(
            forbidden.is_empty(),
            "messages {forbidden:?} were delivered without a commit, or before their time"
        );
        Ok(operations.into_iter().map(|step| step.1).collect())
    }

    fn writer(&self) -> Writer {
        Writer::new(self.ledger.clone(), self.target.subscribe())
    }

    /// Leaves running relays, and delivered, dead and scheduled messages.
    async fn set_up(&mut self) -> Result<()> {
        let tables = self.database.dba().rows(D::TABLES).await?;
        self.tables = tables.iter().map(|row| Table::from_row(row)).collect();
        let held = [Kind::Dead, Kind::Scheduled];
        let kinds = [
            &held[..],
            &vec![Kind::Ordinary; self.load.first_batch],
            &held,
        ]
        .concat();
        ensure!(self.writer().commit(&kinds).await, "the commit failed");
        self.relays
            .start(&self.database.address(), &self.load)
            .await;
        let expected = 2 * held.len() * self.load.destinations.len();
        until("the first batch is settled", self.timeout, async || {
            self.records = self.read_records().await?;
            Ok(self.records.len() == expected && self.missing().is_empty())
        })
        .await?;
        let findings = self.admin.doctor().await?.into_iter();
        let errors = findings
            .filter(|f| f.severity == Severity::Error && !TRANSIENT_CHECKS.contains(&&*f.check));
        self.unrelated_checks = errors.map(|finding| finding.check).collect();
        Ok(())
    }

    async fn apply(&mut self, operation: &Operation) -> Result<()> {
        let database = &mut self.database;
        for table in operation.removes_from() {
            let is_saved = self.lost_history.iter().any(|saved| saved.table == *table);
            if table.is_migration_history() && !is_saved {
                let backup = database.dump(std::slice::from_ref(table)).await?;
                self.lost_history.extend(backup);
            }
        }
        match operation {
            Operation::Rebuild(table, keep) => database.rebuild(table, *keep).await?,
            Operation::Swap => database.swap().await?,
            Operation::Compact(table, variant) => database.compact(table, *variant).await?,
            Operation::Truncate {
                tables,
                resets_counter,
            } => {
                for table in tables {
                    database.truncate(table, *resets_counter).await?;
                }
            }
            Operation::Delete(table, rows) => {
                let sql = format!(
                    "delete from {} where {}",
                    table.name,
                    table.condition(*rows)
                );
                database.dba().run(&sql).await?;
            }
            Operation::SetCounter(table, change) => database.set_counter(table, *change).await?,
            Operation::Dump => self.dump = database.dump(&self.tables).await?,
            Operation::Restore { tables, is_atomic } => {
                let mut dump = self.dump.clone();
                dump.retain(|dumped| tables.contains(&dumped.table));
                database.restore(&dump, *is_atomic).await?;
            }
            Operation::MoveToClone => self.move_to_clone().await?,
            Operation::KillConnections => database.kill_connections().await?,
            Operation::RestartRelays => {
                self.relays.stop().await;
                self.relays.start(&database.address(), &self.load).await;
            }
        }
        self.excuse_removed(operation).await
    }

    /// Stops expecting what `operation` itself has removed.
    async fn excuse_removed(&mut self, operation: &Operation) -> Result<()> {
        // No operation can affect the row of a transaction that is still open after it.
        let exposed = self.ledger.lock().select(|e| e.state != State::Uncommitted);
        if operation.may_remove_messages() {
            let present = self.read_messages().await?;
            for index in &exposed {
                self.ledger.lock().entries[*index].is_removed |= !present.contains_key(index);
            }
        }
        // Only its record shows that a message below the cursor waits for an unavailable broker.
        if self.load.has_backlog && operation.may_remove_retries() {
            for index in exposed {
                self.ledger.lock().entries[index].waived_at =
                    self.load.destinations.last().copied();
            }
        }
        if operation.may_remove_records() {
            self.records = &self.read_records().await? & &self.records;
        }
        Ok(())
    }

    async fn move_to_clone(&mut self) -> Result<()> {
        self.database.move_to_clone(&self.tables).await?;
        let (address, copied) = (self.database.address(), self.read_messages().await?);
        self.admin = address.open().await?.1;
        let clone = self.target.borrow().0 + 1;
        self.ledger.lock().database = clone;
        for index in copied.into_keys() {
            self.ledger.lock().entries[index].database = clone;
        }
        self.target.send_replace((clone, address.clone()));
        self.relays.stop().await;
        self.relays.start(&address, &self.load).await;
        Ok(())
    }

    /// Commits `unsent` messages, and waits until none is missing. The operator acts only on a
    /// report that two checks in a row find, so that a transient error cannot hide a silent loss.
    async fn await_delivery(&mut self, mut unsent: usize) -> Result<()> {
        let mut writer = self.writer();
        let (mut seen, mut moved) = ((unsent, 0), Instant::now());
        let (mut check_after, mut was_reported) = (REPORT_INTERVAL, false);
        loop {
            let batch = vec![Kind::Ordinary; unsent.min(10)];
            if unsent > 0 && writer.commit(&batch).await {
                unsent -= batch.len();
            }
            let left = (unsent, self.missing().len());
            if left == (0, 0) {
                return Ok(());
            } else if left != seen {
                (seen, moved, was_reported) = (left, Instant::now(), false);
                check_after = REPORT_INTERVAL * (1 + self.repairs);
            } else if moved.elapsed() > check_after {
                let is_overdue = moved.elapsed() > self.timeout;
                let reports = self.reports().await;
                let can_repair = !reports.is_empty() && self.repairs < REPAIRS_MAX;
                ensure!(
                    can_repair || !is_overdue,
                    "{} committed messages are missing and {unsent} cannot be enqueued, after {} \
                     repairs and with {} reports",
                    left.1,
                    self.repairs,
                    reports.len()
                );
                if can_repair && was_reported {
                    self.repair(&reports).await?;
                    unsent += 3;
                }
                was_reported = can_repair;
                check_after = moved.elapsed().mul_f32(1.2) + REPORT_INTERVAL;
            }
            sleep(Duration::from_millis(30)).await;
        }
    }

    /// Returns what reports a fault to the operator now.
    async fn reports(&self) -> Vec<String> {
        let mut reports = self.relays.reports();
        let status = self.admin.status().await.unwrap_or_default();
        for lead in status.destinations.into_iter().filter_map(|d| d.lead) {
            if let LeadState::Stopped { text } = lead.state {
                reports.push(format!("stopped: {text}"));
            }
        }
        match self.admin.doctor().await {
            Ok(mut findings) => {
                findings.retain(|f| f.severity == Severity::Error);
                findings.retain(|f| !self.unrelated_checks.contains(&f.check));
                findings.retain(|f| !f.text.starts_with("no relay "));
                let lines = findings.iter();
                reports.extend(lines.map(|f| format!("{}: {}. Hint: {}", f.check, f.text, f.cure)));
            }
            Err(error) => reports.push(format!("doctor failed: {error}")),
        }
        reports
    }

    /// Runs `outbox migrate` and `outbox adopt`, and restarts the relays. No command can repair
    /// a lost migration history, so the operator first restores it.
    async fn repair(&mut self, reports: &[String]) -> Result<()> {
        for report in reports {
            self.ledger.note(format_args!("operator sees {report}"));
        }
        self.relays.stop().await;
        if self.repairs == 0 {
            self.check_records().await?;
        }
        self.repairs += 1;
        let history = std::mem::take(&mut self.lost_history);
        self.database.restore(&history, true).await?;
        self.admin = self.database.address().open().await?.1;
        let migrated = self.admin.migrate().await.map_err(|e| e.to_string());
        let adopted = self.admin.adopt().await.map_err(|e| e.to_string());
        let event = format!("operator ran migrate: {migrated:?}, adopt: {adopted:?}");
        self.ledger.note(event);
        // Adopting may delete the records of messages that are gone.
        let removed = self.ledger.lock().select(|entry| entry.is_removed);
        self.records.retain(|(_, index)| !removed.contains(index));
        self.relays
            .start(&self.database.address(), &self.load)
            .await;
        Ok(())
    }

    fn missing(&self) -> Vec<usize> {
        self.ledger.lock().missing(self.load.destinations)
    }

    async fn check_records(&mut self) -> Result<()> {
        let present = self.read_records().await?;
        let gone = &self.records - &present;
        ensure!(
            gone.is_empty(),
            "dead or scheduled records are gone that no operation removed: {gone:?}"
        );
        Ok(())
    }

    /// Returns the position of each message in the message table.
    async fn read_messages(&mut self) -> Result<BTreeMap<usize, String>> {
        let rows = self.database.dba().rows(D::MESSAGES).await?;
        let entry = |row: &Vec<String>| Ok((index_of(row[0].parse()?), row[1].clone()));
        rows.iter().map(entry).collect()
    }

    async fn read_records(&mut self) -> Result<BTreeSet<(String, usize)>> {
        let rows = self.database.dba().rows(D::RECORDS).await?;
        let held = self.ledger.lock().select(|e| e.kind != Kind::Ordinary);
        let record = |row: &Vec<String>| {
            let index = held.iter().find(|index| own_key(**index) == row[1])?;
            Some((row[0].clone(), *index))
        };
        Ok(rows.iter().filter_map(record).collect())
    }

    /// Returns the load, the events, the first missing messages and the store's state.
    async fn describe(&mut self) -> String {
        let mut lines = vec![format!("{:?}", self.load)];
        lines.extend(self.ledger.lock().events.iter().cloned());
        let state = async {
            let positions = self.read_messages().await.unwrap_or_default();
            for index in self.missing().into_iter().take(4) {
                let entry = &self.ledger.lock().entries[index];
                let (at, to, row) = (entry.at, &entry.delivered_to, positions.get(&index));
                lines.push(format!(
                    "missing: message {index}, committed at {at:.3?}, row {row:?}, sent to {to:?}"
                ));
            }
            for sql in D::STATE.iter().chain([&D::RECORDS]) {
                let rows = self.database.dba().rows(sql).await;
                let rows = format!("{:?}", rows.map_err(|error| format!("{error:#}")));
                lines.push(format!("{sql}: {:.600}", rows.replace('"', "")));
            }
            let status = self.admin.status().await.unwrap_or_default();
            for d in status.destinations {
                let (name, pending, lead) = (d.name, d.pending, d.lead);
                lines.push(format!("status: {name}, {pending} pending, {lead:?}"));
            }
            for f in self.admin.doctor().await.unwrap_or_default() {
                if f.severity != Severity::Ok && !self.unrelated_checks.contains(&f.check) {
                    lines.push(format!("doctor: {:?} {}: {}", f.severity, f.check, f.text));
                }
            }
        };
        // A store that hangs leaves the description shorter.
        let _ = tokio::time::timeout(Duration::from_secs(30), state).await;
        format!("  {}", lines.join("\n  "))
    }
}
