//! The bundled log, in this process or behind an address: records as the CloudEvents binding for
//! Kafka lays them out.

mod address;
mod backend;
mod broker;
mod headers;
mod held;
mod offsets;
mod open;
mod records;
mod remote;
mod source;
pub(crate) mod url;

pub use address::{ADAPTER, folder, served};
pub use broker::{LogBroker, LogBrokerOptions};
pub use open::open_log;
use remote::ReadOnlySource;
pub use remote::{Drain, DrainError, DrainPlan, DrainStep, RemoteLogSource};
pub use source::LogSource;
