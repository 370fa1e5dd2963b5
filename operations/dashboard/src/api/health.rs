//! The state of a destination or a consumer, as one word and one sentence. Its severity is that of
//! the verdict's worst check about it.

use outbox_core::{ConsumerStatus, DestinationStatus, LeadState, Tally};
use outbox_operations::verdict::{Check, ObservedInbox, State, Verdict};
use serde::Serialize;
use utoipa::ToSchema;

/// How urgent something is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Severity {
    Ok,
    Warning,
    Error,
}

/// What a destination or a consumer is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum Activity {
    Running,
    Idle,
    Starting,
    Behind,
    Retrying,
    Failures,
    Paused,
    Outage,
    Stopped,
    NoRelay,
    Silent,
    Restarting,
    Unknown,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Health {
    state: Activity,
    severity: Severity,
    /// The state in a sentence or two, for a person.
    summary: String,
}

impl From<State> for Severity {
    fn from(state: State) -> Self {
        match state {
            State::Ok => Self::Ok,
            State::Error => Self::Error,
            _ => Self::Warning,
        }
    }
}

fn health(state: Activity, worst: Option<&Check>, summary: impl Into<String>) -> Health {
    Health {
        state,
        severity: worst.map_or(Severity::Ok, |check| check.state.into()),
        summary: summary.into(),
    }
}

/// Returns the health that `check` describes.
fn of_check(state: Activity, check: &Check) -> Health {
    let state = match check.state {
        State::Unknown => Activity::Unknown,
        _ => state,
    };
    let mut text = check.finding.text.trim_end_matches('.').chars();
    let first: String = text
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .collect();
    health(state, Some(check), format!("{first}{}.", text.as_str()))
}

/// `is_visited`: a relay visits the store, and leads its destinations only while they have work.
pub(super) fn of_destination(
    d: &DestinationStatus,
    tally: &Tally,
    is_visited: bool,
    verdict: &Verdict,
) -> Health {
    use Activity::*;
    let is_about = |check: &&Check| match &*check.finding.check {
        "relays" => d.lead.is_none() && !d.paused,
        "broker" => check.finding.text.contains(&format!("{:?}", d.name)),
        _ => check.destination.as_ref() == Some(&d.name),
    };
    let worst = verdict.problems().filter(is_about).max_by_key(|c| c.state);
    let waiting = format!("{} waiting.", tally.count().messages_are()).replace("about", "About");
    let Some(lead) = d.lead.as_ref().filter(|_| !d.paused) else {
        return match worst {
            _ if d.paused => health(Paused, worst, format!("Delivery is paused. {waiting}")),
            _ if !is_visited => {
                health(NoRelay, worst, format!("No relay delivers here. {waiting}"))
            }
            Some(check) => of_check(activity(d, None, check), check),
            None if tally.waiting == 0 => health(Idle, None, "Nothing is waiting."),
            None => {
                let text = format!("Delivery starts with the relay's next visit. {waiting}");
                health(Starting, None, text)
            }
        };
    };
    let Some(check) = worst else {
        return match lead.state {
            LeadState::Opening => health(Starting, None, "The relay is starting."),
            _ if lead.sent_per_second > 0.0 || tally.waiting > 0 => {
                health(Running, None, "Messages are being delivered.")
            }
            _ => health(Idle, None, "Nothing is waiting."),
        };
    };
    of_check(activity(d, Some(&lead.state), check), check)
}

/// Returns the word for a destination whose worst check is `check`.
fn activity(d: &DestinationStatus, lead: Option<&LeadState>, check: &Check) -> Activity {
    match (lead, &*check.finding.check) {
        (Some(LeadState::Stopped { .. }), _) => Activity::Stopped,
        (Some(LeadState::Outage { .. }), _) | (_, "broker") => Activity::Outage,
        (_, "waiting") if d.retrying > 0 => Activity::Retrying,
        (_, "waiting") => Activity::Behind,
        _ => Activity::Failures,
    }
}

/// `status` is `None` for a consumer that is only known from its inbox rows.
pub(super) fn of_consumer(
    name: &str,
    status: Option<&ConsumerStatus>,
    inboxes: &[ObservedInbox],
    verdict: &Verdict,
) -> Health {
    use Activity::*;
    // An inbox that cannot be read may be this consumer's.
    let is_about = |check: &&Check| match &check.consumer {
        Some(consumer) => consumer == name,
        None => check.finding.check == "consumers" && status.is_none(),
    };
    let worst = verdict.problems().filter(is_about).max_by_key(|c| c.state);
    let mut own = inboxes.iter().flat_map(|inbox| &inbox.overview);
    let own = own.find(|one| one.consumer == name);
    if own.is_some_and(|own| own.paused_at.is_some()) {
        return health(Paused, worst, "No handler starts until it is resumed.");
    }
    let is_retrying = own.is_some_and(|own| own.retrying > 0);
    let Some(check) = worst else {
        return match status {
            _ if is_retrying => health(Retrying, None, "A handler has failed, and will run again."),
            None => health(Unknown, None, "It does not report its progress."),
            Some(c) if c.applied_per_second > Some(0.0) || c.waiting > Some(0) => {
                health(Running, None, "Messages are being applied.")
            }
            Some(c) if c.behind_seconds.is_some() => {
                health(Running, None, "Messages are being applied.")
            }
            Some(_) => health(Idle, None, "Nothing is waiting."),
        };
    };
    let mut troubled = inboxes.iter().flat_map(|inbox| &inbox.health);
    let mut failing = inboxes.iter().flat_map(|inbox| &inbox.failures);
    let troubled = troubled.find(|one| one.consumer == name);
    let state = match (troubled, failing.find(|one| one.consumer == name)) {
        (Some(troubled), _) if troubled.is_restarting() => Restarting,
        (Some(troubled), _) if troubled.never_started => Silent,
        _ if status.is_some_and(|c| c.silent_seconds.is_some()) => Silent,
        (Some(troubled), _) if troubled.unavailable > 0 => Outage,
        _ if own.is_some_and(|own| !own.warnings.is_empty()) => Failures,
        _ if is_retrying => Retrying,
        (None, None) => Behind,
        (None, Some(failing)) if failing.dead_letters == 0 => Retrying,
        _ => Failures,
    };
    of_check(state, check)
}
