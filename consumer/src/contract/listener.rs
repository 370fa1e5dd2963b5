//! Receives PostgreSQL's wake-up notifications, so that an idle consumer fetches once a second.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use commitsend_lite::internal::{Listen, Notifications, PROBE};
use commitsend_lite::{DriverError, Reply};
use outbox_core::Inbox;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::jobs::wakeups::Wakeups;
use crate::settings::ListenOn;
use crate::state::State;

/// The first and the longest pause before the listener connects again.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// How often the connection is tested.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// How long that test, or a new connection, may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How long a probe's notification may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// With fewer spare connections than this, they are counted every [`SCARCE_INTERVAL`].
const SCARCE: i64 = 10;
const SCARCE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the listener leaves the last connection to others.
const GIVE_WAY: Duration = Duration::from_secs(300);

/// The listeners of this process, one for each pool.
static LISTENERS: Mutex<Vec<Weak<Listener>>> = Mutex::new(Vec::new());

/// Listens until the future is dropped. Returns at once if the consumer only polls.
pub(crate) async fn run<I: Inbox>(state: Arc<State<I>>) {
    let Some(runs) = state.runs().filter(|_| !state.has_broker) else {
        return;
    };
    let pool = match &state.settings.listen {
        ListenOn::Nothing => None,
        ListenOn::Inbox => runs.listen_pool(),
        ListenOn::Other(pool) => pool.clone(),
    };
    if let Some((pool, payload)) = pool.zip(runs.wake_up_payload(state.consumer())) {
        let listener = Listener::shared(pool);
        listener.subscribe(payload, &state.process.wakeups);
        let is_chosen = matches!(state.settings.listen, ListenOn::Other(_));
        listener.serve(is_chosen).await;
    }
}

struct Listener {
    pool: Arc<dyn Listen>,
    /// Its holder reads the connection for all consumers. The next one takes over when it stops, so
    /// the listener depends on no consumer's runtime.
    turn: tokio::sync::Mutex<()>,
    subscribers: Mutex<Subscribers>,
}

#[derive(Default)]
struct Subscribers {
    is_listening: bool,
    /// Each with the payload that wakes it.
    consumers: Vec<(String, Weak<Wakeups>)>,
}

/// Makes the consumers poll again when it is dropped.
struct Listening<'a>(&'a Listener);

impl Drop for Listening<'_> {
    fn drop(&mut self) {
        self.0.set_listening(false);
    }
}

impl Listener {
    fn shared(pool: Arc<dyn Listen>) -> Arc<Self> {
        let mut all = lock(&LISTENERS);
        all.retain(|listener| listener.strong_count() > 0);
        let mut live = all.iter().filter_map(Weak::upgrade);
        if let Some(listener) = live.find(|listener| listener.pool.pool_id() == pool.pool_id()) {
            return listener;
        }
        let listener = Arc::new(Self {
            pool,
            turn: tokio::sync::Mutex::default(),
            subscribers: Mutex::default(),
        });
        all.push(Arc::downgrade(&listener));
        listener
    }

    fn subscribe(&self, payload: String, wakeups: &Arc<Wakeups>) {
        let mut subscribers = lock(&self.subscribers);
        wakeups.set_listening(subscribers.is_listening);
        let consumers = &mut subscribers.consumers;
        consumers.retain(|(_, wakeups)| wakeups.strong_count() > 0);
        consumers.push((payload, Arc::downgrade(wakeups)));
    }

    /// Never returns. `is_chosen`: the user has passed the pool for this purpose.
    async fn serve(&self, is_chosen: bool) {
        let _turn = self.turn.lock().await;
        let mut pause = RETRY_MIN;
        while let Some(opened) = self.open(is_chosen).await.transpose() {
            let began = Instant::now();
            let ended = match opened {
                Ok(connection) => self.receive(connection).await,
                Err(error) => Err(error),
            };
            let Err(error) = ended else {
                tracing::info!(
                    "the database allows no further connection, so the consumer closes its \
                     listener and polls. Hint: raise the connection limit"
                );
                sleep(GIVE_WAY).await;
                continue;
            };
            if began.elapsed() >= PING_INTERVAL {
                pause = RETRY_MIN;
            }
            match pause == RETRY_MIN {
                true => tracing::info!(%error, "cannot listen for wake-up notifications; polling"),
                false => tracing::debug!(%error, "still cannot listen for wake-up notifications"),
            }
            sleep(pause).await;
            pause = RETRY_MAX.min(pause * 2);
        }
        tracing::info!(
            "wake-up notifications do not pass a connection pooler, so the consumer polls. Hint: \
             pass a direct pool to listen_on"
        );
        std::future::pending().await
    }

    /// Returns `None` behind a pooler. A proxy or a pooler in session mode only looks like one, so
    /// a chosen pool gets the chance to prove itself.
    async fn open(&self, is_chosen: bool) -> Result<Option<Box<dyn Notifications>>, DriverError> {
        let opened = bounded(self.pool.listen()).await?;
        if opened.is_some() || !is_chosen {
            return Ok(opened);
        }
        let Some(mut connection) = bounded(self.pool.listen_and_probe()).await? else {
            return Ok(None);
        };
        match timeout(PROBE_TIMEOUT, connection.receive()).await {
            Ok(Ok(payload)) if payload == PROBE => bounded(connection.ping()).await?,
            Ok(Err(error)) => return Err(error),
            _ => return Ok(None),
        }
        Ok(Some(connection))
    }

    /// Wakes consumers until the connection fails, or is the last one that the database allows. A
    /// worker needs that more, and its pool does not reveal a rejected connection.
    async fn receive(&self, mut connection: Box<dyn Notifications>) -> Result<(), DriverError> {
        let _listening = Listening(self);
        self.set_listening(true);
        let mut interval = SCARCE_INTERVAL;
        loop {
            let due = Instant::now() + interval;
            while let Ok(payload) = timeout_at(due, connection.receive()).await {
                self.wake(&payload?);
                if Instant::now() >= due {
                    break;
                }
            }
            interval = match bounded(connection.spare_connections()).await? {
                ..=0 => return Ok(()),
                1..SCARCE => SCARCE_INTERVAL,
                _ => PING_INTERVAL,
            };
            bounded(connection.ping()).await?;
        }
    }

    fn wake(&self, payload: &str) {
        let subscribers = lock(&self.subscribers);
        let named = subscribers.consumers.iter().filter(|(p, _)| p == payload);
        for wakeups in named.filter_map(|(_, wakeups)| wakeups.upgrade()) {
            wakeups.add(Duration::ZERO);
        }
    }

    fn set_listening(&self, is_listening: bool) {
        let mut subscribers = lock(&self.subscribers);
        subscribers.is_listening = is_listening;
        let consumers = subscribers.consumers.iter();
        for wakeups in consumers.filter_map(|(_, wakeups)| wakeups.upgrade()) {
            wakeups.set_listening(is_listening);
        }
    }
}

async fn bounded<T>(call: Reply<'_, T>) -> Result<T, DriverError> {
    let result = timeout(TIMEOUT, call).await;
    result.map_err(|_| format!("no connection or response within {TIMEOUT:?}"))?
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
