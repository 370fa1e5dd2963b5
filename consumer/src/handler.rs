//! A handler's arguments and result.
//!
//! A handler is any `Fn(Arc<Record>, HandlerTx<Tx>) -> impl Future<Output = Result<(),
//! HandlerError>> + Send`, so that a plain closure with an `async move` block will do. It owns its
//! [`HandlerTx`], which hands the transaction back to the worker when it is dropped: there is no
//! lifetime in the signature, no boxing at the call site, and the compiler's messages about a wrong
//! handler are short.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use commitsend_lite::UnknownTypeError;
pub(crate) use commitsend_lite::internal::Loan;
use commitsend_lite::internal::handling;
pub use commitsend_lite::{HandlerError, HandlerTx};
use outbox_core::{Class, Record};
use uuid::Uuid;

use crate::panics::catch;

/// The longest trace that the database stores.
const TRACE_BYTES_MAX: usize = 8 * 1024;

/// The future of a handler.
pub(crate) type Applying = Pin<Box<dyn Future<Output = Result<(), HandlerError>> + Send>>;

type Each<Tx> = Box<dyn Fn(Arc<Record>, HandlerTx<Tx>) -> Applying + Send + Sync>;
type Batch<Tx> = Box<dyn Fn(Vec<Arc<Record>>, HandlerTx<Tx>) -> Applying + Send + Sync>;

pub(crate) type DeadLetterCallback = Box<dyn Fn(DeadRecord) -> Applying + Send + Sync>;

/// What the dead-letter callback receives.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeadRecord {
    /// The message's id in the inbox.
    pub id: Uuid,
    /// The record.
    pub record: Arc<Record>,
    /// Its failed attempts.
    pub attempts: u32,
    /// The last error.
    pub error: String,
}

/// A handler's request to run later, without using an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Postponement {
    Unavailable,
    RetryAfter(Duration),
    /// A newer process may know its event type.
    UnknownType(Duration),
}

impl Postponement {
    pub(crate) fn of(error: &HandlerError) -> Option<Self> {
        let postponement = error.delay().map_or(Self::Unavailable, Self::RetryAfter);
        (error.class() == Class::Outage).then_some(postponement)
    }

    pub(crate) fn delay(self) -> Option<Duration> {
        match self {
            Self::Unavailable => None,
            Self::RetryAfter(delay) | Self::UnknownType(delay) => Some(delay),
        }
    }
}

/// A handler of either kind.
pub(crate) enum Handler<Tx> {
    /// Called for each record.
    Each(Each<Tx>),
    /// Called for each run of records.
    Batch(Batch<Tx>),
}

impl<Tx> Handler<Tx> {
    pub(crate) fn is_batch(&self) -> bool {
        matches!(self, Self::Batch(_))
    }

    /// Only a batch handler may get more than one record.
    pub(crate) fn call(&self, mut records: Vec<Arc<Record>>, tx: HandlerTx<Tx>) -> Applying {
        Box::pin(handling(records.clone(), || match self {
            Self::Each(handler) => handler(records.swap_remove(0), tx),
            Self::Batch(handler) => handler(records, tx),
        }))
    }
}

pub(crate) fn is_unknown_type(error: &HandlerError) -> bool {
    error.class() == Class::Permanent && error.get_ref().is::<UnknownTypeError>()
}

/// Runs a handler; a panic in it is a failed attempt, not the end of the worker.
pub(crate) async fn guarded(start: impl FnOnce() -> Applying) -> Result<(), HandlerError> {
    let mut applying = catch(start)?;
    poll_fn(|cx| {
        let polled = catch(|| applying.as_mut().poll(cx));
        polled.unwrap_or_else(|error| std::task::Poll::Ready(Err(error)))
    })
    .await
}

/// Returns the error's causes and the frames nearest to it.
pub(crate) fn trace_of(error: &HandlerError) -> Option<String> {
    let mut trace = commitsend_lite::internal::trace(error);
    trace.truncate(trace.floor_char_boundary(TRACE_BYTES_MAX));
    Some(trace).filter(|trace| !trace.is_empty())
}
