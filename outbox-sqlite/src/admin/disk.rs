//! Estimates the disk use of the messages from samples. The file also holds the service's tables.

use outbox_core::store_rules::{RetentionHold, disk_use, sampled_slice, slice_starts};
use outbox_core::{DiskUse, StoreError};
use sqlx::SqliteConnection;

use crate::error::failed;
use crate::handle::SqliteStore;
use crate::schema::row::now;

/// Rows that are read of each slice. SQLite returns a payload's length without reading it.
const SAMPLE_ROWS: u32 = 256;

/// Separate subqueries, because SQLite uses the index only for a lone `min` or `max`.
const BOUNDS: &str =
    "SELECT (SELECT min(seq) FROM outbox_message), (SELECT max(seq) FROM outbox_message)";

/// A row's fixed columns and its cell take about 50 bytes.
const SAMPLE: &str = "SELECT seq, 50 + length(topic) + coalesce(length(key), 0) \
            + coalesce(length(headers), 0) + length(payload), (?1 - created_at) / 1e6 \
       FROM outbox_message WHERE seq >= ?2 AND seq < ?3 ORDER BY seq LIMIT ?4";

const NEWEST: &str = "SELECT (?1 - created_at) / 1e6 FROM outbox_message \
      WHERE seq >= ?2 AND seq < ?3 ORDER BY seq DESC LIMIT 1";

const UNROUTED: &str = "SELECT EXISTS (SELECT 1 FROM outbox_unrouted)";

/// What keeps messages from being deleted: a destination, the cause, and the oldest message's age.
const HOLDS: &str = "SELECT name, cause, (?1 - m.created_at) / 1e6 FROM ( \
         SELECT d.name, iif(d.paused, 'paused', 'unread') AS cause, \
                coalesce(p.cursor, 0) + 1 AS from_seq \
           FROM outbox_destination d LEFT JOIN outbox_progress p ON p.destination = d.name \
         UNION ALL \
         SELECT destination, 'key', min(from_seq) FROM outbox_parked_key GROUP BY destination \
         UNION ALL \
         SELECT '', 'none', 0 WHERE NOT EXISTS (SELECT 1 FROM outbox_destination)) h \
     CROSS JOIN outbox_message m \
        ON m.seq = (SELECT min(seq) FROM outbox_message WHERE seq >= h.from_seq)";

pub(crate) async fn measure(store: &SqliteStore) -> Result<DiskUse, StoreError> {
    let disk = read(&mut *store.read().await?).await;
    disk.map_err(|e| failed("estimate the disk use", e))
}

async fn read(tx: &mut SqliteConnection) -> sqlx::Result<DiskUse> {
    let (Some(first), Some(last)) = sqlx::query_as(BOUNDS).fetch_one(&mut *tx).await? else {
        return Ok(DiskUse::default());
    };
    let (starts, now) = (slice_starts(first, last), now());
    let ends = starts.iter().skip(1).copied().chain([last + 1]);
    let mut slices = Vec::new();
    for (start, end) in starts.iter().copied().zip(ends) {
        let sample = sqlx::query_as(SAMPLE).bind(now).bind(start).bind(end);
        let sample: Vec<(i64, u64, f64)> = sample.bind(SAMPLE_ROWS).fetch_all(&mut *tx).await?;
        let newest = sqlx::query_scalar(NEWEST).bind(now).bind(start).bind(end);
        let newest = newest.fetch_optional(&mut *tx).await?.unwrap_or(0.0);
        let is_all = sample.len() < SAMPLE_ROWS as usize;
        slices.extend(sampled_slice((start, end), &sample, is_all, newest));
    }
    let mut disk = disk_use(slices);
    let holds = sqlx::query_as(HOLDS).bind(now).fetch_all(&mut *tx).await?;
    let hold = |(name, cause, age): (String, String, f64)| RetentionHold::new(name, &cause, age);
    disk.holds = holds.into_iter().map(hold).collect();
    disk.has_unrouted = sqlx::query_scalar(UNROUTED).fetch_one(tx).await?;
    Ok(disk)
}
