//! `outbox reconcile`: shows that everything committed has arrived, and sends exactly what has not.

mod html;
mod ids;
#[path = "../../../../operations/src/reconcile/inbox.rs"]
mod inbox;
mod scheduled;
mod told;

use chrono::Utc;
use indicatif::ProgressBar;
use outbox_broker_adapters::{ConnectError, endpoint};
use outbox_core::{Admin, LedgerError, Selection};
use outbox_reconcile::{
    BrokerLog, Missing, Outcome, Plan, ReconcileError, Reconciliation, Report, Verdict,
};
use serde::Serialize;

use super::{admin, ask};
use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit, thousands};
use ids::Ids;
pub use scheduled::scheduled;

/// Messages that are asked for in one transaction of the store: what was asked for before a kill is under way, and
/// not missing, when the command is repeated.
const RESENT_AT_ONCE: usize = 100_000;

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
        ask::somebody("send what is missing again", output)?;
    }
    let admin = admin(settings).await?;
    let Outcome { report, missing } = compare(args, settings, &*admin, output).await?;
    if let Some(path) = &args.html {
        html::write(path, &report)?;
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
    let destination = destination(args, admin).await?;
    // Whatever cannot be opened is told before anything is read.
    let mut inboxes = Vec::new();
    for url in &args.inbox {
        inboxes.extend(inbox::open(url, args, settings).await?);
    }
    let mut files = Vec::new();
    for path in &args.ids {
        files.push((format!("file {}", path.display()), Ids::open(path)?));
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
    let bar = output.progress(0, "outbox", Unit::Count);
    let mut comparison = Reconciliation::begin(plan, admin, |read, all| {
        bar.set_length(all);
        bar.set_position(read);
    })
    .await?;
    bar.finish_and_clear();
    if args.broker || (inboxes.is_empty() && files.is_empty()) {
        let mut log = broker(&comparison, settings).await?;
        let bar = bar_of(&comparison, output);
        let told = |read| bar.set_position(read);
        comparison.read("broker", true, &mut log, told).await?;
        bar.finish_and_clear();
    }
    for mut inbox in inboxes {
        inbox.since(comparison.window().0);
        let bar = bar_of(&comparison, output);
        let (name, told) = (inbox.name(), |read| bar.set_position(read));
        comparison.read(&name, false, &mut inbox, told).await?;
        bar.finish_and_clear();
    }
    for (name, mut ids) in files {
        comparison.read(&name, false, &mut ids, |_| {}).await?;
    }
    Ok(comparison.compare(admin).await?)
}

/// Each ledger has about as many messages as the outbox.
fn bar_of(comparison: &Reconciliation, output: Output) -> ProgressBar {
    output.progress(comparison.committed(), "arrived", Unit::Count)
}

/// The one that is named, or the only one.
async fn destination(args: &args::Reconcile, admin: &dyn Admin) -> Result<String, Problem> {
    let known = admin.destinations().await?;
    let names: Vec<_> = known.into_iter().map(|served| served.name).collect();
    match (&args.destination, names.as_slice()) {
        (Some(name), _) if names.contains(name) => Ok(name.clone()),
        (None, [only]) => Ok(only.clone()),
        (None, []) => {
            let text =
                "compare anything: the store has no destination yet. Cure: start `outbox relay`";
            Err(Problem::new(Exit::NotFound, text))
        }
        (Some(name), _) => {
            let text = format!("find destination {name:?}: there are {}", names.join(", "));
            Err(Problem::new(Exit::NotFound, text))
        }
        (None, _) => {
            let text = format!(
                "choose a destination: name one with -d, of {}",
                names.join(", ")
            );
            Err(Problem::new(Exit::Config, text))
        }
    }
}

/// What the destination's broker holds of the topics that were committed.
async fn broker(comparison: &Reconciliation, settings: &Settings) -> Result<BrokerLog, Problem> {
    let name = comparison.destination();
    let mut configured = settings.destinations.iter();
    let Some(configured) = configured.find(|d| d.destination.name == name) else {
        let text = format!(
            "look into the broker of destination {name:?}: this configuration does not have it. Cure: name the file \
             of its relay with --config, or compare with --inbox alone"
        );
        return Err(Problem::new(Exit::Config, text));
    };
    let held = async { endpoint(&configured.address()?)?.held().await };
    let source = held.await.map_err(|error: ConnectError| {
        let text = format!("look into the broker of destination {name:?}: {error}");
        Problem::new((&error).into(), text)
    })?;
    let topics = comparison.topics();
    Ok(BrokerLog::new(source, topics, comparison.window()))
}

/// The report, and what was done about it.
#[derive(Debug, Serialize)]
struct Said<'a> {
    #[serde(flatten)]
    report: &'a Report,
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
    let mut said = Said {
        report: &report,
        resent: args.resend.then_some(missing.count()),
        dry_run: args.resend && args.consent.dry_run,
    };
    if !output.json {
        output.emit(&report, |report| told::report(report, args.resend))?;
    }
    let sends = args.resend && !args.consent.dry_run && missing.count() > 0;
    if sends {
        said.resent = Some(resend(args, admin, &report.destination, missing, output).await?);
    }
    if output.json || said.resent.is_some() {
        output.emit(&said, told::resent)?;
    }
    // What is under way again is mended.
    let mended = sends && report.ledgers.iter().all(|l| l.unexpected + l.dead == 0);
    match report.verdict() {
        // Mistyped it would be well for ever.
        Verdict::Well if args.topic.is_some() && report.outbox.committed == 0 => Ok(Exit::NotFound),
        Verdict::Well => Ok(Exit::Ok),
        Verdict::Ill if mended && report.outbox.dead == 0 => Ok(Exit::Ok),
        Verdict::Ill | Verdict::Unknown => Ok(Exit::Failed),
    }
}

async fn resend(
    args: &args::Reconcile,
    admin: &dyn Admin,
    destination: &str,
    mut missing: Missing,
    output: Output,
) -> Result<u64, Problem> {
    if !args.consent.yes {
        let count = thousands(missing.count());
        let doing = format!("send {count} messages to {destination:?} again");
        let question = format!("Send {count} messages to {destination:?} again?");
        ask::confirm(&doing, &question, output)?;
    }
    let mut resent = 0;
    loop {
        let seqs = missing.next(RESENT_AT_ONCE).map_err(ReconcileError::Disk)?;
        if seqs.is_empty() {
            return Ok(resent);
        }
        let part = Selection::Seqs(seqs);
        resent += admin.resend(destination, &part, args.rate).await?;
    }
}

impl From<ReconcileError> for Problem {
    fn from(error: ReconcileError) -> Self {
        let exit = match error {
            ReconcileError::Store(error) => return error.into(),
            ReconcileError::Window { .. } => Exit::Config,
            ReconcileError::Disk(_) => Exit::Failed,
            ReconcileError::Ledger { ref error, .. } => match error {
                LedgerError::Outage(_) => Exit::Unreachable,
                LedgerError::Unreadable(_) => Exit::Input,
                LedgerError::Refused(_) => Exit::Refused,
            },
        };
        Self::new(exit, error.to_string())
    }
}
