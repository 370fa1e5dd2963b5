//! What adapters of brokers have in common.
//!
//! - [`Adapter`] and [`Endpoint`]: a row of the table that maps addresses to brokers.
//! - [`Address`]: a parsed address, which never shows its secrets.
//! - [`Naming`]: where messages of a topic go, and which targets the relay sees.
//! - [`SharedConnection`]: one connection for concurrent calls.
//! - [`Places`]: a pause for parts of a target that reject messages.
//! - [`Envelope`] and [`Opened`]: a message in its transport's own terms, and back.
//! - [`MessageFormat`]: the `format` option.
//! - [`AmqpProperties`]: headers that are native properties in AMQP.
//! - [`Queue`] and [`QueueSource`]: consuming from brokers that keep no offsets.
//! - [`Shelf`] and [`ShelfSource`]: reading a broker's retained messages without affecting its
//!   consumers.
//! - [`Holdings`]: which absent messages a partitioned topic has pruned.
//! - [`Watermarks`]: losses that a broker reveals by its offsets.
//! - [`lanes()`]: the port's batch guarantees, for a broker that takes single messages.
//!   [`grouped_lanes`] sends several per request, and [`side_by_side`] publishes to several
//!   servers.
//! - [`partition`]: Kafka's partition of a key.
//! - [`deadline`]: timeouts that grow with the bytes to send.
//! - [`Reopening`]: a broker that follows rotated secrets and moved server names.
//! - [`stranger()`]: detects a server of another protocol at the address.
//! - [`Tls`]: trusted CAs and the client certificate.
//! - [`WeakInbox`]: which messages were applied, for consumers whose effects are in no database.
//! - `conformance`: the suite that every adapter runs against its real server (feature `testing`).

mod adapter;
mod address;
mod attributes;
#[cfg(feature = "testing")]
pub mod conformance;
mod connection;
pub mod deadline;
mod envelope;
mod format;
mod holdings;
mod lanes;
mod naming;
pub mod partition;
mod places;
mod properties;
mod queue;
mod reopening;
mod shelf;
mod side_by_side;
#[doc(hidden)]
pub mod sink;
mod span;
mod stranger;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod tls;
mod watermarks;
mod weak_inbox;

pub use adapter::{Adapter, ConnectError, Endpoint, OptionHelp, Promises};
pub use address::{Address, AddressError, Host, Login};
pub use attributes::is_empty_attribute;
pub use connection::{InUse, SharedConnection};
pub use envelope::{Envelope, Format, Opened, is_trace_header};
pub use format::MessageFormat;
pub use holdings::{Holdings, Retention};
pub use lanes::{grouped_lanes, lanes, lanes_with_window};
pub use naming::{Naming, store_of};
pub use places::Places;
pub use properties::{AmqpProperties, time_to_live};
pub use queue::{Delivery, HELD_MAX, Queue, QueueSource};
pub use reopening::{CONNECTION_LIFETIME, Reopening};
pub use shelf::{Look, Page, Shelf, ShelfSource, is_enqueued_since, seek_time, with_clock_skew};
pub use side_by_side::side_by_side;
pub use span::{UNITS, parse_span};
pub use stranger::stranger;
pub use tls::Tls;
pub use watermarks::Watermarks;
pub use weak_inbox::{Buried, Claimed, Marks, Times, WeakInbox, WeakTx};
