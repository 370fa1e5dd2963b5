//! `outbox dead resend --trial`: one message first. The others follow once it has arrived, slowly, and only for as long as the
//! error does not return.

use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Admin, DeliveryState, ExceptionRow, Selection, Seq};
use serde::Serialize;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::wanted::{Wanted, each, picked};
use crate::args::{DeadFilter, DeadResend};
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit, line, thousands};
use crate::store::InboxAddress;

/// How often the store is looked at.
const LOOK: Duration = Duration::from_millis(500);

/// Messages a second, when nobody says how many.
const RATE: u32 = 100;

/// A message that is dead, as it was before it was sent again.
struct Failed {
    seq: Seq,
    id: Uuid,
    updated_at: Option<DateTime<Utc>>,
}

impl Failed {
    fn of(row: &ExceptionRow) -> Self {
        Self {
            seq: row.seq,
            id: row.id,
            updated_at: row.updated_at,
        }
    }

    /// Whether its row says that it was sent again, and failed again. Until then it waits for the relay, or for its place.
    fn failed_again(&self, row: &ExceptionRow) -> bool {
        row.updated_at != self.updated_at && row.attempts > 0
    }
}

#[derive(Debug, Serialize)]
struct Tried<'a> {
    destination: &'a str,
    /// The message that was sent first.
    trial: Uuid,
    /// All that were sent again, that one included.
    messages: u64,
}

/// Runs the command.
pub(super) async fn run(
    args: &DeadResend,
    admin: &dyn Admin,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let destination = &args.selection.destination;
    let mut rest = picked(&args.selection, admin, Failed::of).await?;
    rest.sort_by_key(|failed| failed.seq);
    if rest.is_empty() {
        let text = format!("try a message at {destination:?}: no dead message matches");
        return Err(Problem::new(Exit::NotFound, text));
    }
    // When the error returns ours are taken back, and nobody else must have asked for the same ones.
    let others = admin.resends(destination).await?;
    if others > 0 {
        let text = format!(
            "try a message at {destination:?}: {} others wait to be sent again. Cure: let the relay come to them, or \
             `outbox resend --cancel`",
            thousands(others)
        );
        return Err(Problem::new(Exit::Refused, text));
    }
    let first = rest.remove(0);
    let only = Selection::Still(vec![first.seq]);
    admin.resend(destination, &only, None).await?;
    let deadline = Instant::now() + args.patience.0;
    let trial = std::slice::from_ref(&first);
    if arrived(trial, destination, admin, |_| deadline).await? > 0 {
        let text = format!(
            "try message {} at {destination:?}: somebody has discarded it meanwhile. Nothing else was sent again. Cure: \
             repeat this",
            first.id
        );
        return Err(Problem::new(Exit::Failed, text));
    }
    if let Some(url) = &args.inbox {
        applied(url, args, settings, first.id, deadline).await?;
    }
    let seqs: Vec<Seq> = rest.iter().map(|failed| failed.seq).collect();
    let (others, rate) = (Selection::Still(seqs.clone()), args.rate.unwrap_or(RATE));
    let asked = admin.resend(destination, &others, Some(rate)).await?;
    let bar = output.progress(rest.len() as u64, "sent", Unit::Count);
    let (mut before, mut deadline) = (usize::MAX, deadline);
    // As long as some arrive, the others have their time.
    let moves = |left: usize| {
        bar.set_position((rest.len() - left) as u64);
        if left < before {
            (before, deadline) = (left, Instant::now() + args.patience.0);
        }
        deadline
    };
    let sent = arrived(&rest, destination, admin, moves).await;
    bar.finish_and_clear();
    let given_up = match sent {
        Ok(given_up) => given_up,
        Err(problem) => {
            let left = admin.take_back(destination, &seqs).await?;
            let text = format!(
                "{}. {} messages are left as they were",
                problem.text,
                thousands(left)
            );
            return Err(Problem::new(problem.exit, text));
        }
    };
    let (trial, messages) = (first.id, 1 + asked.saturating_sub(given_up));
    output.emit(
        &Tried {
            destination,
            trial,
            messages,
        },
        |tried| {
            let messages = thousands(tried.messages);
            format!("{messages} messages are sent to {destination} again, {trial} first")
        },
    )?;
    Ok(Exit::Ok)
}

/// Waits until none of `all`, which stand by seq, has a row any more, but for those that somebody has given up meanwhile;
/// answers how many these are. `deadline` is told how many are left.
async fn arrived(
    all: &[Failed],
    destination: &str,
    admin: &dyn Admin,
    mut deadline: impl FnMut(usize) -> Instant,
) -> Result<u64, Problem> {
    let (none, mut is_first) = (DeadFilter::default(), true);
    let wanted = Wanted::new(&none, Utc::now())?;
    loop {
        let (mut left, mut given_up, mut again) = (0, 0, None);
        let take = |row: ExceptionRow| {
            let Ok(at) = all.binary_search_by_key(&row.seq, |failed| failed.seq) else {
                return;
            };
            if row.state == DeliveryState::Discarded {
                given_up += 1;
                return;
            }
            left += 1;
            if all[at].failed_again(&row) {
                again.get_or_insert(row);
            }
        };
        each(admin, destination, None, &wanted, take).await?;
        if let Some(row) = again {
            let error = line(row.last_error.as_deref().unwrap_or_default());
            let text = format!("send message {} to {destination:?} again: {error}", row.id);
            return Err(Problem::new(Exit::Failed, text));
        }
        if left == 0 {
            return Ok(given_up);
        }
        if !std::mem::take(&mut is_first) && deadline(left) <= Instant::now() {
            let text = format!(
                "send {} messages to {destination:?} again: nothing arrives. `outbox status` says why",
                thousands(left as u64)
            );
            return Err(Problem::new(Exit::Unreachable, text));
        }
        sleep(LOOK).await;
    }
}

/// Waits until a consumer has applied the message.
async fn applied(
    url: &str,
    args: &DeadResend,
    settings: &Settings,
    id: Uuid,
    deadline: Instant,
) -> Result<(), Problem> {
    let inbox = InboxAddress::new(url, args.inbox_schema.as_ref(), settings)
        .open()
        .await?;
    let consumer = args.consumer.as_deref().unwrap_or_default();
    while !inbox.has_applied(consumer, id).await? {
        if Instant::now() >= deadline {
            let text = format!(
                "see message {id} applied by {consumer:?}: it was sent, and is not in the inbox. `outbox dead letters` says \
                 whether it was given up. Nothing else was sent again"
            );
            return Err(Problem::new(Exit::Failed, text));
        }
        sleep(LOOK).await;
    }
    Ok(())
}
