//! Runs handlers without a transaction in the test helpers.

use std::future::ready;
use std::sync::{Arc, Mutex};

use crate::delivery::{delivery, EndClosing};
use crate::handler::lock;
use crate::{HandlerTx, Handlers, WithoutTransaction};

/// Returns handlers that pass their transaction on as the closing transaction of `handlers`.
pub(super) fn lending<Tx: Send + 'static>(
    handlers: Handlers<WithoutTransaction<Tx>>,
) -> Handlers<Tx> {
    Handlers::new().otherwise(move |record, tx: HandlerTx<Tx>| {
        let closed = Arc::new(Mutex::new(None));
        let (attempt, closing) = (tx.attempt(), closed.clone());
        let begin = async move {
            *lock(&closing) = Some(Err("the handler abandoned its closing transaction".into()));
            let end: EndClosing = Box::new(move |result| {
                *lock(&closing) = Some(result);
                Box::pin(ready(Ok(())))
            });
            Ok((tx, end))
        };
        let handling = handlers.call(record, delivery(attempt, Box::pin(begin)));
        async move {
            let handled = handling.await;
            let closed = lock(&closed).take();
            match closed {
                None => handled,
                Some(Ok(())) => Ok(()),
                Some(failed) => handled.and(failed),
            }
        }
    })
}
