//! `outbox reconcile` on all stores. It compares them all, and only then resends.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use outbox_core::Severity;
use outbox_operations::BrokerError;
use outbox_operations::verdict::Check;
use outbox_reconcile::{LedgerReport, Missing};
use serde::Serialize;

use super::needs_one_store;
use super::report::{Judged, Report, paragraphs, problem_of, stores};
use super::shared::check_broker;
use super::sweep::{Done, Sweep};
use crate::args::Reconcile;
use crate::commands::reconcile::{Said, compare, uses_broker};
use crate::commands::{ask, hints};
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::output::{Output, thousands};
use crate::store::IfMissing;
use crate::stores::Listing;

const TIMEOUT: Duration = Duration::from_secs(3_600);

/// Each comparison sorts in memory and reads the broker.
const STORES_AT_ONCE: usize = 4;

/// The sweep has the only progress bar.
const SILENT: Output = Output { json: true };

/// One store's comparison.
#[derive(Serialize)]
struct Compared {
    #[serde(flatten)]
    said: Said,
    /// Its verdict, with a hint.
    #[serde(skip)]
    text: String,
    #[serde(skip)]
    exit: Exit,
}

impl Judged for Compared {
    fn problems(&self) -> Vec<Check> {
        let severity = match self.exit {
            _ if self.said.verdict == "ok" => return Vec::new(),
            Exit::Ok => Severity::Warning,
            _ => Severity::Error,
        };
        vec![problem_of(severity, "verdict", &self.text)]
    }

    fn exit(&self) -> Exit {
        self.exit
    }
}

pub async fn run(args: &Reconcile, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    check_options(args)?;
    let resends = args.resend && !args.consent.dry_run;
    if resends && !args.consent.yes {
        ask::somebody("resend the missing messages", output)?;
    }
    let listing = crate::stores::list(settings).await;
    reach_broker(args, settings, &listing).await?;
    let sweep = Sweep {
        settings,
        output,
        label: "compared",
        at_once: STORES_AT_ONCE,
        timeout: args.all_stores.store_timeout.unwrap_or(TIMEOUT),
        missing: IfMissing::Fail,
    };
    let lost = RefCell::new(BTreeMap::new());
    let done = sweep.run(&listing.stores, async |one, store| {
        let (said, missing) = Said::new(args, compare(args, one, &*store.admin, SILENT).await?);
        if resends && missing.count() > 0 {
            let destination = said.report.destination.clone();
            lost.borrow_mut().insert(name(one), (destination, missing));
        }
        Ok(Compared {
            text: hints::usable(&said.verdict_text(args), one),
            exit: said.exit(args),
            said,
        })
    });
    let mut done = done.await;
    let lost = lost.into_inner();
    if !lost.is_empty() {
        if !args.consent.yes {
            confirm(&lost, args.undecided, output)?;
        }
        resend(args, sweep, &listing.stores, lost, &mut done).await;
    }
    let report = Report::new(&listing, done);
    output.emit(&report, |report| {
        let summary = totals(args, report) + &report.summary();
        paragraphs(&[report.problems().concat(), summary])
    })?;
    // A store may have no message of a topic. If none has, the topic is probably mistyped.
    let is_empty = report
        .results()
        .all(|c| c.said.report.outbox.committed == 0);
    Ok(match report.exit(0) {
        Exit::Ok if args.topic.is_some() && is_empty => Exit::NotFound,
        exit => exit,
    })
}

/// The destination and the missing messages of each store that has some.
type Lost = BTreeMap<String, (String, Missing)>;

fn name(one: &Settings) -> String {
    one.store_name.clone().unwrap_or_default()
}

fn check_options(args: &Reconcile) -> Result<(), Problem> {
    match args {
        _ if args.html.is_some() => Err(needs_one_store("--html")),
        _ if args.scheduled => Err(needs_one_store("--scheduled")),
        // Each store would report the IDs of the others as unexpected.
        _ if !args.ids.is_empty() => Err(needs_one_store("--ids")),
        _ => Ok(()),
    }
}

/// Fails once if the broker is unavailable, instead of waiting for it in each store.
async fn reach_broker(
    args: &Reconcile,
    settings: &Settings,
    listing: &Listing,
) -> Result<(), Problem> {
    let destination = match (&args.destination, &settings.destinations[..]) {
        (Some(name), all) => all.iter().find(|d| d.destination.name == *name),
        (None, [only]) => Some(only),
        (None, _) => None,
    };
    let Some(destination) = destination.filter(|_| uses_broker(args)) else {
        return Ok(());
    };
    // Other problems, such as a missing permission to publish, need not prevent reading.
    match check_broker(destination, settings, listing).await {
        Some(Err(BrokerError::Unavailable(text))) => Err(Problem::new(Exit::Unreachable, text)),
        _ => Ok(()),
    }
}

fn confirm(lost: &Lost, with_undecided: bool, output: Output) -> Result<(), Problem> {
    let count = thousands(lost.values().map(|(_, missing)| missing.count()).sum());
    let more = if with_undecided { " or undecided" } else { "" };
    let what = format!("{count} missing{more} messages of {}", stores(lost.len()));
    ask::confirm(
        &format!("resend {what}"),
        &format!("Resend {what}?"),
        output,
    )
}

/// Requests the resends, and records their results in `done`.
async fn resend(
    args: &Reconcile,
    sweep: Sweep<'_>,
    all: &BTreeMap<String, StoreSettings>,
    lost: Lost,
    done: &mut [Done<Compared>],
) {
    let mut stores = all.clone();
    stores.retain(|name, _| lost.contains_key(name));
    let lost = RefCell::new(lost);
    let label = "resent";
    let sweep = Sweep { label, ..sweep };
    let resent = sweep.run(&stores, async |one, store| {
        let Some((destination, missing)) = lost.borrow_mut().remove(&name(one)) else {
            return Ok(0);
        };
        let admin = &*store.admin;
        Ok(outbox_operations::reconcile::resend(admin, &destination, missing, args.rate).await?)
    });
    let resent = resent.await.into_iter().map(|one| (one.store, one.result));
    let mut resent: BTreeMap<_, _> = resent.collect();
    for one in done {
        match (resent.remove(&one.store), &mut one.result) {
            (Some(Ok(count)), Ok(compared)) => {
                compared.exit = compared.said.record_resend(args, count);
            }
            (Some(Err(failure)), result) => *result = Err(failure),
            _ => {}
        }
    }
}

fn totals(args: &Reconcile, report: &Report<Compared>) -> String {
    let total = |count: &dyn Fn(&Said) -> u64| {
        thousands(report.results().map(|one| count(&one.said)).sum())
    };
    let in_ledgers = |count: fn(&LedgerReport) -> u64| {
        total(&|said| said.report.ledgers.iter().map(count).sum())
    };
    let mut text = format!(
        "{} committed, {} arrived, {} missing, {} unexpected, {} undecided, {} pruned\n",
        total(&|said| said.report.outbox.committed),
        in_ledgers(|ledger| ledger.arrived),
        in_ledgers(|ledger| ledger.missing),
        in_ledgers(|ledger| ledger.unexpected),
        in_ledgers(|ledger| ledger.unknown),
        total(&|said| said.pruned),
    );
    if args.resend {
        let resent = total(&|said| said.resent.unwrap_or(0));
        text.push_str(&match args.consent.dry_run {
            true => format!("{resent} messages would be resent\n"),
            false => format!("queued {resent} messages for resend\n"),
        });
    }
    text
}
