//! The handle of a running broker.

use std::net::SocketAddr;
use std::sync::Arc;

use outbox_log_broker::Log;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::task::TaskTracker;

use crate::audit::{Audit, Event};
use crate::error::StartError;
use crate::group;
use crate::limits::STOP_TIME_MAX;
use crate::options::{Advertised, BrokerOptions};
use crate::security::options::SecurityOptions;
use crate::security::{Security, delete_replaced, ensure_salt_secret};
use crate::server;
use crate::shared::Shared;

/// A running broker. Dropping it closes every connection immediately. [`Broker::stop`] lets
/// in-flight requests finish first.
pub struct Broker {
    shared: Arc<Shared>,
    local_addr: SocketAddr,
    server: JoinHandle<()>,
    connections: TaskTracker,
}

impl std::fmt::Debug for Broker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Broker")
            .field("local_addr", &self.local_addr)
            .finish_non_exhaustive()
    }
}

impl Broker {
    /// Opens the log and starts serving it. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running.
    pub async fn start(options: BrokerOptions) -> Result<Self, StartError> {
        options.check()?;
        let log_options = options.log.clone();
        let opened = tokio::task::spawn_blocking(move || Log::open(log_options)).await;
        let log = opened.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
        Self::start_on(log, options).await
    }

    /// Starts serving an open log, which other code in this process may use concurrently.
    /// `options.log` is ignored.
    ///
    /// # Errors
    /// As [`Broker::start`].
    pub async fn start_on(log: Arc<Log>, options: BrokerOptions) -> Result<Self, StartError> {
        options.check()?;
        let security = security(&options.security, &log).await?;
        warn_of_risks(&options);
        options.check_name();
        let (log_in, encrypted) = (
            options.security.authenticates(),
            options.security.tls.is_some(),
        );
        // Passwords are not kept.
        let options = BrokerOptions {
            security: SecurityOptions::default(),
            ..options
        };
        let audit = Audit::start(options.audit.as_ref()).map_err(|source| StartError::Audit {
            path: options.audit.clone().map(|o| o.path).unwrap_or_default(),
            source,
        })?;
        let addr = options.listen;
        let listen = |source| StartError::Listen { addr, source };
        let listener = server::listen(addr).map_err(listen)?;
        let local_addr = listener.local_addr().map_err(listen)?;
        let advertised = match &options.advertised {
            // Port 0 means the port that was bound.
            Some(Advertised { host, port: 0 }) => Advertised {
                host: host.clone(),
                port: local_addr.port(),
            },
            Some(advertised) => advertised.clone(),
            None => local_addr.into(),
        };
        tracing::info!(
            addr = %local_addr,
            %advertised,
            log_in,
            encrypted,
            "serving Kafka's protocol"
        );
        let shared = Shared::new(log, security, audit, options, advertised);
        Ok(Self::serve(Arc::new(shared), listener, local_addr))
    }

    /// Neither `async` nor inlined. Otherwise every crate that starts a broker would compile the
    /// whole server again, which takes minutes.
    #[inline(never)]
    fn serve(shared: Arc<Shared>, listener: TcpListener, local_addr: SocketAddr) -> Self {
        tokio::spawn(shared.groups.clone().run_timer(shared.stop.clone()));
        let connections = TaskTracker::new();
        // Tracked, because the task keeps the log open.
        connections.spawn(group::offsets::expire(shared.clone()));
        let server = tokio::spawn(server::run(shared.clone(), listener, connections.clone()));
        Self {
            shared,
            local_addr,
            server,
            connections,
        }
    }

    /// The listener's address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// The log that it serves.
    pub fn log(&self) -> &Arc<Log> {
        &self.shared.log
    }

    /// Applies new users, rules and certificates without a restart. Connections stay open, and
    /// changed permissions apply from their next request. Certificates apply to new connections.
    ///
    /// # Errors
    /// When the options are rejected. The previous ones stay in effect.
    pub async fn reload(&self, security: SecurityOptions) -> Result<(), StartError> {
        let options = BrokerOptions {
            security,
            ..self.shared.options.clone()
        };
        options.check()?;
        options.check_name();
        let shared = self.shared.clone();
        let _one = self.shared.security.altering.lock().await;
        if !options.security.users.is_empty() {
            ensure_salt_secret(&self.shared.log).await;
        }
        let users = options.security.users.clone();
        let reload = move || shared.security.reload(&options.security, &shared.log);
        let reloaded = tokio::task::spawn_blocking(reload).await;
        let reloaded =
            reloaded.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        let changes = reloaded?;
        delete_replaced(&self.shared.log, &users).await;
        for (event, on) in &changes {
            tracing::info!(event, on, "applied a configuration change");
            self.shared.audit.record(&Event {
                user: "",
                peer: self.local_addr,
                event,
                on,
                detail: "by the configuration",
            });
        }
        tracing::info!(
            changes = changes.len(),
            "reloaded users, rules and certificates; other changes require a restart"
        );
        Ok(())
    }

    /// Shuts down gracefully: stops accepting connections and requests, responds to the Produce
    /// requests already received, and cancels long polls. Waits at most [`STOP_TIME_MAX`]. The log
    /// is checkpointed and closed when its last reference is dropped.
    pub async fn stop(mut self) {
        self.shared.stop.cancel();
        let _ = (&mut self.server).await;
        let ended = tokio::time::timeout(STOP_TIME_MAX, self.connections.wait()).await;
        if ended.is_err() {
            let left = self.connections.len();
            tracing::warn!(
                left,
                "stopped without waiting for the remaining connections"
            );
        }
        let log = self.shared.log.clone();
        drop(self);
        // Closing the log blocks.
        let _ = tokio::task::spawn_blocking(move || drop(log)).await;
    }
}

/// Warns about insecure settings on a non-loopback listener.
fn warn_of_risks(options: &BrokerOptions) {
    let (addr, security) = (options.listen, &options.security);
    if addr.ip().is_loopback() {
        return;
    }
    if security.tls.is_none() {
        tracing::warn!(
            %addr,
            "connections are not encrypted, so records can be read on the network. Hint: \
             configure [broker.tls]"
        );
    }
    if !security.users.is_empty() && security.rules.is_empty() {
        tracing::warn!(
            "every user may read, change and delete everything. Hint: add [[broker.allow]] rules"
        );
    }
}

/// Sets up security on a blocking thread, because that hashes passwords and reads files.
async fn security(options: &SecurityOptions, log: &Arc<Log>) -> Result<Security, StartError> {
    if !options.users.is_empty() {
        ensure_salt_secret(log).await;
    }
    let (own, held) = (options.clone(), log.clone());
    let made = tokio::task::spawn_blocking(move || Security::new(&own, &held)).await;
    let made = made.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
    delete_replaced(log, &options.users).await;
    Ok(made)
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}
