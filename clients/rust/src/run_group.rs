//! Runs a relay, consumers and other tasks until one ends.

use std::fmt;
use std::pin::Pin;

use commitsend_lite::internal::describe;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

type AnyError = Box<dyn std::error::Error + Send + Sync>;
type Running = Pin<Box<dyn Future<Output = Result<(), AnyError>> + Send>>;

/// Runs the parts of a service side by side, and stops them together.
///
/// When one part ends, the others are asked to stop, and are awaited. So a relay finishes what it
/// is sending even if a consumer has failed, and no part dies unnoticed.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use commitsend::{CancellationToken, RunGroup};
///
/// // Pass a `Relay`, a `Consumer`, or a closure that ends when its token is cancelled.
/// let server = |stop: CancellationToken| async move {
///     stop.cancelled().await;
///     std::io::Result::Ok(())
/// };
/// let stop = commitsend::shutdown_signal()?;
/// # stop.cancel();
/// RunGroup::new().with(server).run(stop).await?;
/// # Ok(()) }
/// ```
#[derive(Default)]
#[must_use]
pub struct RunGroup(Vec<Box<dyn FnOnce(CancellationToken) -> Running + Send>>);

impl RunGroup {
    /// Returns an empty group.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a part. It starts in [`RunGroup::run`], in a task of its own.
    pub fn with(mut self, part: impl Run) -> Self {
        self.0.push(Box::new(|stop| Box::pin(part.run_until(stop))));
        self
    }

    /// Runs until `shutdown` is cancelled or a part ends, and then until all have ended.
    ///
    /// # Errors
    /// The first error or panic of a part.
    ///
    /// # Cancellation
    /// Dropping the future aborts the parts, which is as safe as a crash.
    pub async fn run(self, shutdown: CancellationToken) -> Result<(), RunError> {
        let stop = shutdown.child_token();
        let mut parts = JoinSet::from_iter(self.0.into_iter().map(|start| start(stop.clone())));
        let mut first = Ok(());
        while let Some(ended) = parts.join_next().await {
            stop.cancel();
            first = first.and(ended.unwrap_or_else(|panic| Err(panic.into())));
        }
        first.map_err(RunError)
    }
}

impl fmt::Debug for RunGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.len();
        f.debug_struct("RunGroup").field("parts", &parts).finish()
    }
}

/// A part of a [`RunGroup`].
pub trait Run: Send + 'static {
    /// Runs until `stop` is cancelled.
    ///
    /// # Errors
    /// Why it could not run.
    fn run_until(
        self,
        stop: CancellationToken,
    ) -> impl Future<Output = Result<(), AnyError>> + Send + 'static;
}

impl<F, Fut, E> Run for F
where
    F: FnOnce(CancellationToken) -> Fut + Send + 'static,
    Fut: Future<Output = Result<(), E>> + Send + 'static,
    E: Into<AnyError> + 'static,
{
    async fn run_until(self, stop: CancellationToken) -> Result<(), AnyError> {
        self(stop).await.map_err(Into::into)
    }
}

#[cfg(feature = "consumer")]
impl<I: outbox_core::Inbox> Run for outbox_consumer::Consumer<I> {
    async fn run_until(self, stop: CancellationToken) -> Result<(), AnyError> {
        Ok(self.run(stop).await?)
    }
}

#[cfg(feature = "relay")]
impl Run for outbox_relay::Relay {
    async fn run_until(self, stop: CancellationToken) -> Result<(), AnyError> {
        Ok(self.run(stop).await?)
    }
}

#[cfg(feature = "relay")]
impl Run for outbox_relay::MultiStoreRelay {
    async fn run_until(self, stop: CancellationToken) -> Result<(), AnyError> {
        Ok(self.run(stop).await?)
    }
}

/// Why a part of a [`RunGroup`] has ended. Its text has every cause.
#[derive(Debug)]
pub struct RunError(AnyError);

impl RunError {
    /// Returns the part's error if it is an `E`.
    pub fn downcast_ref<E: std::error::Error + 'static>(&self) -> Option<&E> {
        self.0.downcast_ref()
    }
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(&*self.0))
    }
}

impl std::error::Error for RunError {}
