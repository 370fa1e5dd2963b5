//! One connection, in which a server does everything in the order in which it is sent.
//!
//! It never reconnects. When it breaks, the client drops unsent commands and fails all waiting
//! callers. Commands that reached the server may still run after their outcome was reported as
//! unknown. They were sent in order, and are resent in order from the first doubtful one, so
//! messages can be duplicated but not reordered.

use std::collections::HashSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use outbox_broker_kit::{Login, stranger};
use outbox_core::{Pending, Seq, limits};
use redis::aio::MultiplexedConnection;
use redis::{
    Arg, AsyncConnectionConfig, Cmd, Pipeline, RedisConnectionInfo, RedisError, ServerError, Value,
    cmd,
};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use uuid::Uuid;

use crate::classify::{error_text, is_unsupported};
use crate::options::Confirmation;
use crate::progress::Progress;

const CONNECTED_WITHIN: Duration = Duration::from_secs(3);
/// Longer than [`COPIED_WITHIN`], which the server keeps to.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// How long replicas have to take what the master has.
const COPIED_WITHIN: Duration = Duration::from_secs(3);
/// Redis's default limit, used if the setting cannot be read.
const USUAL_VALUE_MAX: usize = 512 << 20;

/// A server that we are logged in to.
pub(crate) struct Server {
    pub address: String,
    /// A longer value would cost us the connection, with everything that is in flight.
    pub value_max: usize,
    /// Why nothing is sent to it any more.
    problem: OnceLock<String>,
    /// Messages that it has stored, and others do not have yet.
    unconfirmed: Mutex<HashSet<Identity>>,
    connection: MultiplexedConnection,
    progress: Progress,
    /// Reads and writes until this is dropped.
    _driver: JoinSet<()>,
}

type Identity = (Seq, u32, Uuid);

/// Why a command was not done, as far as is known.
#[derive(Debug)]
pub(crate) enum Refused {
    Lost(String),
    By(ServerError),
}

impl Refused {
    /// The server's error text, if it sent one.
    pub fn text(&self) -> String {
        match self {
            Self::Lost(problem) => problem.clone(),
            Self::By(error) => error_text(error),
        }
    }
}

/// Why a server did not confirm what it has stored.
#[derive(Clone, Debug)]
pub(crate) struct Unconfirmed {
    pub text: String,
    /// The server does not support this kind of confirmation.
    pub is_unfit: bool,
}

/// Returns the bytes of a command's arguments.
fn size(command: &Cmd) -> usize {
    let bytes = command.args_iter().map(|argument| match argument {
        Arg::Simple(bytes) => bytes.len(),
        _ => 0,
    });
    bytes.sum()
}

impl Server {
    pub async fn connect(
        address: &str,
        tls: Option<&Arc<ClientConfig>>,
        login: Option<&Login>,
        database: i64,
    ) -> Result<Self, String> {
        let connecting = async {
            let opened = Self::open(address, tls, login, database).await;
            let server = opened.map_err(|error| format!("{address}: {error}"))?;
            server.expect_login().await?;
            Ok(server)
        };
        let late = |_| format!("{address}: no response within {CONNECTED_WITHIN:?}");
        timeout(CONNECTED_WITHIN, connecting).await.map_err(late)?
    }

    /// Redis checks authentication only at the first command. If that were a large message, it
    /// would return a protocol error that does not mention the login.
    async fn expect_login(&self) -> Result<(), String> {
        match self.ask(&cmd("PING")).await {
            Err(Refused::By(error)) if error.code() == "NOAUTH" => Err(format!(
                "{}: {}. Hint: put user:password@ or :password@ before the servers in the address; \
                 for sentinels, set the `sentinel_password` option",
                self.address,
                error_text(&error).trim_end_matches('.')
            )),
            Err(Refused::By(error)) if error.code() == "LOADING" => {
                Err(format!("{}: {}", self.address, error_text(&error)))
            }
            // A permission error also proves that the login succeeded.
            Ok(_) | Err(Refused::By(_)) => Ok(()),
            Err(Refused::Lost(problem)) => Err(problem),
        }
    }

    async fn open(
        address: &str,
        tls: Option<&Arc<ClientConfig>>,
        login: Option<&Login>,
        database: i64,
    ) -> Result<Self, RedisError> {
        let mut who = RedisConnectionInfo::default().set_db(database);
        if let Some(login) = login {
            if !login.user.is_empty() {
                who = who.set_username(&login.user);
            }
            who = who.set_password(login.password.as_deref().unwrap_or_default());
        }
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let progress = Progress::default();
        let stream = progress.watch(stream);
        let mut driver = JoinSet::new();
        let connection = match tls {
            None => {
                let opened = MultiplexedConnection::new_with_config(&who, stream, config).await?;
                driver.spawn(opened.1);
                opened.0
            }
            Some(tls) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                let host = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let host = host.map_err(io::Error::other)?;
                let stream = tokio::select! {
                    secured = TlsConnector::from(tls.clone()).connect(host, stream) => secured?,
                    problem = stranger(address) => return Err(io::Error::other(problem).into()),
                };
                let opened = MultiplexedConnection::new_with_config(&who, stream, config).await?;
                driver.spawn(opened.1);
                opened.0
            }
        };
        let mut server = Self {
            address: address.to_owned(),
            value_max: USUAL_VALUE_MAX,
            problem: OnceLock::new(),
            unconfirmed: Mutex::default(),
            connection,
            progress,
            _driver: driver,
        };
        if let Some(limit) = server.setting("proto-max-bulk-len").await {
            server.value_max = limit.parse().unwrap_or(USUAL_VALUE_MAX);
        }
        Ok(server)
    }

    /// A setting of the server's, where we may read them.
    pub async fn setting(&self, name: &str) -> Option<String> {
        let answer = self.ask(cmd("CONFIG").arg("GET").arg(name)).await.ok()?;
        redis::from_redis_value::<Vec<String>>(answer).ok()?.pop()
    }

    /// Warns if the server's settings can lose messages, or cannot be read.
    pub async fn warn_of_forgetting(&self, asked: Confirmation) {
        let address = &self.address;
        let settings = ["appendonly", "appendfsync", "maxmemory-policy"];
        let [kept, synced, policy] = settings.map(|name| self.setting(name));
        let (kept, synced, policy) = (kept.await, synced.await, policy.await);
        for warning in forgetting(kept.as_deref(), synced.as_deref(), policy.as_deref(), asked) {
            tracing::warn!(%address, "{warning}");
        }
    }

    /// Why nothing is sent to it any more, if so.
    pub fn problem(&self) -> Option<String> {
        self.problem.get().cloned()
    }

    /// Sends nothing to it any more.
    pub fn give_up(&self, problem: &str) {
        self.problem.get_or_init(|| problem.to_owned());
    }

    /// The response to one command.
    pub async fn ask(&self, command: &Cmd) -> Result<Value, Refused> {
        let mut connection = self.connection.clone();
        let response = connection.send_packed_command(command);
        match self.wait(size(command), response).await {
            Ok(Value::ServerError(error)) => Err(Refused::By(error)),
            response => response.map_err(Refused::Lost),
        }
    }

    /// Returns the response to each command of `pipeline`, or why the connection was lost.
    pub async fn ask_all(&self, pipeline: &Pipeline) -> Result<Vec<Value>, String> {
        let mut connection = self.connection.clone();
        // The server responds to each command when it has read it.
        let largest = pipeline.cmd_iter().map(size).max().unwrap_or_default();
        let responses = connection.send_packed_commands(pipeline, 0, pipeline.len());
        self.wait(largest, responses).await
    }

    async fn wait<T>(
        &self,
        bytes: usize,
        response: impl Future<Output = Result<T, RedisError>>,
    ) -> Result<T, String> {
        let problem = match self.progress.wait(ANSWERED_WITHIN, bytes, response).await {
            Some(Ok(response)) => return Ok(response),
            Some(Err(error)) => format!("{}: {error}", self.address),
            None => format!("{}: timed out", self.address),
        };
        self.give_up(&problem);
        Err(problem)
    }

    /// Waits until this connection's writes are as durable as `asked` requires.
    pub async fn confirm(&self, asked: Confirmation) -> Result<(), Unconfirmed> {
        let Confirmation { replicas, fsync } = asked;
        let millis = COPIED_WITHIN.as_millis() as u64;
        let answer = match fsync {
            true => {
                self.ask(cmd("WAITAOF").arg(1).arg(replicas).arg(millis))
                    .await
            }
            false => self.ask(cmd("WAIT").arg(replicas).arg(millis)).await,
        };
        let unconfirmed = |text, is_unfit| Err(Unconfirmed { text, is_unfit });
        let (on_disk, copies) = match answer {
            Ok(Value::Int(copies)) => (true, copies),
            Ok(Value::Array(counts))
                if let [Value::Int(local), Value::Int(copies)] = counts[..] =>
            {
                (local > 0, copies)
            }
            Ok(other) => return unconfirmed(format!("unexpected response {other:?}"), true),
            Err(Refused::By(error)) if is_unsupported(&error) => {
                return unconfirmed(error_text(&error), true);
            }
            Err(refused) => {
                // It may have become a replica.
                self.give_up(&refused.text());
                return unconfirmed(refused.text(), false);
            }
        };
        if on_disk && copies >= replicas as i64 {
            return Ok(());
        }
        let text = match on_disk {
            true => {
                format!("{copies} of {replicas} replicas have the messages after {COPIED_WITHIN:?}")
            }
            false => format!("the messages are not on disk after {COPIED_WITHIN:?}"),
        };
        unconfirmed(format!("{}: {text}", self.address), false)
    }

    /// Whether this message is stored, and only lacks its confirmation.
    pub fn lacks_confirmation_of(&self, message: &Pending) -> bool {
        let unconfirmed = self.unconfirmed();
        !unconfirmed.is_empty() && unconfirmed.contains(&message.identity())
    }

    /// Remembers what is stored and not confirmed, so that it is not stored again.
    pub fn remember(&self, messages: Vec<&Pending>) {
        let mut unconfirmed = self.unconfirmed();
        unconfirmed.extend(messages.into_iter().map(Pending::identity));
        if unconfirmed.len() > limits::UNSETTLED_MAX {
            self.give_up("too many unconfirmed messages");
        }
    }

    /// All of them are confirmed.
    pub fn forget(&self) {
        self.unconfirmed().clear();
    }

    fn unconfirmed(&self) -> MutexGuard<'_, HashSet<Identity>> {
        self.unconfirmed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the warnings about a server's settings. `None` is a setting that cannot be read.
fn forgetting(
    appendonly: Option<&str>,
    appendfsync: Option<&str>,
    policy: Option<&str>,
    asked: Confirmation,
) -> Vec<&'static str> {
    let mut warnings = Vec::new();
    match (appendonly, appendfsync) {
        (Some("no"), _) => {
            warnings.push("this Redis loses messages when it restarts. Hint: set appendonly yes");
        }
        // With this option the server confirms each fsync.
        _ if asked.fsync => {}
        (Some(_), Some("always")) => {}
        (Some(_), Some(_)) => warnings.push(
            "this Redis acknowledges writes up to two seconds before it persists them, and loses \
             those writes if it is killed. Hint: set appendfsync always, or the option fsync = \
             true",
        ),
        _ => warnings.push(
            "cannot check whether this Redis persists messages: the user may not read its \
             configuration. Hint: verify appendonly yes, appendfsync always and maxmemory-policy \
             noeviction, or grant +config|get",
        ),
    }
    if policy.is_some_and(|policy| policy.starts_with("allkeys")) {
        warnings.push(
            "this Redis evicts entire streams when its memory is full. Hint: set maxmemory-policy \
             noeviction",
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_that_nobody_tells_is_not_said_to_be_wrong() {
        let asked = |fsync| Confirmation { replicas: 0, fsync };
        for (kept, synced, policy, fsync, error_text) in [
            (
                Some("yes"),
                Some("always"),
                Some("noeviction"),
                false,
                &[][..],
            ),
            (None, None, None, false, &["cannot check"]),
            (None, None, None, true, &[]),
            (Some("no"), Some("always"), None, false, &["loses messages"]),
            (Some("yes"), Some("everysec"), None, false, &["two seconds"]),
            (
                Some("yes"),
                Some("everysec"),
                Some("allkeys-lru"),
                true,
                &["entire streams"],
            ),
        ] {
            let warnings = forgetting(kept, synced, policy, asked(fsync));
            assert_eq!(warnings.len(), error_text.len(), "{warnings:?}");
            for (warning, part) in warnings.iter().zip(error_text) {
                assert!(warning.contains(part), "{warning}");
            }
        }
    }
}
