//! Changes all stores: plans in each, asks once, and then executes each plan.
//!
//! No connection stays open in between. A store that fails in either step is reported, and does not
//! stop the others.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use outbox_operations::{Error, resend};
use uuid::Uuid;

use super::All;
use super::each::{self, Part, TIMEOUT, opened};
use super::plans::{Change, Plan};
use super::report::stores;
use super::sweep::Done;
use crate::args::{Command, Dead};
use crate::commands::{Opened, ask, dead};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::input::listed;
use crate::output::{Printed, thousands};

/// What the stores have planned.
#[derive(Default)]
struct Planned<'a> {
    /// By the store's name.
    plans: BTreeMap<String, Plan<'a>>,
    /// The messages or letters of all plans.
    count: u64,
    /// How many stores have each of the named IDs.
    holders: BTreeMap<Uuid, usize>,
    /// A plan would ask even in a single store.
    needs_consent: bool,
}

pub async fn run(command: &Command, change: &Change<'_>, all: &All<'_>) -> Result<Exit, Problem> {
    let may_ask = !change.consent.yes && !change.consent.dry_run;
    if may_ask && change.ids.is_empty() {
        check_askable(change, all)?;
    }
    let listing = each::listing(command, all).await;
    let (planned, sweep) = (RefCell::default(), all.sweep("planned", TIMEOUT));
    let done = sweep.run(&listing.stores, async |one, store| {
        Part::of(Box::pin(plan(
            command,
            change,
            opened(one, store, all),
            &planned,
        )))
        .await
    });
    let mut done = done.await;
    let planned = planned.into_inner();
    let mut unknown = change.ids.clone();
    unknown.retain(|id| !planned.holders.contains_key(id));
    if change.consent.dry_run {
        return each::print(&listing, done, &unknown, all);
    }
    // An ID that one store has names one message, as with --store.
    let is_ambiguous = change.ids.is_empty() || planned.holders.values().any(|stores| *stores > 1);
    let asks = may_ask && (is_ambiguous || planned.needs_consent) && !planned.plans.is_empty();
    if !asks || !ask::is_possible(all.output) {
        repeat_warnings(&done, all);
    }
    if asks {
        if is_ambiguous {
            check_askable(change, all)?;
        }
        confirm(change, &planned, &done, all)?;
    }
    if change.consent.yes && is_ambiguous && !planned.plans.is_empty() {
        warn_of_scope(&change.doing, planned.plans.keys());
    }
    let mut affected = listing.stores.clone();
    affected.retain(|name, _| planned.plans.contains_key(name));
    let plans = RefCell::new(planned.plans);
    let mut sweep = all.sweep("changed", change.timeout());
    sweep.at_once = sweep.at_once.min(change.stores_at_once());
    let executed = sweep.run(&affected, async |one, store| {
        let Some(plan) = plans.borrow_mut().remove(&name(one)) else {
            return Ok(Part::Printed(Printed::default(), Exit::Ok));
        };
        Part::of(Box::pin(plan.execute(command, opened(one, store, all)))).await
    });
    let executed = executed.await;
    done.retain(|one| !affected.contains_key(&one.store));
    for one in &mut done {
        // An empty preview is not reported.
        if let Ok(Part::Printed(preview, _)) = &mut one.result {
            *preview = Printed::default();
        }
    }
    done.extend(executed);
    each::print(&listing, done, &unknown, all)
}

/// Names the stores that `--yes` is about to change, because a script may have forgotten `--store`.
pub fn warn_of_scope<'a>(doing: &str, names: impl ExactSizeIterator<Item = &'a String>) {
    let (count, names) = (stores(names.len()), listed(names));
    tracing::warn!(
        "without --store, --yes applies to every store: about to {doing} in {count}, including \
         {names}. Hint: pass --store NAME to change only one"
    );
}

/// Prints the warnings of the previews, which only a confirmation shows.
fn repeat_warnings(done: &[Done<Part>], all: &All<'_>) {
    let texts = done.iter().filter_map(|one| match &one.result {
        Ok(Part::Printed(preview, _)) => Some(preview.text.lines()),
        _ => None,
    });
    let warnings = texts.flatten().filter(|line| line.starts_with("Warning: "));
    for warning in BTreeSet::from_iter(warnings) {
        all.output.note(warning);
    }
}

fn name(one: &Settings) -> String {
    one.store_name.clone().unwrap_or_default()
}

async fn plan<'a>(
    command: &Command,
    change: &Change<'a>,
    opened: Opened<'_>,
    planned: &RefCell<Planned<'a>>,
) -> Result<Exit, Problem> {
    let mut ids = Vec::new();
    if let Some((destination, first)) = change.destination().zip(change.ids.first()) {
        ids = resend::retained(opened.admin, destination, &change.ids).await?;
        if ids.is_empty() {
            return Err(Error::UnknownMessage(*first).into());
        }
    }
    let outcome = change.plan(&ids, opened).await;
    if let (Ok(_), Command::Dead(Dead::Messages(command))) = (&outcome, command) {
        dead::warn(command, &ids, opened).await;
    }
    let planned = &mut *planned.borrow_mut();
    if let Ok((Some(Plan::Lifecycle(_, plan)), _)) = &outcome {
        planned.needs_consent |= plan.needs_consent;
        ids.extend(plan.ids().iter().filter(|id| change.ids.contains(id)));
    }
    // A message that the change does not apply to, such as a delivered one, counts as unknown.
    if !outcome
        .as_ref()
        .is_err_and(|problem| problem.exit == Exit::NotFound)
    {
        for id in ids {
            *planned.holders.entry(id).or_default() += 1;
        }
    }
    let (plan, count) = outcome?;
    planned.count += count;
    planned
        .plans
        .extend(plan.map(|plan| (name(opened.settings), plan)));
    Ok(Exit::Ok)
}

fn check_askable(change: &Change<'_>, all: &All<'_>) -> Result<(), Problem> {
    if ask::is_possible(all.output) {
        return Ok(());
    }
    let reason = match change.ids.is_empty() {
        true => "",
        false => "several stores have the same ID, so ",
    };
    let preview = if change.has_dry_run {
        "; --dry-run shows what would change"
    } else {
        ""
    };
    let text = format!(
        "{} in all stores: {reason}confirmation is required in non-interactive mode. Hint: pass \
         --store NAME for one store, or --yes for all{preview}",
        change.doing
    );
    Err(Problem::new(Exit::Refused, text))
}

fn confirm(
    change: &Change<'_>,
    planned: &Planned<'_>,
    done: &[Done<Part>],
    all: &All<'_>,
) -> Result<(), Problem> {
    ask::require_terminal(&change.doing, all.output)?;
    let has_plan = |one: &&Done<Part>| planned.plans.contains_key(&one.store);
    let previews = done.iter().filter(has_plan);
    let previews = previews.filter_map(|one| Some((&*one.store, one.result.as_ref().ok()?)));
    let mut text = each::texts(previews);
    let failed = done.iter().filter(|one| one.result.is_err()).count();
    if failed > 0 {
        text += &format!("\n{} failed, and will not be changed\n", stores(failed));
    }
    all.output.emit(&(), |()| text)?;
    let count = match planned.count {
        0 => String::new(),
        count => format!(" ({} in all)", thousands(count)),
    };
    let doing = format!("{} in {}{count}", change.doing, stores(planned.plans.len()));
    ask::confirm(&doing, &format!("Proceed to {doing}?"), all.output)
}
