//! Facts about the stored tables that writers, relays and operators all use.

pub(crate) mod audit;
pub(crate) mod destination;
pub(crate) mod erased;
pub(crate) mod identity;
pub(crate) mod preconditions;
pub(crate) mod routes;
pub(crate) mod row;
pub(crate) mod sequence;
pub(crate) mod version;
pub(crate) mod witness;
