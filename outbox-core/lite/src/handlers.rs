//! A handler for each event type.

use std::any::type_name;
use std::collections::HashMap;
use std::future::{ready, Future};
use std::pin::Pin;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use crate::{HandlerError, HandlerTx, Record, UnknownTypeError};

type Handling = Pin<Box<dyn Future<Output = Result<(), HandlerError>> + Send>>;
type Handler<Tx> = Arc<dyn Fn(Arc<Record>, HandlerTx<Tx>) -> Handling + Send + Sync>;

/// The handlers of a topic's event types, for a consumer or a test. `Tx` is your driver's
/// transaction, or [`WithoutTransaction`](crate::WithoutTransaction) of it.
///
/// A type without a handler is an [`UnknownTypeError`]. A payload that its handler's type cannot
/// read is a permanent error: a consumer stores that message as a dead letter.
///
/// ```
/// # use commitsend_lite::{HandlerError, HandlerTx, Handlers};
/// # type Tx = ();
/// #[derive(serde::Deserialize)]
/// struct OrderPlaced {
///     id: i64,
/// }
///
/// // What it writes through `tx` commits exactly once.
/// async fn bill(order: OrderPlaced, tx: HandlerTx<Tx>) -> Result<(), HandlerError> {
///     println!("attempt {} to bill order {}", tx.attempt(), order.id);
///     Ok(())
/// }
///
/// let handlers = Handlers::new().on("order.placed", bill).ignore("order.viewed");
/// ```
#[must_use]
pub struct Handlers<Tx> {
    by_type: HashMap<String, Handler<Tx>>,
    otherwise: Option<Handler<Tx>>,
}

impl<Tx> std::fmt::Debug for Handlers<Tx> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let types: std::collections::BTreeSet<_> = self.by_type.keys().collect();
        f.debug_struct("Handlers")
            .field("types", &types)
            .field("otherwise", &self.otherwise.is_some())
            .finish()
    }
}

impl<Tx> Handlers<Tx> {
    /// Returns a table without handlers.
    pub fn new() -> Self {
        Self {
            by_type: HashMap::new(),
            otherwise: None,
        }
    }

    /// Passes the JSON payload of each `event_type` to `handler` as an `E`.
    ///
    /// # Panics
    /// If the type already has a handler.
    pub fn on<E, F, Fut>(self, event_type: &str, handler: F) -> Self
    where
        E: DeserializeOwned,
        F: Fn(E, HandlerTx<Tx>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.on_with_record(event_type, move |event, _, tx| handler(event, tx))
    }

    /// Like [`Handlers::on`], for a handler that also needs the id, the key or the headers.
    pub fn on_with_record<E, F, Fut>(self, event_type: &str, handler: F) -> Self
    where
        E: DeserializeOwned,
        F: Fn(E, Arc<Record>, HandlerTx<Tx>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        let typed = move |record: Arc<Record>, tx| -> Handling {
            match record.json() {
                Ok(event) => Box::pin(handler(event, record, tx)),
                Err(cause) => fail(format!(
                    "the payload of event type {:?} is not a valid {}: {cause}",
                    record.event_type(),
                    type_name::<E>()
                )),
            }
        };
        self.add(event_type, Arc::new(typed))
    }

    /// Skips the events of a type.
    ///
    /// # Panics
    /// If the type already has a handler.
    pub fn ignore(self, event_type: &str) -> Self {
        self.add(event_type, Arc::new(|_, _| Box::pin(ready(Ok(())))))
    }

    /// Passes the records of all other types to `handler`.
    pub fn otherwise<F, Fut>(mut self, handler: F) -> Self
    where
        F: Fn(Arc<Record>, HandlerTx<Tx>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.otherwise = Some(Arc::new(move |record, tx| Box::pin(handler(record, tx))));
        self
    }

    /// Runs the handler of a record's type.
    pub fn call(&self, record: Arc<Record>, tx: HandlerTx<Tx>) -> Handling {
        let event_type = record.event_type();
        match self.by_type.get(event_type).or(self.otherwise.as_ref()) {
            Some(handler) => handler(record, tx),
            None => Box::pin(ready(Err(UnknownTypeError::new(event_type).into()))),
        }
    }

    fn add(mut self, event_type: &str, handler: Handler<Tx>) -> Self {
        let earlier = self.by_type.insert(event_type.to_owned(), handler);
        assert!(
            earlier.is_none(),
            "event type {event_type:?} already has a handler"
        );
        self
    }
}

fn fail(text: String) -> Handling {
    Box::pin(ready(Err(HandlerError::permanent(text))))
}

impl<Tx> Default for Handlers<Tx> {
    fn default() -> Self {
        Self::new()
    }
}

impl<Tx> Clone for Handlers<Tx> {
    fn clone(&self) -> Self {
        Self {
            by_type: self.by_type.clone(),
            otherwise: self.otherwise.clone(),
        }
    }
}
