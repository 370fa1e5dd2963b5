//! The search for messages.

use axum::{Extension, Json};
use chrono::{DateTime, Utc};
use outbox_core::{DeliveryState, StoredMessage};
use outbox_operations::search;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::consumption::{self, ConsumptionSummary};
use super::failures::UnreadInbox;
use super::input::{self, Query};
use super::message::{consumer_at, event_type};
use super::{Reply, Shared};
use crate::app::App;
use crate::hiding::PayloadFormat;

/// Characters of a payload that a list shows.
const PREVIEW_CHARACTERS: usize = 160;

/// The state of a message at a destination. A request may also name `pending`, `parked` and
/// `scheduled` as `waiting`, `blocked` and `postponed`.
#[derive(Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum MessageState {
    #[serde(alias = "waiting")]
    Pending,
    Sent,
    Retrying,
    #[serde(alias = "blocked")]
    Parked,
    #[serde(alias = "postponed")]
    Scheduled,
    Dead,
    Expired,
    Discarded,
}

impl MessageState {
    /// Reads a store's word. `None`: the destination does not cover the message.
    pub fn of(word: &str) -> Option<Self> {
        serde_json::from_value(word.replace("parked_from", "parked").into()).ok()
    }

    fn filter(self) -> search::State {
        search::State::Recorded(match self {
            Self::Pending => return search::State::Pending,
            Self::Sent => return search::State::Sent,
            Self::Retrying => DeliveryState::Retrying,
            Self::Parked => DeliveryState::Parked,
            Self::Scheduled => DeliveryState::Scheduled,
            Self::Dead => DeliveryState::Dead,
            Self::Expired => DeliveryState::Expired,
            Self::Discarded => DeliveryState::Discarded,
        })
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Filter {
    /// The message's UUID.
    id: Option<String>,
    /// The exact key.
    key: Option<String>,
    /// A topic, or a pattern with `*`.
    topic: Option<String>,
    /// Its state at `destination`, or at any destination.
    state: Option<MessageState>,
    /// A destination that covers the message.
    destination: Option<String>,
    /// Enqueued at or after this RFC 3339 time, or this age, such as `15m`.
    since: Option<String>,
    /// Enqueued before this time or age.
    until: Option<String>,
    /// Text in the first 64 KiB of the payload. Case matters.
    text: Option<String>,
    /// The `next` of the previous page.
    before: Option<i64>,
    /// 1 to 200. Default: 50.
    limit: Option<u32>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct MessagePage {
    /// Newest first. A page can be short or empty although `next` is set.
    messages: Vec<MessageSummary>,
    /// About how many messages this request examined.
    examined: u64,
    /// Pass it as `before` to continue. Null: no older message can match.
    next: Option<i64>,
    /// With `next`: when the oldest examined message was enqueued.
    searched_back_to: Option<DateTime<Utc>>,
    /// Topic patterns that a search by `text` left out, because their payloads are hidden.
    skipped_topics: Vec<String>,
    unread_inboxes: Vec<UnreadInbox>,
}

#[derive(Serialize, ToSchema)]
struct MessageSummary {
    id: Uuid,
    seq: i64,
    topic: String,
    /// Its event type, or else its topic.
    r#type: String,
    key: Option<String>,
    enqueued_at: DateTime<Utc>,
    payload_bytes: u64,
    /// The start of the payload. Null if that is binary or hidden.
    preview: Option<String>,
    /// Empty if no destination covers the message.
    deliveries: Vec<DeliverySummary>,
    /// The consumers that it has reached.
    consumers: Vec<ConsumptionSummary>,
}

#[derive(Serialize, ToSchema)]
struct DeliverySummary {
    destination: String,
    /// The consumer of an `inbox:` destination.
    consumer: Option<String>,
    state: MessageState,
}

/// Search messages
///
/// One request examines a bounded number of messages, from the newest backwards.
#[utoipa::path(get, path = "/messages", operation_id = "searchMessages", tag = "Messages",
    params(Filter),
    responses((status = 200, description = "One page", body = MessagePage)))]
pub(super) async fn search(
    Extension(app): Shared,
    Query(filter): Query<Filter>,
) -> Reply<MessagePage> {
    let mut query = search::Query::default();
    query.id = filter.id.as_deref().map(input::message_id).transpose()?;
    query.key = filter.key;
    query.topic = input::parse("topic", filter.topic.as_deref())?;
    query.state = filter.state.map(MessageState::filter);
    query.destination = filter.destination;
    query.since = input::time("since", filter.since.as_deref())?;
    query.until = input::time("until", filter.until.as_deref())?;
    let mut skipped = Vec::new();
    if filter.text.is_some() {
        (query.except_topics, skipped) = (app.hiding.unsearchable(), app.hiding.topics());
    }
    query.text = filter.text;
    query.before = filter.before.map(|seq| seq.max(0));
    query.limit = input::limit(filter.limit)?;

    let snapshot = app.monitor.snapshot.get(false).await?;
    let _turn = app.turn().await;
    let found = search::search(&*app.admin, &snapshot.value.overview.status, &query).await?;
    let ids: Vec<_> = found.messages.iter().map(|m| m.detail.id).collect();
    let (states, unread_inboxes) = consumption::states(&app, &ids).await;
    let messages = found.messages.into_iter().map(|message| {
        let consumers = states.get(&message.detail.id).cloned();
        summary(&app, message, consumers.unwrap_or_default())
    });
    Ok(Json(MessagePage {
        messages: messages.collect(),
        unread_inboxes,
        examined: found.examined,
        next: found.next,
        searched_back_to: found.reached,
        skipped_topics: skipped.into_iter().map(String::from).collect(),
    }))
}

fn summary(
    app: &App,
    message: StoredMessage,
    consumers: Vec<ConsumptionSummary>,
) -> MessageSummary {
    let detail = message.detail;
    // The store may have cut the payload inside a character.
    let whole = match std::str::from_utf8(&detail.payload) {
        Err(error) if error.error_len().is_none() => error.valid_up_to(),
        _ => detail.payload.len(),
    };
    let (payload, _) = (app.hiding).content(&detail, &detail.payload[..whole], &detail.headers);
    let is_text = matches!(payload.format, PayloadFormat::Json | PayloadFormat::Text);
    let r#type = event_type(&detail);
    let deliveries = detail
        .statuses
        .into_iter()
        .filter_map(|(destination, state)| {
            let state = MessageState::of(&state)?;
            Some(DeliverySummary {
                consumer: consumer_at(app, &destination),
                destination,
                state,
            })
        });
    MessageSummary {
        id: detail.id,
        seq: detail.seq,
        r#type,
        consumers,
        topic: detail.topic,
        key: detail.key,
        enqueued_at: detail.created_at,
        payload_bytes: message.payload_bytes,
        preview: is_text.then(|| payload.text.chars().take(PREVIEW_CHARACTERS).collect()),
        deliveries: deliveries.collect(),
    }
}
