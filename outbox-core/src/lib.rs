//! Types and ports of the transactional outbox: no SQL, no network, no runtime.
//!
//! A tour, in reading order:
//!
//! - [`Message`]: what a service enqueues, validated against [`limits`].
//! - [`Timer`], [`Schedule`], [`Dedup`]: enqueue later, repeatedly, or only once.
//! - [`TraceContext`]: the enqueuing span, for the message's headers.
//! - [`TopicPattern`], [`Destination`], [`RetryPolicy`]: where messages go and how they are
//!   retried.
//! - [`Rate`], [`Pacer`]: rate limits.
//! - [`Pending`], [`Page`], [`Settlement`]: one turn of the relay's loop.
//! - [`Store`] and [`Session`]: the contract of a store, as the relay sees it.
//! - [`Admin`] and [`Operate`]: the contract of a store, as the operator sees it.
//! - [`Tally`], [`Reading`]: what waits at each destination, and since when.
//! - [`Inspect`]: searches and history, for the dashboard.
//! - [`Erase`]: removes a subject's data.
//! - [`store_rules`]: the rules that every store applies, for store implementers.
//! - [`RelayReport`]: what a relay reports about its destinations and consumers.
//! - [`Visitable`]: an idle store, as a relay for many stores sees it.
//! - [`PreparedStore`]: messages of services whose data is in another database.
//! - [`Broker`]: where a batch is published, with one [`Outcome`] for each message.
//! - [`Targets`]: the parts of a broker that fail alone.
//! - [`Source`] and [`Inbox`]: what the consumer reads, and how it applies once.
//! - [`InboxContract`]: an inbox whose database keeps attempts and waiting messages.
//! - [`InboxAdmin`]: the contract of an inbox, as the operator sees it.
//! - [`MessageState`], [`ConsumerOverview`]: where a message is, and what a consumer is doing.
//! - [`CommitLedger`] and [`Ledger`]: what was committed, and what has arrived where.
//! - [`AlertSink`] and [`Clock`]: notifications and time.
//!
//! # Layers
//! The crate's root exports every type. In the source, a module imports only from the rows below
//! its own. A test checks the code against this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `capture`, `census` | Shared rules for captured tables, and for counting a backlog |
//! | `store_rules` | Shared rules for everything else that a store does |
//! | `store` | The relay's ports to a store: leases, sessions and prepared messages |
//! | `admin` | The operator's ports to a store and an inbox: status, repairs, ledgers and erasure |
//! | `visit` | The port to an idle store |
//! | `fleet` | Shared rules for relays with different configurations |
//! | `broker` | The port to a broker, and its targets |
//! | `consumer` | The consumer's ports, and its state |
//! | `health`, `delivery` | Findings, alerts and reports; destinations, retries and pages |
//! | `message` | Messages, topics, limits and errors |

pub mod capture;
#[doc(hidden)]
pub mod census;
#[doc(hidden)]
pub mod fleet;
pub mod store_rules;

mod admin;
mod broker;
mod consumer;
mod delivery;
mod health;
mod message;
mod store;
mod visit;

pub use admin::*;
pub use broker::*;
pub use consumer::*;
pub use delivery::*;
pub use fleet::BrokerChange;
pub use health::*;
pub use message::*;
pub use store::*;
pub use visit::{Visit, Visitable, Visited, Visitor, check_store_name};
