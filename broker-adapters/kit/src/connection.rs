//! One connection for the concurrent calls of a broker.

use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

/// Opens a connection on first use, and again after a call has left it in doubt.
#[derive(Debug)]
pub struct SharedConnection<C> {
    current: Mutex<Option<Arc<C>>>,
    /// Held while a connection is opened. It has the last failure to open one.
    opening: tokio::sync::Mutex<Option<(Instant, String)>>,
}

/// A call's use of a [`SharedConnection`].
///
/// Unless it ends with [`keep`](Self::keep), later calls get a new connection. The old one is
/// dropped with its last use, and with it whatever is still in flight on it.
#[derive(Debug)]
pub struct InUse<'a, C> {
    connection: Arc<C>,
    retires_from: Option<&'a SharedConnection<C>>,
}

impl<C> Default for SharedConnection<C> {
    fn default() -> Self {
        Self {
            current: Mutex::default(),
            opening: tokio::sync::Mutex::default(),
        }
    }
}

impl<C> SharedConnection<C> {
    /// Returns the connection if it `is_usable`. Otherwise `open` replaces it, and gets the old
    /// one.
    ///
    /// # Errors
    /// Why `open` failed. Calls that waited meanwhile get the same error, without trying again.
    pub async fn get<F>(
        &self,
        is_usable: impl FnOnce(&C) -> bool,
        open: impl FnOnce(Option<Arc<C>>) -> F,
    ) -> Result<InUse<'_, C>, String>
    where
        F: Future<Output = Result<C, String>>,
    {
        let began = Instant::now();
        let mut failure = self.opening.lock().await;
        if let Some((_, text)) = failure.as_ref().filter(|(at, _)| *at > began) {
            return Err(text.clone());
        }
        let (usable, old) = {
            let mut current = self.current();
            let old = current.take_if(|connection| !is_usable(connection));
            (current.clone(), old)
        };
        let connection = match usable {
            Some(connection) => connection,
            None => match open(old).await {
                Ok(new) => self.current().insert(Arc::new(new)).clone(),
                Err(text) => return Err(failure.insert((Instant::now(), text)).1.clone()),
            },
        };
        Ok(InUse {
            connection,
            retires_from: Some(self),
        })
    }

    fn current(&self) -> MutexGuard<'_, Option<Arc<C>>> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<C> InUse<'_, C> {
    /// Ends the use, and leaves the connection to later calls.
    pub fn keep(mut self) {
        self.retires_from = None;
    }
}

impl<C> Deref for InUse<'_, C> {
    type Target = C;

    fn deref(&self) -> &C {
        &self.connection
    }
}

impl<C> Drop for InUse<'_, C> {
    fn drop(&mut self) {
        if let Some(shared) = self.retires_from {
            let is_ours = |current: &mut Arc<C>| Arc::ptr_eq(current, &self.connection);
            shared.current().take_if(is_ours);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn get(shared: &SharedConnection<u8>, next: u8) -> InUse<'_, u8> {
        let opened = shared.get(|_| true, |_| async move { Ok(next) });
        opened.await.expect("opened")
    }

    #[tokio::test]
    async fn dropped_use_retires_only_its_own_connection() {
        let shared = SharedConnection::default();
        get(&shared, 1).await.keep();
        let (first, second) = (get(&shared, 2).await, get(&shared, 2).await);
        assert_eq!((*first, *second), (1, 1));
        drop(first);
        get(&shared, 3).await.keep();
        drop(second);
        assert_eq!(*get(&shared, 4).await, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_calls_share_one_failure_to_open() {
        let shared = SharedConnection::<u8>::default();
        let fail = |text: &'static str| {
            let open = move |_| async move {
                tokio::time::sleep(Duration::from_secs(5)).await;
                Err(text.to_owned())
            };
            shared.get(|_| true, open)
        };
        let (first, second) = tokio::join!(fail("first"), fail("second"));
        assert_eq!([first.unwrap_err(), second.unwrap_err()], ["first"; 2]);
        assert_eq!(fail("later").await.unwrap_err(), "later");
    }
}
