//! Compares this relay with the store's declarations, and writes what the rules of
//! [`outbox_core::fleet`] allow.

use std::sync::Arc;

use outbox_core::StoreError;
use outbox_core::fleet::{Amendment, Fleet, Roster};
use outbox_operations::fleet::{count_skipped, reach_back};

use super::fitness::passes_check;
use super::store_relay::StoreRelay;
use crate::logger;

/// The most writes of one review. Each follows from the one before, or from a race with another
/// relay. The next review continues.
const WRITES_MAX: usize = 10;

/// Reads the roster, and acts on it. A store without the port needs no review.
///
/// # Cancellation
/// Each write is one transaction, which the next review finds or repeats.
pub(crate) async fn review(relay: &StoreRelay) -> Result<(), StoreError> {
    let admin = relay.store.admin_port();
    let Some(fleet) = admin.as_deref().and_then(|admin| admin.fleet()) else {
        return Ok(());
    };
    let _turn = relay.membership.turn.lock().await;
    relay.membership.use_brokers(relay.brokers.current());
    read(relay, fleet).await?;
    amend(relay, fleet, false).await?;
    announce(relay, fleet).await
}

/// Reads the roster without acting on it. Returns `None` if the store has none.
pub(crate) async fn refresh(relay: &StoreRelay) -> Result<Option<Arc<Roster>>, StoreError> {
    let admin = relay.store.admin_port();
    let Some(fleet) = admin.as_deref().and_then(|admin| admin.fleet()) else {
        return Ok(None);
    };
    let _turn = relay.membership.turn.lock().await;
    relay.membership.use_brokers(relay.brokers.current());
    read(relay, fleet).await.map(Some)
}

/// Returns why this relay must not send in a session that has opened at the control version
/// `version`. A lease is claimed by the last roster, which a change may have overtaken.
pub(crate) async fn mismatch(
    relay: &StoreRelay,
    destination: &str,
    version: i64,
) -> Result<Option<String>, StoreError> {
    let membership = &relay.membership;
    let is_current = |roster: Arc<Roster>| {
        roster
            .declared(destination)
            .is_some_and(|d| d.version == version)
    };
    if !(membership.roster().is_none_or(is_current) && membership.may_lead(destination)) {
        refresh(relay).await?;
    }
    Ok(membership.mismatch(destination))
}

pub(crate) async fn read(relay: &StoreRelay, fleet: &dyn Fleet) -> Result<Arc<Roster>, StoreError> {
    let roster = fleet.relays_roster().await;
    if roster.is_err() {
        relay.membership.proposals(|all| all.interrupt());
    }
    Ok((relay.membership).see(roster?, relay.store_options.name.as_deref()))
}

/// Writes until the last roster asks for nothing more. Returns what was written.
///
/// # Errors
/// If the store fails. At a start, also if it rejects a change of a destination. Otherwise a login
/// that may not declare only leaves that to other relays.
pub(crate) async fn amend(
    relay: &StoreRelay,
    fleet: &dyn Fleet,
    is_start: bool,
) -> Result<Vec<Amendment>, StoreError> {
    let mut written = Vec::new();
    for _ in 0..WRITES_MAX {
        let amendments = plan(relay, fleet).await?;
        if amendments.is_empty() {
            break;
        }
        let is_required = is_start && amendments.iter().any(Amendment::changes_the_destination);
        match fleet.amend(&amendments).await {
            Ok(Some(queued)) => {
                amendments.iter().for_each(log);
                if queued > 0 {
                    let text =
                        "sending the messages that were enqueued before their topic was added";
                    tracing::info!(target: logger::DECLARE, messages = queued, "{text}");
                }
                written.extend(amendments);
            }
            Ok(None) => {}
            Err(error @ StoreError::Refused { .. }) if !is_required => {
                tracing::debug!(target: logger::DECLARE, %error, "cannot amend the declarations");
                relay.membership.proposals(|all| all.deny());
            }
            Err(error) => return Err(error),
        }
        read(relay, fleet).await?;
    }
    relay.membership.log();
    Ok(written)
}

async fn plan(relay: &StoreRelay, fleet: &dyn Fleet) -> Result<Vec<Amendment>, StoreError> {
    let membership = &relay.membership;
    let mut amendments = membership.plan(relay.options.lease_ttl);
    let Some((config, roster)) = membership.config().zip(membership.roster()) else {
        return Ok(amendments);
    };
    for amendment in std::mem::take(&mut amendments) {
        match is_move_to_a_failing_broker(relay, &amendment.destination.name).await {
            true => membership.proposals(|all| all.postpone(&amendment.destination.name)),
            false => amendments.push(amendment),
        }
    }
    for amendment in &mut amendments {
        let settings = config.destinations.get(&amendment.destination.name);
        reach_back(fleet, amendment, settings.is_some_and(|s| s.catches_up)).await?;
    }
    if amendments.is_empty() {
        for declared in membership.uncounted(&roster) {
            amendments.extend(count_skipped(fleet, (declared, &roster), false).await?);
        }
    }
    Ok(amendments)
}

/// A proposal that applies keeps every relay with the former settings from leading, so its own
/// broker must work.
async fn is_move_to_a_failing_broker(relay: &StoreRelay, destination: &str) -> bool {
    let membership = &relay.membership;
    let is_move = membership.proposals(|all| all.of(destination).is_some())
        && !membership.may_lead(destination);
    let Some(broker) = membership.broker(destination).filter(|_| is_move) else {
        return false;
    };
    !passes_check(&*broker).await
}

/// Publishes this relay's configuration, if the store has another one for it.
pub(crate) async fn announce(relay: &StoreRelay, fleet: &dyn Fleet) -> Result<(), StoreError> {
    let (instance, membership) = (&relay.options.instance, &relay.membership);
    let Some((config, roster)) = membership.config().zip(membership.roster()) else {
        return Ok(());
    };
    match roster.relay(instance) {
        Some(own) if own.config.as_ref() != Some(&config) => {
            fleet.announce(instance, &config).await
        }
        _ => Ok(()),
    }
}

fn log(amendment: &Amendment) {
    let Some(before) = &amendment.before else {
        return;
    };
    let (destination, terms) = (&amendment.destination.name, &amendment.terms);
    let mut changes = amendment.destination.changes(&before.destination);
    if let Some(old) = &before.terms {
        changes.extend(terms.shape.differences(&old.shape, &[]));
        if terms.aliases.len() > old.aliases.len() {
            tracing::warn!(
                target: logger::DECLARE,
                destination,
                declared = terms.shape.address,
                aliases = terms.aliases.join(", "),
                "relays have used several addresses since the upgrade, which now count as one \
                 broker. Hint: if they are not one, stop the relays with the wrong address"
            );
        }
        if !terms.shape.has_target_of(&old.shape) {
            tracing::info!(
                target: logger::DECLARE,
                destination,
                from = before.destination.broker,
                to = amendment.destination.broker,
                "the destination has moved. A key keeps its order only if consumers finish the \
                 former broker first"
            );
        }
    }
    if amendment.added().any(|pattern| pattern.is_all()) {
        tracing::warn!(
            target: logger::DECLARE,
            destination,
            "the destination now gets every topic, which is the default of `topics`. Hint: if that \
             is not meant, check the spelling of that setting or its variable"
        );
    }
    if !changes.is_empty() {
        let changes = changes.join("; ");
        tracing::info!(target: logger::DECLARE, destination, changes, "the configuration has changed");
    }
}
