//! Runs your real handlers in a test, without a relay or a broker.
//!
//! - [`run_handler`] runs one handler.
//! - [`TestOutbox`] delivers what your code enqueued in PostgreSQL or MySQL.
//! - [`FakeOutbox`] does the same in memory, for tests on SQLite or without a database.

mod closing;
mod fake;
mod fake_state;
mod outbox;
mod queue;
mod store;

use std::sync::Arc;

pub use fake::{FakeOutbox, NoDatabase};
pub(crate) use fake_state::Fake;
pub use outbox::TestOutbox;

use crate::follow_up::handling;
use crate::handler::Loan;
use crate::{Handlers, Message, OutboxError, Record, WithoutTransaction};

/// Runs the handler of a message's type once, without the inbox, and returns the transaction.
///
/// # Errors
/// The handler's error, or the message is invalid. The transaction is dropped then.
pub async fn run_handler<Tx>(
    handlers: &Handlers<Tx>,
    tx: Tx,
    message: Message,
) -> Result<Tx, OutboxError> {
    message.validate_within(crate::limits::PAYLOAD_BYTES_CEILING)?;
    let (tx, handled) = lend(handlers, tx, message, 1).await;
    handled.map(|()| tx)
}

/// Like [`run_handler`], for handlers without a transaction. `tx` is their closing transaction.
///
/// # Errors
/// As [`run_handler`].
pub async fn run_handler_without_transaction<Tx: Send + 'static>(
    handlers: &Handlers<WithoutTransaction<Tx>>,
    tx: Tx,
    message: Message,
) -> Result<Tx, OutboxError> {
    run_handler(&closing::lending(handlers.clone()), tx, message).await
}

async fn lend<Tx>(
    handlers: &Handlers<Tx>,
    tx: Tx,
    message: Message,
    attempt: u32,
) -> (Tx, Result<(), OutboxError>) {
    let (loan, lent) = Loan::new(tx, attempt);
    let record = Arc::new(Record::from(message));
    let handled = handling(vec![record.clone()], || handlers.call(record, lent)).await;
    let tx = loan.back().expect(
        "the handler returned without releasing the transaction. Hint: await the tasks that it \
         spawns, and let the HandlerTx go out of scope",
    );
    (tx, handled.map_err(OutboxError::Handler))
}

fn no_timer(name: &str) -> OutboxError {
    OutboxError::Test(format!("no timer named {name:?} is waiting"))
}
