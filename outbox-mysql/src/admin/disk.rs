//! Estimates the disk use of the messages from samples.
//!
//! The server's own statistics lag behind deletions, so a size limit that followed them would
//! delete too much.

use outbox_core::store_rules::{RetentionHold, disk_use, sampled_slice, slice_starts};
use outbox_core::{DiskUse, Seq, StoreError};

use crate::connect::pool::Db;
use crate::handle::MySqlStore;
use crate::schema::runs;
use crate::sequencer::head::Head;
use crate::sql::{Sql, sql};

/// Rows that are read of each slice. InnoDB reads a whole payload to return its length.
const SAMPLE_ROWS: u64 = 16;

/// A row's fixed columns, its header in InnoDB, and its part of `outbox_run`.
const ROW_BYTES: u64 = 90;

const AGE: Sql = Sql::fixed("timestampdiff(microsecond, created_at, utc_timestamp(6)) / 1e6");

pub(crate) async fn measure(store: &MySqlStore) -> Result<DiskUse, StoreError> {
    let mut db = store.db("estimate the disk use").await?;
    let bounds = db.one(sql!("select min(n), max(n) from outbox_message"));
    let (Some(first), Some(last)) = bounds.await? else {
        return Ok(DiskUse::default());
    };
    let starts = slice_starts(first, last);
    let ends = starts.iter().skip(1).copied().chain([last + 1]);
    let mut slices = Vec::new();
    for (start, end) in starts.iter().copied().zip(ends) {
        let rows = sql!(
            "from outbox_message where n >= {start} and n < {end}",
            start,
            end
        );
        let sample = sql!(
            "select n, {ROW_BYTES} + length(topic) + coalesce(length(message_key), 0) \
                       + coalesce(length(headers), 0) + length(payload), {AGE} \
               {rows} order by n limit {SAMPLE_ROWS}",
            ROW_BYTES,
            AGE,
            rows,
            SAMPLE_ROWS
        );
        let sample: Vec<(i64, u64, f64)> = db.all(sample).await?;
        let newest = sql!("select {AGE} {rows} order by n desc limit 1", AGE, rows);
        let newest = db.optional(newest).await?.unwrap_or(0.0);
        let is_all = (sample.len() as u64) < SAMPLE_ROWS;
        slices.extend(sampled_slice((start, end), &sample, is_all, newest));
    }
    let mut disk = disk_use(slices);
    let unrouted = sql!("select exists (select 1 from outbox_unrouted)");
    disk.has_unrouted = db.one(unrouted).await?;
    disk.holds = holds(&mut db).await?;
    Ok(disk)
}

/// Returns what keeps messages from being deleted.
async fn holds(db: &mut Db) -> Result<Vec<RetentionHold>, StoreError> {
    let head = Head::read(db).await?;
    let starts = sql!(
        "select d.name, if(d.paused, 'paused', 'unread'), coalesce(p.cursor_seq, 0) + 1 \
           from outbox_destination d left join outbox_progress p on p.destination = d.name \
         union all \
         select destination, 'key', min(from_seq) from outbox_parked_key group by destination \
         union all \
         select '', 'none', 1 from dual where not exists (select 1 from outbox_destination)"
    );
    // Without a relay, messages get no seq.
    let unsequenced = sql!(
        "select {AGE} from outbox_message where n > {high} order by n limit 1",
        AGE,
        high = head.unsequenced.high
    );
    let unsequenced: Option<f64> = db.optional(unsequenced).await?;
    let mut holds = Vec::new();
    for (name, cause, from) in db.all::<(String, String, Seq)>(starts).await? {
        let first = runs::first(db, from, sql!("true")).await?;
        let age = first.map(|(_, at)| (head.now - at).as_seconds_f64());
        let hold = |age| RetentionHold::new(name, &cause, age);
        holds.extend(age.or(unsequenced).map(hold));
    }
    Ok(holds)
}
