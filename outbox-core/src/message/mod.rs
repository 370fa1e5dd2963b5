//! What a service enqueues, and the same message as the relay reads it.

pub mod json;
pub mod limits;

mod conventions;
mod edit;
mod error;
mod pending;
mod topic;

pub use commitsend_lite::{
    Dedup, Headers, InvalidMessage, InvalidSchedule, Message, OCCURRENCE_HEADER, RESERVED_HEADERS,
    Schedule, TYPE_HEADER, Timer, TraceContext, When, Zone, check_timer_name,
};
pub use conventions::*;
pub use edit::*;
pub use error::{Class, Failure, StoreError, another_log, two_logs};
pub use pending::{DeliveryState, Exception, KeyRef, Pending, Seq};
pub use topic::{InvalidPattern, TopicPattern};
