//! `outbox status` and `outbox doctor` on all stores.

use std::cmp::Reverse;
use std::time::Duration;

use outbox_core::Count;
use outbox_operations::verdict::{Check, State};

use super::All;
use super::report::{Judged, Report, paragraphs};
use super::shared::Shared;
use crate::args::Status;
use crate::commands::status::brief::{self, Row};
use crate::commands::status::totals::Totals;
use crate::commands::verdict::word;
use crate::commands::{doctor, status};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{fitted, table, thousands};
use crate::store::UnsharedStore;
use crate::time::short;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Problems and stores that `status` shows.
const PROBLEMS_SHOWN: usize = 10;
const STORES_SHOWN: usize = 20;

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
    let configured = doctor::start::of_configuration(all.settings).await;
    let report = check_all(all, async |one, store, shared| {
        let (brokers, inboxes) = (shared.brokers(one), shared.inboxes(one, store));
        let (ports, configured) = ((&*store.store, &*store.admin), configured.clone());
        doctor::report(ports, one, &brokers, inboxes, async { configured }).await
    });
    let (report, _) = report.await;
    all.output.emit(&report, |report| {
        let problems = report.problems().into_iter().rev();
        paragraphs(&[problems.collect(), report.summary()])
    })?;
    Ok(report.exit(0))
}

pub async fn status(args: &Status, all: &All<'_>) -> Result<Exit, Problem> {
    let report = check_all(all, async |one, store, shared| {
        let (brokers, inboxes) = (shared.brokers(one), shared.inboxes(one, store));
        let mut own =
            status::report(&*store.admin, args.counting(), one, &brokers, inboxes).await?;
        // The shared inboxes have a row of their own.
        own.inboxes.drain(..shared.inboxes.len());
        Ok(own)
    });
    let (report, shared) = report.await;
    all.output.emit(&report, |report| {
        let mut problems = match args.wide {
            true => report.problems(),
            false => report.problems_as(brief::problem, "  "),
        };
        let all = problems.len();
        if all > PROBLEMS_SHOWN {
            problems.truncate(PROBLEMS_SHOWN);
            problems.push(format!("`outbox doctor` lists all {all} problems\n"));
        }
        let rows = rows(report, &shared);
        if args.wide {
            return paragraphs(&[problems.concat(), overview(&rows), report.summary()]);
        }
        let rows = Vec::from_iter(rows.iter().map(|(name, state, totals, _)| Row {
            oldest_seconds: totals.oldest_seconds,
            ..Row::new(name, state.trim_matches('-'), |figure| totals.get(figure))
        }));
        let (stores, problems) = (brief::section("Stores", &rows), problems.into_iter().rev());
        fitted(&paragraphs(&[stores, problems.collect(), report.summary()]))
    })?;
    Ok(report.exit(0))
}

async fn check_all<T: Judged>(
    all: &All<'_>,
    check: impl AsyncFn(&Settings, &UnsharedStore, &Shared) -> Result<T, Problem>,
) -> (Report<T>, Shared) {
    let listing = crate::stores::list(all.settings).await;
    let shared = Shared::read(all.settings, &listing).await;
    let sweep = all.sweep("checked", TIMEOUT);
    let job = async |one: &Settings, store: &UnsharedStore| check(one, store, &shared).await;
    let report = Report::new(&listing, sweep.run(&listing.stores, job).await);
    (report, shared)
}

/// A store's name, state, figures and relay.
type Figures = (String, &'static str, Totals, String);

/// Returns the worst stores, and then those with the largest backlog. The last rows sum up the
/// others, and the shared inboxes.
fn rows(report: &Report<status::Report>, shared: &Shared) -> Vec<Figures> {
    let read = report.stores.iter();
    let mut read = Vec::from_iter(read.filter_map(|entry| Some((entry, entry.result.as_ref()?))));
    if read.is_empty() {
        return Vec::new();
    }
    read.sort_by_cached_key(|(entry, own)| Reverse((entry.state, own.totals().backlog())));
    let (shown, others) = read.split_at(read.len().min(STORES_SHOWN));
    let shown = shown.iter();
    let shown = shown.map(|(e, own)| (e.store.clone(), word(e.state), own.totals(), own.relay()));
    let mut rows = Vec::from_iter(shown);
    if let Some((worst, _)) = others.first() {
        let name = format!("({} more)", thousands(others.len() as u64));
        let totals = others.iter().map(|(_, own)| own.totals());
        rows.push((name, word(worst.state), totals.sum(), String::new()));
    }
    if !shared.inboxes.is_empty() {
        let is_read = shared.inboxes.iter().all(|inbox| inbox.error.is_none());
        let state = if is_read { "-" } else { word(State::Unknown) };
        let totals = shared.inboxes.iter().map(Totals::of_inbox);
        rows.push((
            "(shared inboxes)".to_owned(),
            state,
            totals.sum(),
            String::new(),
        ));
    }
    rows
}

/// Returns the table of `--wide`.
fn overview(rows: &[Figures]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut table = table([
        "STORE",
        "STATE",
        "BACKLOG",
        "OLDEST",
        "WAITING",
        "RETRYING",
        "POSTPONED",
        "BLOCKED",
        "DEAD",
        "RELAY",
    ]);
    let mut is_exact = true;
    for (name, state, totals, relay) in rows.iter().cloned() {
        is_exact &= totals.counts.iter().all(|count| count.is_exact);
        let [backlog, waiting, retrying, postponed, blocked, dead] =
            totals.counts.map(Count::short);
        let oldest = totals.oldest_seconds.map_or_else(|| "-".to_owned(), short);
        let state = state.to_owned();
        table.add_row([
            name, state, backlog, oldest, waiting, retrying, postponed, blocked, dead, relay,
        ]);
    }
    format!("{table}\n{}", if is_exact { "" } else { status::ESTIMATES })
}
