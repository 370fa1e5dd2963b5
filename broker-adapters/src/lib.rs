//! Brokers behind the outbox's `Broker` and `Source` ports, and the mapping from addresses to them.
//!
//! - [`ADAPTERS`] and [`endpoint`]: the table, and what an address can be used as.
//! - [`connect`] and [`source`]: straight from the text of an address to a broker, and to what
//!   consumers read.
//! - [`unused`]: the parts of an address that have no effect on a publisher.
//! - [`names_stores`]: whether an address uses `{store}`.
//! - [`inbox`]: a consumer's queue in a database, which needs no broker and no feature.
//! - `log`: the bundled log, in this process or behind an address. Needs the default feature `log`.

mod effect;
pub mod inbox;
#[cfg(feature = "log")]
pub mod log;
#[doc(hidden)]
pub mod own;
mod table;

pub use outbox_broker_kit::{Address, AddressError, ConnectError};

pub use effect::Unused;
#[cfg(feature = "log")]
pub use log::url::{check_served, open_log, served};
#[cfg(feature = "log")]
pub use log::{
    Drain, DrainError, DrainPlan, DrainStep, LogBroker, LogBrokerOptions, LogSource,
    RemoteLogSource,
};
pub use table::{ADAPTERS, connect, endpoint, names_stores, source, unused};
