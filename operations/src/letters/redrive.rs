//! `outbox dead redrive`: records that a consumer gave up, once more.
//!
//! A record goes to the end of its topic, and its dead letter is forgotten when it is durable there. A
//! kill between the two leaves both, and the next try puts the record in twice: the inbox applies it
//! once, by its message's id. A record without one is refused, for nobody could tell it from a new one.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_broker_adapters::ConnectError;
use outbox_core::{
    Batch, Broker, DeadLetterContent, Fence, Headers, InboxAdmin, Outcome, Pending, Seq, Stopped,
};
use serde::Serialize;
use uuid::Uuid;

use super::wanted::selected;
use super::{Planned, content, open};
use crate::args;
use crate::config::Settings;
use crate::exit::{Exit, Problem};
use crate::output::{Output, Unit, table, thousands};

/// Publishers of the log have names of two parts; this is the first, where relays have their store.
const PUBLISHER: &str = "redrive";

/// Records of a batch are begun within this time, or with the next try.
const PATIENCE: Duration = Duration::from_secs(10);

/// Of a record that did not say what it is.
const UNKNOWN_TYPE: &str = "application/octet-stream";

/// Records that are put back together, each of at most a few MiB.
const BATCH: usize = 32;

#[derive(Debug, Default, Serialize)]
struct Redriven {
    redriven: Vec<PutBack>,
    /// Those of a group or of all that cannot be put back, and why.
    left: Vec<Left>,
}

#[derive(Debug, Serialize)]
struct PutBack {
    id: i64,
    message_id: Uuid,
    topic: String,
    /// Where the record is now; null if the broker does not report it.
    partition: Option<i32>,
    offset: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Left {
    id: i64,
    reason: String,
}

/// A record on its way back.
struct Letter {
    id: i64,
    consumer: String,
    message: Pending,
}

/// Runs the command.
pub async fn run(
    args: &args::Redrive,
    settings: &Settings,
    output: Output,
) -> Result<Exit, Problem> {
    let (inbox, selection) = (open(&settings.store).await?, &args.selection);
    // What was applied since would only be dropped by the inbox.
    let ids = selected(selection, false, &*inbox).await?;
    // Everything that was named is looked at before anything is done.
    for id in &selection.ids {
        pending(0, content(&*inbox, *id).await?)?;
    }
    if selection.consent.dry_run {
        return Planned::tell(ids.len(), "put back", output);
    }
    let broker = outbox_broker_adapters::connect(&args.broker)
        .await
        .map_err(|error| unopened(&error))?;
    let mut done = Redriven::default();
    let mut seq = Utc::now().timestamp_micros();
    let bar = output.progress(ids.len() as u64, "put back", Unit::Count);
    for ids in ids.chunks(BATCH) {
        let mut letters = Vec::new();
        for &id in ids {
            let content = content(&*inbox, id).await?;
            let consumer = content.letter.consumer.clone();
            seq += 1;
            match pending(seq, content) {
                Ok(message) => letters.push(Letter {
                    id,
                    consumer,
                    message,
                }),
                Err(problem) => done.left.push(Left {
                    id,
                    reason: problem.text,
                }),
            }
        }
        for letters in letters.chunk_by(|a, b| a.consumer == b.consumer) {
            put_back(&*broker, &*inbox, letters, &mut done.redriven).await?;
        }
        bar.inc(ids.len() as u64);
    }
    bar.finish_and_clear();
    output.emit(&done, human)?;
    Ok(match done.left.is_empty() {
        true => Exit::Ok,
        false => Exit::Failed,
    })
}

/// Puts back records that one consumer gave up, and forgets the letters of those that are durable.
async fn put_back(
    broker: &dyn Broker,
    inbox: &dyn InboxAdmin,
    letters: &[Letter],
    redriven: &mut Vec<PutBack>,
) -> Result<(), Problem> {
    let Some(first) = letters.first() else {
        return Ok(());
    };
    let batch = Batch {
        fence: Fence {
            incarnation: PUBLISHER.into(),
            destination: first.consumer.as_str().into(),
            epoch: 0,
        },
        messages: letters
            .iter()
            .map(|letter| letter.message.clone())
            .collect(),
        ordered: true,
        patience: PATIENCE,
        // Seqs are times, and two who do this at once need not come in their order.
        last_seq: None,
    };
    let (publication, positions) = broker.publish_with_positions(&batch).await;
    let mut positions = positions.into_iter();
    let (mut failed, mut outcomes) = (None, publication.outcomes.into_iter());
    for letter in letters {
        let position = positions.next().flatten();
        let error = match outcomes.next() {
            Some(Outcome::Sent { duplicate: false }) => {
                inbox.remove_dead_letter(letter.id).await?;
                redriven.push(PutBack {
                    id: letter.id,
                    message_id: letter.message.id,
                    topic: letter.message.topic.to_string(),
                    partition: position.map(|at| at.partition),
                    offset: position.map(|at| at.offset),
                });
                continue;
            }
            Some(Outcome::Failed(failure)) => (Exit::Refused, failure.to_string()),
            // Seqs are times: nobody else has put back this very record at this one.
            _ => match &publication.stopped {
                Some(stopped @ Stopped::Outage(_)) => (Exit::Unreachable, stopped.to_string()),
                Some(stopped @ Stopped::Fenced { .. }) => (Exit::Refused, stopped.to_string()),
                // Two at the same microsecond: the other one's was stored, not this one's.
                Some(Stopped::Forked { .. }) | None => (Exit::Failed, "run it again".to_owned()),
            },
        };
        failed.get_or_insert((letter.id, error));
    }
    let Some((id, (exit, error))) = failed else {
        return Ok(());
    };
    let before = match redriven.len() {
        0 => String::new(),
        count => format!(" ({} others are back)", thousands(count as u64)),
    };
    let text = format!("put back dead letter {id}: {error}{before}");
    Err(Problem::new(exit, text))
}

/// The record as a message of an outbox, which it was.
fn pending(seq: Seq, content: DeadLetterContent) -> Result<Pending, Problem> {
    let letter = content.letter;
    let refused = |reason: &str| {
        let text = format!("put back dead letter {}: {reason}", letter.id);
        Problem::new(Exit::Refused, text)
    };
    let id = letter.message_id.ok_or_else(|| {
        refused(
            "its record has no message id, so that other consumers could not tell it from a new \
             one. Cure: have its producer send it again",
        )
    })?;
    let key = content.key.map(String::from_utf8).transpose();
    let key = key.map_err(|_| refused("its key is not UTF-8, which an outbox' keys are"))?;
    let headers: Headers = serde_json::from_str(&content.headers)
        .map_err(|error| refused(&format!("its headers cannot be read: {error}")))?;
    Ok(Pending {
        seq,
        id,
        topic: letter.topic.as_str().into(),
        key: key.map(Arc::from),
        payload: content.payload.into(),
        content_type: content
            .content_type
            .as_deref()
            .unwrap_or(UNKNOWN_TYPE)
            .into(),
        headers: (!headers.is_empty()).then(|| Arc::new(headers)),
        created_at: enqueued_at(id).unwrap_or(letter.dead_at),
        deliver_after: None,
        expires_at: None,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    })
}

/// When a message was enqueued, as far as its id says.
fn enqueued_at(id: Uuid) -> Option<DateTime<Utc>> {
    let (seconds, nanos) = id.get_timestamp()?.to_unix();
    DateTime::from_timestamp(seconds.try_into().ok()?, nanos)
}

fn unopened(error: &ConnectError) -> Problem {
    Problem::new(error.into(), format!("open the log of --broker: {error}"))
}

fn human(redriven: &Redriven) -> String {
    let mut table = table(["ID", "MESSAGE", "TOPIC", "PARTITION", "OFFSET"]);
    let or_none = |number: Option<i64>| number.map_or_else(String::new, |n| n.to_string());
    for put in &redriven.redriven {
        table.add_row([
            put.id.to_string(),
            put.message_id.to_string(),
            put.topic.clone(),
            or_none(put.partition.map(i64::from)),
            or_none(put.offset),
        ]);
    }
    let mut text = format!("{table}\n");
    for left in &redriven.left {
        text.push_str(&format!("{}\n", left.reason));
    }
    text
}
