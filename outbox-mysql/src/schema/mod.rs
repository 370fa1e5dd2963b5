//! Facts about the stored tables that writers, relays and operators all use.

pub(crate) mod identity;
pub(crate) mod role;
pub(crate) mod routes;
pub(crate) mod runs;
