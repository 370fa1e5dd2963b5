//! Records a redrive or a deletion of dead letters in a store's audit log.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use outbox_core::{Admin, DeadLetter, InboxAdmin, QueuedLetter};

use super::ForgetPlan;
use super::filter::{Filter, Matcher};
use super::redrive::RedrivePlan;
use crate::Error;
use crate::dead::detail::Tally;

/// The selected letters of one consumer.
#[derive(Default)]
struct Selected {
    first: i64,
    count: u64,
    tally: Tally,
}

impl RedrivePlan {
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
