//! A relay's `set` of brokers, and the wrappers around one broker.

pub(crate) mod hold_limit;
pub(crate) mod paced;
pub(crate) mod set;
pub(crate) mod shared;
pub(crate) mod triage;
