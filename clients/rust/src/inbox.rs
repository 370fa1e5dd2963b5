//! The inbox alone, for a handler that another framework calls.

use outbox_core::{Inbox, InboxError};
use uuid::Uuid;

/// The CloudEvents id in the bindings for Kafka, RabbitMQ, AMQP 1.0 and HTTP.
const ID_HEADERS: [&str; 4] = ["ce_id", "cloudEvents:id", "cloudEvents_id", "ce-id"];

/// Returns the message id in a broker's headers, or `None` if no id header holds a UUID.
///
/// It tries `ce_id`, `cloudEvents:id`, `cloudEvents_id` and `ce-id`, in that order.
pub fn message_id(
    headers: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
) -> Option<Uuid> {
    let ids = headers.into_iter().filter_map(|(name, value)| {
        let is_name = |known: &&str| known.eq_ignore_ascii_case(name.as_ref());
        let rank = ID_HEADERS.iter().position(is_name)?;
        Some((rank, Uuid::try_parse_ascii(value.as_ref()).ok()?))
    });
    ids.min_by_key(|(rank, _)| *rank).map(|(_, id)| id)
}

/// Records `id` in the inbox and runs `handler`, in one transaction. Returns `None` without running
/// the handler if `consumer` has already applied this message.
///
/// This function is for the sqlx inboxes. The other drivers have `Outbox::once`.
///
/// # Errors
/// The handler's error or the inbox's. Both roll back. A handler that ignores a failed PostgreSQL
/// statement gets an error too.
pub async fn once<I: Inbox, T, E: From<InboxError>>(
    inbox: &I,
    consumer: &str,
    id: Uuid,
    handler: impl AsyncFnOnce(&mut I::Tx) -> Result<T, E>,
) -> Result<Option<T>, E> {
    let mut tx = inbox.begin().await?;
    if !inbox.accept(&mut tx, consumer, id).await? {
        return Ok(None);
    }
    let value = handler(&mut tx).await?;
    inbox.commit(tx).await?;
    Ok(Some(value))
}
