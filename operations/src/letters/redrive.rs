//! Redrives dead letters: delivers their records to the consumer again.
//!
//! A letter moves into its consumer's queue in one transaction. If the consumer reads no queue, the
//! record goes to the end of its topic, and its letter is deleted when it is durable there. A kill
//! between the two leaves both, and the next try publishes the record twice: the inbox applies it
//! once, by its message's id. A record without one is rejected, because it would look new.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::limits::PAYLOAD_BYTES_CEILING;
use outbox_core::{
    Batch, Broker, DeadLetter, DeadLetterContent, Fence, Headers, InboxAdmin, LetterEdit, Outcome,
    Pending, QueuedLetter, Seq, Stopped, encode_key,
};
use serde::Serialize;
use uuid::Uuid;

use super::audit::Selected;
use super::filter::{Letters, selected};
use super::{Planned, content};
use crate::dead::edit::{self, Patch};
use crate::repair::Content;
use crate::{Error, OnProgress, Stage};

/// The first part of the publisher's identity at the broker. A relay has its store's incarnation
/// there.
const PUBLISHER: &str = "redrive";

/// `TOKEN CONSUMER`: tells that consumer that this copy is sent on purpose.
const REDRIVE_HEADER: &str = "outbox-redrive";

/// Marks a letter that blocks its key. Deleting it would release the key before the redriven
/// record arrives, so the consumer deletes it when it applies the record.
const BLOCKS_KEY_HEADER: &str = "outbox-blocks-key";

/// The time limit for starting the records of a batch. The others wait for the next try.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The content type of a record that has none.
const UNKNOWN_TYPE: &str = "application/octet-stream";

/// Records that are republished together, each of at most a few MiB.
const BATCH: usize = 32;

/// The result of a redrive.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Redriven {
    /// The records that were queued or published.
    pub redriven: Vec<PutBack>,
    /// The letters that a filter selected and that cannot be redriven, with the reasons.
    pub left: Vec<Left>,
}

/// A redriven record. Its dead letter was deleted, unless the record was published and the letter
/// blocks its key.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct PutBack {
    /// The id of the dead letter.
    pub id: i64,
    /// The id of the record's message.
    pub message_id: Uuid,
    /// The topic.
    pub topic: String,
    /// Where the record is now; null if the broker does not report it. A queued record keeps the
    /// position of its letter.
    pub partition: Option<i32>,
    /// The offset in that partition.
    pub offset: Option<i64>,
    /// It went to its consumer's queue, and not to a broker.
    pub queued: bool,
}

/// A dead letter that was kept.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Left {
    /// The id of the dead letter.
    pub id: i64,
    /// Why its record cannot be published.
    pub reason: String,
}

/// A record to republish.
struct Letter {
    id: i64,
    consumer: String,
    blocks_key: bool,
    message: Pending,
}

/// Dead letters that are selected for a redrive.
#[derive(Debug)]
pub struct RedrivePlan {
    pub(super) letters: Selected,
    /// Applied to each record before it is published.
    pub(super) patch: Option<Patch>,
}

/// Plans to redrive `letters`.
///
/// # Errors
/// [`Error::UnknownLetter`] or [`Error::Unredrivable`] for a letter that is named by id. A letter
/// that a filter selects is reported in [`Redriven::left`] instead.
pub async fn plan(inbox: &dyn InboxAdmin, letters: &Letters) -> Result<RedrivePlan, Error> {
    let selected = selected(inbox, letters).await?;
    // Validate every named letter before changing anything.
    if let Letters::Ids(named) = letters {
        for id in named {
            pending(0, content(inbox, *id).await?)?;
        }
    }
    Ok(RedrivePlan {
        letters: selected,
        patch: None,
    })
}

/// Returns whether the first of `letters` can reach its consumer only through a broker.
pub async fn needs_broker(inbox: &dyn InboxAdmin, letters: &Letters) -> Result<bool, Error> {
    let first = match letters {
        Letters::Ids(ids) => ids.first().copied(),
        Letters::Matching(filter) => super::list(inbox, filter, 0, 1).await?.next,
    };
    match first {
        Some(id) => Ok(inbox.redrive(id, None, true).await? == QueuedLetter::NeedsBroker),
        None => Ok(false),
    }
}

/// Dead letters whose consumers read no queue.
#[derive(Debug)]
pub struct Unqueued {
    letters: Vec<DeadLetter>,
    patch: Option<Patch>,
}

impl Unqueued {
    /// Splits the letters into plans, each with what `route` returns for all of its topics.
    ///
    /// # Errors
    /// The first error of `route`.
    pub fn by_route<R: PartialEq, E>(
        self,
        route: impl Fn(&str) -> Result<R, E>,
    ) -> Result<Vec<(R, RedrivePlan)>, E> {
        let mut plans: Vec<(R, RedrivePlan)> = Vec::new();
        for letter in self.letters {
            let route = route(&letter.topic)?;
            let known = plans.iter().position(|(known, _)| *known == route);
            let at = known.unwrap_or_else(|| {
                plans.push((route, RedrivePlan::of(&[], self.patch.as_ref())));
                plans.len() - 1
            });
            plans[at].1.letters.add(letter);
        }
        Ok(plans)
    }

    /// Returns the letters' ids.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = i64> {
        self.letters.iter().map(|letter| letter.id)
    }
}

impl Redriven {
    /// Adds the result of another part of the same redrive.
    pub fn extend(&mut self, other: Self) {
        self.redriven.extend(other.redriven);
        self.left.extend(other.left);
    }

    fn leave(&mut self, id: i64, why: &Error) {
        let reason = why.to_string();
        self.left.push(Left { id, reason });
    }
}

impl RedrivePlan {
    pub(super) fn of(ids: &[i64], patch: Option<&Patch>) -> Self {
        let (mut letters, patch) = (Selected::default(), patch.cloned());
        letters.ids = ids.to_vec();
        Self { letters, patch }
    }

    /// Returns how many letters would be redriven.
    pub fn preview(&self) -> Planned {
        Planned::of(&self.letters.ids)
    }

    /// Moves the letters into their consumers' queues, one transaction each. Also returns those
    /// that need a broker, which are unchanged.
    pub async fn enqueue(
        self,
        inbox: &dyn InboxAdmin,
        progress: OnProgress<'_>,
    ) -> Result<(Redriven, Unqueued), Error> {
        let (mut done, mut letters) = (Redriven::default(), Vec::new());
        for (count, &id) in (1..).zip(&self.letters.ids) {
            let Some((letter, content)) = self.read(inbox, id, 0, &mut done).await? else {
                continue;
            };
            let edit = LetterEdit::new(&content.payload, &content.headers);
            let edit = self.patch.is_some().then_some(edit);
            match inbox.redrive(id, edit, false).await? {
                QueuedLetter::Queued => {
                    done.redriven.push(PutBack {
                        id,
                        message_id: letter.message.id,
                        topic: content.letter.topic,
                        partition: Some(content.letter.partition),
                        offset: Some(content.letter.offset),
                        queued: true,
                    });
                    progress(Stage::Redriving.at(count, self.letters.ids.len() as u64));
                }
                QueuedLetter::Waiting => {
                    let reason = "another copy of its message is already in the consumer's queue";
                    let reason = reason.to_owned();
                    done.leave(id, &Error::Unredrivable { id, reason });
                }
                QueuedLetter::Gone => return Err(Error::UnknownLetter(id)),
                _ => letters.push(content.letter),
            }
        }
        let patch = self.patch;
        Ok((done, Unqueued { letters, patch }))
    }

    /// Publishes the records to `broker`, and deletes each letter once its record is durable.
    pub async fn execute(
        self,
        inbox: &dyn InboxAdmin,
        broker: &dyn Broker,
        progress: OnProgress<'_>,
    ) -> Result<Redriven, Error> {
        let mut done = Redriven::default();
        let mut seq = Utc::now().timestamp_micros();
        for ids in self.letters.ids.chunks(BATCH) {
            let mut letters = Vec::new();
            for &id in ids {
                seq += 1;
                let read = self.read(inbox, id, seq, &mut done).await?;
                letters.extend(read.map(|(letter, _)| letter));
            }
            for letters in letters.chunk_by(same_consumer) {
                republish(broker, inbox, letters, &mut done.redriven).await?;
            }
            let count = done.redriven.len() + done.left.len();
            progress(Stage::Redriving.at(count as u64, self.letters.ids.len() as u64));
        }
        Ok(done)
    }

    /// Reads and patches a letter. One that cannot be redriven is added to `done` instead.
    async fn read(
        &self,
        inbox: &dyn InboxAdmin,
        id: i64,
        seq: Seq,
        done: &mut Redriven,
    ) -> Result<Option<(Letter, DeadLetterContent)>, Error> {
        let mut content = content(inbox, id).await?;
        let headers: Headers = serde_json::from_str(&content.headers).unwrap_or_default();
        if let Some(patch) = &self.patch {
            patch_letter(&mut content, patch)?;
        }
        let letter = pending(seq, content.clone()).map(|message| Letter {
            id,
            consumer: content.letter.consumer.clone(),
            blocks_key: headers.contains_key(BLOCKS_KEY_HEADER),
            message,
        });
        let letter = letter.map_err(|error| done.leave(id, &error));
        Ok(letter.ok().map(|letter| (letter, content)))
    }
}

/// Returns the content before and after `patch`.
pub(super) fn patch_letter(
    letter: &mut DeadLetterContent,
    patch: &Patch,
) -> Result<(Content, Content), Error> {
    let headers = serde_json::from_str(&letter.headers).unwrap_or_default();
    let before = Content::new(&letter.payload, &headers);
    let id = letter.letter.message_id.unwrap_or_default();
    let after = edit::apply(id, &before, patch, PAYLOAD_BYTES_CEILING)?;
    letter.payload.clone_from(&after.payload);
    letter.headers = serde_json::json!(after.headers).to_string();
    Ok((before, after))
}

/// Not a closure: rustc cannot prove that a future which holds that closure is `Send`.
fn same_consumer(one: &Letter, other: &Letter) -> bool {
    one.consumer == other.consumer
}

/// Republishes one consumer's records, and deletes the letters of those that are durable.
async fn republish(
    broker: &dyn Broker,
    inbox: &dyn InboxAdmin,
    letters: &[Letter],
    redriven: &mut Vec<PutBack>,
) -> Result<(), Error> {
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
        patience: BATCH_TIMEOUT,
        // These seqs are timestamps, so concurrent redrives may arrive out of order.
        last_seq: None,
    };
    let (publication, positions) = broker.publish_with_positions(&batch).await;
    let mut positions = positions.into_iter();
    let (mut failed, mut outcomes) = (None, publication.outcomes.into_iter());
    for letter in letters {
        let position = positions.next().flatten();
        let outcome = outcomes.next();
        if outcome != Some(Outcome::Sent { duplicate: false }) {
            failed.get_or_insert((letter.id, outcome));
            continue;
        }
        if !letter.blocks_key {
            inbox.remove_dead_letter(letter.id).await?;
        }
        redriven.push(PutBack {
            id: letter.id,
            message_id: letter.message.id,
            topic: letter.message.topic.to_string(),
            partition: position.map(|at| at.partition),
            offset: position.map(|at| at.offset),
            queued: false,
        });
    }
    let Some((id, outcome)) = failed else {
        return Ok(());
    };
    let redriven = redriven.len() as u64;
    Err(match (outcome, publication.stopped) {
        (Some(Outcome::Failed(failure)), _) => Error::RedriveRejected {
            id,
            failure,
            redriven,
        },
        // Another redrive used the same microsecond, and its record was stored instead.
        (_, Some(Stopped::Forked { .. }) | None) => Error::RedriveCollided { id, redriven },
        (_, Some(stopped)) => Error::RedriveStopped {
            id,
            stopped,
            redriven,
        },
    })
}

/// Converts a dead letter back to an outbox message.
fn pending(seq: Seq, content: DeadLetterContent) -> Result<Pending, Error> {
    let letter = content.letter;
    let refused = |reason: &str| Error::Unredrivable {
        id: letter.id,
        reason: reason.to_owned(),
    };
    let id = letter.message_id.ok_or_else(|| {
        refused(
            "its record has no message ID, so other consumers would treat it as a new message. \
             Hint: have its producer send it again",
        )
    })?;
    let mut headers: Headers = serde_json::from_str(&content.headers)
        .map_err(|error| refused(&format!("its headers cannot be read: {error}")))?;
    headers.remove(BLOCKS_KEY_HEADER);
    let token = format!("{seq} {}", letter.consumer);
    headers.insert(REDRIVE_HEADER.to_owned(), token);
    let key = content.key.map(|key| encode_key(&key, &mut headers));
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
        headers: Some(Arc::new(headers)),
        created_at: enqueued_at(id).unwrap_or(letter.dead_at),
        deliver_after: None,
        expires_at: None,
        late: false,
        attempts: 0,
        redelivery: 0,
        unreadable: None,
    })
}

/// Returns the enqueue time in a message's id, if it has one.
fn enqueued_at(id: Uuid) -> Option<DateTime<Utc>> {
    let (seconds, nanos) = id.get_timestamp()?.to_unix();
    DateTime::from_timestamp(seconds.try_into().ok()?, nanos)
}
