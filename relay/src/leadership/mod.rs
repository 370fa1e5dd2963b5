//! Which relay delivers which destination of a store.
//!
//! - `supervisor` sends heartbeats (`heartbeat`, `report`), watches the other relays (`board`), and
//!   takes its share of the destinations (`balance`), last those that it may be unable to deliver
//!   (`fitness`). `undeclared` alerts on those that the store lacks. `farewell` precedes its end.
//! - `membership` knows whether this relay matches the declarations, and `review` keeps that
//!   current. `name` keeps two processes from sharing one.
//! - `lead` holds one lease, and runs `delivery` under it.
//! - `store_relay` is a supervisor's input, and `scope` is where it reports.

mod balance;
mod board;
pub(crate) mod farewell;
mod fitness;
mod heartbeat;
pub(crate) mod lead;
pub(crate) mod membership;
pub(crate) mod name;
mod report;
pub(crate) mod review;
pub(crate) mod scope;
pub(crate) mod store_relay;
pub(crate) mod supervisor;
pub(crate) mod undeclared;
