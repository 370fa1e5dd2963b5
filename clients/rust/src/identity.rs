//! Finds a message's id in a record, or in a broker's headers.

use uuid::Uuid;

/// The CloudEvents id in the bindings for Kafka, RabbitMQ, AMQP 1.0 and HTTP.
const ID_HEADERS: [&str; 4] = ["ce_id", "cloudEvents:id", "cloudEvents_id", "ce-id"];

/// Returns the message id in a broker's headers, or `None` if no id header holds a UUID.
/// The nil UUID is no id.
///
/// It tries `ce_id`, `cloudEvents:id`, `cloudEvents_id` and `ce-id`, in that order.
pub fn message_id(
    headers: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
) -> Option<Uuid> {
    let ids = headers.into_iter().filter_map(|(name, value)| {
        let is_name = |known: &&str| known.eq_ignore_ascii_case(name.as_ref());
        let rank = ID_HEADERS.iter().position(is_name)?;
        let id = Uuid::try_parse_ascii(value.as_ref()).ok()?;
        (!id.is_nil()).then_some((rank, id))
    });
    ids.min_by_key(|(rank, _)| *rank).map(|(_, id)| id)
}

/// Returns the id of a record's message. A record that did not come from an outbox gets an id that
/// is derived from its position, and so does one with the nil UUID.
///
/// A derived id detects a record that is delivered again from the same position, but not one that
/// its producer appended twice.
#[cfg(not(feature = "consumer"))]
pub fn record_id(record: &outbox_core::Record) -> Uuid {
    record.inbox_id()
}
