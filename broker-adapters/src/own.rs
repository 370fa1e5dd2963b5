//! The brokers that a program adds to the table.

use std::error::Error;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{Address, ConnectError, Endpoint};
use outbox_core::{Broker, Source};

/// Creates the broker of an address. It may have side effects, so it runs only when one is used.
pub type Open =
    Arc<dyn Fn(&Address) -> Result<Box<dyn Endpoint>, Box<dyn Error + Send + Sync>> + Send + Sync>;

static SCHEMES: OnceLock<Vec<(String, Open)>> = OnceLock::new();

/// Adds `schemes` for the rest of the process.
///
/// # Errors
/// A scheme is invalid or taken, or this is the second call.
pub fn register(schemes: Vec<(String, Open)>) -> Result<(), String> {
    for (at, (scheme, _)) in schemes.iter().enumerate() {
        let parsed = format!("{scheme}:").parse::<Address>();
        if !parsed.is_ok_and(|address| address.scheme() == scheme) {
            return Err(format!(
                "register the scheme {scheme:?}: it may have only a-z, 0-9, +, - and ."
            ));
        } else if crate::table::is_built_in(scheme)
            || schemes[..at].iter().any(|(other, _)| other == scheme)
        {
            return Err(format!(
                "register the scheme {scheme:?}: it is taken. Hint: choose another name"
            ));
        }
    }
    let twice = |_| "register the schemes: this process has already done so".to_owned();
    SCHEMES.set(schemes).map_err(twice)
}

/// Returns the schemes that were added.
pub fn schemes() -> impl Iterator<Item = &'static str> {
    let all = SCHEMES.get().into_iter().flatten();
    all.map(|(scheme, _)| scheme.as_str())
}

pub(crate) fn endpoint(address: &Address) -> Option<Box<dyn Endpoint>> {
    let mut all = SCHEMES.get()?.iter();
    let (_, open) = all.find(|(scheme, _)| scheme == address.scheme())?;
    Some(Box::new(Unopened(open.clone(), address.clone())))
}

struct Unopened(Open, Address);

impl Unopened {
    fn open(&self) -> Result<Box<dyn Endpoint>, ConnectError> {
        Ok((self.0)(&self.1).map_err(|error| self.1.error(error.to_string()))?)
    }
}

#[async_trait]
impl Endpoint for Unopened {
    async fn broker(&self) -> Result<Arc<dyn Broker>, ConnectError> {
        self.open()?.broker().await
    }

    fn reopen_after(&self) -> Option<Duration> {
        None
    }

    async fn held(&self) -> Result<Arc<dyn Source>, ConnectError> {
        self.open()?.held().await
    }
}

/// A [`Broker`] whose records cannot be read back.
pub struct Publisher(pub Arc<dyn Broker>);

#[async_trait]
impl Endpoint for Publisher {
    async fn broker(&self) -> Result<Arc<dyn Broker>, ConnectError> {
        Ok(self.0.clone())
    }

    fn reopen_after(&self) -> Option<Duration> {
        None
    }

    async fn held(&self) -> Result<Arc<dyn Source>, ConnectError> {
        Err(ConnectError::ListsNothing)
    }
}
