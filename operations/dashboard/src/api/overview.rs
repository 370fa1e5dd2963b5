//! The state of every destination, consumer and relay.

use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_core::{DestinationStatus, Figure, Tally};
use outbox_operations::failures::consumer_of;
use outbox_operations::verdict::Verdict as Judged;
use serde::Serialize;
use utoipa::ToSchema;

use super::doctor::Verdict;
use super::health::{self, Health};
use super::input::{Freshness, Query};
use super::standings::{Consumer, consumers};
use super::{Reply, Shared};
use crate::app::App;
use crate::monitor::Snapshot;
use crate::verdict::{findings, judged};

/// Unrouted topics that are listed. A program that makes up topic names has thousands.
const UNROUTED_MAX: usize = 20;

#[derive(Serialize, ToSchema)]
pub(super) struct Overview {
    measured_at: DateTime<Utc>,
    verdict: Verdict,
    /// New messages per second, of all topics.
    enqueued_per_second: f64,
    destinations: Vec<Destination>,
    consumers: Vec<Consumer>,
    relays: Vec<Relay>,
    /// The 20 topics with the most messages that no destination covers.
    unrouted: Vec<UnroutedTopic>,
}

#[derive(Serialize, ToSchema)]
struct Destination {
    name: String,
    health: Health,
    /// Its topic patterns.
    topics: Vec<String>,
    /// The broker's address, without secrets.
    broker: String,
    /// The consumer of an `inbox:` destination. The page shows both as one.
    consumer: Option<String>,
    paused: bool,
    /// The live relay that leads it, or that visits its dormant store.
    relay: Option<String>,
    sent_per_second: f64,
    /// Messages that are committed, due, and neither sent nor final.
    waiting: u64,
    /// Whether `waiting` was counted. A large number is estimated.
    waiting_exact: bool,
    /// The time since the oldest waiting message became due.
    oldest_waiting_seconds: Option<f64>,
    /// Due messages that the relay has not tried yet.
    pending: u64,
    /// Whether `pending` was counted. A large backlog is estimated.
    pending_exact: bool,
    /// The same as `oldest_waiting_seconds`.
    oldest_seconds: Option<f64>,
    /// When no message will be waiting at these rates. Null if the backlog is young or grows.
    empty_in_seconds: Option<f64>,
    retrying: u64,
    parked: u64,
    /// Messages that wait only because of a resend that no relay has applied yet.
    resending: u64,
    scheduled: u64,
    dead: u64,
    expired: u64,
    blocked_keys: u64,
    /// Whether the figures from `retrying` to `blocked_keys` were all counted.
    counts_exact: bool,
    /// The names of the figures that are estimates.
    #[schema(value_type = Vec<String>)]
    estimated: Vec<Figure>,
}

#[derive(Serialize, ToSchema)]
struct Relay {
    name: String,
    alive: bool,
    /// The age of its last heartbeat, or of its last visit to a dormant store.
    silent_seconds: f64,
}

#[derive(Serialize, ToSchema)]
struct UnroutedTopic {
    topic: String,
    messages: u64,
}

/// Get the state of all destinations, consumers and relays
#[utoipa::path(get, path = "/overview", operation_id = "getOverview", tag = "Status",
    params(Freshness),
    responses((status = 200, description = "The latest measurement", body = Overview)))]
pub(super) async fn overview(
    Extension(app): Shared,
    Query(Freshness { fresh }): Query<Freshness>,
) -> Reply<Overview> {
    let findings = findings(&app, fresh).await;
    let snapshot = app.monitor.snapshot.get(fresh).await?;
    let overview = &snapshot.value.overview;
    let status = &overview.status;
    let verdict = judged(&app, &snapshot.value.observed, &findings);
    let destinations = overview.destinations();
    let unrouted = status.unrouted.iter().map(|found| UnroutedTopic {
        topic: found.topic.clone(),
        messages: found.count,
    });
    let mut unrouted: Vec<_> = unrouted.collect();
    unrouted.sort_by_key(|topic| std::cmp::Reverse(topic.messages));
    unrouted.truncate(UNROUTED_MAX);
    Ok(Json(Overview {
        measured_at: snapshot.at,
        verdict: (&verdict).into(),
        enqueued_per_second: overview.arrived_per_second,
        destinations: destinations
            .map(|(d, tally)| destination(&app, d, tally, &snapshot.value, &verdict))
            .collect(),
        consumers: consumers(&app, &snapshot.value, &verdict),
        relays: relays(&snapshot.value),
        unrouted,
    }))
}

fn relays(snapshot: &Snapshot) -> Vec<Relay> {
    let beating = snapshot.overview.status.relays.iter().map(|relay| Relay {
        name: relay.instance.clone(),
        alive: relay.alive,
        silent_seconds: relay.silent_seconds,
    });
    let visiting = snapshot.observed.visitor().map(|visitor| Relay {
        name: visitor.instance.clone(),
        alive: true,
        silent_seconds: visitor.age.as_secs_f64(),
    });
    let mut relays: Vec<_> = beating.collect();
    if let Some(visiting) = visiting {
        match relays.iter_mut().find(|relay| relay.name == visiting.name) {
            Some(relay) if relay.alive => {}
            Some(relay) => *relay = visiting,
            None => relays.push(visiting),
        }
    }
    relays
}

fn destination(
    app: &App,
    d: &DestinationStatus,
    tally: &Tally,
    snapshot: &Snapshot,
    verdict: &Judged,
) -> Destination {
    let visitor = snapshot.observed.visitor().map(|v| v.instance.clone());
    Destination {
        name: d.name.clone(),
        health: health::of_destination(d, tally, visitor.is_some(), verdict),
        topics: d.patterns.clone(),
        broker: app.services.redact(&d.broker),
        consumer: consumer_of(&d.broker).map(String::from),
        paused: d.paused,
        relay: d.owner.clone().filter(|_| d.lead.is_some()).or(visitor),
        sent_per_second: d.lead.as_ref().map_or(0.0, |lead| lead.sent_per_second),
        waiting: tally.waiting,
        waiting_exact: tally.waiting_exact,
        oldest_waiting_seconds: tally.oldest_waiting_seconds,
        pending: d.pending,
        pending_exact: d.pending_exact,
        oldest_seconds: tally.oldest_waiting_seconds,
        empty_in_seconds: snapshot.overview.empty_in_seconds.get(&d.name).copied(),
        retrying: d.retrying,
        parked: d.parked,
        resending: tally.resending,
        scheduled: d.scheduled,
        dead: d.dead,
        expired: d.expired,
        blocked_keys: d.blocked_keys,
        counts_exact: tally.counts_exact,
        estimated: tally.estimated.clone(),
    }
}
