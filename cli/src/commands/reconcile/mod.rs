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

use super::{admin, ask, hints, resend};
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
    finish(
        args,
        &*admin,
        Said::new(args, report, &missing),
        missing,
        settings,
        output,
    )
    .await
}

/// Compares the ledgers that are named.
pub(super) async fn compare(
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
    ledgers.store.clone_from(&settings.store_name);
    if uses_broker(args) {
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

/// Returns whether the broker is one of the ledgers.
pub(super) fn uses_broker(args: &args::Reconcile) -> bool {
    args.broker || (args.inbox.is_empty() && args.ids.is_empty())
}

/// The report, and what was done about it.
#[derive(Debug, Serialize)]
pub(super) struct Said {
    #[serde(flatten)]
    pub report: Report,
    /// `ok`, `failed` or `unknown`.
    pub verdict: &'static str,
    /// Messages that were asked for again; `null` without --resend.
    pub resent: Option<u64>,
    /// They were only counted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    dry_run: bool,
}

impl Said {
    pub fn new(args: &args::Reconcile, report: Report, missing: &Missing) -> Self {
        Self {
            verdict: verdict::word(verdict::of(&report, args.fail_on_unknown)),
            report,
            resent: args.resend.then_some(missing.count()),
            dry_run: args.resend && args.consent.dry_run,
        }
    }

    /// Returns the verdict with its numbers.
    pub fn verdict_text(&self, args: &args::Reconcile) -> String {
        told::verdict(&self.report, args.resend, args.fail_on_unknown)
    }

    /// Returns the exit status. `is_resent`: the missing messages have been queued.
    pub fn exit(&self, args: &args::Reconcile, is_resent: bool) -> Exit {
        let (report, strict) = (&self.report, args.fail_on_unknown);
        let is_repaired = is_resent && reconcile::resend_repairs(report);
        match verdict::of(report, strict) {
            Verdict::Well => Exit::Ok,
            Verdict::Ill if is_repaired && !(strict && verdict::unknown(report) > 0) => Exit::Ok,
            Verdict::Ill | Verdict::Unknown => Exit::Failed,
        }
    }
}

async fn finish(
    args: &args::Reconcile,
    admin: &dyn Admin,
    mut said: Said,
    missing: Missing,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    if !output.json {
        let text = told::report(&said.report, args.resend, args.fail_on_unknown);
        output.emit(&said, |_| hints::usable(&text, settings))?;
    }
    let sends = args.resend && !args.consent.dry_run && missing.count() > 0;
    if sends {
        let destination = &said.report.destination;
        if !args.consent.yes {
            resend::confirm(missing.count(), destination, output)?;
        }
        said.resent = Some(reconcile::resend(admin, destination, missing, args.rate).await?);
    }
    if output.json || said.resent.is_some() {
        let when = resend::when(admin).await;
        output.emit(&said, |said| told::resent(said, when))?;
    }
    let is_empty = said.verdict == "ok" && said.report.outbox.committed == 0;
    Ok(match args.topic {
        // Mistyped it would be well for ever.
        Some(_) if is_empty => Exit::NotFound,
        _ => said.exit(args, sends),
    })
}
