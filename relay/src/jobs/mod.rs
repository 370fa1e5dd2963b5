//! The periodic jobs beside delivery, one in each file. `quiet` skips rounds in an idle store.
//!
//! `verdict` supplies the built-in `checks`, and `inboxes` the `consumers` that are watched.

pub(crate) mod checks;
pub(crate) mod consumers;
pub(crate) mod history;
pub(crate) mod inboxes;
pub(crate) mod maintenance;
pub(crate) mod open_alerts;
pub(crate) mod quiet;
pub(crate) mod reconciling;
pub(crate) mod survey;
pub(crate) mod timers;
pub(crate) mod verdict;
