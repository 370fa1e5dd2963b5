//! Where the destinations send, and what has arrived there.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path as UrlPath, State};
use axum::routing::post;
use outbox_log_broker::Log;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpSocket;
use tokio_util::task::AbortOnDropHandle;

/// Each payload begins with its message's number, in this many digits.
pub const NUMBER_DIGITS: usize = 10;

/// A thousand webhooks connect at once.
const LISTEN_BACKLOG: u32 = 4_096;

/// The numbers of the messages that each destination got, in the order of arrival.
type Arrivals = Arc<Mutex<HashMap<usize, Vec<i64>>>>;

/// The kind of every destination of a run.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// One loopback HTTP receiver, with a path for each destination.
    Webhook,
    /// A bundled log for each destination.
    Log,
}

/// The receiving side of a run.
pub enum Sink {
    Webhook {
        port: u16,
        arrivals: Arrivals,
        _serving: AbortOnDropHandle<std::io::Result<()>>,
    },
    Log(PathBuf),
}

impl Sink {
    pub fn new(kind: Kind, directory: &Path) -> anyhow::Result<Self> {
        if let Kind::Log = kind {
            return Ok(Self::Log(directory.to_owned()));
        }
        let mut files = getrlimit(Resource::Nofile);
        files.current = files.maximum.or(files.current);
        setrlimit(Resource::Nofile, files)?;
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into())?;
        let listener = socket.listen(LISTEN_BACKLOG)?;
        let (port, arrivals) = (listener.local_addr()?.port(), Arrivals::default());
        let router = Router::new().route("/{destination}", post(receive).head(async || ()));
        let serve = axum::serve(listener, router.with_state(arrivals.clone()));
        Ok(Self::Webhook {
            port,
            arrivals,
            _serving: AbortOnDropHandle::new(tokio::spawn(serve.into_future())),
        })
    }

    /// Returns the lines of a destination's configuration that name its broker.
    pub fn configuration(&self, destination: usize) -> String {
        match self {
            Self::Webhook { port, .. } => format!(
                "broker = \"http://127.0.0.1:{port}/{destination}\"\n\
                 options = {{ allow_private = true }}"
            ),
            Self::Log(_) => format!("broker = \"log:./log-{destination}\""),
        }
    }

    /// Returns how many requests the webhook receiver has got.
    pub fn requests(&self) -> usize {
        match self {
            Self::Webhook { arrivals, .. } => lock(arrivals).values().map(Vec::len).sum(),
            Self::Log(_) => 0,
        }
    }

    /// Returns the numbers that a destination got. The relay must have stopped.
    pub fn numbers(&self, destination: usize) -> anyhow::Result<Vec<i64>> {
        let directory = match self {
            Self::Webhook { arrivals, .. } => {
                return Ok(lock(arrivals).remove(&destination).unwrap_or_default());
            }
            Self::Log(directory) => directory,
        };
        let log = Log::view(directory.join(format!("log-{destination}")))?;
        let mut numbers = Vec::new();
        for (topic, options) in log.topics() {
            for partition in 0..options.partitions {
                log.scan(&topic, partition, 0, |record| {
                    numbers.push(number(record.value.unwrap_or_default()));
                    ControlFlow::<()>::Continue(())
                })?;
            }
        }
        Ok(numbers)
    }
}

async fn receive(State(all): State<Arrivals>, UrlPath(destination): UrlPath<usize>, body: Bytes) {
    let number = number(&body);
    lock(&all).entry(destination).or_default().push(number);
}

/// Returns -1, which no message has, for a malformed payload.
fn number(payload: &[u8]) -> i64 {
    let digits = payload.get(..NUMBER_DIGITS).map(String::from_utf8_lossy);
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(-1)
}

fn lock(arrivals: &Arrivals) -> MutexGuard<'_, HashMap<usize, Vec<i64>>> {
    arrivals.lock().unwrap_or_else(PoisonError::into_inner)
}
