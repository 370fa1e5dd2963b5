//! Waiting for what was promised. The witness has the ledger of one database, and reads the log into it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use outbox_tests::postgres::Server;
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgConnection;

use crate::judge::{self, Finding};
use crate::limits::{LOOK_EVERY, SILENCE};
use crate::log::LogReader;
use crate::rig::Rig;

/// Where writers' messages go.
pub(crate) const TOPIC: &str = "shop.events";

/// Who compares the ledger of a database with each destination's broker log.
#[derive(Debug)]
pub struct Witness {
    server: Arc<Server>,
    database: String,
    /// One for each destination.
    logs: Vec<LogReader>,
    patience: Duration,
}

impl Witness {
    /// Of the rig's database. What is missing counts as missing when nothing has come for `patience`.
    pub fn of(rig: &Rig, patience: Duration) -> Self {
        Self {
            server: rig.server.clone(),
            database: rig.database.clone(),
            logs: LogReader::each(&rig.broker_ports, TOPIC),
            patience,
        }
    }

    /// Of a copy of that database on `server`, or of the same one after it was put back: the books are
    /// as old as the copy, so the log is read from its beginning.
    ///
    /// # Errors
    /// When the books cannot be written.
    pub async fn of_copy(&self, server: Arc<Server>, rig: &Rig) -> Result<Self> {
        let copy = Self {
            server,
            ..Self::of(rig, self.patience)
        };
        let forget = sqlx::raw_sql("delete from shop.record");
        forget.execute(&mut copy.books().await?).await?;
        Ok(copy)
    }

    /// A connection of its own: the last one may have died with the server.
    ///
    /// # Errors
    /// When the server does not let it in.
    pub async fn books(&self) -> Result<PgConnection> {
        let mut books = self.server.connect(&self.database).await?;
        // The joined tables have no index, and no statistics just after they were filled. The
        // planner may then scan one of them for each row of the other.
        let setting = sqlx::raw_sql("set enable_nestloop = off");
        setting.execute(&mut books).await?;
        Ok(books)
    }

    /// Waits until everything that is committed at this moment is delivered. What does not come is
    /// a finding: it was not, `when`.
    ///
    /// # Errors
    /// When books or log cannot be read.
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
    /// When books or log cannot be read.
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
                // Something is there twice, or should not be there: so much is still to come.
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
    /// When the books cannot be read.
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

    /// Gives whoever must not publish the time to do it; ends at once when somebody does.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn expect_silence(&mut self) -> Result<()> {
        let (began, records) = (Instant::now(), self.records().await?);
        while began.elapsed() < SILENCE && self.records().await? == records {
            tokio::time::sleep(LOOK_EVERY).await;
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
    /// When books or log cannot be read.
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

    /// `false` when the number stood still for too long before it came to `goal`. Whoever is asked may be away for
    /// a while: it may have been started just now.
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
            tokio::time::sleep(LOOK_EVERY).await;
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
/// When the books cannot be read.
pub async fn count(books: &mut PgConnection, rows: &'static str) -> Result<i64> {
    let query = AssertSqlSafe(format!("select count(*) from ({rows}) r"));
    Ok(sqlx::query_scalar(query).fetch_one(books).await?)
}
