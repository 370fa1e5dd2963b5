//! Tests your handlers without a relay or a broker, and a broker of your own without a database.

#[cfg(feature = "relay")]
mod check;

#[cfg(feature = "relay")]
pub use check::{BrokerFault, check_broker, check_sink};
pub use commitsend_lite::testing::*;
#[cfg(feature = "consumer")]
pub use outbox_consumer::testing::*;
