//! Facts about an installed schema, which writers, relays and operators all use.
//!
//! - [`version`], [`history`]: whether this binary can use the schema. [`admin_db`] begins
//!   transactions with that check.
//! - [`identity`]: whether the store is a copy.
//! - [`preconditions`], [`recovery`]: whether a relay could skip messages, and the repair.
//! - [`role`]: the role that a call needs. [`routes`]: the topics of each destination.
//! - [`erased`]: which messages an erasure has emptied.

pub(crate) mod admin_db;
pub(crate) mod erased;
pub(crate) mod history;
pub(crate) mod identity;
mod local;
pub(crate) mod preconditions;
pub(crate) mod recovery;
pub(crate) mod role;
pub(crate) mod routes;
pub(crate) mod version;
