//! Which relay delivers which destination of a store.
//!
//! - `supervisor` sends heartbeats (`heartbeat`, `report`), watches the other relays (`board`), and
//!   takes its share of the destinations (`balance`). `undeclared` alerts on those that the store
//!   lacks.
//! - `lead` holds one lease, and runs `delivery` under it.
//! - `store_relay` is a supervisor's input, and `scope` is where it reports.

mod balance;
mod board;
mod heartbeat;
pub(crate) mod lead;
mod report;
pub(crate) mod scope;
pub(crate) mod store_relay;
pub(crate) mod supervisor;
pub(crate) mod undeclared;
