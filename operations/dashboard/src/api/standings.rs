//! The consumers' rows in the overview.

use std::collections::BTreeSet;

use outbox_core::ConsumerOverview;
use outbox_operations::verdict::Verdict;
use serde::Serialize;
use utoipa::ToSchema;

use super::consumers::{has_queue, known_consumers};
use super::health::{self, Health};
use crate::app::App;
use crate::monitor::Snapshot;

#[derive(Serialize, ToSchema)]
pub(super) struct Consumer {
    name: String,
    health: Health,
    /// Null, like the other figures, if the consumer does not report it.
    applied_per_second: Option<f64>,
    waiting: Option<u64>,
    /// The age of the oldest waiting message.
    oldest_seconds: Option<u64>,
    empty_in_seconds: Option<f64>,
    /// How long it has not reported, if that is more than 30 s.
    silent_seconds: Option<u64>,
    /// Its dead letters.
    dead: u64,
    /// Messages that it has deferred after a failure, to try them again.
    deferred: u64,
    /// Those of `waiting` that are in none of the next four states.
    pending: Option<u64>,
    /// At the last reports of its processes.
    running: u64,
    retrying: u64,
    postponed: u64,
    blocked: u64,
    /// False if there may be more messages in these states, or if an older inbox reports all of
    /// `deferred` as `retrying`.
    counts_exact: bool,
    paused: bool,
    /// Whether its inbox can pause it, and rerun its messages.
    has_queue: bool,
}

pub(super) fn consumers(app: &App, snapshot: &Snapshot, verdict: &Verdict) -> Vec<Consumer> {
    let known = known_consumers(app).into_iter().map(|(name, _)| name);
    let judged = verdict.checks.iter().filter_map(|c| c.consumer.clone());
    let reported = snapshot.overview.status.consumers.iter();
    let reported = reported.map(|c| c.consumer.clone());
    let names: BTreeSet<_> = known.chain(judged).chain(reported).collect();
    let row = |name: &String| consumer(app, name, snapshot, verdict);
    names.iter().map(row).collect()
}

fn consumer(app: &App, name: &str, snapshot: &Snapshot, verdict: &Verdict) -> Consumer {
    let (reported, inboxes) = (
        &snapshot.overview.status.consumers,
        &snapshot.observed.inboxes,
    );
    let status = reported.iter().find(|status| status.consumer == *name);
    let live = status.filter(|status| status.silent_seconds.is_none());
    let failures = inboxes.iter().flat_map(|inbox| &inbox.failures);
    let failures = failures.filter(|one| one.consumer == *name);
    let deferred = failures.clone().map(|one| one.deferred).sum();
    let own: Vec<_> = snapshot.consumer(name).map(|(_, one)| one).collect();
    let sum = |of: fn(&ConsumerOverview) -> u64| {
        own.iter().map(|one| of(one)).fold(0, u64::saturating_add)
    };
    let unsorted = if own.is_empty() { deferred } else { 0 };
    let held = unsorted + sum(|one| one.retrying + one.postponed + one.blocked);
    let (waiting, running) = (
        status.and_then(|c| c.waiting),
        sum(ConsumerOverview::running),
    );
    Consumer {
        name: name.to_owned(),
        health: health::of_consumer(name, status, inboxes, verdict),
        applied_per_second: live.and_then(|c| c.applied_per_second),
        waiting,
        oldest_seconds: status.and_then(|c| c.behind_seconds),
        empty_in_seconds: live
            .filter(|c| c.waiting > Some(0))
            .and_then(|c| c.empty_in_seconds()),
        silent_seconds: status.and_then(|c| c.silent_seconds),
        dead: failures.map(|one| one.dead_letters).sum(),
        deferred,
        pending: waiting.map(|all| all.saturating_sub(held).saturating_sub(running)),
        running,
        retrying: unsorted + sum(|one| one.retrying),
        postponed: sum(|one| one.postponed),
        blocked: sum(|one| one.blocked),
        counts_exact: unsorted == 0 && !own.iter().any(|one| one.estimated),
        paused: own.iter().any(|one| one.paused_at.is_some()),
        has_queue: has_queue(app, name),
    }
}
