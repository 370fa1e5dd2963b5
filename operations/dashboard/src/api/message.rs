//! One message, with its way through every destination and consumer.

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_core::{MessageDetail, TYPE_HEADER};
use outbox_operations::failures::consumer_of;
use outbox_operations::search;
use outbox_operations::trace::{self, AtDestination};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::consumption::{self, Consumption};
use super::failures::UnreadInbox;
use super::input::{self, Query};
use super::messages::MessageState;
use super::{Reply, Shared};
use crate::app::App;
use crate::hiding::Payload;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Hint {
    /// The message's seq. With it, the message is found without a search.
    seq: Option<i64>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Message {
    id: Uuid,
    seq: i64,
    topic: String,
    /// Its event type, or else its topic.
    r#type: String,
    key: Option<String>,
    content_type: String,
    headers: BTreeMap<String, String>,
    /// As it was committed.
    payload: Payload,
    payload_bytes: u64,
    enqueued_at: DateTime<Utc>,
    deliver_after: Option<DateTime<Utc>>,
    expires_at: Option<DateTime<Utc>>,
    /// One for each destination that covers the message.
    deliveries: Vec<Delivery>,
    /// One for each known consumer, also for those that do not read this topic.
    consumers: Vec<Consumption>,
    unread_inboxes: Vec<UnreadInbox>,
}

#[derive(Serialize, ToSchema)]
struct Delivery {
    destination: String,
    /// The consumer of an `inbox:` destination.
    consumer: Option<String>,
    state: MessageState,
    /// The failed attempts that are still retained, oldest first.
    attempts: Vec<Attempt>,
    /// The broker had acknowledged the message by this time.
    sent_by: Option<DateTime<Utc>>,
    /// For any state but `pending` and `sent`: since when the message is in it.
    since: Option<DateTime<Utc>>,
    next_attempt_at: Option<DateTime<Utc>>,
    /// The latest error. An outage sets it without using an attempt.
    last_error: Option<String>,
    /// Later messages of its key wait for it.
    blocks_key: bool,
    /// What this destination gets instead of the committed payload and headers.
    edit: Option<Edit>,
}

#[derive(Serialize, ToSchema)]
struct Attempt {
    /// It restarts at 1 after a resend.
    number: u32,
    at: DateTime<Utc>,
    error: String,
}

#[derive(Serialize, ToSchema)]
struct Edit {
    at: DateTime<Utc>,
    payload: Payload,
    headers: BTreeMap<String, String>,
}

/// Get a message and its timeline
#[utoipa::path(get, path = "/messages/{id}", operation_id = "getMessage", tag = "Messages",
    params(("id" = Uuid, Path, description = "The message's ID"), Hint),
    responses((status = 200, description = "The message", body = Message)))]
pub(super) async fn message(
    Extension(app): Shared,
    Path(id): Path<String>,
    Query(Hint { seq }): Query<Hint>,
) -> Reply<Message> {
    let id = input::message_id(&id)?;
    let _turn = app.turn().await;
    let stored = search::find(&*app.admin, id, seq).await?;
    let detail = stored.detail;
    let deliveries = trace::destinations(&*app.admin, &detail).await?.into_iter();
    let (consumers, unread_inboxes) = consumption::of(&app, &detail).await;
    let (payload, headers) = app
        .hiding
        .content(&detail, &detail.payload, &detail.headers);
    Ok(Json(Message {
        deliveries: deliveries
            .filter_map(|at| delivery(&app, &detail, at))
            .collect(),
        payload,
        payload_bytes: stored.payload_bytes,
        id,
        seq: detail.seq,
        r#type: event_type(&detail),
        topic: detail.topic,
        key: detail.key,
        content_type: detail.content_type,
        headers,
        enqueued_at: detail.created_at,
        deliver_after: stored.deliver_after,
        expires_at: stored.expires_at,
        consumers,
        unread_inboxes,
    }))
}

fn delivery(app: &App, message: &MessageDetail, at: AtDestination) -> Option<Delivery> {
    let edit = message
        .edits
        .iter()
        .find(|e| e.destination == at.destination);
    let shown = |error: &str| app.error_of(false, &message.topic, error);
    let attempts = at.attempts.into_iter().filter_map(|event| {
        let (number, error) = event.failure?;
        let (at, error) = (event.at, shown(&error));
        Some(Attempt { number, at, error })
    });
    let record = at.record.as_ref();
    Some(Delivery {
        state: MessageState::of(&at.state)?,
        attempts: attempts.collect(),
        sent_by: at.sent_by,
        since: record.and_then(|record| record.updated_at),
        next_attempt_at: record.and_then(|record| record.next_attempt),
        last_error: record.and_then(|r| r.last_error.as_deref().map(shown)),
        blocks_key: record.is_some_and(|record| record.blocks_key),
        edit: edit.map(|edit| {
            let (payload, headers) = app.hiding.content(message, &edit.payload, &edit.headers);
            Edit {
                at: edit.at,
                payload,
                headers,
            }
        }),
        consumer: consumer_at(app, &at.destination),
        destination: at.destination,
    })
}

/// Returns the event type. That is the topic unless the message has its own.
pub(super) fn event_type(message: &MessageDetail) -> String {
    let own = message
        .headers
        .get(TYPE_HEADER)
        .filter(|own| !own.is_empty());
    own.unwrap_or(&message.topic).clone()
}

/// Returns the consumer of `destination`, if that is an `inbox:` destination.
pub(super) fn consumer_at(app: &App, destination: &str) -> Option<String> {
    let snapshot = app.monitor.snapshot.peek()?;
    let mut all = snapshot.value.overview.status.destinations.iter();
    consumer_of(&all.find(|d| d.name == destination)?.broker).map(String::from)
}
