//! Sessions of password logins. They are kept in memory and end with the process.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use tower_sessions::cookie::SameSite;
use tower_sessions::cookie::time::OffsetDateTime;
use tower_sessions::session::{Id, Record};
use tower_sessions::session_store::Result as Stored;
use tower_sessions::{Expiry, Session, SessionManagerLayer, SessionStore};

use crate::Options;
use crate::app::lock;
use crate::error::{Problem, ProblemKind};

/// Beyond this many sessions, the one that expires first ends.
const SESSIONS_MAX: usize = 10_000;
/// Keeps the expiry within the calendar.
const TTL_MAX: Duration = Duration::from_secs(366 * 86_400);

const LOGIN: &str = "login";

/// The library's own memory store never deletes expired sessions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sessions(std::sync::Arc<Mutex<HashMap<Id, Record>>>);

pub(crate) fn layer(options: &Options) -> SessionManagerLayer<Sessions> {
    SessionManagerLayer::new(Sessions::default())
        .with_name("outbox_session")
        .with_path(format!("{}/", options.prefix()))
        .with_same_site(SameSite::Strict)
        // `guard` adds the attribute for HTTPS. Browsers would drop the cookie over plain HTTP.
        .with_secure(false)
}

/// Starts a session for `name`, whose password has the hash `hash`.
pub(super) async fn start(
    session: &Session,
    name: &str,
    hash: &str,
    ttl: Duration,
) -> Result<(), Problem> {
    let failed =
        |error| ProblemKind::Failed.because(format!("Failed to start a session: {error}."));
    // A new id, so that a cookie that was planted before the login is worth nothing.
    session.cycle_id().await.map_err(failed)?;
    let end = OffsetDateTime::now_utc() + ttl.min(TTL_MAX);
    session.set_expiry(Some(Expiry::AtDateTime(end)));
    session.insert(LOGIN, (name, hash)).await.map_err(failed)
}

/// Returns the name and the hash with which the session was started.
pub(super) async fn read(session: &Session) -> Option<(String, String)> {
    session.get(LOGIN).await.ok()?
}

#[async_trait]
impl SessionStore for Sessions {
    async fn create(&self, record: &mut Record) -> Stored<()> {
        record.id = Id::default();
        self.save(record).await
    }

    async fn save(&self, record: &Record) -> Stored<()> {
        let (mut all, now) = (lock(&self.0), OffsetDateTime::now_utc());
        all.retain(|_, record| record.expiry_date > now);
        let first = all.values().min_by_key(|record| record.expiry_date);
        if let Some(id) = first
            .map(|first| first.id)
            .filter(|_| all.len() >= SESSIONS_MAX)
        {
            all.remove(&id);
        }
        all.insert(record.id, record.clone());
        Ok(())
    }

    async fn load(&self, id: &Id) -> Stored<Option<Record>> {
        let record = lock(&self.0).get(id).cloned();
        Ok(record.filter(|record| record.expiry_date > OffsetDateTime::now_utc()))
    }

    async fn delete(&self, id: &Id) -> Stored<()> {
        lock(&self.0).remove(id);
        Ok(())
    }
}
