//! What a handler without a transaction is given.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Mutex;

use crate::handler::{lock, Loan};
use crate::{HandlerError, HandlerTx};

/// The last argument of a handler that runs without a transaction, and so holds no connection.
///
/// Such a handler is called at least once. It has `attempt()`, and may end with one
/// [`transaction`](HandlerTx::transaction), whose writes happen exactly once.
pub type Delivery<Tx> = HandlerTx<WithoutTransaction<Tx>>;

/// Marks handlers that get a [`Delivery`], as in `Handlers<WithoutTransaction<Tx>>`.
pub struct WithoutTransaction<Tx>(Mutex<Option<Begin<Tx>>>);

type Step<T> = Pin<Box<dyn Future<Output = Result<T, HandlerError>> + Send>>;
type Begin<Tx> = Step<(HandlerTx<Tx>, EndClosing)>;

/// Takes the result of the user's block, and commits or rolls back.
pub type EndClosing = Box<dyn FnOnce(Result<(), HandlerError>) -> Step<()> + Send>;

/// Returns a delivery whose closing transaction awaits `begin`.
pub fn delivery<Tx>(attempt: u32, begin: Begin<Tx>) -> Delivery<Tx> {
    Loan::new(WithoutTransaction(Mutex::new(Some(begin))), attempt).1
}

impl<Tx> HandlerTx<WithoutTransaction<Tx>> {
    /// Runs `block` in the closing transaction, which also records the message as applied. After
    /// its commit the message is done, and a later error of the handler is only logged.
    ///
    /// # Errors
    /// If `block` or the commit fails, the attempt has failed, even if the handler ignores that.
    /// `block` does not run, and no attempt is used, if another process has taken the message or
    /// the database stays unavailable.
    pub async fn transaction<T, F, Fut>(self, block: F) -> Result<T, HandlerError>
    where
        F: FnOnce(HandlerTx<Tx>) -> Fut,
        Fut: Future<Output = Result<T, HandlerError>>,
    {
        let begin = lock(&self.0).take().expect("this call consumes it");
        let (tx, end) = begin.await?;
        let result = block(tx).await;
        let ending = end(result.as_ref().map(drop).map_err(HandlerError::copy));
        let ended = ending.await;
        result.and_then(|value| ended.map(|()| value))
    }
}

impl<Tx> fmt::Debug for WithoutTransaction<Tx> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WithoutTransaction")
    }
}
