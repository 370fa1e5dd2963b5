//! The selected letters by consumer, for the audit log and for what a redrive would reorder.

use std::collections::{BTreeMap, BTreeSet};

use outbox_core::{Admin, DeadLetter, InboxAdmin, QueuedLetter};

use super::ForgetPlan;
use super::redrive::RedrivePlan;
use crate::repair::detail::Tally;
use crate::{Error, failures};

#[derive(Clone, Debug, Default)]
pub(super) struct Selected {
    /// In the order of their selection.
    pub ids: Vec<i64>,
    pub consumers: BTreeMap<String, (BTreeSet<i64>, Tally)>,
}

impl Selected {
    pub fn add(&mut self, letter: DeadLetter) {
        let (ids, tally) = self.consumers.entry(letter.consumer).or_default();
        ids.insert(letter.id);
        tally.count(&letter.topic, Some(&letter.error));
        self.ids.push(letter.id);
    }

    /// Returns how many may be applied after later messages of their keys.
    pub async fn reordered(&self, inbox: &dyn InboxAdmin) -> u64 {
        let mut count = 0;
        for (consumer, (ids, _)) in &self.consumers {
            let (first, last) = (ids.first().unwrap_or(&1), ids.last().unwrap_or(&0));
            count += match failures::consumer::dead(inbox, consumer, first - 1, *last).await {
                Ok(dead) => {
                    let overtaken = dead.iter().filter(|one| one.is_overtaken);
                    overtaken.filter_map(|one| ids.get(&one.letter?)).count()
                }
                // An older inbox or grant allows a redrive, but does not show which keys are blocked.
                Err(_) => ids.len(),
            };
        }
        count as u64
    }
}

impl RedrivePlan {
    /// Returns how many of the letters may be applied after later messages of their keys.
    pub async fn reordered(&self, inbox: &dyn InboxAdmin) -> Result<u64, Error> {
        Ok(self.letters.reordered(inbox).await)
    }

    /// Writes a record for each consumer to the audit log of `admin`. Call it before the redrive.
    /// Unless the caller `has_broker`, it leaves out the consumers that need one.
    pub async fn audit(
        &self,
        inbox: &dyn InboxAdmin,
        admin: &dyn Admin,
        has_broker: bool,
    ) -> Result<(), Error> {
        for (consumer, (ids, tally)) in &self.letters.consumers {
            let first = ids.first().copied().unwrap_or_default();
            if has_broker || inbox.redrive(first, None, true).await? != QueuedLetter::NeedsBroker {
                (tally.record(admin, "redrive", consumer, ids.len(), None)).await?;
            }
        }
        Ok(())
    }
}

impl ForgetPlan {
    /// Writes a record for each consumer to the audit log of `admin`. Call it before the deletion.
    pub async fn audit(&self, _inbox: &dyn InboxAdmin, admin: &dyn Admin) -> Result<(), Error> {
        for (consumer, (ids, tally)) in &self.letters.consumers {
            (tally.record(admin, "forget", consumer, ids.len(), None)).await?;
        }
        Ok(())
    }
}
