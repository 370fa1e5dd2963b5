//! The problems that a consumer's processes and queue show. The verdict and the relay's alerts
//! both report them.

use chrono::{DateTime, Utc};
use outbox_core::{ConsumerOverview, HandledType, RunningMessage};

use crate::text::{count, duration, thousands};

/// A handler is stuck when it has run for this long, and for this many times as long as its type
/// usually takes.
const STUCK_MS: f64 = 15_000.0;
const STUCK_FACTOR: f64 = 10.0;

/// One problem of a consumer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ConsumerProblem {
    /// The cause of its alert.
    pub cause: String,
    /// A sentence that names the consumer. It has no handler's error, which can quote a payload.
    pub text: String,
    /// How to repair it.
    pub hint: String,
    /// How long it has lasted, or 0 if that is unknown.
    pub seconds: f64,
}

/// Returns the problems of `consumer`, the most urgent first.
pub fn consumer_problems(consumer: &ConsumerOverview, now: DateTime<Utc>) -> Vec<ConsumerProblem> {
    let warnings = consumer.warnings.iter().map(|warning| {
        let (text, hint) = warning
            .text
            .rsplit_once(" Hint: ")
            .unwrap_or((&warning.text, ""));
        ConsumerProblem {
            cause: warning.cause.clone(),
            text: text.trim_end_matches('.').to_owned(),
            hint: hint.to_owned(),
            seconds: 0.0,
        }
    });
    let found = [
        paused(consumer, now),
        failing(consumer, now),
        stuck(consumer),
    ];
    found.into_iter().flatten().chain(warnings).collect()
}

fn paused(of: &ConsumerOverview, now: DateTime<Utc>) -> Option<ConsumerProblem> {
    let (name, seconds) = (
        &of.consumer,
        outbox_core::age(of.paused_at?, now).as_secs_f64(),
    );
    Some(ConsumerProblem {
        cause: "paused".to_owned(),
        text: format!(
            "consumer {name:?} has been paused for {}",
            duration(seconds)
        ),
        hint: format!(
            "run `outbox resume {}`. `outbox audit` shows who paused it",
            argument(name)
        ),
        seconds,
    })
}

fn failing(of: &ConsumerOverview, now: DateTime<Utc>) -> Option<ConsumerProblem> {
    if of.retrying == 0 {
        return None;
    }
    let bound = if of.estimated { "at least " } else { "" };
    let mut text = format!(
        "consumer {:?} is retrying {bound}{}",
        of.consumer,
        count(of.retrying, "message")
    );
    if of.blocked > 0 {
        text += &format!(", with {} more blocked", thousands(of.blocked));
    }
    let name = argument(&of.consumer);
    Some(ConsumerProblem {
        cause: "failing".to_owned(),
        text,
        hint: format!(
            "`outbox failures {name}` shows the errors and stack traces. Fix the handler, then run \
             `outbox retry {name} --all`"
        ),
        seconds: outbox_core::age(of.failing_since.unwrap_or(now), now).as_secs_f64(),
    })
}

pub(super) fn stuck(of: &ConsumerOverview) -> Option<ConsumerProblem> {
    let types = of.types();
    let is_stuck = |message: &RunningMessage| {
        let own = types
            .iter()
            .filter(|one| one.event_type == message.event_type);
        message.ms
            >= own
                .map(|one| usual_ms(one) * STUCK_FACTOR)
                .fold(STUCK_MS, f64::max)
    };
    let running = of
        .processes
        .iter()
        .flat_map(|p| p.oldest.iter().map(move |message| (p, message)));
    let (process, message) = running
        .filter(|(_, message)| is_stuck(message))
        .max_by(|a, b| a.1.ms.total_cmp(&b.1.ms))?;
    let seconds = message.ms / 1_000.0;
    Some(ConsumerProblem {
        cause: "stuck".to_owned(),
        text: format!(
            "consumer {:?} is stuck: its handler has been running message {} (type {:?}) for {}, \
             in process {:?}",
            of.consumer,
            message.id,
            message.event_type,
            duration(seconds),
            process.instance
        ),
        hint: "check what the handler calls, or restart that process. The attempt fails after \
             handler_timeout"
            .to_owned(),
        seconds,
    })
}

/// Returns the least that a successful attempt takes on average. Timeouts must not count as usual.
fn usual_ms(of: &HandledType) -> f64 {
    (of.total_ms - of.failed as f64 * of.max_ms) / of.applied.max(1) as f64
}

/// Returns a consumer's name for a command in a hint, or a placeholder if a shell would interpret it.
pub(super) fn argument(name: &str) -> &str {
    let is_plain = name
        .chars()
        .all(|c| c.is_alphanumeric() || "._-:/".contains(c));
    if is_plain && !name.starts_with('-') {
        name
    } else {
        "NAME"
    }
}
