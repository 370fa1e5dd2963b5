//! The demo's broker log: in this process, or at a running broker.

use std::path::Path;
use std::sync::Arc;

use outbox_broker::client::{Admin, ClientOptions};
use outbox_broker_adapters::log::{folder, open_log, served};
use outbox_broker_adapters::{Address, ConnectError, endpoint};
use outbox_core::{Broker, Source};
use outbox_log_broker::Log;

use super::shop::Names;
use crate::config::Secret;
use crate::exit::Problem;

/// Users filter the log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox::demo::place";

/// The log, by its URL: the same one that a destination has in `outbox.toml`.
#[derive(Debug)]
pub struct DemoLog {
    address: Address,
    /// Set if a running broker serves it.
    served: Option<ClientOptions>,
}

impl DemoLog {
    /// A log of the demo's own.
    pub fn in_folder(folder: &Path) -> Result<Self, Problem> {
        Self::at(Secret::new(format!("log:{}", folder.join("log").display())))
    }

    /// The log at `url`.
    pub fn at(url: Secret) -> Result<Self, Problem> {
        let address: Address = url
            .expose()
            .parse()
            .map_err(|e| problem(ConnectError::Address(e)))?;
        let served = served(&address).map_err(|e| problem(e.into()))?;
        if served.is_none() && folder(&address).map_err(|e| problem(e.into()))?.is_none() {
            let text = "the demo needs the bundled broker. Hint: use log:./path or log://host:port";
            return Err(problem(address.error(text).into()));
        }
        Ok(Self { address, served })
    }

    /// Whether others may use the log too.
    pub fn is_shared(&self) -> bool {
        self.served.is_some()
    }

    /// Returns its name for the output.
    pub fn name(&self) -> String {
        match self.is_shared() {
            true => self.address.to_string(),
            false => "log:(in this process)".to_owned(),
        }
    }

    /// Fails if its broker does not respond.
    pub async fn check(&self) -> Result<(), Problem> {
        if let Some(options) = &self.served {
            Admin::connect(options).await?;
        }
        Ok(())
    }

    /// For a relay.
    pub async fn broker(&self) -> Result<Arc<dyn Broker>, Problem> {
        let endpoint = endpoint(&self.address).map_err(|e| problem(e.into()))?;
        endpoint.broker().await.map_err(problem)
    }

    /// For a member of `group`.
    pub async fn source(&self, group: &str) -> Result<Arc<dyn Source>, Problem> {
        let endpoint = endpoint(&self.address).map_err(|e| problem(e.into()))?;
        endpoint.source(group).await.map_err(problem)
    }

    /// Opens an in-process log. It stays open until the result is dropped.
    pub async fn open(&self) -> Result<Option<Arc<Log>>, Problem> {
        if self.is_shared() {
            return Ok(None);
        }
        open_log(&self.address).await.map(Some).map_err(problem)
    }

    /// Removes what the demo left at a broker. A group stays until the sessions of its members have
    /// expired.
    pub async fn clean_up(&self, names: &Names) -> Result<(), Problem> {
        let Some(options) = &self.served else {
            return Ok(());
        };
        let mut admin = Admin::connect(options).await?;
        for group in [&names.consumer, &names.observer] {
            if let Err(error) = admin.delete_group(group).await {
                tracing::debug!(
                    target: LOGGER,
                    group, %error,
                    "cannot delete a consumer group of the demo"
                );
            }
        }
        match admin.delete_topic(&names.topic).await {
            Ok(()) | Err(outbox_broker::client::ClientError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn problem(error: ConnectError) -> Problem {
    Problem::new(
        (&error).into(),
        format!("open the demo's broker log: {error}"),
    )
}
