//! Facts about the stored tables that writers, relays and operators all use.

pub(crate) mod destination;
pub(crate) mod erased;
pub(crate) mod identity;
pub(crate) mod role;
pub(crate) mod routes;
pub(crate) mod runs;
pub(crate) mod version;
