//! A webhook receiver that accepts healthy keys, and fails the others until it recovers.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::http::StatusCode;
use tokio::task::JoinSet;

/// What a message is. A payload is this letter and a number, padded with spaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// Of a healthy key. Its number is an index into [`State::healthy`].
    Healthy = b'h',
    /// The first message of the failing key with that number.
    First = b'f',
    /// A later message of that key.
    Later = b'l',
    /// Of a topic whose URL is gone.
    Gone = b'g',
}

/// What the receiver does, and what it has seen.
#[derive(Default)]
pub struct State {
    /// When each healthy message was enqueued, and when it arrived.
    pub healthy: Vec<(Instant, Option<Instant>)>,
    pub healthy_arrived: usize,
    /// How long a failing key's 500 takes.
    pub delay: Duration,
    pub has_recovered: bool,
    /// Requests for failing keys, accepted or not.
    pub retries: u64,
    /// Failing keys that have had a request.
    pub tried: HashSet<usize>,
    /// Failing keys whose first message was accepted, and those of which a later one was.
    pub firsts: HashSet<usize>,
    pub laters: HashSet<usize>,
    pub out_of_order: u64,
}

/// The state, shared with the server.
#[derive(Clone, Default)]
pub struct Receiver(Arc<Mutex<State>>);

impl Receiver {
    /// Listens on loopback for as long as `tasks` lives. Returns the destination's address.
    pub async fn listen(&self, tasks: &mut JoinSet<anyhow::Result<()>>) -> anyhow::Result<String> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let receiver = self.clone();
        let handler = async move |body: Bytes| {
            let (status, delay) = receiver.state().respond(&body);
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            status
        };
        let router = axum::Router::new().fallback(handler);
        tasks.spawn(async { Ok(axum::serve(listener, router).await?) });
        Ok(format!("http://{address}/{{topic}}?allow_private=true"))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn respond(&mut self, body: &[u8]) -> (StatusCode, Duration) {
        const OK: (StatusCode, Duration) = (StatusCode::OK, Duration::ZERO);
        // The relay's connection check has no body.
        let Some((kind, number)) = parse(body) else {
            return OK;
        };
        if kind == Kind::Healthy {
            let arrived = &mut self.healthy[number].1;
            self.healthy_arrived += usize::from(arrived.is_none());
            arrived.get_or_insert_with(Instant::now);
            return OK;
        }
        self.retries += 1;
        self.tried.insert(number);
        match kind {
            Kind::Gone => return (StatusCode::GONE, Duration::ZERO),
            _ if !self.has_recovered => return (StatusCode::INTERNAL_SERVER_ERROR, self.delay),
            Kind::First => self.firsts.insert(number),
            _ => self.laters.insert(number),
        };
        self.out_of_order += u64::from(!self.firsts.contains(&number));
        OK
    }
}

fn parse(body: &[u8]) -> Option<(Kind, usize)> {
    let (letter, number) = body.split_first()?;
    let kinds = [Kind::Healthy, Kind::First, Kind::Later, Kind::Gone];
    let kind = kinds.into_iter().find(|kind| *kind as u8 == *letter)?;
    Some((kind, str::from_utf8(number).ok()?.trim_end().parse().ok()?))
}
