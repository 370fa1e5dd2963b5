//! The statements behind an [`Outbox`](crate::Outbox). Their arguments are already checked.

use std::time::Duration;

use base64::engine::general_purpose::STANDARD as BASE64;
use base64::Engine;
use serde_json::{json, Value};

use crate::call::{as_bytes, qualify, time, write, Call};
use crate::{Dedup, Dialect, Driver, Message, OutboxError, Timer, When};

/// A statement of a batch on MySQL ends after this many bytes or messages. It must fit into
/// `max_allowed_packet`, and the procedure takes 10,000 messages.
const MYSQL_BYTES: usize = 1 << 20;
const MYSQL_MESSAGES: usize = 1_000;

/// Reads a JSON array of [`fields`] with the position of each payload in `$2`.
const POSTGRES_ARRAYS: &str = "(select
    array_agg(m->>'topic' order by n) topics,
    array_agg(substring($2::bytea from (m->>'start')::int for (m->>'length')::int) order by n) payloads,
    array_agg(m->>'content_type' order by n) content_types,
    array_agg(m->>'key' order by n) keys,
    array_agg(m->'headers' order by n) headers,
    array_agg((m->>'deliver_after')::timestamptz order by n) deliver_after,
    array_agg((m->>'expires_at')::timestamptz order by n) expires_at,
    array_agg((m->>'id')::uuid order by n) ids
  from jsonb_array_elements(convert_from($1::bytea, 'UTF8')::jsonb) with ordinality e(m, n)) a";

pub(crate) async fn enqueue(
    tx: &mut dyn Driver,
    schema: &str,
    messages: &[Message],
) -> Result<(), OutboxError> {
    match (messages, tx.dialect()) {
        ([], _) => Ok(()),
        ([message], dialect) => {
            let call = with_message(Call::new(dialect, schema, "enqueue_bytes"), message);
            call.enqueue(tx).await
        }
        (_, Dialect::MySql) => enqueue_on_mysql(tx, messages).await,
        _ => enqueue_on_postgres(tx, schema, messages).await,
    }
}

async fn enqueue_on_postgres(
    tx: &mut dyn Driver,
    schema: &str,
    messages: &[Message],
) -> Result<(), OutboxError> {
    let (mut items, mut payloads) = (Vec::new(), Vec::new());
    for message in messages {
        let mut item = fields(message);
        item["start"] = (payloads.len() + 1).into();
        item["length"] = message.payload.len().into();
        items.push(item);
        payloads.extend_from_slice(&message.payload);
    }
    let function = qualify(Dialect::Postgres, schema, "enqueue_many_bytes");
    let count = as_bytes(&format!(
        "cardinality({function}(topics, payloads, content_types, keys, headers, deliver_after, \
         expires_at, ids))"
    ));
    let sql = format!("select {count} from {POSTGRES_ARRAYS}");
    let items = Value::from(items).to_string().into_bytes();
    let parameters = vec![Some(items), Some(payloads)];
    write(tx, &sql, &parameters).await.map(drop)
}

async fn enqueue_on_mysql(tx: &mut dyn Driver, messages: &[Message]) -> Result<(), OutboxError> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    for (at, message) in messages.iter().enumerate() {
        let mut item = fields(message);
        item["payload_base64"] = BASE64.encode(&message.payload).into();
        let item = item.to_string();
        bytes += item.len();
        items.push(item);
        if bytes >= MYSQL_BYTES || items.len() == MYSQL_MESSAGES || at + 1 == messages.len() {
            let array = format!("[{}]", items.join(","));
            let call = Call::new(Dialect::MySql, "", "enqueue_many").value("jsonb", array);
            call.enqueue(tx).await?;
            (items, bytes) = (Vec::new(), 0);
        }
    }
    Ok(())
}

fn fields(message: &Message) -> Value {
    json!({
        "topic": message.topic,
        "content_type": message.content_type,
        "key": message.key,
        "headers": message.headers,
        "deliver_after": message.deliver_after.map(time),
        "expires_at": message.expires_at.map(time),
        "id": message.id.to_string(),
    })
}

pub(crate) fn enqueue_once(
    dialect: Dialect,
    schema: &str,
    message: &Message,
    dedup: &Dedup,
) -> Call {
    let name = match dialect {
        Dialect::MySql => "enqueue_once",
        _ => "enqueue_once_bytes",
    };
    let call = Call::new(dialect, schema, name).value("text", &dedup.key);
    with_message(call.value("interval", seconds(dedup.window)), message)
}

pub(crate) fn set_timer(dialect: Dialect, schema: &str, timer: &Timer) -> Call {
    let name = match dialect {
        Dialect::MySql => "set_timer",
        _ => "set_timer_bytes",
    };
    let (at, delay, cron) = match &timer.when {
        When::At(at) => (Some(*at), None, None),
        When::After(delay) => (None, Some(*delay), None),
        When::Cron {
            expression,
            time_zone,
        } => (None, None, Some((expression, time_zone))),
    };
    let call = Call::new(dialect, schema, name).value("text", &timer.name);
    let call = with_content(call, &timer.message)
        .time(at)
        .optional("interval", delay.map(seconds))
        .optional("text", cron.map(|(expression, _)| expression))
        .optional("text", cron.map(|(_, zone)| zone))
        .optional("interval", timer.max_wait.map(seconds));
    with_labels(call, &timer.message).value("uuid", timer.message.id)
}

fn with_message(call: Call, message: &Message) -> Call {
    with_labels(with_content(call, message), message)
        .time(message.deliver_after)
        .time(message.expires_at)
        .value("uuid", message.id)
}

fn with_content(call: Call, message: &Message) -> Call {
    call.value("text", &message.topic)
        .bytes(Some(&message.payload))
        .value("text", &message.content_type)
}

fn with_labels(call: Call, message: &Message) -> Call {
    let headers = (!message.headers.is_empty()).then(|| json!(message.headers));
    call.optional("text", message.key.as_ref())
        .optional("jsonb", headers)
}

/// PostgreSQL reads a bare number as an interval of seconds.
pub(crate) fn seconds(duration: Duration) -> String {
    format!("{}.{:06}", duration.as_secs(), duration.subsec_micros())
}
