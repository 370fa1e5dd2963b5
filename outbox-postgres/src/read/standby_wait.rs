//! Holds a page back until the configured standbys have flushed it.
//!
//! A wait that stalls ends the session with an outage, which `status`, `doctor` and alerts report.
//! Before that, the relay gets empty pages until it has settled what it sent, so that the next
//! session sends no duplicates.

use std::time::{Duration, Instant};

use outbox_core::{Page, PageLimit, Seq, StoreError};
use sqlx::Row;

use super::session::PostgresSession;
use crate::connect::standbys::{Replication, Standbys};
use crate::error::OrStoreError;
use crate::sql::FLUSHED;

/// Standbys that flush nothing for this long count as unavailable.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one call waits while the relay has other work.
const CALL_TIMEOUT: Duration = Duration::from_millis(250);

/// Bounds of the pause between two checks. The pause doubles.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The state of one session's waits.
#[derive(Default)]
pub(crate) struct StandbyWait {
    held: Option<HeldPage>,
    /// The end of the last page with messages, until a settlement covers it.
    unsettled: Option<Seq>,
}

/// A page that was read and not yet returned.
struct HeldPage {
    page: Page,
    /// The primary's flush position after the page became durable there.
    target: Option<i64>,
    /// The highest position that the standbys have reported.
    flushed: Option<i64>,
    progress_at: Instant,
}

impl StandbyWait {
    pub(crate) fn holds_page(&self) -> bool {
        self.held.is_some()
    }

    pub(crate) fn settled(&mut self, through: Seq) {
        self.unsettled = self.unsettled.filter(|end| *end > through);
    }
}

/// Returns the next page once `standbys` have it, or an empty page while the wait continues.
pub(crate) async fn page(
    session: &mut PostgresSession,
    standbys: &Standbys,
    limit: PageLimit,
) -> Result<Page, StoreError> {
    let mut held = match session.standby_wait.held.take() {
        Some(held) => held,
        None => match session.read_page(limit).await? {
            page if page.messages.is_empty() => return Ok(page),
            page => HeldPage {
                page,
                target: None,
                flushed: None,
                progress_at: Instant::now(),
            },
        },
    };
    let (began, mut pause) = (Instant::now(), PAUSE_MIN);
    loop {
        let (target, replication) = read(session, held.target).await?;
        held.target = Some(target);
        let flushed = standbys.flushed(&replication);
        if flushed >= Some(target) {
            session.standby_wait.unsettled = Some(held.page.through);
            return Ok(held.page);
        }
        if held.flushed.is_some() && flushed > held.flushed {
            held.progress_at = Instant::now();
        }
        held.flushed = held.flushed.max(flushed);
        let is_settled = session.standby_wait.unsettled.is_none();
        if is_settled && held.progress_at.elapsed() >= STALL_TIMEOUT {
            return Err(stalled(standbys, &replication, target));
        }
        // The relay takes an empty page as a sign of health, so a stalled session returns none.
        let is_slow = held.progress_at.saturating_duration_since(began) > CALL_TIMEOUT;
        if began.elapsed() >= CALL_TIMEOUT && (!is_settled || is_slow) {
            let empty = Page {
                from: held.page.from,
                through: held.page.from - 1,
                gaps_open: held.page.gaps_open,
                gap_age_max: held.page.gap_age_max,
                ..Page::default()
            };
            session.standby_wait.held = Some(held);
            return Ok(empty);
        }
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Reads the standbys' positions, and the primary's unless `target` is known.
async fn read(
    session: &mut PostgresSession,
    target: Option<i64>,
) -> Result<(i64, Replication), StoreError> {
    let watch = session.enter().await?;
    let read = watch.call(query(session, target)).await;
    let (target, replication) = session.connection.finish(read).await?;
    replication.check_privilege()?;
    Ok((target, replication))
}

async fn query(
    session: &mut PostgresSession,
    target: Option<i64>,
) -> Result<(i64, Replication), StoreError> {
    let target = match target {
        Some(target) => target,
        None => {
            let row = session.store.query(FLUSHED);
            let row = row.fetch_one(&mut *session.connection).await;
            let flushed = row.and_then(|row| row.try_get(0));
            flushed.or_store("read the WAL flush position")?
        }
    };
    let statements = session.store.statements();
    let replication = Replication::read(&mut session.connection, statements).await?;
    Ok((target, replication))
}

fn stalled(standbys: &Standbys, replication: &Replication, target: i64) -> StoreError {
    let state = match standbys.flushed(replication) {
        Some(flushed) => format!("they lag by {} bytes and do not advance", target - flushed),
        None => "too few are connected".to_owned(),
    };
    let text = format!(
        "waiting for standbys {standbys} (store.wait_for_standbys): {state}; connected: {}. \
         Hint: restore replication, or change the setting",
        replication.connected()
    );
    StoreError::Outage(text.into())
}
