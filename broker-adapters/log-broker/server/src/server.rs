//! The listener.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::task::TaskTracker;

use crate::admission::Cooldown;
use crate::audit::Event;
use crate::connection::Connection;
use crate::error::ConnectionError;
use crate::filter::Filter;
use crate::limits::{
    ACCEPT_PAUSE, ACCEPT_QUEUE, CLOSED_REST, CLOSED_WITHOUT_REST, FIRST_REQUEST_MAX, FLOOD_PACE,
    KEEPALIVE, NEWCOMER_PACE, NEWCOMER_PACE_TLS, REFUSALS_SAID_EVERY,
};
use crate::security::Principal;
use crate::security::limits::LOGIN_TIME_MAX;
use crate::session::Session;
use crate::shared::Shared;
use crate::slots::{Full, Slot};

/// The first byte of a TLS handshake. Any other first byte is cheap to reject.
const TLS_HANDSHAKE: u8 = 0x16;

/// Why a connection is closed on accept.
#[derive(Debug, thiserror::Error)]
enum Closed {
    #[error("too many connections, in total or from one address: the limit is {}", .0.limit)]
    Full(Full),
    #[error(
        "connection flood: more than one connection per {FLOOD_PACE:?} fails or stays unused. \
         Hint: block the source with a firewall"
    )]
    Flood,
}

/// Listens with a large backlog, because a client that overflows it retries only after a second.
pub(crate) fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(ACCEPT_QUEUE)
}

/// Accepts connections until the broker stops.
pub(crate) async fn run(shared: Arc<Shared>, listener: TcpListener, connections: TaskTracker) {
    let flooded = Notify::new();
    tokio::select! {
        // Cancelling this while it waits for a slot closes one new connection.
        () = accept_all(&shared, &listener, &connections, &flooded) => {}
        () = filter_floods(&shared, &listener, &flooded) => {}
        () = shared.stop.cancelled() => {}
    }
    connections.close();
}

/// The accept loop, which never returns. Notifies `flooded` after every [`CLOSED_WITHOUT_REST`]
/// rejected connections.
async fn accept_all(
    shared: &Arc<Shared>,
    listener: &TcpListener,
    connections: &TaskTracker,
    flooded: &Notify,
) {
    let (mut warned_at, mut closed) = (None, 0);
    loop {
        match accept(shared, listener).await {
            Ok((peer, Ok((stream, slot)))) => {
                connections.spawn(serve(shared.clone(), stream, peer, slot));
            }
            Ok((peer, Err(why))) => {
                shared.meters.refused.increment(1);
                if is_due(&mut warned_at) {
                    tracing::warn!(%peer, "closing connections: {why}");
                }
                closed = (closed + 1) % CLOSED_WITHOUT_REST;
                if closed == 0 {
                    flooded.notify_one();
                    sleep(CLOSED_REST).await;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Makes the kernel drop what the flood guard would reject, one round at a time. Never returns.
async fn filter_floods(shared: &Shared, listener: &TcpListener, flooded: &Notify) {
    let mut warned_at = None;
    loop {
        flooded.notified().await;
        let mut attached = None;
        while let Some((filter, until)) = shared.flood_guard.blocked(&shared.known) {
            if attached.as_ref() != Some(&filter)
                && let Err(error) = filter.attach(listener.into())
                && is_due(&mut warned_at)
            {
                tracing::warn!(
                    %error,
                    "cannot drop a connection flood in the kernel; accepting and closing its \
                     connections instead"
                );
            }
            attached = Some(filter);
            if timeout_at(until, flooded.notified()).await.is_err() {
                break;
            }
        }
        Filter::detach(listener.into());
    }
}

/// Returns the next connection and its slot, or the reason for rejecting it.
async fn accept(
    shared: &Shared,
    listener: &TcpListener,
) -> io::Result<(SocketAddr, Result<(TcpStream, Slot), Closed>)> {
    let (stream, peer) = listener.accept().await?;
    let is_known = shared.known.has(peer.ip());
    if !shared.flood_guard.admit(peer.ip(), is_known) {
        return Ok((peer, Err(Closed::Flood)));
    }
    let slot = shared.slots.take(peer.ip(), is_known).await;
    let taken = slot.map(|slot| (stream, slot));
    Ok((peer, taken.map_err(Closed::Full)))
}

/// Rate-limits a recurring warning. Returns whether it is due, and if so records the time.
fn is_due(warned_at: &mut Option<Instant>) -> bool {
    let is_due = warned_at.is_none_or(|at| at.elapsed() > REFUSALS_SAID_EVERY);
    if is_due {
        *warned_at = Some(Instant::now());
    }
    is_due
}

/// An open connection, counted until it is dropped.
struct Counted(Arc<Shared>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.meters.connections.decrement(1.0);
    }
}

async fn serve(shared: Arc<Shared>, stream: TcpStream, peer: SocketAddr, slot: Slot) {
    tracing::debug!(%peer, "connected");
    shared.meters.accepted.increment(1);
    shared.meters.connections.increment(1.0);
    let counted = Counted(shared.clone());
    // Taken before reading the rules, so that any later change applies to this connection.
    let since = Instant::now();
    let rules = shared.security.rules();
    let (tls, initial_principal) = (rules.tls.clone(), rules.initial_principal());
    drop(rules);
    let session = Arc::new(Session::new(
        peer,
        since,
        tls.is_some(),
        initial_principal,
        slot,
    ));
    let talk = async {
        let Some(cooldown) = Box::pin(admit(&shared, &stream, peer, tls.is_some())).await else {
            return Ok(());
        };
        // Deferred until admission to save system calls: most connections of a flood are evicted
        // while they wait.
        prepare(&stream)?;
        match tls {
            None => {
                Connection::new(shared, session.clone(), stream, cooldown)
                    .run()
                    .await
            }
            // Boxed, or every connection would use as much memory as a TLS connection.
            Some(tls) => {
                Box::pin(serve_encrypted(
                    shared,
                    session.clone(),
                    tls,
                    stream,
                    cooldown,
                ))
                .await
            }
        }
    };
    // Dropping a connection that has not authenticated, or has sent no request, loses no work.
    let served = tokio::select! {
        ended = talk => ended,
        () = session.evicted() => Err(ConnectionError::Evicted),
        () = overdue(&session) => Err(ConnectionError::LoginStalled(LOGIN_TIME_MAX)),
    };
    match served {
        Ok(()) => tracing::debug!(%peer, "disconnected"),
        Err(error) if error.is_usual() => tracing::debug!(%peer, %error, "disconnected"),
        Err(error) => {
            counted.0.meters.misbehaved.increment(1);
            tracing::warn!(%peer, %error, "closed a connection");
        }
    }
}

/// Waits for the client's first byte, then for an admission token. Returns `None` if the client
/// sends nothing or the broker stops.
async fn admit(
    shared: &Shared,
    stream: &TcpStream,
    peer: SocketAddr,
    is_tls: bool,
) -> Option<Cooldown> {
    let admitted = async {
        let time_limit = shared.options.idle_time.min(FIRST_REQUEST_MAX);
        let mut first = [0];
        let Ok(Ok(1..)) = timeout(time_limit, stream.peek(&mut first)).await else {
            return None;
        };
        // Continue even if the client has disconnected, since it may have sent complete requests.
        let token = shared.admission.take(peer.ip(), &shared.known).await;
        // The cooldown starts now, so a client that stalls its login is charged too, and cannot
        // hold the token indefinitely.
        Some(token.cooldown(match is_tls && first == [TLS_HANDSHAKE] {
            true => NEWCOMER_PACE_TLS,
            false => NEWCOMER_PACE,
        }))
    };
    shared.stop.run_until_cancelled(admitted).await.flatten()
}

async fn serve_encrypted(
    shared: Arc<Shared>,
    session: Arc<Session>,
    tls: TlsAcceptor,
    stream: TcpStream,
    cooldown: Cooldown,
) -> Result<(), ConnectionError> {
    let shaken = timeout(LOGIN_TIME_MAX, tls.accept(stream));
    let shaken = shared.stop.run_until_cancelled(shaken).await;
    match shaken.ok_or(ConnectionError::Stopping)? {
        Ok(Ok(stream)) => {
            let identified = identify(&shared, &session, &stream);
            identified.inspect_err(|error| record_denied(&shared, &session, error))?;
            Connection::new(shared, session, stream, cooldown)
                .run()
                .await
        }
        Ok(Err(error)) => {
            let cause = error
                .get_ref()
                .and_then(|cause| cause.downcast_ref::<rustls::Error>());
            let is_of_certificate = matches!(
                cause,
                Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented)
            );
            let error = ConnectionError::Tls(error);
            if is_of_certificate {
                record_denied(&shared, &session, &error);
            }
            Err(error)
        }
        Err(_) => Err(ConnectionError::LoginStalled(LOGIN_TIME_MAX)),
    }
}

/// Counts and audits a failed certificate authentication.
fn record_denied(shared: &Shared, session: &Session, error: &ConnectionError) {
    shared.meters.failed_logins.increment(1);
    shared.audit.record_repeated(&Event {
        user: "",
        peer: session.peer,
        event: "login_failed",
        on: "",
        detail: &error.to_string(),
    });
}

/// Authenticates the client by its certificate, if certificates identify users.
fn identify(
    shared: &Shared,
    session: &Session,
    stream: &TlsStream<TcpStream>,
) -> Result<(), ConnectionError> {
    let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let user = shared
        .security
        .certified(shown.first().map(|shown| &**shown))?;
    let Some(user) = user else {
        return Ok(());
    };
    let authenticate_as = session.authenticate_as(Principal::Certified(user.clone()));
    authenticate_as.map_err(|full| ConnectionError::TooMany(full.limit))?;
    session.attach_meters(shared.quotas.meters(&user), &shared.security);
    shared.audit.record_repeated(&Event {
        user: &user,
        peer: session.peer,
        event: "logged_in",
        on: "",
        detail: "by certificate",
    });
    Ok(())
}

/// Completes if the client has not authenticated by the login timeout.
async fn overdue(session: &Session) {
    if session.principal().is_none() {
        sleep(LOGIN_TIME_MAX).await;
    }
    if session.principal().is_some() {
        std::future::pending().await
    }
}

fn prepare(stream: &TcpStream) -> io::Result<()> {
    Filter::detach(stream.into());
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}
