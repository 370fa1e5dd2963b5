//! A relay's start or reload in a store that keeps its relays' configurations.

use std::sync::Arc;
use std::time::Duration;

use chrono::TimeDelta;
use outbox_core::fleet::{Amendment, Fleet, RelayConfig, Roster};
use outbox_core::{Admin, StoreError};
use outbox_operations::difference::Configured;
use outbox_operations::fleet::abandoned;
use tokio::time::{Instant, sleep};

use super::declare::{compare_logs, reject_new_name};
use crate::brokers::set::Brokers;
use crate::error::RelayError;
use crate::leadership::review;
use crate::leadership::store_relay::StoreRelay;
use crate::logger;

/// The longest wait for a sign of whether other relays are alive. They then count as alive.
const WATCH_MAX: Duration = Duration::from_secs(10);

/// The pause between two reads during that wait. A heartbeat's time is no more exact.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// Declares what `destinations` may change now, and leaves the rest as proposals. The caller holds
/// the membership's turn. `is_one_of_many`: the relay's anchors have shown who is alive.
///
/// # Errors
/// As [`declare`](super::declare::declare).
pub(super) async fn propose(
    relay: &StoreRelay,
    (admin, fleet): (&dyn Admin, &dyn Fleet),
    (destinations, brokers): (&[Configured], &Brokers),
    is_one_of_many: bool,
) -> Result<(), RelayError> {
    relay.configure(destinations, brokers.clone());
    let own = relay.membership.config().unwrap_or_default();
    let mut roster = review::read(relay, fleet).await?;
    if !is_one_of_many && differs(&own, &roster) {
        roster = until_sure(relay, fleet, &own, roster).await?;
    }
    let external = &relay.store_options.external;
    reject_new_name(destinations, external, &abandoned(&roster, &own))?;
    let written = review::amend(relay, fleet, true).await?;
    if written.is_empty() {
        return Ok(());
    }
    if let Err(rejected) = compare_logs(admin, &leadable(relay, brokers)).await {
        // A relay that fails to start must not change the destinations of running ones.
        revert(fleet, &roster).await?;
        return Err(rejected.into());
    }
    tracing::info!(target: logger::DECLARE, "declared the destinations");
    Ok(())
}

/// Returns the brokers of the destinations that this relay may lead.
pub(super) fn leadable(relay: &StoreRelay, brokers: &Brokers) -> Brokers {
    let mut brokers = brokers.clone();
    brokers.retain(|name, _| relay.membership.may_lead(name));
    brokers
}

fn differs(own: &RelayConfig, roster: &Roster) -> bool {
    own.destinations.iter().any(|(name, settings)| {
        let declared = roster.declared(name);
        declared.is_none_or(|d| !d.differences(settings, own.retention).is_empty())
    })
}

/// Returns a roster once it shows whether this relay is alone. A relay that was killed looks alive
/// for its lease TTL. One that holds a lease looks dead just after an outage of the store.
async fn until_sure(
    relay: &StoreRelay,
    fleet: &dyn Fleet,
    own: &RelayConfig,
    first: Arc<Roster>,
) -> Result<Arc<Roster>, StoreError> {
    let (began, mut roster) = (Instant::now(), first.clone());
    let margin = TimeDelta::from_std(WATCH_INTERVAL).unwrap_or_default();
    // At a reload the leases may be this relay's own.
    let is_running = first.others(own).count() < first.relays.len();
    while began.elapsed() < WATCH_MAX {
        let beats = roster
            .others(own)
            .filter_map(|peer| Some((&peer.name, peer.beat_at?)));
        let is_new = |(name, at): (&String, _)| {
            first
                .relay(name)
                .and_then(|peer| peer.beat_at)
                .is_none_or(|was| at > was + margin)
        };
        let may_return = !is_running
            && roster
                .destinations
                .iter()
                .any(|declared| declared.has_owner)
            && began.elapsed() < relay.options.beat_interval() * 2;
        if beats.clone().any(is_new) || (beats.count() == 0 && !may_return) {
            break;
        }
        sleep(WATCH_INTERVAL).await;
        roster = review::read(relay, fleet).await?;
    }
    Ok(roster)
}

/// Restores the declarations of `before`.
async fn revert(fleet: &dyn Fleet, before: &Roster) -> Result<(), StoreError> {
    let now = fleet.roster().await?;
    let amendments = before.destinations.iter().filter_map(|old| {
        let current = now.declared(&old.destination.name)?;
        let amendment = Amendment {
            destination: old.destination.clone(),
            terms: old.terms.clone().or(current.terms.clone())?,
            ..Amendment::of(current, now.now)
        };
        (amendment != Amendment::of(current, now.now)).then_some(amendment)
    });
    fleet.amend(&amendments.collect::<Vec<_>>()).await.map(drop)
}
