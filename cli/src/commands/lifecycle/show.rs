//! `outbox show`

use futures_util::future::join_all;
use outbox_operations::Error;
use outbox_operations::dead::{self, Place, Shown};
use outbox_operations::failures::repair::Verb;
use outbox_operations::failures::{self, Entry};
use outbox_operations::locks::unless_blocked;
use serde::Serialize;
use uuid::Uuid;

use super::Start;
use super::scope::{Scope, Target};
use super::text::{self, due, fields, time};
use crate::commands::dead::show::{content, envelope};
use crate::exit::{Exit, Problem};

#[derive(Serialize)]
struct Followed {
    /// `None` if only an inbox has it.
    message: Option<Shown>,
    states: Vec<State>,
    /// Why some states are unknown.
    errors: Vec<String>,
}

/// A message at one destination or consumer.
#[derive(Serialize)]
pub(super) struct State {
    #[serde(flatten)]
    pub place: Place,
    #[serde(flatten)]
    pub entry: Entry,
}

pub(super) async fn run(id: Uuid, scope: &Scope<'_>) -> Result<Exit, Problem> {
    let message = match scope.start.admin {
        Some(admin) => match unless_blocked(admin, dead::show(admin, id)).await? {
            Err(Error::UnknownMessage(_)) => None,
            shown => Some(shown?),
        },
        None => None,
    };
    let mut targets = scope.targets();
    if message.is_none() {
        // Otherwise each of several stores would show what the inbox that they share has.
        let is_alone = scope.start.all.is_none();
        targets.retain(|one| one.inbox.is_some_and(|inbox| is_alone || inbox.is_own()));
    }
    let (states, problems) = states(id, &targets).await;
    let problems: Vec<_> = scope.unread.iter().chain(&problems).collect();
    if message.is_none() && states.is_empty() && problems.is_empty() {
        return Err(Error::UnknownMessage(id).into());
    }
    let followed = Followed {
        message,
        states,
        errors: problems.iter().map(|one| one.text.clone()).collect(),
    };
    scope.start.output.emit(&followed, |followed| {
        let committed = match &followed.message {
            Some(shown) => envelope(shown) + &content(shown),
            None => format!("id            {id}\nthis database has no outbox row for it\n"),
        };
        let states = match followed.states.is_empty() && followed.errors.is_empty() {
            true => "\nno destination covers its topic. Hint: `outbox unrouted list`\n".to_owned(),
            false => human(&followed.states, scope),
        };
        committed + &states + &text::unread(&followed.errors)
    })?;
    Ok(problems.first().map_or(Exit::Ok, |problem| problem.exit))
}

/// Returns the text about a message at every consumer that knows it.
pub(in crate::commands) async fn at_consumers(id: Uuid, start: Start<'_>) -> String {
    let Ok(scope) = Scope::open(start, true).await else {
        return String::new();
    };
    let mut targets = scope.targets();
    targets.retain(|one| one.inbox.is_some());
    let (states, problems) = states(id, &targets).await;
    let errors = scope.unread.iter().chain(&problems);
    human(&states, &scope) + &text::unread(&Vec::from_iter(errors.map(|one| one.text.clone())))
}

pub(super) async fn states(id: Uuid, targets: &[Target<'_>]) -> (Vec<State>, Vec<Problem>) {
    let (ids, mut states, mut problems) = ([id], Vec::new(), Vec::new());
    let reads = (targets.iter()).map(|one| one.read(failures::find(one.site, &ids)));
    for (target, read) in targets.iter().zip(join_all(reads).await) {
        let place = target.site.place();
        match read {
            Ok(mut found) => states.extend(found.pop().map(|entry| State { place, entry })),
            Err(problem) => problems.push(problem),
        }
    }
    problems.dedup();
    (states, problems)
}

fn human(states: &[State], scope: &Scope<'_>) -> String {
    let one = |State { place, entry }: &State| {
        let facts = fields([
            ("applied", entry.applied_at.map(time)),
            (
                "attempts",
                (entry.attempts > 0).then(|| entry.attempts.to_string()),
            ),
            ("last failed", entry.failed_at.map(time)),
            ("next try", entry.next_attempt_at.map(due)),
            ("blocks", text::blocks(entry.behind)),
            ("blocked by", entry.blocked_by.map(|id| id.to_string())),
        ]);
        let own = entry.id.filter(|_| Verb::Retry.applies_to(entry));
        let hint = own.or(entry.blocked_by).map(|id| {
            let retry = scope.command("retry", place.name(), &format!(" {id}"));
            format!("  Hint: after a fix, run {retry}\n")
        });
        let (state, error) = (text::state(entry), text::error(entry));
        format!(
            "\n{place}: {state}\n{facts}{error}{}",
            hint.unwrap_or_default()
        )
    };
    states.iter().map(one).collect()
}
