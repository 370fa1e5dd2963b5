//! The same calls for a blocking driver, such as Diesel.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use uuid::Uuid;

use crate::{Dedup, Driver, Message, OutboxError, Timer};

/// An [`Outbox`](crate::Outbox) whose calls block. For another schema or a trace context, convert
/// one with `into()`.
///
/// ```
/// # use commitsend_lite::{Driver, Message, OutboxError, blocking};
/// // Call it inside Diesel's `conn.transaction(|conn| …)`.
/// fn order_placed(conn: &mut impl Driver, id: i64) -> Result<(), OutboxError> {
///     let event = Message::event("orders", "order.placed", &id)?;
///     blocking::Outbox::default().enqueue(conn, event.key(id))?;
///     Ok(())
/// }
/// ```
#[derive(Clone, Debug, Default)]
pub struct Outbox(crate::Outbox);

impl From<crate::Outbox> for Outbox {
    fn from(outbox: crate::Outbox) -> Self {
        Self(outbox)
    }
}

impl Outbox {
    /// See [`crate::Outbox::enqueue`].
    pub fn enqueue(&self, tx: &mut impl Driver, message: Message) -> Result<Uuid, OutboxError> {
        wait(self.0.enqueue(tx, message))
    }

    /// See [`crate::Outbox::enqueue_all`].
    pub fn enqueue_all(
        &self,
        tx: &mut impl Driver,
        messages: impl IntoIterator<Item = Message>,
    ) -> Result<Vec<Uuid>, OutboxError> {
        wait(self.0.enqueue_all(tx, messages))
    }

    /// See [`crate::Outbox::enqueue_once`].
    pub fn enqueue_once(
        &self,
        tx: &mut impl Driver,
        message: Message,
        dedup: &Dedup,
    ) -> Result<Uuid, OutboxError> {
        wait(self.0.enqueue_once(tx, message, dedup))
    }

    /// See [`crate::Outbox::set_timer`].
    pub fn set_timer(&self, tx: &mut impl Driver, timer: Timer) -> Result<Uuid, OutboxError> {
        wait(self.0.set_timer(tx, timer))
    }

    /// See [`crate::Outbox::cancel_timer`].
    pub fn cancel_timer(&self, tx: &mut impl Driver, name: &str) -> Result<bool, OutboxError> {
        wait(self.0.cancel_timer(tx, name))
    }

    /// See [`crate::Outbox::accept`].
    pub fn accept(
        &self,
        tx: &mut impl Driver,
        consumer: &str,
        id: Uuid,
    ) -> Result<bool, OutboxError> {
        wait(self.0.accept(tx, consumer, id))
    }
}

/// Runs any other call on this thread, such as [`migrate`](crate::migrate()) or a test helper. It
/// is no runtime for an async driver.
pub fn wait<T>(call: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut call = pin!(call);
    loop {
        match call.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(value) => return value,
            Poll::Pending => thread::park(),
        }
    }
}
