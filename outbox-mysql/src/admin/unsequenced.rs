//! Counts the committed rows that have no seq yet. Without a relay, they are the whole backlog.
//!
//! One read of the first rows serves every destination. The census samples the rest like any other
//! unread range, in which a row's position is the head's last seq plus the row's number.

use outbox_core::census::{Probe, Span};
use outbox_core::{Seq, StoreError};

use super::census::DUE;
use crate::connect::pool::Db;
use crate::schema::routes::Routes;
use crate::sequencer::head::{Head, waiting};
use crate::sql::{Sql, sql};

const COLUMNS: &str = "n, topic, created_at, deliver_after";

pub(super) struct Unsequenced {
    /// For each topic among the first rows: its rows, its due rows, and the oldest one's age in
    /// microseconds.
    topics: Vec<(String, i64, i64, Option<f64>)>,
    /// The positions after the first rows, if there may be more.
    pub rest: Option<(Seq, Seq)>,
    /// An estimate, if there is a rest.
    pub all: i64,
}

impl Unsequenced {
    pub(super) async fn read(db: &mut Db, head: &Head, rows_max: i64) -> Result<Self, StoreError> {
        let query = sql!(
            "select topic, count(*), sum(is_due), \
                    timestampdiff(microsecond, min(if(is_due, due, null)), {now}), max(n) \
               from (select n, topic, {DUE} as due, (deliver_after > {now}) is not true as is_due \
                       from ({rows}) m) m \
              group by topic",
            now = head.now,
            DUE,
            rows = waiting(&head.unsequenced, COLUMNS, rows_max as usize)
        );
        let rows: Vec<(String, i64, i64, Option<f64>, i64)> = db.all(query).await?;
        let (mut all, mut rest) = (rows.iter().map(|row| row.1).sum(), None);
        let through = rows.iter().map(|row| row.4).max();
        if let Some(through) = through.filter(|_| all >= rows_max) {
            let end = sql!(
                "select max(n), greatest(max(n) - {n}, 0) div @@auto_increment_increment \
                   from outbox_message",
                n = head.unsequenced.high.max(through)
            );
            let (highest, more): (i64, i64) = db.one(end).await?;
            rest = Some((head.last_seq + through + 1, head.last_seq + highest));
            all += more;
        }
        let topics = rows.into_iter().map(|row| (row.0, row.1, row.2, row.3));
        Ok(Self {
            topics: topics.collect(),
            rest,
            all,
        })
    }

    /// Returns what the first rows hold for `routes`, if they get seqs from `seq` on.
    pub(super) fn probe(&self, routes: &Routes, seq: Seq) -> Probe {
        let topics = self.topics.iter().filter(|row| routes.cover(&row.0, seq));
        Probe {
            found: topics.clone().map(|(_, _, due, _)| due).sum(),
            later: topics.clone().map(|(_, rows, due, _)| rows - due).sum(),
            oldest_seconds: topics.filter_map(|row| Some(row.3? / 1e6)).reduce(f64::max),
            ..Probe::default()
        }
    }
}

/// Selects the position, the due time and the kind of the first `rows` rows of a piece of the rest.
pub(super) fn kinds(head: &Head, routes: &Routes, span: &Span<'_>, rows: i64) -> Sql {
    let numbers = head.unsequenced.starting_at(span.from - head.last_seq);
    sql!(
        "select m.n + {last_seq} as seq, {DUE} as due, \
                if({covered}, if(m.deliver_after > {now}, 2, 1), 0) as kind \
           from ({rows}) m where m.n <= {to}",
        last_seq = head.last_seq,
        DUE,
        covered = routes.condition_at(head.last_seq + 1),
        now = head.now,
        rows = waiting(&numbers, COLUMNS, rows as usize),
        to = span.to - head.last_seq
    )
}

/// Selects the position of the piece's last row. That row may have a seq, if the piece has a gap.
pub(super) fn last(head: &Head, span: &Span<'_>) -> Sql {
    sql!(
        "select max(n) + {last_seq} from outbox_message where n <= {to}",
        last_seq = head.last_seq,
        to = span.to - head.last_seq
    )
}
