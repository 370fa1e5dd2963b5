//! `outbox status` and `outbox doctor` on all stores.

use std::cmp::Reverse;
use std::time::Duration;

use outbox_core::{Count, Figure};
use outbox_operations::verdict::{Check, State};

use super::All;
use super::report::{Entry, Judged, Report, paragraphs};
use super::shared::Shared;
use crate::args::Status;
use crate::commands::verdict::word;
use crate::commands::{doctor, status};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{table, thousands};
use crate::store::UnsharedStore;
use crate::time::short;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Problems and stores that `status` shows.
const PROBLEMS_SHOWN: usize = 10;
const STORES_SHOWN: usize = 20;

const COLUMNS: [Figure; 5] = [
    Figure::Waiting,
    Figure::Pending,
    Figure::Retrying,
    Figure::Parked,
    Figure::Dead,
];

impl Judged for status::Report {
    fn problems(&self) -> Vec<Check> {
        self.problems.clone()
    }
}

impl Judged for doctor::Report {
    fn problems(&self) -> Vec<Check> {
        let failed = self.findings.iter().filter(|c| c.state != State::Ok);
        failed.cloned().collect()
    }

    fn exit(&self) -> Exit {
        Self::exit(self)
    }
}

pub async fn doctor(all: &All<'_>) -> Result<Exit, Problem> {
    let report = check_all(all, async |one, store, shared| {
        let (brokers, inboxes) = (shared.brokers(one), shared.inboxes(one, store));
        doctor::report(&*store.admin, one, &brokers, inboxes).await
    });
    let report = report.await;
    all.output.emit(&report, |report| {
        paragraphs(&[report.problems().concat(), report.summary()])
    })?;
    Ok(report.exit(0))
}

pub async fn status(args: &Status, all: &All<'_>) -> Result<Exit, Problem> {
    let report = check_all(all, async |one, store, shared| {
        let (brokers, inboxes) = (shared.brokers(one), shared.inboxes(one, store));
        status::report(&*store.admin, args.counting(), one, &brokers, inboxes).await
    });
    let report = report.await;
    all.output.emit(&report, |report| {
        let mut problems = report.problems();
        let all = problems.len();
        if all > PROBLEMS_SHOWN {
            problems.truncate(PROBLEMS_SHOWN);
            problems.push(format!("`outbox doctor` lists all {all} problems\n"));
        }
        paragraphs(&[problems.concat(), overview(report), report.summary()])
    })?;
    Ok(report.exit(0))
}

async fn check_all<T: Judged>(
    all: &All<'_>,
    check: impl AsyncFn(&Settings, &UnsharedStore, &Shared) -> Result<T, Problem>,
) -> Report<T> {
    let listing = crate::stores::list(all.settings).await;
    let shared = Shared::read(all.settings, &listing).await;
    let sweep = all.sweep("checked", TIMEOUT);
    let job = async |one: &Settings, store: &UnsharedStore| check(one, store, &shared).await;
    Report::new(&listing, sweep.run(&listing.stores, job).await)
}

/// Returns a table of the worst stores, and then those with the most waiting messages. Its last row
/// sums up the others.
fn overview(report: &Report<status::Report>) -> String {
    let read = report.stores.iter().filter(|entry| entry.result.is_some());
    let mut read: Vec<_> = read.collect();
    if read.is_empty() {
        return String::new();
    }
    read.sort_by_key(|entry| Reverse((entry.state, sum(&[entry], Figure::Waiting).value)));
    let (shown, others) = read.split_at(read.len().min(STORES_SHOWN));
    let mut table = table([
        "STORE", "STATE", "BACKLOG", "OLDEST", "WAITING", "RETRYING", "BLOCKED", "DEAD", "RELAY",
    ]);
    for entry in shown {
        let relay = entry.result.as_ref().map(status::Report::relay);
        table.add_row(row(
            entry.store.clone(),
            &[entry],
            relay.unwrap_or_default(),
        ));
    }
    if !others.is_empty() {
        let name = format!("({} more)", thousands(others.len() as u64));
        table.add_row(row(name, others, String::new()));
    }
    let is_exact = COLUMNS.iter().all(|figure| sum(&read, *figure).is_exact);
    format!("{table}\n{}", if is_exact { "" } else { status::ESTIMATES })
}

fn row(name: String, entries: &[&Entry<status::Report>], relay: String) -> [String; 9] {
    let state = entries.iter().map(|entry| entry.state).max();
    let results = entries.iter().filter_map(|entry| entry.result.as_ref());
    let ages = results.filter_map(status::Report::oldest_seconds);
    let [waiting, pending, retrying, parked, dead] = COLUMNS.map(|of| sum(entries, of).short());
    [
        name,
        word(state.unwrap_or(State::Ok)).to_owned(),
        waiting,
        ages.reduce(f64::max).map_or_else(|| "-".to_owned(), short),
        pending,
        retrying,
        parked,
        dead,
        relay,
    ]
}

fn sum(entries: &[&Entry<status::Report>], figure: Figure) -> Count {
    let results = entries.iter().filter_map(|entry| entry.result.as_ref());
    let tallies = results.flat_map(|result| &result.overview.tallies);
    tallies.map(|tally| tally.get(figure)).sum()
}
