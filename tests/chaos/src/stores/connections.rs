//! Counts each relay's connections, as the server sees them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use outbox_tests::postgres::Server;
use tokio::time::sleep;

use super::relays::{RELAYS, login};
use super::tenants::CONTROL;

const SAMPLE_EVERY: Duration = Duration::from_millis(200);

const SESSIONS: &str = "
    select pid from pg_stat_activity
     where usename = $1 and backend_start > clock_timestamp() - make_interval(secs => $2)";

#[derive(Debug)]
struct Relay {
    /// Older sessions belong to a killed process. One that waits for a lock outlives its client.
    started: Instant,
    sessions: Vec<i32>,
    most: usize,
}

/// The connections of all relays.
#[derive(Debug)]
pub struct Connections([Mutex<Relay>; RELAYS]);

impl Connections {
    /// Call it before the relays start.
    pub fn new() -> Self {
        Self(std::array::from_fn(|_| {
            Mutex::new(Relay {
                started: Instant::now(),
                sessions: Vec::new(),
                most: 0,
            })
        }))
    }

    /// Call it as soon as a relay's process is replaced.
    pub fn note_restart(&self, n: usize) {
        self.relay(n).started = Instant::now();
    }

    /// Returns the most connections that any relay has had.
    pub fn most(&self) -> usize {
        (0..RELAYS).map(|n| self.relay(n).most).max().unwrap_or(0)
    }

    /// Samples until it is dropped, and connects again after a restart of the server.
    pub async fn watch(&self, server: &Server) {
        loop {
            let _ = self.sample(server).await;
            sleep(SAMPLE_EVERY).await;
        }
    }

    /// The server still lists a closed connection until its process exits, so a session counts
    /// only if two consecutive samples have it.
    async fn sample(&self, server: &Server) -> Result<()> {
        let mut connection = server.connect(CONTROL).await?;
        loop {
            for n in 0..RELAYS {
                let age = self.relay(n).started.elapsed().as_secs_f64();
                let sessions = sqlx::query_scalar(SESSIONS).bind(login(n)).bind(age);
                let sessions: Vec<i32> = sessions.fetch_all(&mut connection).await?;
                let mut relay = self.relay(n);
                let lasting = sessions.iter().filter(|id| relay.sessions.contains(id));
                relay.most = lasting.count().max(relay.most);
                relay.sessions = sessions;
            }
            sleep(SAMPLE_EVERY).await;
        }
    }

    fn relay(&self, n: usize) -> MutexGuard<'_, Relay> {
        self.0[n].lock().unwrap_or_else(PoisonError::into_inner)
    }
}
