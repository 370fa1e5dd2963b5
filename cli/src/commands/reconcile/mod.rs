//! `outbox reconcile`: checks that every committed message has arrived, and resends only the
//! missing ones.

mod destination;
mod html;
mod known;
mod ledgers;
mod repair;
mod scheduled;
mod summary;
mod text;
mod verdict;

use serde::Serialize;

use super::{ask, hints};
use crate::args::Reconcile;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, line, thousands, wrapped};
use crate::store::{IfMissing, open};
use destination::Ending;
pub(super) use ledgers::{Compared, uses_broker};
pub(super) use scheduled::now as scheduled_now;
pub use scheduled::{pairs, scheduled};
pub(super) use summary::Summary;
use verdict::Found;

/// Runs the command.
pub async fn run(args: &Reconcile, settings: &Settings, output: Output) -> Result<Exit, Problem> {
    if args.scheduled {
        let meant = scheduled::now(args, settings)?;
        return Box::pin(run(&meant, settings, output)).await;
    }
    if args.resend && !args.consent.yes && !args.consent.dry_run {
        ask::require_terminal("resend the missing messages", output)?;
    }
    let store = open(&settings.store, IfMissing::Fail).await?;
    let compared = Compared {
        settings,
        admin: &*store.admin,
        inbox: store.store.inbox_port(),
        shared_ids: None,
    };
    if args.destination.is_none() && args.selects_nothing() && args.html.is_none() {
        let all = store.admin.destinations().await?;
        if all.len() > 1 {
            let names = all.into_iter().map(|one| one.name).collect();
            return every_destination(args, names, &compared, output).await;
        }
    }
    let ending = destination::reconcile(args, true, &compared, output).await?;
    output.emit(&ending.summary, |_| {
        conclusion(&ending.verdict, ending.next.as_ref(), settings)
    })?;
    Ok(unless_mistyped(args, &[&ending.summary], ending.exit))
}

fn conclusion(verdict: &(&str, String), next: Option<&String>, settings: &Settings) -> String {
    let next = next.map_or_else(String::new, |next| {
        hints::usable(&format!("`{next}`"), settings)
            .trim_matches('`')
            .to_owned()
    });
    let next = if next.is_empty() {
        next
    } else {
        format!("next: {next}\n")
    };
    format!("\n{next}verdict: {}: {}\n", verdict.0, verdict.1)
}

/// Otherwise a mistyped topic would always pass.
fn unless_mistyped(args: &Reconcile, summaries: &[&Summary], exit: Exit) -> Exit {
    let is_empty = summaries.iter().all(|one| one.report.outbox.committed == 0);
    match exit {
        Exit::Ok if args.topic.is_some() && is_empty => Exit::NotFound,
        exit => exit,
    }
}

/// What `--json` prints for several destinations.
#[derive(Serialize)]
struct Several<'a> {
    /// The worst of their verdicts. One that was not compared is `unknown`.
    verdict: &'static str,
    destinations: Vec<&'a Summary>,
    not_compared: &'a [NotCompared],
}

#[derive(Serialize)]
struct NotCompared {
    destination: String,
    error: String,
    #[serde(skip)]
    exit: Exit,
}

/// A destination that nothing can be compared with, such as a webhook, does not fail the others.
async fn every_destination(
    args: &Reconcile,
    names: Vec<String>,
    compared: &Compared<'_>,
    output: Output,
) -> Result<Exit, Problem> {
    let (mut endings, mut left_out): (Vec<Ending>, Vec<NotCompared>) = Default::default();
    for name in names {
        let one = Reconcile {
            destination: Some(name.clone()),
            ..args.clone()
        };
        match destination::reconcile(&one, endings.is_empty(), compared, output).await {
            Ok(ending) => {
                let (word, sentence) = &ending.verdict;
                output.text(&format!("\n{name}: {word}: {sentence}\n\n"))?;
                endings.push(ending);
            }
            Err(Problem { exit, text }) => {
                let printed = wrapped("note: ", &line(&format!("not compared: failed to {text}")));
                output.text(&format!("destination   {name}\n{printed}\n"))?;
                let is_excused = exit == Exit::Config && !args.fail_on_unknown;
                left_out.push(NotCompared {
                    destination: name,
                    error: text,
                    exit: if is_excused { Exit::Ok } else { exit },
                });
            }
        }
    }
    let rank = |word: &str| {
        ["ok", "unknown", "failed"]
            .iter()
            .position(|one| *one == word)
    };
    let Some(worst) = endings
        .iter()
        .rev()
        .max_by_key(|one| (rank(one.verdict.0), one.next.is_some()))
    else {
        let first = left_out.remove(0);
        let exit = if first.exit == Exit::Ok {
            Exit::Config
        } else {
            first.exit
        };
        return Err(Problem::new(exit, first.error));
    };
    let pending: u64 = (endings.iter().map(|one| one.summary.found().pending())).sum();
    let verdict = match (worst.verdict.0, left_out.first()) {
        ("ok", Some(one)) => (
            "unknown",
            format!("0 missing, but {} was not compared", one.destination),
        ),
        ("ok", None) if pending > 0 => (
            "ok",
            format!("0 missing, but {} not there yet", thousands(pending)),
        ),
        ("ok", None) => (
            "ok",
            format!("0 missing, at all {} destinations", endings.len()),
        ),
        (word, _) => (
            word,
            format!(
                "{}, at {}",
                worst.verdict.1, worst.summary.report.destination
            ),
        ),
    };
    let words = endings.iter().map(|one| one.summary.verdict);
    let words = words.chain(left_out.first().map(|_| "unknown"));
    let several = Several {
        verdict: words.max_by_key(|word| rank(word)).unwrap_or("ok"),
        destinations: endings.iter().map(|one| &one.summary).collect(),
        not_compared: &left_out,
    };
    let printed = conclusion(&verdict, worst.next.as_ref(), compared.settings);
    output.emit(&several, |_| printed.trim_start().to_owned())?;
    let mut exits = endings
        .iter()
        .map(|one| one.exit)
        .chain(left_out.iter().map(|one| one.exit));
    let exit = exits.find(|exit| *exit != Exit::Ok).unwrap_or(Exit::Ok);
    Ok(unless_mistyped(args, &several.destinations, exit))
}
