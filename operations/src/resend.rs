//! `outbox resend`: sends messages again, whatever became of them.

use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use outbox_core::{
    Admin, DeliveryState, ExceptionCursor, ExceptionFilter, ExceptionRow, RequestAction, Selection,
    Seq,
};
use serde::Serialize;

use super::dead::wanted::PAGE_ROWS;
use super::{Requested, ask, unknown};
use crate::args;
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit, line, thousands};

/// How often the store is asked how far the relay is.
const LOOK: Duration = Duration::from_millis(500);

/// Of a message that waits behind another one of its key for so long, it is looked whether that is dead.
const PARKED_FOR: Duration = Duration::from_secs(10);

/// Runs the command. A window of time may name far more than one thinks, so its number is shown first.
pub async fn run(args: &args::Resend, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    if args.cancel {
        return cancel(&args.destination, admin, output).await;
    }
    let now = Utc::now();
    let selection = match args.since {
        None => Selection::Ids(args.ids.clone()),
        Some(since) => Selection::Window {
            since: since.resolve(now),
            until: args.until.map_or(now, |until| until.resolve(now)),
            topic: args.topic.clone(),
            key: args.key.clone(),
        },
    };
    let destination = &args.destination;
    let count = admin.count(destination, &selection).await?;
    let mut requested = Requested::new(destination, RequestAction::Resend, count)?;
    requested.unknown = unknown(admin, destination, &selection).await?;
    if args.consent.dry_run {
        requested.dry_run = true;
        return requested.tell(output);
    }
    if args.since.is_some() && !args.consent.yes {
        let count = thousands(count);
        let doing = format!("send {count} messages to {destination:?} again");
        let question = format!("Send {count} messages to {destination:?} again?");
        ask::confirm(&doing, &question, output)?;
    }
    requested.messages = admin.resend(destination, &selection, args.rate).await?;
    if args.wait {
        wait(&requested, &selection, admin, output).await?;
        requested.done = true;
    }
    requested.tell(output)
}

/// Until the relay has come to everything that it was asked for, by whomever, and what `selection` names has arrived.
async fn wait(
    requested: &Requested,
    selection: &Selection,
    admin: &dyn Admin,
    output: Output,
) -> Result<(), Problem> {
    let (destination, messages) = (&requested.destination, requested.messages);
    let bar = output.progress(messages, "sent", Unit::Count);
    let enqueued = enqueued(selection, admin).await?;
    loop {
        let left = admin.resends(destination).await?;
        bar.set_position(messages.saturating_sub(left));
        if left == 0 {
            break;
        }
        tokio::time::sleep(LOOK).await;
    }
    // What was never sent is left to the log: it comes with all others.
    while !has_passed(enqueued, destination, admin).await? {
        tokio::time::sleep(LOOK).await;
    }
    let arrived = arrived(destination, selection, admin).await;
    bar.finish_and_clear();
    arrived
}

/// When the last of these messages was enqueued, or may have been; `None` if there is none.
async fn enqueued(
    selection: &Selection,
    admin: &dyn Admin,
) -> Result<Option<DateTime<Utc>>, Problem> {
    let ids = match selection {
        Selection::Window { until, .. } => return Ok(Some(*until)),
        Selection::Ids(ids) => ids,
        _ => return Ok(None),
    };
    let mut last = None;
    for id in ids {
        last = last.max(admin.message(*id).await?.map(|message| message.created_at));
    }
    Ok(last)
}

/// Whether everything that was enqueued until then was sent, or has a row.
async fn has_passed(
    enqueued: Option<DateTime<Utc>>,
    destination: &str,
    admin: &dyn Admin,
) -> Result<bool, Problem> {
    let status = admin.status().await?;
    let served = status.destinations.iter().find(|d| d.name == destination);
    let age = served.and_then(|served| served.oldest_pending_seconds);
    let oldest = age.and_then(|age| Duration::try_from_secs_f64(age).ok());
    let oldest = oldest.map(|age| Utc::now() - age);
    Ok(oldest.is_none_or(|oldest| enqueued.is_none_or(|enqueued| oldest > enqueued)))
}

/// Whether a dead message holds up the key of `row`.
async fn is_blocked(row: &ExceptionRow, admin: &dyn Admin) -> Result<bool, Problem> {
    let mut dead = ExceptionFilter {
        destination: Some(row.destination.clone()),
        state: Some(DeliveryState::Dead),
        limit: PAGE_ROWS,
        ..ExceptionFilter::default()
    };
    loop {
        let page = admin.exceptions(&dead).await?;
        let blocks = |one: &ExceptionRow| one.blocks_key && one.key == row.key;
        if page.rows.iter().any(blocks) {
            return Ok(true);
        }
        if page.next.is_none() {
            return Ok(false);
        }
        dead.after = page.next;
    }
}

/// Until none of them is on its way any more, or one has failed for good. The relay has made rows of what it was asked for, so
/// that one look at each will do: those that have arrived do not come back.
async fn arrived(
    destination: &str,
    selection: &Selection,
    admin: &dyn Admin,
) -> Result<(), Problem> {
    let mut filter = ExceptionFilter {
        destination: Some(destination.to_owned()),
        limit: PAGE_ROWS,
        ..ExceptionFilter::default()
    };
    let mut parked: Option<(Seq, Instant)> = None;
    loop {
        let page = admin.exceptions(&filter).await?;
        let mut named = page.rows.iter().filter(|row| names(selection, row));
        match named.find(|row| is_left(row.state)) {
            Some(row) if row.state == DeliveryState::Parked => {
                let since = match parked {
                    Some((seq, since)) if seq == row.seq => since,
                    _ => Instant::now(),
                };
                parked = Some((row.seq, since));
                if since.elapsed() > PARKED_FOR && is_blocked(row, admin).await? {
                    let text = format!(
                        "send message {} to {destination:?} again: it waits behind a dead one of its key, which \
                         `outbox dead list -d {destination}` shows",
                        row.id
                    );
                    return Err(Problem::new(Exit::Failed, text));
                }
                filter.after = Some(ExceptionCursor {
                    seq: row.seq - 1,
                    destination: None,
                });
                tokio::time::sleep(LOOK).await;
            }
            Some(row) if row.state == DeliveryState::Retrying => {
                filter.after = Some(ExceptionCursor {
                    seq: row.seq - 1,
                    destination: None,
                });
                tokio::time::sleep(LOOK).await;
            }
            Some(row) => {
                let error = line(row.last_error.as_deref().unwrap_or_default());
                let text = format!(
                    "send message {} to {destination:?} again: it is {}: {error}. `outbox dead groups` shows what else has failed",
                    row.id, row.state
                );
                return Err(Problem::new(Exit::Failed, text));
            }
            None if page.next.is_none() => return Ok(()),
            None => filter.after = page.next,
        }
    }
}

/// Whether a message that was sent again and has a row in `state` is still on its way, or will not arrive.
fn is_left(state: DeliveryState) -> bool {
    use DeliveryState::{Dead, Expired, Parked, Retrying};
    matches!(state, Retrying | Parked | Dead | Expired)
}

/// Whether `selection`, by id or time, names the message of `row`.
fn names(selection: &Selection, row: &ExceptionRow) -> bool {
    match selection {
        Selection::Ids(ids) => ids.contains(&row.id),
        Selection::Window {
            since,
            until,
            topic,
            key,
        } => {
            (*since..*until).contains(&row.created_at)
                && topic.as_ref().is_none_or(|topic| topic.matches(&row.topic))
                && (key.is_none() || *key == row.key)
        }
        _ => false,
    }
}

#[derive(Debug, Serialize)]
struct Cancelled<'a> {
    destination: &'a str,
    /// Messages that are not sent again after all.
    cancelled: u64,
}

async fn cancel(destination: &str, admin: &dyn Admin, output: Output) -> Result<Exit, Problem> {
    let cancelled = Cancelled {
        destination,
        cancelled: admin.cancel_resends(destination).await?,
    };
    output.emit(&cancelled, |c| {
        let messages = thousands(c.cancelled);
        format!(
            "{}: {messages} messages are not sent again after all",
            c.destination
        )
    })?;
    Ok(Exit::Ok)
}
