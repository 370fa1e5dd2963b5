//! The limits of a message. The SQL functions enforce the same numbers.

/// Longest topic, in bytes. Kafka's own limit, so that a topic can always become a Kafka topic.
pub const TOPIC_BYTES_MAX: usize = 249;

/// Longest key, in bytes. A key is repeated in each delivery row and in the relay's memory while
/// it is blocked.
pub const KEY_BYTES_MAX: usize = 512;

/// Largest payload unless the store's limit was raised, in bytes (1 MiB).
pub const PAYLOAD_BYTES_MAX: usize = 1024 * 1024;

/// The highest payload limit that a store can have, in bytes (16 MiB). Larger payloads belong in
/// object storage, with the reference in the message.
pub const PAYLOAD_BYTES_CEILING: usize = 16 * 1024 * 1024;

/// Longest content type, in bytes.
pub const CONTENT_TYPE_BYTES_MAX: usize = 127;

/// Most headers of one message.
pub const HEADERS_MAX: usize = 64;

/// Sum of all header names and values of one message, in bytes (16 KiB).
pub const HEADERS_BYTES_MAX: usize = 16 * 1024;

/// Times must be before this year, because brokers and clients get them as text with a four-digit
/// year.
pub const YEAR_END: i32 = 10_000;

/// Longest destination, consumer or relay name, in bytes.
pub const NAME_BYTES_MAX: usize = 63;
