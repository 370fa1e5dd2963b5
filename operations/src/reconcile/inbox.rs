//! What a consumer has applied, as a ledger: first its inbox, by id, then its dead letters.

use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use outbox_core::{DeadLetterFilter, InboxAdmin, Ledger, LedgerError, Sighting};
use outbox_reconcile::limits::{MARGIN, PAGE_ROWS};
use uuid::Uuid;

use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::store::InboxAddress;

/// One consumer of an inbox.
pub(super) struct Applied {
    inbox: Arc<dyn InboxAdmin>,
    consumer: String,
    since: DateTime<Utc>,
    /// The last id that was read; `None` when all were.
    after: Option<Uuid>,
    /// The last dead letter that was read.
    letter: i64,
    /// The first that was applied of what was read.
    oldest: Option<DateTime<Utc>>,
    /// What is older may have been pruned; known behind the last page.
    held_since: Option<DateTime<Utc>>,
}

/// The consumers of the inbox at `url` that are wanted.
pub(super) async fn open(
    url: &str,
    args: &args::Reconcile,
    settings: &Settings,
) -> Result<Vec<Applied>, Problem> {
    let address = InboxAddress::new(url, args.inbox_schema.as_ref(), settings);
    let named = |problem| address.named(problem);
    let inbox = address.open().await?;
    let there = inbox.consumers().await.map_err(|e| named(e.into()))?;
    let wanted = match (args.consumer.as_slice(), there.is_empty()) {
        ([], false) => there,
        ([], true) => {
            let text = "no consumer has applied anything here. Cure: if one should have, name it with --consumer";
            return Err(named(Problem::new(Exit::NotFound, text)));
        }
        // One that was restored from before its first message has nothing, and misses everything.
        (wanted, true) => wanted.to_vec(),
        (wanted, false) => {
            // A mistyped name would read as if all was lost.
            if let Some(unknown) = wanted.iter().find(|name| !there.contains(name)) {
                let text = format!(
                    "it has no consumer {unknown:?}; there are {}",
                    there.join(", ")
                );
                return Err(named(Problem::new(Exit::NotFound, text)));
            }
            wanted.to_vec()
        }
    };
    let consumer = |consumer| Applied {
        inbox: inbox.clone(),
        consumer,
        since: DateTime::UNIX_EPOCH,
        after: Some(Uuid::nil()),
        letter: 0,
        oldest: None,
        held_since: None,
    };
    Ok(wanted.into_iter().map(consumer).collect())
}

impl Applied {
    /// What the report calls it.
    pub fn name(&self) -> String {
        format!("consumer {}", self.consumer)
    }

    /// Only what may belong to messages created since then: clocks differ.
    pub fn since(&mut self, since: DateTime<Utc>) {
        self.since = since - MARGIN;
    }

    async fn applied(&mut self, after: Uuid) -> Result<Vec<Sighting>, Problem> {
        let page = self
            .inbox
            .applied(&self.consumer, self.since, after, PAGE_ROWS)
            .await?;
        self.after = page.last().map(|last| last.id);
        let oldest = page.iter().filter_map(|sighting| sighting.arrived_at).min();
        self.oldest = match (self.oldest, oldest) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        };
        Ok(page)
    }

    /// From when on nothing was pruned. Looked for behind the last page, or what was pruned since the first one would count as
    /// missing.
    async fn look_back(&self) -> Result<Option<DateTime<Utc>>, Problem> {
        let reaches_back = self.inbox.reaches_back(&self.consumer, self.since).await?;
        let first = (!reaches_back).then(|| self.oldest.unwrap_or_else(Utc::now));
        let pruned = self.inbox.pruned_up_to(&self.consumer).await?;
        let pruned = pruned.filter(|up_to| *up_to >= self.since);
        // Clocks differ.
        Ok(first.max(pruned.map(|up_to| up_to + MARGIN)))
    }

    async fn dead(&mut self) -> Result<Vec<Sighting>, Problem> {
        loop {
            let filter = DeadLetterFilter {
                consumer: Some(self.consumer.clone()),
                applied_since: false,
                after: self.letter,
                limit: PAGE_ROWS,
            };
            let letters = self.inbox.dead_letters(&filter).await?;
            let Some(last) = letters.last() else {
                return Ok(Vec::new());
            };
            self.letter = last.id;
            let page: Vec<_> = letters.iter().filter_map(Sighting::of_letter).collect();
            if !page.is_empty() {
                return Ok(page);
            }
        }
    }
}

#[async_trait]
impl Ledger for Applied {
    async fn page(&mut self) -> Result<Vec<Sighting>, LedgerError> {
        if let Some(after) = self.after {
            let page = self.applied(after).await.map_err(failed)?;
            if !page.is_empty() {
                return Ok(page);
            }
        }
        let letters = self.dead().await.map_err(failed)?;
        if letters.is_empty() {
            self.held_since = self.look_back().await.map_err(failed)?;
        }
        Ok(letters)
    }

    fn held_since(&self, _topic: &str) -> Option<DateTime<Utc>> {
        self.held_since
    }
}

fn failed(problem: Problem) -> LedgerError {
    match problem.exit {
        Exit::Unreachable => LedgerError::Outage(problem.text),
        Exit::Refused | Exit::Schema => LedgerError::Refused(problem.text),
        _ => LedgerError::Unreadable(problem.text),
    }
}

#[cfg(test)]
mod tests {
    use outbox_sqlite::SqliteInbox;

    use super::*;

    /// A prune comes to ids in any order of their age: one from before the window is still there.
    #[tokio::test]
    async fn what_is_pruned_between_two_pages_may_have_been_applied() {
        let folder = tempfile::tempdir().expect("a folder");
        let pool = outbox_sqlite::pool(folder.path().join("billing.db")).await;
        let pool = pool.expect("opened");
        let inbox = SqliteInbox::new(pool.clone());
        inbox.migrate().await.expect("migrated");
        let run = async |sql| sqlx::raw_sql(sql).execute(&pool).await.expect("run");
        run(
            "insert into outbox_inbox values ('billing', randomblob(16), 0),
                 ('billing', randomblob(16), unixepoch() * 1000)",
        )
        .await;
        let mut ledger = Applied {
            inbox: Arc::new(inbox),
            consumer: "billing".to_owned(),
            since: Utc::now() - MARGIN,
            after: Some(Uuid::nil()),
            letter: 0,
            oldest: None,
            held_since: None,
        };
        let first = ledger.page().await.expect("read");
        let [Sighting { arrived_at, .. }] = first[..] else {
            panic!("one of the window: {first:?}")
        };
        run("delete from outbox_inbox where accepted_at > 0").await;
        assert_eq!(ledger.page().await, Ok(Vec::new()));
        assert!(ledger.held_since("orders") > arrived_at);
    }
}
