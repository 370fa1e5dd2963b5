//! `outbox status`: the store at a glance.

pub(super) mod brief;
mod consumers;
mod text;
pub(super) mod totals;

use std::collections::BTreeMap;

use outbox_core::{
    Admin, ConsumerFailures, ConsumerHealth, ConsumerOverview, Count, Counting, Figure, Reading,
    Tally, TimerSummary,
};
use outbox_operations::Brokers;
use outbox_operations::locks::{despite_locks, unless_blocked};
use outbox_operations::status::{Overview, overview_with};
use outbox_operations::verdict::{
    Check, Observed, ObservedInbox, Retrying, State, judge, observe_reading,
};
use serde::Serialize;

use super::hints;
use super::verdict::{
    examine, known_inboxes, lines, observe_inboxes, or_unknown, size_limit, word,
};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::Output;
use totals::Totals;

/// Problems that are shown. `outbox doctor` has all.
const PROBLEMS_SHOWN: usize = 10;

/// Follows a table that has estimates.
pub(super) const ESTIMATES: &str =
    "\n~ marks an estimate. `outbox status --exact` counts every message\n";

#[derive(Serialize)]
pub(super) struct Report {
    state: State,
    headline: String,
    pub problems: Vec<Check>,
    #[serde(flatten)]
    pub overview: Overview,
    #[serde(flatten)]
    waiting: Waiting,
    /// Read from the inboxes, so it needs no relay.
    consumer_health: Vec<ConsumerHealth>,
    /// Why the health of some consumers is unknown.
    inbox_errors: Vec<String>,
    /// What each inbox holds, in the order that they were passed.
    #[serde(skip)]
    pub inboxes: Vec<Totals>,
}

impl Report {
    /// Sums up the destinations and the inboxes.
    pub fn totals(&self) -> Totals {
        let tallies = || self.overview.tallies.iter();
        let ages = self.waiting.oldest_waiting_seconds.values();
        let relayed = Totals {
            counts: totals::FIGURES.map(|of| tallies().map(|t| self.waiting.count(t, of)).sum()),
            oldest_seconds: ages.copied().reduce(f64::max),
        };
        self.inboxes.iter().copied().chain([relayed]).sum()
    }

    /// Returns a relay that serves the store, for a table.
    pub fn relay(&self) -> String {
        let mut relays = self.overview.status.relays.iter();
        match (relays.find(|relay| relay.alive), &self.waiting.visited_by) {
            (Some(relay), _) => relay.instance.clone(),
            (None, Some(visitor)) => format!("{visitor} (visits)"),
            (None, None) => "-".to_owned(),
        }
    }
}

/// The age of waiting messages, and the relay and timers that they wait for.
#[derive(Default, Serialize)]
struct Waiting {
    /// By destination.
    oldest_waiting_seconds: BTreeMap<String, f64>,
    retry_causes: BTreeMap<String, Retrying>,
    consumer_failures: Vec<ConsumerFailures>,
    consumer_states: Vec<ConsumerOverview>,
    /// The relay that serves this store among many, and leads it only while it has work.
    #[serde(skip_serializing_if = "Option::is_none")]
    visited_by: Option<String>,
    /// Null if they cannot be read. The verdict then has the cause.
    timers: Option<TimerSummary>,
}

impl Waiting {
    /// Returns a figure for a table. There a held message is postponed, as in `outbox failures`.
    fn count(&self, tally: &Tally, figure: Figure) -> Count {
        let oldest = self.retry_causes.get(&tally.destination);
        match (figure, oldest.map(|oldest| oldest.split(tally))) {
            (Figure::Retrying, Some((tried, _))) => tried,
            (Figure::Scheduled, Some((_, held))) => [tally.get(figure), held].into_iter().sum(),
            _ => tally.get(figure),
        }
    }
}

/// Runs the command. Its exit status does not depend on the verdict; that of `doctor` does.
pub async fn run(
    args: &crate::args::Status,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let inboxes = known_inboxes(settings);
    let report = report(
        admin,
        args.counting(),
        settings,
        settings,
        observe_inboxes(&inboxes),
    )
    .await?;
    output.emit(&report, |report| {
        if !args.wide {
            return brief::human(report, settings);
        }
        let tables = text::human(&report.overview, &report.waiting);
        summary(report, settings) + "\n" + &hints::usable(&tables, settings)
    })?;
    Ok(Exit::Ok)
}

/// Reads one store.
pub(super) async fn report(
    admin: &dyn Admin,
    counting: Counting,
    settings: &Settings,
    brokers: &dyn Brokers,
    inboxes: impl Future<Output = Vec<ObservedInbox>>,
) -> Result<Report, Problem> {
    let overview = overview_with(admin, counting);
    let mut overview = despite_locks(admin, overview, |text| tracing::warn!("{text}")).await?;
    let reading = Reading::new(overview.status.clone(), overview.tallies.clone());
    let (examined, observed) = tokio::join!(examine(admin, settings, brokers), async {
        observe_reading(admin, Ok(reading), inboxes.await).await
    });
    let mut examined = or_unknown(examined);
    examined.extend(size_limit(admin, settings).await);
    let verdict = hints::in_verdict(judge(&observed, &examined), settings);
    let visited_by = observed.visitor().map(|visitor| visitor.instance.clone());
    let timers = match admin.timers() {
        Some(timers) => unless_blocked(admin, timers.summary())
            .await
            .ok()
            .and_then(Result::ok),
        None => None,
    };
    let Observed {
        status, inboxes, ..
    } = observed;
    overview.status = status.unwrap_or(overview.status);
    Ok(Report {
        state: verdict.state,
        problems: verdict.problems().cloned().collect(),
        headline: verdict.headline,
        overview,
        waiting: Waiting {
            oldest_waiting_seconds: observed.oldest_seconds,
            retry_causes: observed.retrying,
            consumer_failures: inboxes.iter().flat_map(|i| i.failures.clone()).collect(),
            consumer_states: inboxes.iter().flat_map(|i| i.overview.clone()).collect(),
            visited_by,
            timers,
        },
        consumer_health: inboxes.iter().flat_map(|i| i.health.clone()).collect(),
        inboxes: inboxes.iter().map(Totals::of_inbox).collect(),
        inbox_errors: inboxes.into_iter().filter_map(|i| i.error).collect(),
    })
}

fn summary(report: &Report, settings: &Settings) -> String {
    let shown = report.problems.iter().take(PROBLEMS_SHOWN);
    let shown: String = shown.map(lines).collect();
    match report.problems.len() {
        0 => format!("{}: {}\n", word(report.state), report.headline),
        1..=PROBLEMS_SHOWN => shown,
        all => {
            shown
                + &hints::usable(
                    &format!("`outbox doctor` lists all {all} problems\n"),
                    settings,
                )
        }
    }
}
