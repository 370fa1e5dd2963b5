//! `outbox reconcile`: shows that everything committed has arrived, and sends exactly what has not.

mod html;
mod scheduled;
mod told;
mod verdict;

use chrono::Utc;
use outbox_core::Admin;
use outbox_operations::reconcile::{self, Ledgers};
use outbox_reconcile::{Missing, Outcome, Plan, Report, Verdict};
use serde::Serialize;

use super::{admin, ask, resend};
use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::input::ids::{IdColumns, Ids};
use crate::output::Output;
use crate::store::InboxAddress;
pub use scheduled::{pairs, scheduled};

/// Runs the command.
pub async fn run(
    args: &args::Reconcile,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    if args.scheduled {
        let meant = scheduled::now(args, settings)?;
        return Box::pin(run(&meant, settings, output)).await;
    }
    let asks = args.resend && !args.consent.yes && !args.consent.dry_run;
    if asks {
        ask::somebody("resend the missing messages", output)?;
    }
    let admin = admin(settings).await?;
    let Outcome { report, missing } = compare(args, settings, &*admin, output).await?;
    if let Some(path) = &args.html {
        html::write(path, &report, args.fail_on_unknown)?;
    }
    finish(args, &*admin, report, missing, output).await
}

/// Compares the ledgers that are named.
async fn compare(
    args: &args::Reconcile,
    settings: &Settings,
    admin: &dyn Admin,
    output: Output,
) -> Result<Outcome, Problem> {
    let destination = reconcile::destination(admin, args.destination.as_deref()).await?;
    // Whatever cannot be opened is told before anything is read.
    let mut ledgers = Ledgers::default();
    for url in &args.inbox {
        let address = InboxAddress::new(url, args.inbox_schema.as_ref(), settings);
        let consumers = reconcile::consumers(address.open().await?, &args.consumer).await;
        let consumers = consumers.map_err(|error| address.named(error.into()))?;
        ledgers.consumers.extend(consumers);
    }
    let columns = IdColumns {
        id: args.id_column.clone(),
        time: args.time_column.clone(),
    };
    for path in &args.ids {
        let ids = Ids::open(path, &columns)
            .map_err(|text| Problem::new(Exit::Input, format!("read the IDs in {text}")))?;
        let name = format!("file {}", path.display());
        ledgers.others.push((name, Box::new(ids)));
    }
    if args.broker || (args.inbox.is_empty() && args.ids.is_empty()) {
        ledgers.broker = Some(settings);
    }
    let now = Utc::now();
    let plan = Plan {
        destination,
        topic: args.topic.clone(),
        since: args.since.resolve(now),
        until: args.until.map(|until| until.resolve(now)),
        late: args.late.0,
        never_pruned: args.never_pruned,
    };
    Ok(reconcile::compare(admin, plan, ledgers, &output.bars()).await?)
}

/// The report, and what was done about it.
#[derive(Debug, Serialize)]
struct Said<'a> {
    #[serde(flatten)]
    report: &'a Report,
    /// `ok`, `failed` or `unknown`.
    verdict: &'static str,
    /// Messages that were asked for again; `null` without --resend.
    resent: Option<u64>,
    /// They were only counted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
}

async fn finish(
    args: &args::Reconcile,
    admin: &dyn Admin,
    report: Report,
    missing: Missing,
    output: Output,
) -> Result<Exit, Problem> {
    let strict = args.fail_on_unknown;
    let found = verdict::of(&report, strict);
    let mut said = Said {
        report: &report,
        verdict: verdict::word(found),
        resent: args.resend.then_some(missing.count()),
        dry_run: args.resend && args.consent.dry_run,
    };
    if !output.json {
        output.emit(&report, |report| told::report(report, args.resend, strict))?;
    }
    let sends = args.resend && !args.consent.dry_run && missing.count() > 0;
    if sends {
        let destination = &report.destination;
        if !args.consent.yes {
            resend::confirm(missing.count(), destination, output)?;
        }
        said.resent = Some(reconcile::resend(admin, destination, missing, args.rate).await?);
    }
    if output.json || said.resent.is_some() {
        output.emit(&said, told::resent)?;
    }
    let is_repaired = sends && reconcile::resend_repairs(&report);
    match found {
        // Mistyped it would be well for ever.
        Verdict::Well if args.topic.is_some() && report.outbox.committed == 0 => Ok(Exit::NotFound),
        Verdict::Well => Ok(Exit::Ok),
        Verdict::Ill if is_repaired && !(strict && verdict::unknown(&report) > 0) => Ok(Exit::Ok),
        Verdict::Ill | Verdict::Unknown => Ok(Exit::Failed),
    }
}
