//! Reads the ledgers that the outbox is compared with.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use chrono::{DateTime, Utc};
use outbox_core::Ledger;

use super::Reconciliation;
use crate::broker_log::BrokerLog;
use crate::error::{ReconcileError, unreadable};
use crate::expectation::{Expectation, Tracker};
use crate::limits::NOTES_MAX;
use crate::recheck::OpenLedger;
use crate::report::LedgerReport;
use crate::row::SightingRow;
use crate::side::Side;
use crate::sorter::Sorter;
use crate::tally::micros;

/// Reads `ledger` to its end.
async fn sort(
    name: &str,
    ledger: &mut dyn Ledger,
    may_be_foreign: bool,
    progress: impl Fn(u64),
) -> Result<Sorter<SightingRow>, ReconcileError> {
    let (mut sorter, mut read) = (Sorter::new(), 0);
    loop {
        let page = ledger
            .page()
            .await
            .map_err(|error| unreadable(name, error))?;
        if page.is_empty() {
            return Ok(sorter);
        }
        for sighting in &page {
            sorter.push(SightingRow {
                may_be_foreign,
                ..sighting.into()
            })?;
        }
        read += page.len() as u64;
        progress(read);
    }
}

impl Reconciliation {
    /// Reads a ledger, which must not have been read before the outbox. With `at_once`, it must
    /// have every message that the outbox shows as sent, as a broker does. Otherwise it may lag by
    /// the plan's `late`.
    ///
    /// # Errors
    /// The ledger or the disk fails.
    pub async fn read(
        &mut self,
        name: &str,
        at_once: bool,
        ledger: &mut dyn Ledger,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let sorter = sort(name, ledger, false, progress).await?;
        self.add(name, at_once, ledger, sorter)
    }

    /// Like [`Self::read`], for an inbox that may also have the messages of other stores. It does
    /// not name them, so none of its messages is unexpected.
    ///
    /// # Errors
    /// Those of the ledger and the disk.
    pub async fn read_shared_inbox(
        &mut self,
        name: &str,
        inbox: &mut dyn Ledger,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let sorter = sort(name, inbox, true, progress).await?;
        self.note_shared(name);
        self.unseen.shared_ledgers.push(self.ledgers.len());
        self.add(name, false, inbox, sorter)
    }

    /// Like [`Self::read`], for a broker that `store` shares with others. Their records are left
    /// out. A record that names no store counts if its ID matches, and is never unexpected.
    ///
    /// # Errors
    /// Those of the broker and the disk.
    pub async fn read_shared_broker(
        &mut self,
        name: &str,
        store: &str,
        log: &mut BrokerLog,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        log.select_store(store);
        self.read_records(name, log, progress).await
    }

    /// Reads a broker, and keeps it to ask which absent messages it has pruned. With `store`, it is
    /// shared as in [`Self::read_shared_broker`].
    ///
    /// # Errors
    /// Those of the broker and the disk.
    pub async fn read_broker(
        &mut self,
        name: &str,
        store: Option<&str>,
        mut log: BrokerLog,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        if let Some(store) = store {
            log.select_store(store);
        }
        log.match_any_time();
        self.read_records(name, &mut log, progress).await?;
        self.keep(Box::new(log), None, None);
        Ok(())
    }

    /// Reads an inbox, and keeps it to ask about the ids that it has skipped or may have pruned.
    /// `is_shared` is as in [`Self::read_shared_inbox`].
    ///
    /// # Errors
    /// Those of the ledger and the disk.
    pub async fn read_inbox(
        &mut self,
        name: &str,
        is_shared: bool,
        inbox: Box<dyn Ledger>,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let expectation = Expectation {
            consumer: Some(name.trim_start_matches("consumer ").to_owned()),
            is_shared,
            ..Expectation::default()
        };
        self.read_lagging(name, inbox, expectation, None, progress)
            .await
    }

    /// Reads a consumer's inbox or a file, and keeps it for lookups. Without a `tracker`, only its
    /// last message shows how far it has come.
    ///
    /// # Errors
    /// Those of the ledger and the disk.
    #[doc(hidden)]
    pub async fn read_lagging(
        &mut self,
        name: &str,
        mut ledger: Box<dyn Ledger>,
        expectation: Expectation,
        tracker: Option<Box<dyn Tracker>>,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let Expectation {
            is_added,
            is_shared,
            ..
        } = expectation;
        let sorter = sort(name, &mut *ledger, is_added || is_shared, progress).await?;
        if is_shared {
            self.unseen.shared_ledgers.push(self.ledgers.len());
        }
        if is_shared && !is_added {
            self.note_shared(name);
        } else if !is_added && !ledger.skipped().is_empty() {
            self.notes.push(format!(
                "{name} was searched for unexpected messages only among the UUIDv7 IDs of this \
                 range. Hint: pass --full-scan to read the whole inbox"
            ));
        }
        self.add(name, false, &*ledger, sorter)?;
        self.keep(ledger, Some(expectation), tracker);
        Ok(())
    }

    fn note_shared(&mut self, name: &str) {
        self.notes.push(format!(
            "{name} may hold messages of other stores, so it was not checked for unexpected ones"
        ));
    }

    /// Declares that the ledger that was read last is the destination's broker or queue. It need not
    /// have what went to an earlier one.
    #[doc(hidden)]
    pub fn mark_as_broker(&mut self) {
        if let Some(side) = self.tally.sides.last_mut() {
            side.change.clone_from(&self.change);
        }
    }

    async fn read_records(
        &mut self,
        name: &str,
        log: &mut BrokerLog,
        progress: impl Fn(u64),
    ) -> Result<(), ReconcileError> {
        let (mut sorter, mut read) = (Sorter::new(), 0);
        loop {
            let rows = log.rows().await.map_err(|error| unreadable(name, error))?;
            if rows.is_empty() {
                self.add(name, true, log, sorter)?;
                self.mark_as_broker();
                return Ok(());
            }
            read += rows.len() as u64;
            rows.into_iter().try_for_each(|row| sorter.push(row))?;
            progress(read);
        }
    }

    fn add(
        &mut self,
        name: &str,
        at_once: bool,
        ledger: &dyn Ledger,
        sorter: Sorter<SightingRow>,
    ) -> Result<(), ReconcileError> {
        let (held_since, notes) = self.held_since(name, ledger);
        self.ledgers.push(sorter.sorted()?);
        let open_ledgers = self.open_ledgers.get_mut();
        open_ledgers
            .unwrap_or_else(PoisonError::into_inner)
            .push(None);
        self.tally.sides.push(Side {
            at_once,
            held_since,
            notes,
            report: LedgerReport {
                name: name.to_owned(),
                ..LedgerReport::default()
            },
            ..Side::default()
        });
        Ok(())
    }

    /// Keeps the ledger that was added last. A broker has no `expectation`.
    fn keep(
        &mut self,
        ledger: Box<dyn Ledger>,
        expectation: Option<Expectation>,
        tracker: Option<Box<dyn Tracker>>,
    ) {
        let open_ledgers = self
            .open_ledgers
            .get_mut()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some((side, open_ledger)) = self.tally.sides.last_mut().zip(open_ledgers.last_mut())
        {
            side.allows_lookups = expectation.as_ref().is_none_or(|e| e.consumer.is_some());
            (side.skipped, side.has_queue) = (ledger.skipped(), ledger.has_queue());
            *open_ledger = Some(OpenLedger {
                ledger,
                needs_keys: expectation.is_none(),
                tracker,
                position: None,
            });
            side.expectation = expectation;
        }
    }

    /// Returns the time from which a ledger is complete for each topic, and notes on those that it
    /// may have pruned.
    fn held_since(&self, name: &str, ledger: &dyn Ledger) -> (Vec<Option<i64>>, Vec<String>) {
        let (mut all, mut notes) = (vec![None; self.topics.len()], Vec::new());
        let mut forgotten: BTreeMap<DateTime<Utc>, Vec<&str>> = BTreeMap::new();
        let compared = self.topics.iter().filter(|(_, topic)| topic.is_compared);
        for (topic, of) in compared.clone().filter(|_| !self.plan.never_pruned) {
            if let Some(held) = ledger.held_since(topic).map(|held| held.min(self.until)) {
                all[of.number as usize] = Some(micros(held));
                forgotten.entry(held).or_default().push(topic);
            }
        }
        let compared = compared.count();
        for (held, mut topics) in forgotten.into_iter().rev().take(NOTES_MAX) {
            topics.sort_unstable();
            let of = match topics.as_slice() {
                topics if topics.len() == compared => String::new(),
                [topic] => format!(" of topic {topic}"),
                [topic, others @ ..] => format!(" of topic {topic} and {} others", others.len()),
                [] => continue,
            };
            notes.push(format!(
                "{name} may have pruned messages{of} from before {held}, so older absent ones are \
                 undecided unless something shows what became of them"
            ));
        }
        (all, notes)
    }
}
