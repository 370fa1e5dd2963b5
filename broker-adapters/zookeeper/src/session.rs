//! One session at a time, and what its errors mean.

use std::time::Duration;

use outbox_broker_kit::{Address, ConnectError, Login};
use outbox_core::InboxError;
use tokio::sync::Mutex;
use zookeeper_client::{Acls, Client, CreateMode, CreateOptions, Error};

const PORT: u16 = 2181;
/// The shortest session timeout, as with most servers. The client drops a connection after two
/// fifths of it, so with less a busy server would never respond in time.
const SESSION_MIN: Duration = Duration::from_secs(4);
/// Where nodes are, unless the address says otherwise.
const FOLDER: &str = "/outbox";

/// The servers, the credentials and the current session.
pub struct Session {
    servers: String,
    login: Option<Login>,
    /// The folder in which all our nodes are.
    pub folder: String,
    client: Mutex<Option<Client>>,
}

impl Session {
    /// Connects to nothing yet.
    ///
    /// # Errors
    /// When the address is wrong.
    pub fn new(address: &Address) -> Result<Self, ConnectError> {
        if address.scheme() != "zookeeper" {
            return Err(address
                .error("this inbox requires a zookeeper:// address")
                .into());
        }
        address.expect_options(&[])?;
        let hosts = address.hosts().iter().map(|host| host.with_port(PORT));
        let servers = hosts.collect::<Vec<_>>().join(",");
        if servers.is_empty() {
            return Err(address
                .error("missing host. Hint: use zookeeper://host:2181")
                .into());
        }
        let folder = match address.path().trim_end_matches('/') {
            "" => FOLDER,
            path => path,
        };
        Ok(Self {
            servers,
            login: address.login().cloned(),
            folder: folder.to_owned(),
            client: Mutex::default(),
        })
    }

    /// Returns the session, whose timeout is `time`. An error starts a new one, because a response
    /// may have been lost and the old session's claims must end.
    pub async fn client(&self, time: Duration) -> Result<Client, InboxError> {
        let mut client = self.client.lock().await;
        if let Some(client) = &*client {
            return Ok(client.clone());
        }
        let mut connector = Client::connector()
            .with_session_timeout(time.max(SESSION_MIN))
            .with_fail_eagerly();
        if let Some(Login { user, password }) = &self.login {
            let login = format!("{user}:{}", password.as_deref().unwrap_or_default());
            connector = connector.with_auth("digest", login.as_bytes());
        }
        let connected = connector.connect(&self.servers).await;
        let connected = connected.map_err(|error| {
            let text = format!("cannot connect to ZooKeeper at {}: {error}", self.servers);
            InboxError::Outage(text.into())
        })?;
        Ok(client.insert(connected).clone())
    }

    /// What `error` means, which `client` gave for what was done to `path`.
    pub async fn failed(&self, client: &Client, path: &str, error: Error) -> InboxError {
        if !is_transient(&error) {
            let cure = match error {
                Error::NoAuth => ": the nodes belong to another user",
                _ => "",
            };
            return InboxError::Other(
                format!("ZooKeeper rejected a request for {path}: {error}{cure}").into(),
            );
        }
        let mut current = self.client.lock().await;
        let is_current = |current: &Client| current.session_id() == client.session_id();
        if current.as_ref().is_some_and(is_current) {
            *current = None;
        }
        InboxError::Outage(error.into())
    }

    /// Options for a node that only this user may access, if the address has a login.
    pub fn node(&self, mode: CreateMode) -> CreateOptions<'static> {
        mode.with_acls(match self.login {
            Some(_) => Acls::creator_all(),
            None => Acls::anyone_all(),
        })
    }
}

/// Whether a retry may succeed: true unless the server rejected the request. A broken connection
/// appears as many different errors.
pub fn is_transient(error: &Error) -> bool {
    !matches!(
        error,
        Error::NoAuth
            | Error::AuthFailed
            | Error::InvalidAcl
            | Error::BadArguments(_)
            | Error::QuotaExceeded
            | Error::Unimplemented
            | Error::NoChildrenForEphemerals
            | Error::NoNode
            | Error::NodeExists
            | Error::NotEmpty
            | Error::BadVersion
    )
}
