//! `outbox reconcile` on all stores. It compares them all, and only then resends.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use outbox_core::Severity;
use outbox_operations::verdict::Check;
use outbox_operations::{BrokerError, reconcile};
use outbox_reconcile::{Collisions, LedgerReport, Missing, ReconcileError, SharedIds};
use serde::Serialize;

use super::report::{Judged, Report, paragraphs, problem_of, stores};
use super::shared::check_broker;
use super::sweep::{Done, Sweep};
use super::{All, needs_one_store};
use crate::args::Reconcile;
use crate::commands::reconcile::{Compared, Summary, scheduled_now, uses_broker};
use crate::commands::{ask, hints};
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::output::{Output, thousands};
use crate::store::InboxAddress;
use crate::stores::Listing;

const TIMEOUT: Duration = Duration::from_secs(3_600);

/// Each comparison sorts in memory and reads the broker.
const STORES_AT_ONCE: usize = 4;

/// The sweep has the only progress bar.
const SILENT: Output = Output { json: true };

const ONE_INBOX: &str = "Hint: every store was compared with the same inbox. If each has its own, \
                         pass --inbox own, or a URL with {store}\n";

/// One store's comparison.
#[derive(Serialize)]
struct Found {
    #[serde(flatten)]
    summary: Summary,
    /// Its messages whose ID another store has sent to the same inbox.
    shared_ids: u64,
    /// Its own verdict with a hint, unless that is `ok`.
    #[serde(skip)]
    verdict: Option<String>,
    /// Describes the shared IDs.
    #[serde(skip)]
    collisions: Option<String>,
    #[serde(skip)]
    exit: Exit,
}

impl Found {
    fn new(summary: Summary, args: &Reconcile, one: &Settings) -> Self {
        let verdict = || hints::usable(&summary.verdict_text(args), one);
        Self {
            verdict: (summary.verdict != "ok").then(verdict),
            exit: summary.exit(),
            collisions: None,
            shared_ids: 0,
            summary,
        }
    }

    fn record_collisions(&mut self, found: &Collisions) {
        let text = format!(
            "{} messages have the ID of another store's message, and a shared inbox applies only \
             one message of each ID. Hint: store {:?} also has {}. Make the IDs unique across the \
             stores, and enqueue the unapplied messages again. `outbox capture` and `outbox \
             send` do that with --id-scope store",
            thousands(found.count),
            found.other_store,
            found.id
        );
        self.collisions = Some(text);
        self.summary.record_shared_ids(found.count);
        (self.shared_ids, self.exit) = (found.count, Exit::Failed);
    }
}

impl Judged for Found {
    fn problems(&self) -> Vec<Check> {
        let severity = match self.exit {
            Exit::Ok => Severity::Warning,
            _ => Severity::Error,
        };
        let texts = [("verdict", &self.verdict), ("shared_ids", &self.collisions)];
        let problem =
            |(check, text): (_, &Option<String>)| Some(problem_of(severity, check, text.as_ref()?));
        texts.into_iter().filter_map(problem).collect()
    }

    fn exit(&self) -> Exit {
        self.exit
    }
}

pub async fn run(args: &Reconcile, all: &All<'_>) -> Result<Exit, Problem> {
    check_options(args)?;
    let (settings, output) = (all.settings, all.output);
    let scheduled = args
        .scheduled
        .then(|| scheduled_now(args, settings))
        .transpose()?;
    let args = scheduled.as_ref().unwrap_or(args);
    let resends = args.resend && !args.consent.dry_run;
    if resends && !args.consent.yes {
        ask::require_terminal("resend the missing messages", output)?;
    }
    let listing = crate::stores::list(settings).await;
    reach_broker(args, settings, &listing).await?;
    let sweep = Sweep {
        at_once: STORES_AT_ONCE,
        ..all.sweep("compared", TIMEOUT)
    };
    let (lost, shared_ids) = (RefCell::new(BTreeMap::new()), SharedIds::default());
    let done = sweep.run(&listing.stores, async |one, store| {
        // That is the normal state of a tenant that has been idle for its whole retention.
        if reconcile::is_emptied(&*store.admin).await? {
            return Ok(None);
        }
        let compared = Compared {
            settings: one,
            admin: &*store.admin,
            inbox: Some(store.inbox.clone()),
            shared_ids: Some(&shared_ids),
        };
        let (summary, missing) = Summary::new(args, compared.compare(args, SILENT).await?);
        if resends && missing.count() > 0 {
            let destination = summary.report.destination.clone();
            lost.borrow_mut().insert(name(one), (destination, missing));
        }
        Ok(Some(Found::new(summary, args, one)))
    });
    let mut done = done.await;
    let collisions = shared_ids.collisions().map_err(ReconcileError::Disk)?;
    let lost = lost.into_inner();
    if !lost.is_empty() {
        match args.consent.yes {
            true => super::change::warn_of_scope("resend messages", lost.keys()),
            false => confirm(&lost, args.undecided, output)?,
        }
        resend(args, sweep, &listing.stores, lost, &mut done).await;
    }
    for one in &mut done {
        if let (Some(collisions), Ok(Some(found))) = (collisions.get(&one.store), &mut one.result) {
            found.record_collisions(collisions);
        }
    }
    let report = Report::new(&listing, done);
    output.emit(&report, |report| {
        let summary = totals(args, report) + &report.summary() + inbox_hint(args, report);
        paragraphs(&[report.problems().concat(), summary])
    })?;
    // A store may have no message of a topic. If none has, the topic is probably mistyped.
    let mut results = report.results().flatten();
    let is_empty = results.all(|found| found.summary.report.outbox.committed == 0);
    Ok(match report.exit(0) {
        Exit::Ok if args.topic.is_some() && is_empty => Exit::NotFound,
        exit => exit,
    })
}

/// A shared inbox that has nothing at all of a store may be the inbox of another one.
fn inbox_hint(args: &Reconcile, report: &Report<Option<Found>>) -> &'static str {
    let is_shared = |url: &String| !InboxAddress::is_per_store(url, args.inbox_schema.as_ref());
    let mut ledgers = report
        .results()
        .flatten()
        .flat_map(|one| &one.summary.report.ledgers);
    let has_nothing =
        |ledger: &LedgerReport| ledger.arrived == 0 && ledger.missing + ledger.unknown > 0;
    match args.inbox.iter().any(is_shared) && ledgers.any(has_nothing) {
        true => ONE_INBOX,
        false => "",
    }
}

/// The destination and the missing messages of each store that has some.
type Lost = BTreeMap<String, (String, Missing)>;

fn name(one: &Settings) -> String {
    one.store_name.clone().unwrap_or_default()
}

fn check_options(args: &Reconcile) -> Result<(), Problem> {
    match args {
        _ if args.html.is_some() => Err(needs_one_store("--html")),
        _ if args.missing_ids.is_some() => Err(needs_one_store("--missing-ids")),
        _ if args.wait.is_some() => Err(needs_one_store("--wait")),
        // Each store reads the file again.
        _ if args
            .ids
            .iter()
            .any(|path| path.exists() && !path.is_file() || path.as_os_str() == "-") =>
        {
            Err(needs_one_store("--ids with stdin or a pipe"))
        }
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
    done: &mut [Done<Option<Found>>],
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
        Ok(reconcile::resend(admin, &destination, missing, args.rate).await?)
    });
    let resent = resent.await.into_iter().map(|one| (one.store, one.result));
    let mut resent: BTreeMap<_, _> = resent.collect();
    for one in done {
        match (resent.remove(&one.store), &mut one.result) {
            (Some(Ok(count)), Ok(Some(found))) => {
                found.exit = found.summary.record_resend(args, count)
            }
            (Some(Err(failure)), result) => *result = Err(failure),
            _ => {}
        }
    }
}

fn totals(args: &Reconcile, report: &Report<Option<Found>>) -> String {
    let total = |count: &dyn Fn(&Summary) -> u64| {
        thousands(
            report
                .results()
                .flatten()
                .map(|one| count(&one.summary))
                .sum(),
        )
    };
    let in_ledgers = |count: fn(&LedgerReport) -> u64| {
        total(&|summary| summary.report.ledgers.iter().map(count).sum())
    };
    let mut text = format!(
        "{} committed, {} arrived, {} missing, {} unexpected, {} undecided, {} pruned, {} dead, \
         {} under way or waiting\n",
        total(&|summary| summary.report.outbox.committed),
        in_ledgers(|ledger| ledger.arrived),
        in_ledgers(|ledger| ledger.missing),
        in_ledgers(|ledger| ledger.unexpected),
        in_ledgers(|ledger| ledger.unknown),
        total(&|summary| summary.pruned),
        total(&|summary| {
            let letters = summary.report.ledgers.iter().map(|ledger| ledger.dead);
            summary.report.outbox.dead + letters.sum::<u64>()
        }),
        total(&|summary| {
            let under_way = summary.report.ledgers.iter().map(|ledger| ledger.under_way);
            summary.report.outbox.waiting + under_way.sum::<u64>()
        }),
    );
    let shared_ids: u64 = report.results().flatten().map(|one| one.shared_ids).sum();
    if shared_ids > 0 {
        let count = thousands(shared_ids);
        text.push_str(&format!(
            "{count} messages share their ID with another store's\n"
        ));
    }
    if args.resend {
        let resent = total(&|summary| summary.resent.unwrap_or(0));
        text.push_str(&match args.consent.dry_run {
            true => format!("{resent} messages would be resent\n"),
            false => format!("queued {resent} messages for resend\n"),
        });
    }
    text
}
