//! The operator's ports to a store and to an inbox.

#[doc(hidden)]
pub mod inbox_rows;

mod dedup;
mod deprecated;
pub(crate) mod disk;
mod erase;
mod inbox;
mod inspect;
mod ledger;
mod maintenance;
mod operate;
mod port;
mod standstill;
mod status;
mod tally;
mod timer;

pub use dedup::{DedupAdmin, DedupHolder};
#[allow(deprecated)]
pub use deprecated::{FormerStatusFields, PublishError, Receipt};
pub use disk::{DiskSlice, DiskUse};
pub use erase::*;
pub use inbox::{InboxAdmin, InboxAdminError};
pub use inspect::*;
pub use ledger::*;
pub use maintenance::*;
pub use operate::*;
pub use port::*;
pub use standstill::*;
pub use status::*;
pub use tally::*;
pub use timer::{FiredTimers, HeldTimer, StoredTimer, TimerAdmin, TimerQuery, TimerSummary};
