//! What the relay of one store does between a stop signal and the end of its leads. It delivers
//! all the while.
//!
//! If another relay can take over, that one gets time to notice. Otherwise this relay first sends
//! what was committed before the signal, because a job's pod may never come back.

use std::time::Duration;

use outbox_core::{LeadState, Tally};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::heartbeat::Cadence;
use super::review;
use super::scope::Scope;
use super::store_relay::StoreRelay;
use crate::{limits, logger};

/// The part of the shutdown grace in which the last relay begins new messages.
pub(crate) const DRAIN_DIVISOR: u32 = 2;

/// Beyond one heartbeat interval, the time that a successor gets to notice.
const NOTICE_MARGIN: Duration = Duration::from_millis(150);

/// The pause between two counts of what is left.
const COUNT_INTERVAL: Duration = Duration::from_millis(100);

/// Delivery records count as stuck if nothing has been sent for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of each read. A store that hangs must not use up the grace.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Farewell<'a> {
    pub relay: &'a StoreRelay,
    pub scope: &'a Scope,
    pub cadence: &'a watch::Sender<Cadence>,
    /// The destinations that are not paused, and that this relay may lead.
    pub wanted: Vec<String>,
}

impl Farewell<'_> {
    /// Resolves when the leads are to end. Returns the destinations that may have messages left,
    /// and no relay to send them.
    pub async fn prepare(self, is_leading: bool) -> Vec<String> {
        let (began, options) = (Instant::now(), &self.relay.options);
        let until = began + options.shutdown_grace / DRAIN_DIVISOR;
        let mut orphans = self.orphans().await;
        let notice = options.beat_interval() + NOTICE_MARGIN;
        let is_heard = self.relay.membership.roster().is_some()
            && options.beat_interval() <= limits::BEAT_INTERVAL_MAX
            && began + notice <= until;
        if is_leading && is_heard && orphans.len() < self.wanted.len() {
            self.cadence.send_replace(Cadence::Leaving);
            sleep(notice).await;
            // The others may have been stopped too.
            orphans = self.orphans().await;
        }
        let is_empty = timeout_at(until, self.drain(&orphans, began)).await;
        orphans.retain(|_| is_empty != Ok(true));
        orphans
    }

    /// Returns the destinations that no other live relay can lead.
    async fn orphans(&self) -> Vec<String> {
        let mut orphans = self.wanted.clone();
        let roster = timeout(READ_TIMEOUT, review::refresh(self.relay)).await;
        match (roster, self.relay.membership.config()) {
            (Ok(Ok(Some(roster))), Some(own)) => orphans.retain(|name| {
                let is_heir = |peer: &outbox_core::fleet::Peer| {
                    roster
                        .declared(name)
                        .is_some_and(|d| d.admits(peer.config.as_ref()))
                };
                let mut others = roster
                    .others(&own)
                    .filter(|p| p.name != self.relay.options.instance);
                !others.any(is_heir)
            }),
            _ => orphans.retain(|_| !self.scope.health.has_peers()),
        }
        orphans
    }

    /// Waits while these destinations deliver messages from before `began`. Returns whether nothing
    /// at all waits there.
    async fn drain(&self, names: &[String], began: Instant) -> bool {
        let (mut sent, mut sent_at) = (0, Instant::now());
        while !names.is_empty() {
            let age = began.elapsed().as_secs_f64();
            let Some(left) = waiting(self.relay, names).await else {
                return false;
            };
            let led = self.scope.health.led();
            let total = led.values().map(|(_, sent)| sent).sum();
            if std::mem::replace(&mut sent, total) != total {
                sent_at = Instant::now();
            }
            let can_be_sent = |tally: &Tally| {
                let state = led.get(&tally.destination).map(|(state, _)| state);
                let is_down = matches!(
                    state,
                    Some(LeadState::Outage { .. } | LeadState::Stopped { .. })
                );
                let is_old = |seconds: Option<f64>| seconds.is_some_and(|oldest| oldest >= age);
                // A slow target's messages wait in records, as do those behind a failed one.
                let has_moving_records = tally.waiting > tally.pending
                    && is_old(tally.oldest_waiting_seconds)
                    && sent_at.elapsed() < PROGRESS_TIMEOUT;
                !is_down && (is_old(tally.oldest_pending_seconds) || has_moving_records)
            };
            if !left.iter().any(can_be_sent) {
                return left.is_empty();
            }
            self.relay.bell.signal().raise();
            sleep(COUNT_INTERVAL).await;
        }
        true
    }
}

/// Logs what the last relay leaves at these destinations.
pub(super) async fn log_backlog(relay: &StoreRelay, names: &[String]) {
    if names.is_empty() {
        return;
    }
    let Some(left) = waiting(relay, names).await else {
        let text = "stopping without the store, so messages may be waiting for the next relay";
        return tracing::warn!(target: logger::SUPERVISOR, "{text}");
    };
    for tally in left {
        tracing::warn!(
            target: logger::SUPERVISOR,
            destination = tally.destination,
            waiting = tally.waiting,
            "stopping with a backlog, which waits for the next relay. Hint: start one, or run \
             `outbox relay --once`"
        );
    }
}

/// Returns the tallies of those of `names` at which messages wait.
async fn waiting(relay: &StoreRelay, names: &[String]) -> Option<Vec<Tally>> {
    let mut tallies = timeout(READ_TIMEOUT, relay.store.tallies())
        .await
        .ok()?
        .ok()?;
    tallies.retain(|tally| tally.waiting > 0 && names.contains(&tally.destination));
    Some(tallies)
}
