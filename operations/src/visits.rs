//! Idle stores of a relay that serves many. Such a store has no heartbeat and no leader: the relay
//! [visits](outbox_core::Visitable) it, and leads its destinations only while they have work.

use std::time::Duration;

use outbox_core::{Admin, Visitor};

use crate::Error;

/// Returns the relay that visits the store most often, if any does.
pub async fn visitor(admin: &dyn Admin) -> Result<Option<Visitor>, Error> {
    Ok(most_frequent(&admin.visitors().await?).cloned())
}

/// Returns how long a relay may take to notice new work. Zero for a store that no relay visits.
pub async fn delay(admin: &dyn Admin) -> Result<Duration, Error> {
    let visitor = visitor(admin).await?;
    Ok(visitor.map_or(Duration::ZERO, |visitor| visitor.valid_for))
}

/// The store's owner visits it more often than the other relays, so its visits expire sooner.
pub(crate) fn most_frequent(visitors: &[Visitor]) -> Option<&Visitor> {
    visitors.iter().min_by_key(|v| (v.valid_for, &v.instance))
}
