//! The port to a broker.

mod inbox;
mod loss;
mod panic;
mod port;
mod target;

pub use inbox::{
    AppendError, AppendRecord, Appended, InboxAppender, QUEUE_ERROR, append_reference,
    delivery_reference, inbox_consumer,
};
pub use loss::{HeldRecords, Loss};
#[doc(hidden)]
pub use panic::catch_panic;
pub use port::*;
pub use target::*;
