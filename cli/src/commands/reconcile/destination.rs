//! The command for one destination: it compares, repairs if asked to, and concludes.

use std::time::Duration;

use outbox_operations::locks::despite_locks;
use outbox_operations::reconcile::Stalled;
use outbox_operations::text::count;

use super::ledgers::{Compared, Comparing};
use super::repair::{Repair, write_ids};
use super::{Summary, html, text};
use crate::args::Reconcile;
use crate::commands::{hints, resend};
use crate::exit::{Exit, Problem};
use crate::invocation::repeated;
use crate::output::{Output, shell_word, thousands};
use crate::time::short;

/// How the command ends for one destination.
pub struct Ending {
    pub summary: Summary,
    pub exit: Exit,
    /// The verdict after any resend, and one sentence.
    pub verdict: (&'static str, String),
    /// What to run next.
    pub next: Option<String>,
}

impl Ending {
    fn of(summary: Summary) -> Self {
        Self {
            exit: summary.exit(),
            verdict: (summary.verdict, summary.found().sentence()),
            next: None,
            summary,
        }
    }
}

/// Prints the report, and returns what follows it. The first destination replaces the file of
/// missing IDs, and the others add to it.
pub async fn reconcile(
    args: &Reconcile,
    is_first: bool,
    compared: &Compared<'_>,
    output: Output,
) -> Result<Ending, Problem> {
    let Comparing {
        outcome,
        consumers,
        opened,
    } = compare(args, compared, output).await?;
    let (summary, missing) = Summary::new(args, outcome);
    if let Some(path) = &args.html {
        html::write(path, summary.found())?;
    }
    let mut printed = text::report(summary.found(), !(args.resend && args.consent.yes));
    if let Some(path) = &args.missing_ids {
        write_ids(path, &missing, is_first)?;
        printed += &format!(
            "\nWrote {} to {}\n",
            count(missing.count(), "ID"),
            path.display()
        );
    }
    output.text(&hints::usable(&printed, compared.settings))?;
    let repair = Repair {
        args,
        compared,
        report: &summary.report.clone(),
        consumers: &consumers,
        missing: &missing,
        output,
    };
    let mut ending = Ending::of(summary);
    if missing.count() > 0 && args.resend {
        repair.warn().await;
    }
    if missing.count() == 0 {
        output.text(if args.resend {
            "\nThere is nothing to resend.\n"
        } else {
            ""
        })?;
    } else if !args.resend {
        ending.next = Some(repeated(&[], &["--resend", "--wait"]));
    } else if args.consent.dry_run {
        let (messages, to) = (
            count(missing.count(), "message"),
            &repair.report.destination,
        );
        output.text(&format!("\n{messages} would be resent to {to}.\n"))?;
        ending.next = Some(repeated(&["--dry-run"], &[]));
    } else {
        ending = resend(&repair, ending.summary).await?;
    }
    opened.close().await;
    Ok(ending)
}

async fn compare(
    args: &Reconcile,
    compared: &Compared<'_>,
    output: Output,
) -> Result<Comparing, Problem> {
    let comparing = compared.open_and_compare(args, output);
    despite_locks(compared.admin, comparing, |text| tracing::warn!("{text}")).await
}

async fn resend(repair: &Repair<'_>, mut summary: Summary) -> Result<Ending, Problem> {
    let (args, admin) = (repair.args, repair.compared.admin);
    let resent = repair.resend().await?;
    let exit = summary.record_resend(args, resent);
    repair.output.text(&format!(
        "\nQueued {} for resend to {}; its relay sends them {}.\n",
        count(resent, "message"),
        repair.report.destination,
        resend::when(admin).await
    ))?;
    let mut ending = Ending {
        exit,
        ..Ending::of(summary)
    };
    ending.verdict = match ending.summary.found().hints().is_empty() {
        true => (
            "unknown",
            format!("{} resent, and not confirmed yet", thousands(resent)),
        ),
        false => (
            "failed",
            format!(
                "{} resent, but a resend cannot repair the rest",
                thousands(resent)
            ),
        ),
    };
    ending.next = Some(repeated(
        &["--resend", "--yes", "--undecided", "--rate", "--wait"],
        &[],
    ));
    match args.wait {
        Some(timeout) => confirm(repair, ending, timeout.0).await,
        None => Ok(ending),
    }
}

/// Waits for the resend, and compares the same range again.
async fn confirm(
    repair: &Repair<'_>,
    mut ending: Ending,
    timeout: Duration,
) -> Result<Ending, Problem> {
    let (args, before) = (repair.args, repair.report);
    let resent = thousands(ending.summary.resent.unwrap_or(0));
    ending.summary.confirmed = Some(false);
    if let Some(stalled) = repair.wait(timeout).await? {
        let (who, next) = match stalled {
            Stalled::Consumer(name) => (
                format!("consumer {name} applied no more"),
                format!("outbox failures {}", shell_word(&name)),
            ),
            _ => (
                "the relay sent no more".to_owned(),
                "outbox status".to_owned(),
            ),
        };
        let quiet = short(timeout.as_secs_f64());
        ending.verdict = ("unknown", format!("{resent} resent, but {who} for {quiet}"));
        (ending.exit, ending.next) = (Exit::Failed, Some(next));
        return Ok(ending);
    } else if !args.ids.is_empty() {
        ending.verdict.1 = format!(
            "{resent} resent and delivered, but only a new export of the IDs confirms that"
        );
        return Ok(ending);
    }
    let again = Reconcile {
        since: before.since.into(),
        until: Some(before.until.into()),
        ..args.clone()
    };
    let comparing = compare(&again, repair.compared, repair.output).await?;
    comparing.opened.close().await;
    let (mut summary, _) = Summary::new(args, comparing.outcome);
    let dead = |report: &outbox_reconcile::Report| {
        report.outbox.dead + report.ledgers.iter().map(|ledger| ledger.dead).sum::<u64>()
    };
    let died = dead(&summary.report).saturating_sub(dead(before));
    let is_confirmed = summary.found().missing() + died == 0;
    (summary.resent, summary.confirmed) = (ending.summary.resent, Some(is_confirmed));
    let printed = text::ledgers(&summary.report.ledgers);
    repair.output.text(&printed)?;
    let mut ending = Ending::of(summary);
    match ending.verdict.0 {
        _ if died > 0 => {
            let sentence = format!(
                "{resent} resent, and {} then dead-lettered",
                thousands(died)
            );
            ending.verdict = ("failed", sentence);
            (ending.exit, ending.next) = (Exit::Failed, Some("outbox failures".to_owned()));
        }
        "ok" => {
            ending.verdict.1 = format!("0 missing, after {resent} were resent and have arrived")
        }
        _ if is_confirmed => {
            ending.verdict.1 = format!("{resent} resent and confirmed; {}", ending.verdict.1)
        }
        _ => ending.next = Some("outbox doctor".to_owned()),
    }
    Ok(ending)
}
