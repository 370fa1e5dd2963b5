//! The ledgers and the checker of the chaos runs.

mod judge;
mod ledger;
mod stores;
