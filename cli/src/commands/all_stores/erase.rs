//! `outbox erase` on all stores. An inbox that they share is erased once, for all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use outbox_operations::erase;
use outbox_operations::verdict::Check;
use serde::Serialize;

use super::All;
use super::report::{Judged, Report, paragraphs, stores};
use super::sweep::{Done, Failure};
use crate::args;
use crate::commands::ask;
use crate::commands::erase::report::Shown;
use crate::commands::erase::request::Request;
use crate::commands::erase::{inboxes, topics};
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::output::{table, thousands};
use crate::redact::redact_url;
use crate::store::{InboxAddress, UnsharedStore};

/// Each erasure scans its store's message table.
const TIMEOUT: Duration = Duration::from_secs(3_600);

impl Judged for erase::Report {
    fn problems(&self) -> Vec<Check> {
        Vec::new()
    }
}

/// What `--json` prints.
#[derive(Serialize)]
struct Everywhere {
    /// The sums, with the inboxes that the stores share.
    #[serde(flatten)]
    total: Shown,
    #[serde(flatten)]
    each: Report<erase::Report>,
}

pub async fn run(args: &args::Erase, all: &All<'_>) -> Result<Exit, Problem> {
    let (mut request, output) = (Request::read(args)?, all.output);
    erase::plan(request.subjects.clone())?;
    let args::Consent { yes, dry_run } = args.consent;
    // Tenants have equal keys, so a script that forgets --store must not erase them all unseen.
    if yes && !dry_run && !args.all_stores {
        let text = "choose a store: the configuration has several, and the subjects would be erased \
                    in each. Hint: pass --store NAME for one tenant, or --all-stores";
        return Err(Problem::new(Exit::Usage, text));
    }
    if !yes && !dry_run {
        ask::require_terminal("erase", output)?;
    }
    let listing = crate::stores::list(all.settings).await;
    // A consumer of all stores may keep its inbox in one of them.
    let names = listing.stores.keys().cloned();
    request.subjects.inbox_stores.extend(names);
    let shared = shared_inboxes(args, &request, all.settings, &listing.stores).await?;
    let sweep = async |label, stores: &BTreeMap<String, StoreSettings>, dry_run| {
        let job = async |one: &Settings, store: &UnsharedStore| {
            in_store(args, &request, one, store, dry_run).await
        };
        all.sweep(label, TIMEOUT).run(stores, job).await
    };
    let done = sweep("counted", &listing.stores, true).await;
    let previews = results(&done);
    let mut outcomes: Vec<_> = done.iter().filter_map(failure).collect();
    let mut shown = Everywhere {
        total: Shown::new(&request, shared.preview_across(&previews).await?),
        each: Report::new(&listing, done),
    };
    if !dry_run {
        if !yes {
            let (text, count) = (shown.text(), stores(previews.len()));
            let question = format!("{text}\nErase this permanently in {count}?");
            ask::confirm("erase", &question, output)?;
        }
        // What the user was not shown is not erased.
        let mut counted = listing.stores.clone();
        let is_counted = |name: &String| previews.iter().any(|p| p.store.as_ref() == Some(name));
        counted.retain(|name, _| is_counted(name));
        let erase_stores = async {
            outcomes.extend(sweep("erased", &counted, false).await);
            Ok(results(&outcomes))
        };
        let total = shared.execute_across(&previews, erase_stores).await?;
        shown.total = Shown::new(&request, total);
        shown.each = Report::new(&listing, outcomes);
    }
    if yes || output.json {
        shown.total.warn_of_unmatched();
    }
    output.emit(&shown, Everywhere::text)?;
    Ok(match shown.each.exit(0) {
        Exit::Ok => shown.total.exit(args),
        failed => failed,
    })
}

fn results(done: &[Done<erase::Report>]) -> Vec<erase::Report> {
    let results = done.iter().filter_map(|one| one.result.as_ref().ok());
    results.cloned().collect()
}

/// Returns a copy of a store's failure.
fn failure(done: &Done<erase::Report>) -> Option<Done<erase::Report>> {
    let Failure { problem, is_outage } = done.result.as_ref().err()?;
    Some(Done {
        store: done.store.clone(),
        server: done.server.clone(),
        result: Err(Failure {
            problem: Problem::new(problem.exit, problem.text.clone()),
            is_outage: *is_outage,
        }),
    })
}

/// Returns the plan for the inboxes that are the same for every store.
async fn shared_inboxes(
    args: &args::Erase,
    request: &Request,
    settings: &Settings,
    stores: &BTreeMap<String, StoreSettings>,
) -> Result<erase::Plan, Problem> {
    // A store whose preview fails keeps its rows.
    let mut subjects = request.subjects.clone();
    subjects.inbox_stores.clone_from(&args.inbox_store);
    let renamed = |name: &String| topics::at_brokers(&args.topic, settings, Some(name));
    subjects.inbox_topics = stores.keys().flat_map(renamed).collect();
    subjects.inbox_topics.sort();
    subjects.inbox_topics.dedup();
    let (mut plan, schema) = (erase::plan(subjects.clone())?, args.inbox_schema.as_ref());
    for url in inboxes::named(args).filter(|url| !InboxAddress::is_per_store(url, schema)) {
        let inbox = InboxAddress::new(url, schema, settings).open().await?;
        plan = plan.with_inbox(redact_url(url), inbox);
    }
    Ok(inboxes::with_destinations(plan, &subjects, args, settings, false).await)
}

/// Previews or erases one store, with the inboxes that are only its own.
async fn in_store(
    args: &args::Erase,
    request: &Request,
    settings: &Settings,
    store: &UnsharedStore,
    dry_run: bool,
) -> Result<erase::Report, Problem> {
    let (admin, schema) = (&*store.admin, args.inbox_schema.as_ref());
    let mut opened = Vec::new();
    let work = async {
        let mut plan = erase::plan(request.for_store(args, settings))?;
        for url in inboxes::named(args).filter(|url| InboxAddress::is_per_store(url, schema)) {
            let address = InboxAddress::of_store(url, schema, settings)?;
            let own = address.open_unshared().await?;
            let name = redact_url(address.into_settings().url.expose());
            plan = plan.with_inbox(name, own.inbox.clone());
            opened.push(own);
        }
        let plan = inboxes::without_unknown(plan, settings, admin).await;
        Ok(match dry_run {
            true => plan.preview(admin).await?,
            false => plan.execute(admin).await?,
        })
    };
    let report = work.await;
    for own in opened {
        own.close().await;
    }
    report
}

impl Everywhere {
    fn text(&self) -> String {
        let mut counts = table(["STORE", "MESSAGES", "TIMERS", "DEAD LETTERS"]);
        let mut has_rows = false;
        for entry in &self.each.stores {
            let Some(erased) = entry.result.as_ref().map(|report| report.erased) else {
                continue;
            };
            let found = [
                erased.messages + erased.prepared,
                erased.timers,
                erased.dead_letters,
            ];
            if found != [0; 3] {
                let found = found.map(thousands);
                counts.add_row(std::iter::once(&entry.store).chain(&found));
                has_rows = true;
            }
        }
        paragraphs(&[
            self.total.text() + "\n",
            match has_rows {
                true => format!("{counts}\n"),
                false => String::new(),
            },
            self.each.problems().concat(),
            self.each.summary(),
        ])
    }
}
