//! Compares what was committed with what was delivered and what was applied. PostgreSQL joins and
//! sorts, on disk if necessary, and streams the result.

mod order;

use anyhow::Result;
use futures_util::TryStreamExt;
use serde::Serialize;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{AssertSqlSafe, Row};

use crate::limits::SAMPLES;
use order::{Later, Snapshot};

/// A violated guarantee, and the first messages that show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// What is wrong.
    pub what: String,
    /// The number of the destination, if it concerns only one.
    pub destination: Option<usize>,
    /// How often.
    pub count: i64,
    /// Some of the messages.
    pub first: Vec<String>,
}

impl Finding {
    /// Returns a finding with a count of 1 and no messages.
    pub fn of(what: impl Into<String>) -> Self {
        Self {
            what: what.into(),
            destination: None,
            count: 1,
            first: Vec::new(),
        }
    }

    /// The same, for one destination.
    #[must_use]
    pub fn at(mut self, destination: usize) -> Self {
        self.destination = Some(destination);
        self
    }
}

/// Merges equal findings, because a program may have exited a hundred times.
pub fn summed_up(findings: Vec<Finding>) -> Vec<Finding> {
    let mut sums: Vec<Finding> = Vec::new();
    for finding in findings {
        let is_same =
            |sum: &Finding| sum.what == finding.what && sum.destination == finding.destination;
        match sums.iter_mut().find(|sum| is_same(sum)) {
            Some(sum) => sum.count += finding.count,
            None => sums.push(finding),
        }
    }
    sums
}

/// Committed, and not in the log.
pub const MISSING: &str = "select id, key from shop.ledger l
    where not exists (select from shop.delivered d where d.id = l.id)";

/// What the log must not hold. Each row is (id, note).
const WRONG: [(&str, &str); 2] = [
    (
        "delivered with another key or body",
        "select id, d.key from shop.delivered d join shop.ledger l using (id)
          where not d.sound or d.size <> l.size or d.key is distinct from l.key",
    ),
    (
        "of a key that is in several partitions",
        "select min(id::text)::uuid, key from shop.delivered where key is not null
          group by key having min(part) <> max(part)",
    ),
];

/// Further violations, unless the database was restored. After a restore, the broker log holds
/// messages that the database has lost, and may get duplicates of others.
const WRONG_IN_ONE_HISTORY: [(&str, &str); 2] = [
    (
        "delivered, and never committed",
        "select id, key from shop.delivered d
          where not exists (select from shop.ledger l where l.id = d.id)",
    ),
    (
        "stored more than once in the log",
        "select id, 'offsets ' || string_agg(\"offset\"::text, ' ' order by \"offset\")
           from shop.delivered group by id having count(*) > 1",
    ),
];

/// Committed, and not applied.
pub const NOT_APPLIED: &str = "select id, key from shop.ledger l
    where not exists (select from shop.applied a where a.message_id = l.id)";

const APPLIED: [(&str, &str); 3] = [
    ("committed, and not applied", NOT_APPLIED),
    (
        "applied more than once",
        "select message_id, count(*) || ' times' from shop.applied
          group by message_id having count(*) > 1",
    ),
    (
        "applied, and never committed",
        "select message_id, null from shop.applied a
          where not exists (select from shop.ledger l where l.id = a.message_id)",
    ),
];

const IN_ORDER: &str = "
    select l.key, c.xid::text::bigint, c.seen::text, l.place, l.id::text
      from (select id, min(\"offset\") as \"offset\" from shop.delivered group by id) d
      join shop.ledger l using (id)
      join shop.call c on c.id = l.call
     where l.key is not null
     order by l.key, d.\"offset\" desc";

/// Selects the destination whose records this connection writes and judges. The default is 0.
///
/// # Errors
/// If the connection is broken.
pub async fn select_destination(books: &mut PgConnection, destination: usize) -> Result<()> {
    let set = sqlx::query("select set_config('shop.destination', $1, false)");
    set.bind(destination.to_string()).execute(books).await?;
    Ok(())
}

/// Returns every violation in what was delivered. `one_history`: the database was never restored,
/// and is not a copy.
///
/// # Errors
/// When the ledger cannot be read.
pub async fn delivered(books: &mut PgConnection, one_history: bool) -> Result<Vec<Finding>> {
    // The planner knows nothing of tables that were just filled.
    let analyze = "analyze shop.ledger, shop.record, shop.call, public.applied_message";
    sqlx::raw_sql(analyze).execute(&mut *books).await?;
    let mut findings = Vec::new();
    findings.extend(look(books, "committed, and not delivered", MISSING).await?);
    let history = if one_history {
        &WRONG_IN_ONE_HISTORY[..]
    } else {
        &[]
    };
    for (what, query) in WRONG.iter().chain(history) {
        findings.extend(look(books, what, query).await?);
    }
    findings.extend(out_of_order(books).await?);
    Ok(findings)
}

/// Everything that is wrong with what was applied.
///
/// # Errors
/// When the ledger cannot be read.
pub async fn applied(books: &mut PgConnection) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (what, query) in APPLIED {
        findings.extend(look(books, what, query).await?);
    }
    Ok(findings)
}

/// The finding `what`, if `query` finds any (id, note).
///
/// # Errors
/// When the ledger cannot be read.
pub async fn look(
    books: &mut PgConnection,
    what: &str,
    query: &'static str,
) -> Result<Option<Finding>> {
    let query = format!(
        "select count(*) over (), w.id::text, w.note from ({query}) w (id, note) limit {SAMPLES}"
    );
    let rows = sqlx::query(AssertSqlSafe(query));
    let rows = rows.fetch_all(&mut *books).await?;
    let Some(first) = rows.first() else {
        return Ok(None);
    };
    let count = first.get(0);
    let samples = rows.iter().map(|row| {
        let (id, note): (Option<String>, Option<String>) = (row.get(1), row.get(2));
        (id.unwrap_or_default(), note.unwrap_or_default())
    });
    let first = describe(books, samples.collect()).await?;
    Ok(Some(Finding {
        what: what.to_owned(),
        destination: None,
        count,
        first,
    }))
}

/// Describes messages for the report, with their seqs if the outbox still has them.
async fn describe(books: &mut PgConnection, of: Vec<(String, String)>) -> Result<Vec<String>> {
    let ids: Vec<&str> = of.iter().map(|(id, _)| id.as_str()).collect();
    let query = "select id::text, seq from outbox.message
                  where id = any (array(select nullif(i, '')::uuid from unnest($1::text[]) i))";
    let seqs: Vec<(String, i64)> = sqlx::query_as(query).bind(ids).fetch_all(books).await?;
    let describe = |(id, note): &(String, String)| {
        let seq = seqs.iter().find(|(found, _)| found == id);
        let seq = seq.map_or("no seq".to_owned(), |(_, seq)| format!("seq {seq}"));
        format!("{id} ({seq}) {note}")
    };
    Ok(of.iter().map(describe).collect())
}

/// Messages of one key that the log holds before one that had to come first.
async fn out_of_order(books: &mut PgConnection) -> Result<Option<Finding>> {
    let (mut count, mut samples) = (0, Vec::new());
    let mut rows = sqlx::query(IN_ORDER).fetch(&mut *books);
    let (mut key, mut later) = (String::new(), Later::default());
    // Rows of one call are usually adjacent, and have the same snapshot.
    let (mut text, mut seen) = (String::new(), Snapshot::default());
    while let Some(row) = rows.try_next().await? {
        let placed = Placed::from(&row)?;
        if placed.key != key {
            key = placed.key.to_owned();
            later = Later::default();
        }
        if placed.seen != text {
            text = placed.seen.to_owned();
            seen = Snapshot::parse(&text)?;
        }
        if let Some(before) = later.overtaken(placed.transaction, placed.place, &seen) {
            count += 1;
            if count <= SAMPLES {
                samples.push((placed.id.clone(), format!("{key}, before {before}")));
            }
        }
        later.add(placed.transaction, placed.place, placed.id);
    }
    drop(rows);
    if count == 0 {
        return Ok(None);
    }
    Ok(Some(Finding {
        what: "delivered before an earlier message of its key".to_owned(),
        destination: None,
        count,
        first: describe(books, samples).await?,
    }))
}

/// A message and its position in the order.
struct Placed<'a> {
    key: &'a str,
    transaction: u64,
    seen: &'a str,
    place: i32,
    id: String,
}

impl<'a> Placed<'a> {
    fn from(row: &'a PgRow) -> Result<Self> {
        Ok(Self {
            key: row.try_get(0)?,
            transaction: row.try_get::<i64, _>(1)?.cast_unsigned(),
            seen: row.try_get(2)?,
            place: row.try_get(3)?,
            id: row.try_get(4)?,
        })
    }
}
