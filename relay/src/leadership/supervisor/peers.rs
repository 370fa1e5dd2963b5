//! What follows from the other relays: this one's role, and when it reads the roster again.

use std::collections::BTreeSet;
use std::convert::Infallible;

use outbox_core::Board;
use outbox_core::fleet::Roster;
use tokio_util::sync::CancellationToken;

use super::Supervisor;
use crate::leadership::{name, review};
use crate::monitoring::telemetry;
use crate::runtime::timeout::bounded_by;
use crate::{limits, logger};

impl Supervisor<'_> {
    /// Reviews whenever that is asked for, until `shutdown`. A daemon also checks its brokers.
    pub(super) fn beside_heartbeats(
        &self,
        shutdown: &CancellationToken,
        is_daemon: bool,
    ) -> impl Future<Output = Infallible> + use<> {
        let (relay, fitness) = (self.relay.clone(), self.fitness.clone());
        let (alerts, shutdown) = (self.scope.alerts.clone(), shutdown.clone());
        async move {
            let reviews = async {
                loop {
                    relay.membership.alert(&alerts, &relay.options.instance);
                    relay.membership.asked.notified().await;
                    let reviewed =
                        bounded_by(limits::STORE_CALL_MAX, "review", review::review(&relay));
                    if let Err(error) = reviewed.await {
                        let text = "failed to compare this relay with the declarations";
                        tracing::warn!(target: logger::DECLARE, %error, "{text}");
                    }
                }
            };
            let checks = async {
                if is_daemon && relay.membership.roster().is_some() {
                    fitness.check(&relay).await;
                }
            };
            // A review that is dropped leaves its transaction done or undone.
            (shutdown.run_until_cancelled(async { tokio::join!(biased; reviews, checks) })).await;
            std::future::pending().await
        }
    }

    /// `live_before` is the number of live relays at the last heartbeat.
    pub(super) fn see_peers(&mut self, board: &Board, live_before: usize) {
        let (membership, me) = (&self.relay.membership, &self.relay.options.instance);
        let (live, roster, health) = (
            self.observer.live(),
            membership.roster(),
            &self.scope.health,
        );
        let has_peers = live
            .iter()
            .any(|one| one != me && !self.bystanders.contains(one));
        health.set_peers(has_peers && (roster.is_some() || !self.scope.is_one_of_many));
        if !self.scope.is_one_of_many {
            metrics::gauge!(telemetry::RELAYS).set(live.len() as f64);
            let is_coordinator = coordinator(board, live, roster.as_deref()) == Some(me);
            health.set_coordinator(is_coordinator);
            health.set_standby(!is_coordinator && self.led.is_empty());
        }
        let Some(roster) = roster else { return };
        let own = board.instances.iter().find(|beat| beat.instance == *me);
        let own = own.map_or(i64::MIN, |own| own.beat);
        let has_lost_row = own <= std::mem::replace(&mut self.own_beat, own);
        let is_lost = |lease: &outbox_core::LeaseRow| {
            lease.owner.as_ref() == Some(me) && !self.led.contains_key(&lease.destination)
        };
        if has_lost_row
            || live.len() < live_before
            || board.leases.iter().any(is_lost)
            || is_outdated(&roster, board, live, me)
            || membership.proposals(|all| all.is_waiting())
            || !membership.uncounted(&roster).is_empty()
        {
            membership.asked.notify_one();
        }
        if name::is_lost(&self.relay) {
            self.has_lost_name = true;
            self.stop.cancel();
        }
    }
}

/// Returns the relay that runs the jobs that only one needs to run. It is a leader, so that the
/// others can be idle, and a stray relay never gets the alerts. Relays up to 1.2.0 take the first
/// by name, so all do while one of those may be running.
fn coordinator<'a>(
    board: &'a Board,
    live: &'a BTreeSet<String>,
    roster: Option<&Roster>,
) -> Option<&'a String> {
    let is_current = |roster: &Roster| roster.relays.iter().all(|peer| peer.config.is_some());
    let owners = board.leases.iter().flat_map(|lease| &lease.owner);
    let mut leaders =
        owners.filter(|owner| live.contains(*owner) && roster.is_some_and(is_current));
    leaders.next().or(live.first())
}

/// Returns whether `board` shows a declaration or another relay that `roster` does not know.
fn is_outdated(roster: &Roster, board: &Board, live: &BTreeSet<String>, me: &str) -> bool {
    let declared = roster.destinations.iter();
    let declared: BTreeSet<_> = declared.map(|d| (&d.destination.name, d.version)).collect();
    let leases = board.leases.iter();
    let is_known = |name: &String| roster.relay(name).is_some_and(|peer| peer.config.is_some());
    let mut others = board.instances.iter().map(|beat| &beat.instance);
    declared
        != leases
            .map(|l| (&l.destination, l.control_version))
            .collect()
        || others.any(|name| name != me && live.contains(name) && !is_known(name))
}
