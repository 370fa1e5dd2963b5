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

pub mod capture;
#[doc(hidden)]
pub mod census;
#[doc(hidden)]
pub mod consumer_reports;
#[doc(hidden)]
pub mod fleet;
#[doc(hidden)]
pub mod inbox_rows;
pub mod json;
pub mod limits;
pub mod store_rules;

mod admin;
mod alert;
mod broker;
mod broker_change;
mod clock;
mod consume;
mod consumer_health;
mod consumer_overview;
mod consumer_queue;
mod contract;
mod conventions;
mod dedup;
mod delivery;
mod deprecated;
mod destination;
mod disk;
mod edit;
mod erase;
mod error;
mod inbox_admin;
mod inspect;
mod ledger;
mod lifecycle;
mod lock;
mod operate;
mod prepared;
mod rate;
mod report;
mod retry;
mod standstill;
mod store;
mod tally;
mod target;
mod timer;
mod topic;
mod visit;

pub use admin::*;
pub use alert::*;
pub use broker::*;
pub use broker_change::BrokerChange;
pub use clock::{Clock, SystemClock};
pub use commitsend_lite::{
    Dedup, Headers, InvalidMessage, InvalidSchedule, Message, OCCURRENCE_HEADER, RESERVED_HEADERS,
    Schedule, TYPE_HEADER, Timer, TraceContext, When, Zone, check_timer_name,
};
pub use consume::*;
pub use consumer_health::*;
pub use consumer_overview::*;
pub use consumer_queue::*;
pub use contract::{
    ConsumerReady, Deferral, DeferralOutcome, DeferredMessage, EndedTransaction, InboxAccess,
    InboxClaim, InboxCommitError, InboxContract, InboxFailure, InboxFetch, InboxHeartbeat,
    InboxRuns, InboxTicket, Isolation, PoolUsage, SubscriptionTerms,
};
pub use conventions::*;
pub use dedup::{DedupAdmin, DedupHolder};
pub use delivery::{DeliveryState, Exception, KeyRef, Pending, Seq};
#[allow(deprecated)]
pub use deprecated::{FormerStatusFields, PublishError, Receipt};
pub use destination::{Destination, DestinationName, OnDead, Order, Start};
pub use disk::{DiskSlice, DiskUse};
pub use edit::*;
pub use erase::*;
pub use error::{Class, Failure, StoreError, another_log, two_logs};
pub use inbox_admin::{InboxAdmin, InboxAdminError};
pub use inspect::*;
pub use ledger::*;
pub use lifecycle::*;
pub use lock::Blocker;
pub use operate::*;
pub use prepared::{Preparation, Prepare, PreparedStore, PutOff, Question, Undecided, Verdict};
pub use rate::{InvalidRate, Pacer, Rate};
pub use report::*;
pub use retry::RetryPolicy;
pub use standstill::*;
pub use store::*;
pub use tally::*;
pub use target::*;
pub use timer::{FiredTimers, HeldTimer, StoredTimer, TimerAdmin, TimerQuery, TimerSummary};
pub use topic::{InvalidPattern, TopicPattern};
pub use visit::{Visit, Visitable, Visited, Visitor, check_store_name};
