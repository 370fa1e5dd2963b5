//! Helpers for tools that take the address of the bundled log as text.

use std::sync::Arc;
use std::time::Duration;

use outbox_broker::client::{Client, ClientOptions, PublishRefusal};
use outbox_broker_kit::{Address, ConnectError};
use outbox_log_broker::Log;

use super::ADAPTER;

/// Checks that the bundled broker serves `url`, waiting at most `patience` for each response. A
/// directory needs no check.
///
/// # Errors
/// [`ConnectError::NotOurs`] if another Kafka broker responds, [`ConnectError::Unknown`] if the
/// check cannot be completed now, and as [`served`].
pub async fn check_served(url: &str, patience: Duration) -> Result<(), ConnectError> {
    let Some(mut options) = served(url)? else {
        return Ok(());
    };
    options.timeout = patience;
    let checked = Client::new(options).check_publishes().await;
    checked.map_err(|refusal| match refusal {
        PublishRefusal::NotOurs { .. } => ConnectError::NotOurs(refusal.to_string()),
        refusal => ConnectError::Unknown(refusal.to_string()),
    })
}

/// Returns the client options for the broker at `url`, or `None` if `url` names a directory.
///
/// # Errors
/// If `url` is not a valid `log:` address.
pub fn served(url: &str) -> Result<Option<ClientOptions>, ConnectError> {
    Ok(super::served(&parse(url)?)?)
}

/// Returns the log in the directory that `url` names. Opens it unless this process already has.
///
/// # Errors
/// If `url` names no directory, or the log cannot be opened.
pub async fn open_log(url: &str) -> Result<Arc<Log>, ConnectError> {
    super::open_log(&parse(url)?).await
}

fn parse(url: &str) -> Result<Address, ConnectError> {
    let address: Address = url.parse()?;
    if !ADAPTER.schemes.contains(&address.scheme()) {
        let problem =
            "not an address of the bundled broker. Hint: use log:./path or log://host:port";
        return Err(address.error(problem).into());
    }
    address.expect_options(ADAPTER.options)?;
    Ok(address)
}
