//! Records a redrive or a deletion of dead letters in a store's audit log, and finds what a
//! redrive would reorder.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use outbox_core::{Admin, DeadLetter, InboxAdmin, QueuedLetter};

use super::ForgetPlan;
use super::filter::{Filter, Matcher};
use super::redrive::RedrivePlan;
use crate::dead::detail::Tally;
use crate::{Error, failures};

/// The selected letters of one consumer.
#[derive(Default)]
struct Selected {
    first: i64,
    count: u64,
    tally: Tally,
}

impl RedrivePlan {
    /// Returns how many of the letters may be applied after later messages of their keys.
    pub async fn reordered(&self, inbox: &dyn InboxAdmin) -> Result<u64, Error> {
        reordered(inbox, &self.ids).await
    }

    /// Writes a record for each consumer to the audit log of `admin`. Call it before the redrive.
    /// Unless the caller `has_broker`, it leaves out the consumers that need one.
    pub async fn audit(
        &self,
        inbox: &dyn InboxAdmin,
        admin: &dyn Admin,
        has_broker: bool,
    ) -> Result<(), Error> {
        for (consumer, letters) in by_consumer(inbox, &self.ids).await? {
            if has_broker
                || inbox.redrive(letters.first, None, true).await? != QueuedLetter::NeedsBroker
            {
                record(admin, "redrive", &consumer, &letters).await?;
            }
        }
        Ok(())
    }
}

impl ForgetPlan {
    /// Writes a record for each consumer to the audit log of `admin`. Call it before the deletion.
    pub async fn audit(&self, inbox: &dyn InboxAdmin, admin: &dyn Admin) -> Result<(), Error> {
        for (consumer, letters) in by_consumer(inbox, &self.ids).await? {
            record(admin, "forget", &consumer, &letters).await?;
        }
        Ok(())
    }
}

pub(super) async fn reordered(inbox: &dyn InboxAdmin, ids: &[i64]) -> Result<u64, Error> {
    let selected: BTreeSet<i64> = ids.iter().copied().collect();
    let (last, mut count) = (selected.last().copied().unwrap_or(0), 0);
    for (consumer, letters) in by_consumer(inbox, ids).await? {
        count += match failures::consumer::dead(inbox, &consumer, letters.first - 1, last).await {
            Ok(dead) => {
                let overtaken = dead.iter().filter(|one| one.is_overtaken);
                let overtaken = overtaken.filter_map(|one| one.letter);
                overtaken.filter(|id| selected.contains(id)).count() as u64
            }
            // An older inbox or grant allows a redrive, but does not show which keys are blocked.
            Err(_) => letters.count,
        };
    }
    Ok(count)
}

async fn by_consumer(
    inbox: &dyn InboxAdmin,
    ids: &[i64],
) -> Result<BTreeMap<String, Selected>, Error> {
    let mut found: BTreeMap<String, Selected> = BTreeMap::new();
    let Some((&first, &last)) = ids.iter().min().zip(ids.iter().max()) else {
        return Ok(found);
    };
    let filter = Filter {
        applied_since: true,
        ids: Some(ids.iter().copied().collect()),
        ..Filter::default()
    };
    let take = |letter: DeadLetter| {
        let letters = found.entry(letter.consumer).or_default();
        if letters.count == 0 {
            letters.first = letter.id;
        }
        letters.count += 1;
        letters.tally.count(&letter.topic, Some(&letter.error));
        match letter.id < last {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    };
    Matcher::new(&filter)?.each(inbox, first - 1, take).await?;
    Ok(found)
}

async fn record(
    admin: &dyn Admin,
    action: &'static str,
    consumer: &str,
    letters: &Selected,
) -> Result<(), Error> {
    let audited = letters.tally.audited(admin, None);
    let store = crate::inspect(audited.as_deref().unwrap_or(admin))?;
    Ok(store.audit_letters(action, consumer, letters.count).await?)
}
