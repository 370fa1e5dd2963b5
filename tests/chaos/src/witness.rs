//! Waits for delivery, and copies the broker logs into the ledger tables of one database.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use outbox_tests::postgres::Server;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnection;

use crate::judge::{self, Finding};
use crate::limits::{POLL_INTERVAL, SILENCE};
use crate::log::LogReader;
use crate::rig::Rig;

/// Where writers' messages go.
pub(crate) const TOPIC: &str = "shop.events";

/// Compares the ledger of a database with each destination's broker log.
#[derive(Debug)]
pub struct Witness {
    server: Arc<Server>,
    database: String,
    /// One for each destination.
    logs: Vec<LogReader>,
    patience: Duration,
}

impl Witness {
    /// Watches the rig's database. Undelivered messages count as missing after `patience` without
    /// progress.
    pub fn of(rig: &Rig, patience: Duration) -> Self {
        Self {
            server: rig.server.clone(),
            database: rig.database.clone(),
            logs: LogReader::each(&rig.broker_ports, TOPIC),
            patience,
        }
    }

    /// Watches a copy or a restored backup on `server`. Its ledger is as old as the copy, so the
    /// broker log is read from its beginning.
    ///
    /// # Errors
    /// When the ledger cannot be written.
    pub async fn of_copy(&self, server: Arc<Server>, rig: &Rig) -> Result<Self> {
        let copy = Self {
            server,
            ..Self::of(rig, self.patience)
        };
        let forget = sqlx::raw_sql("delete from shop.record");
        forget.execute(&mut copy.books().await?).await?;
        Ok(copy)
    }

    /// Opens a new connection to the ledger, because the last one may have died with the server.
    ///
    /// # Errors
    /// The connection fails.
    pub async fn books(&self) -> Result<PgConnection> {
        let mut books = self.server.connect(&self.database).await?;
        // The joined tables have no index, and no statistics just after they were filled. The
        // planner may then scan one of them for each row of the other.
        let setting = sqlx::raw_sql("set enable_nestloop = off");
        setting.execute(&mut books).await?;
        Ok(books)
    }

    /// Waits until everything that is committed at this moment is delivered. Missing messages are a
    /// finding, which `when` labels.
    ///
    /// # Errors
    /// The ledger or the broker log cannot be read.
    pub async fn expect_delivery(&mut self, rig: &Rig, when: &str) -> Result<Vec<Finding>> {
        let mut findings = self.catch_up(rig).await?;
        let what = format!("committed, and not delivered {when}");
        for destination in 0..self.logs.len() {
            let mut books = self.books_of(destination).await?;
            let missing = judge::look(&mut books, &what, judge::MISSING).await?;
            findings.extend(missing.map(|finding| finding.at(destination)));
        }
        Ok(findings)
    }

    /// Waits until each broker log has everything, or stalls. Returns which programs ended
    /// meanwhile.
    ///
    /// # Errors
    /// The ledger or the broker log cannot be read.
    pub async fn catch_up(&mut self, rig: &Rig) -> Result<Vec<Finding>> {
        let mut waiting = Waiting::new(rig, self.patience);
        for destination in 0..self.logs.len() {
            let mut books = self.books_of(destination).await?;
            let log = &mut self.logs[destination];
            let mut goal = count(&mut books, "select id from shop.ledger").await?;
            loop {
                let came = waiting.reaches(goal, async || log.records().await).await?;
                log.copy_new(&mut books).await?;
                let missing = count(&mut books, judge::MISSING).await?;
                if missing == 0 || !came {
                    break;
                }
                // Duplicate or unexpected records inflated the count, so wait for the missing ones
                // too.
                goal = log.records().await? + missing;
            }
        }
        Ok(waiting.findings)
    }

    async fn books_of(&self, destination: usize) -> Result<PgConnection> {
        let mut books = self.books().await?;
        judge::select_destination(&mut books, destination).await?;
        Ok(books)
    }

    /// Waits until the consumers have applied everything, or stall.
    ///
    /// # Errors
    /// When the ledger cannot be read.
    pub async fn consumers_catch_up(
        &self,
        rig: &Rig,
        books: &mut PgConnection,
    ) -> Result<Vec<Finding>> {
        let mut waiting = Waiting::new(rig, self.patience);
        let mut goal = count(books, "select id from shop.ledger").await?;
        loop {
            let came = waiting.reaches(goal, async || last_applied(books).await);
            let came = came.await?;
            let missing = count(books, judge::NOT_APPLIED).await?;
            if missing == 0 || !came {
                return Ok(waiting.findings);
            }
            // Numbers are used up by applications that were rolled back, too.
            goal = last_applied(books).await? + missing;
        }
    }

    /// Gives a relay that must not publish the time to do so. Returns early if a record appears.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn expect_silence(&mut self) -> Result<()> {
        let (began, records) = (Instant::now(), self.records().await?);
        while began.elapsed() < SILENCE && self.records().await? == records {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn records(&mut self) -> Result<i64> {
        let mut sum = 0;
        for log in &mut self.logs {
            sum += log.records().await?;
        }
        Ok(sum)
    }

    /// Reads what came last, and judges each destination on its own.
    ///
    /// # Errors
    /// The ledger or the broker log cannot be read.
    pub async fn judge(&mut self, one_history: bool) -> Result<Vec<Finding>> {
        let mut findings = Vec::new();
        for destination in 0..self.logs.len() {
            let mut books = self.books_of(destination).await?;
            self.logs[destination].copy_new(&mut books).await?;
            let found = judge::delivered(&mut books, one_history).await?;
            findings.extend(found.into_iter().map(|finding| finding.at(destination)));
        }
        Ok(findings)
    }
}

/// Waiting for a number that has to grow.
pub(crate) struct Waiting<'a, S> {
    rig: &'a Rig<S>,
    patience: Duration,
    /// Programs that ended meanwhile.
    pub findings: Vec<Finding>,
}

impl<'a, S> Waiting<'a, S> {
    pub fn new(rig: &'a Rig<S>, patience: Duration) -> Self {
        Self {
            rig,
            patience,
            findings: Vec::new(),
        }
    }

    /// Returns `false` if the number stalls before it reaches `goal`. It tolerates errors for a
    /// while, because the server may have just restarted.
    pub async fn reaches(
        &mut self,
        goal: i64,
        mut number: impl AsyncFnMut() -> Result<i64>,
    ) -> Result<bool> {
        let (mut seen, mut moved) = (-1, Instant::now());
        while moved.elapsed() < self.patience {
            match number().await {
                Ok(now) if now >= goal => return Ok(true),
                Ok(now) if now != seen => (seen, moved) = (now, Instant::now()),
                Err(error) if moved.elapsed() > self.patience / 2 => return Err(error),
                _ => {}
            }
            self.findings.extend(self.rig.supervise().await?);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }
}

/// The number of the last application: cheap to ask for, however many there are.
async fn last_applied(books: &mut PgConnection) -> Result<i64> {
    let last = "select coalesce(max(n), 0) from public.applied_message";
    Ok(sqlx::query_scalar(last).fetch_one(books).await?)
}

/// How many rows a query has.
///
/// # Errors
/// When the ledger cannot be read.
pub async fn count(books: &mut PgConnection, rows: &'static str) -> Result<i64> {
    let query = AssertSqlSafe(format!("select count(*) from ({rows}) r"));
    Ok(sqlx::query_scalar(query).fetch_one(books).await?)
}
