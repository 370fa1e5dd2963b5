//! What relays, consumers and checks report to an operator.

mod alert;
mod clock;
mod count;
pub(crate) mod finding;
mod lock;
mod report;

pub(crate) use alert::in_ascii;
pub use alert::*;
pub use clock::{Clock, SystemClock};
pub use count::*;
pub use finding::{Finding, Severity, age};
pub use lock::Blocker;
pub use report::*;
