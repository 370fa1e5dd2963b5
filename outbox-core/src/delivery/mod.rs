//! Where messages go, how fast, and what happens after a failure.

mod destination;
mod rate;
mod retry;
mod turn;

pub use destination::{Destination, DestinationName, OnDead, Order, Start};
pub use rate::{InvalidRate, Pacer, Rate};
pub use retry::RetryPolicy;
pub use turn::*;
