//! Statements in progress. A session waits briefly for one that may return what it needs.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use outbox_core::Seq;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::lock;

/// A statement that runs for longer is not waited for: its connection may be dead. A shorter limit
/// reads large pages twice on slow links.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How many statements a session waits for before it runs its own. Together they must stay below
/// the shortest timeout of a store call, which is 3 s.
const WAITS_MAX: u32 = 2;

/// What a statement reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Sequence,
    Locks,
    /// The rows after `position`. It serves sessions whose position is up to `through`.
    Rows {
        position: Seq,
        through: Seq,
    },
}

impl Subject {
    fn serves(self, wanted: Self) -> bool {
        match (self, wanted) {
            (Self::Rows { position, through }, Self::Rows { position: at, .. }) => {
                (position..=through).contains(&at)
            }
            _ => self == wanted,
        }
    }
}

#[derive(Debug)]
struct Running {
    subject: Subject,
    began: Instant,
    /// Closes when the statement has ended.
    ended: watch::Receiver<()>,
}

/// The statements that a group's sessions are running.
#[derive(Clone, Debug, Default)]
pub(super) struct Flights(Arc<Mutex<Vec<Running>>>);

/// Announces a statement until it is dropped. Publish the result first.
#[derive(Debug)]
pub(crate) struct Flight {
    _ended: watch::Sender<()>,
}

/// One session's attempts to get one result.
#[derive(Debug)]
pub(crate) struct Waiter {
    flights: Flights,
    subject: Subject,
    waits: u32,
}

impl Flights {
    pub(super) fn waiter(&self, subject: Subject) -> Waiter {
        Waiter {
            flights: self.clone(),
            subject,
            waits: 0,
        }
    }
}

impl Waiter {
    /// Returns a flight if the caller is to run the statement. Returns `None` after waiting for
    /// another session's. The caller must hold no connection, because that session may need it.
    pub(crate) async fn next(&mut self) -> Option<Flight> {
        match self.board() {
            Ok(flight) => Some(flight),
            Err((mut ended, deadline)) => {
                self.waits += 1;
                timeout_at(deadline, ended.changed()).await.ok();
                None
            }
        }
    }

    fn board(&self) -> Result<Flight, (watch::Receiver<()>, Instant)> {
        let (mut running, now) = (lock(&self.flights.0), Instant::now());
        running.retain(|r| r.ended.has_changed().is_ok() && now < r.began + WAIT_MAX);
        let other = running.iter().find(|r| r.subject.serves(self.subject));
        if let Some(other) = other.filter(|_| self.waits < WAITS_MAX) {
            return Err((other.ended.clone(), other.began + WAIT_MAX));
        }
        let (sender, ended) = watch::channel(());
        running.push(Running {
            subject: self.subject,
            began: now,
            ended,
        });
        Ok(Flight { _ended: sender })
    }
}
