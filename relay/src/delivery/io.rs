//! The calls of the session and of the broker that the driver makes, with their timeouts.

use std::sync::Arc;

use outbox_core::{
    Answer, Class, Failure, KeyRef, Outcome, PageLimit, Parked, Response, Session, Stopped,
    StoreError, catch_panic,
};
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use super::machine::{Command, Event, Publish, Returned};
use crate::delivery::context::Context;
use crate::delivery::context::pace::Read;
use crate::limits;

pub(super) async fn execute(
    context: &Context,
    session: &mut dyn Session,
    command: Command,
    read: Option<Read>,
) -> Result<Event, StoreError> {
    Ok(match command {
        Command::Page(limit) => {
            if read.is_some_and(Read::polls) && !context.store_call("poll", session.poll()).await? {
                return Ok(Event::Polled);
            }
            Event::Paged(context.store_call("page", session.page(limit)).await?)
        }
        Command::Due(now, limit) => {
            Event::Due(context.store_call("due", session.due(now, limit)).await?)
        }
        Command::Parked(keys, limit) => {
            Event::Parked(read_parked(context, session, keys, limit).await?)
        }
        Command::Requests => {
            Event::Requests(context.store_call("requests", session.requests()).await?)
        }
        Command::Settle(settlement) => {
            let began = Instant::now();
            context
                .store_call("settle", session.settle(&settlement))
                .await?;
            context.meters.settle.record(began.elapsed().as_secs_f64());
            context.meters.settles.increment(1);
            Event::Settled
        }
    })
}

/// Reads the parked messages of as many `keys` as fit into `limit`.
async fn read_parked(
    context: &Context,
    session: &mut dyn Session,
    mut keys: Vec<KeyRef>,
    mut limit: PageLimit,
) -> Result<Vec<(KeyRef, Parked)>, StoreError> {
    let mut found = std::collections::BTreeMap::<KeyRef, Parked>::new();
    let mut spend = |messages: &[outbox_core::Pending]| {
        limit.rows = limit.rows.saturating_sub(messages.len());
        limit.bytes = limit
            .bytes
            .saturating_sub(messages.iter().map(|m| m.size()).sum());
        limit
    };
    let rows = context
        .store_call("parked", session.parked_rows(&keys, spend(&[])))
        .await?;
    let mut left = spend(&rows);
    for message in rows {
        if let Some(key) = message.key_ref() {
            found.entry(key).or_default().messages.push(message);
        }
    }
    keys.retain(|key| !found.contains_key(key));
    for key in keys.into_iter().take(limits::DRAIN_KEYS_MAX) {
        if left.rows == 0 || left.bytes == 0 {
            break;
        }
        let parked = context
            .store_call("parked", session.parked(&key, left))
            .await?;
        left = spend(&parked.messages);
        found.insert(key, parked);
    }
    Ok(found.into_iter().collect())
}

/// One call of the broker.
pub(super) async fn publish(context: Arc<Context>, publish: Publish) -> Returned {
    let Publish {
        call,
        batch,
        attempt,
        deadline,
        is_divided,
    } = publish;
    let stop = |text| Response::from(Answer::untried(&batch, Stopped::Outage(text)));
    let fail_first = |class, text| {
        let mut outcomes = vec![Outcome::Untried; batch.messages.len()];
        outcomes[0] = Outcome::Failed(Failure { class, text });
        Response::from(Answer {
            outcomes,
            stopped: None,
        })
    };
    let (size, began) = (batch.messages.len(), Instant::now());
    let span = tracing::debug_span!("publish", destination = %context.name, messages = size);
    let mut has_panicked = false;
    let deliver = async {
        match &batch.messages[0].unreadable {
            None => {
                let call = catch_panic(async { context.broker.deliver(&batch, attempt).await });
                // A panic is like a dropped connection: smaller calls find its message.
                call.await.unwrap_or_else(|panic| {
                    let text = format!("the broker adapter panicked: {panic}");
                    has_panicked = true;
                    match size {
                        1 => fail_first(Class::Transient, text),
                        _ => stop(text),
                    }
                })
            }
            Some(_)
                if let Some(cause) = outbox_core::capture::unmapped_cause(&batch.messages[0]) =>
            {
                fail_first(Class::Permanent, cause)
            }
            Some(flaw) => fail_first(
                Class::Permanent,
                format!(
                    "invalid message row: {flaw}. The outbox's functions did not write it. Hint: \
                 discard it, or fix the row and resend it"
                ),
            ),
        }
    };
    // Dropping the call leaves its outcome unknown, so its messages are sent again.
    let response = tokio::select! {
        biased;
        () = context.deadline.over() => None,
        () = context.abandon.cancelled() => None,
        response = timeout(deadline, deliver.instrument(span)) => Some(response),
    };
    if let Some(Ok(response)) = &response {
        context.losses.report(&response.losses);
    }
    let (is_abandoned, timed_out) = (response.is_none(), matches!(response, Some(Err(_))));
    let silence = || format!("no response within {deadline:.0?}");
    let response = match response {
        Some(Ok(response)) if response.answer.outcomes.len() == size => response,
        Some(Ok(response)) => {
            let given = response.answer.outcomes.len();
            stop(format!(
                "the broker adapter returned {given} outcomes for {size} messages"
            ))
        }
        Some(Err(_)) if is_divided => fail_first(Class::Outage, silence()),
        Some(Err(_)) => stop(silence()),
        None => Response::from(Answer {
            outcomes: vec![Outcome::Untried; size],
            stopped: None,
        }),
    };
    let outcomes = response.answer.outcomes.iter();
    let sent = outcomes
        .filter(|outcome| matches!(outcome, Outcome::Sent { .. }))
        .count();
    if sent > 0 {
        context.meters.sent.increment(sent as u64);
        context.published(&batch, sent, began.elapsed());
    }
    let check = catch_panic(async { context.broker.check().await });
    let is_reachable = matches!(response.answer.stopped, Some(Stopped::Outage(_)))
        && !is_abandoned
        && (has_panicked
            || tokio::select! {
                biased;
                () = context.stop.cancelled() => false,
                checked = timeout(limits::BROKER_CHECK_MAX, check) => matches!(checked, Ok(Ok(Ok(())))),
            });
    Returned {
        call,
        response,
        timed_out,
        is_reachable,
    }
}
