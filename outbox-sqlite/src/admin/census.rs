//! The reads from which [`outbox_core::census`] computes what waits.

use async_trait::async_trait;
use outbox_core::census::{self, Census, Depth, Outline, Part, Probe, Span};
use outbox_core::{Seq, StoreError, Tally};
use sqlx::sqlite::SqliteRow;
use sqlx::{AssertSqlSafe, SqliteConnection};

use crate::error::{corrupt, failed};
use crate::schema::row::{get, now};

const CONTEXT: &str = "count waiting messages";

const OUTLINES: &str = "SELECT d.name, l.owner, p.cursor, \
     coalesce((SELECT max(seq) FROM outbox_message), 0), \
     (SELECT min(from_seq) FROM outbox_parked_key WHERE destination = d.name), \
     (SELECT count(*) FROM outbox_parked_key WHERE destination = d.name), \
     EXISTS (SELECT 1 FROM outbox_delivery WHERE destination = d.name), \
     (SELECT coalesce(sum(json_array_length(seqs)), 0) FROM outbox_request \
       WHERE destination = d.name AND action = 'resend' AND json_valid(seqs)) \
     FROM outbox_destination d JOIN outbox_lease l ON l.destination = d.name \
     JOIN outbox_progress p ON p.destination = d.name ORDER BY d.name";

// In these fragments `s` is the span, `?2` the most rows, and `?3` the time.

const MESSAGES: &str = "outbox_message m WHERE m.seq BETWEEN s.lo AND s.hi";

/// Without statistics, the planner prefers the primary key and reads past the other states.
const RECORDS: &str = "outbox_delivery m INDEXED BY outbox_delivery_state_seq \
     WHERE m.destination = s.destination AND m.state = s.state AND m.seq BETWEEN s.lo AND s.hi";

const IS_ROUTED: &str = "EXISTS (SELECT 1 FROM outbox_route o WHERE o.destination = s.destination \
     AND m.seq >= o.from_seq AND (o.to_seq IS NULL OR m.seq <= o.to_seq) AND m.topic GLOB o.pattern)";

const HAS_RECORD: &str = "EXISTS (SELECT 1 FROM outbox_delivery e WHERE e.destination = s.destination AND e.seq = m.seq)";

const FOLLOWS_MARKER: &str = "m.deliver_after IS NULL AND EXISTS (SELECT 1 FROM outbox_parked_key k \
     WHERE k.destination = s.destination AND k.topic = m.topic AND k.key = m.key \
     AND k.from_seq <= m.seq)";

/// An applied request is deleted, so only the audit log has the time of a resend.
const RESENT_AT: &str = "(SELECT at FROM outbox_audit WHERE action = 'resend' \
     AND subject = s.destination ORDER BY id DESC LIMIT 1)";

/// Returns the tally of each destination, by name. `tx` must be in a transaction.
pub(crate) async fn tallies(
    tx: &mut SqliteConnection,
    depth: Depth,
) -> Result<Vec<Tally>, StoreError> {
    let rows = sqlx::query(OUTLINES).fetch_all(&mut *tx).await;
    let rows = rows.map_err(|e| failed(CONTEXT, e))?;
    let outlines: Vec<_> = rows.iter().map(outline).collect::<Result<_, _>>()?;
    census::tallies(&mut Prober { tx, now: now() }, &outlines, depth).await
}

fn outline(row: &SqliteRow) -> Result<Outline, StoreError> {
    let cursor: Seq = get(row, 2)?;
    Ok(Outline {
        destination: get(row, 0)?,
        owner: get(row, 1)?,
        unread: vec![(cursor.saturating_add(1), get(row, 3)?)],
        unsequenced: Probe::default(),
        followers: get::<Option<Seq>>(row, 4)?.map(|from| (from, cursor)),
        markers: get(row, 5)?,
        has_records: get(row, 6)?,
        resent: get(row, 7)?,
    })
}

struct Prober<'a> {
    tx: &'a mut SqliteConnection,
    now: i64,
}

#[async_trait]
impl Census for Prober<'_> {
    async fn probe(
        &mut self,
        part: Part,
        spans: &[Span<'_>],
        rows: i64,
    ) -> Result<Vec<Probe>, StoreError> {
        let spans = spans.iter().map(|s| (s.destination, s.state, s.from, s.to));
        let spans = serde_json::json!(spans.collect::<Vec<_>>()).to_string();
        let query = sqlx::query(AssertSqlSafe(statement(part)));
        let query = query.bind(spans).bind(rows).bind(self.now);
        let rows = query.fetch_all(&mut *self.tx).await;
        let probe = |row: &SqliteRow| {
            let json: &str = get(row, 0)?;
            let [rows, found, later, first, through, oldest]: [Option<i64>; 6] =
                serde_json::from_str(json).map_err(|_| corrupt("count", json))?;
            Ok(Probe {
                rows: rows.unwrap_or(0),
                found: found.unwrap_or(0),
                later: later.unwrap_or(0),
                first: first.unwrap_or(0),
                through: through.unwrap_or(0),
                last: get::<Option<Seq>>(row, 1)?.unwrap_or(0),
                oldest_seconds: oldest.map(|at| self.now.saturating_sub(at) as f64 / 1e6),
            })
        };
        let rows = rows.map_err(|e| failed(CONTEXT, e))?;
        rows.iter().map(probe).collect()
    }
}

/// Returns the statement that probes each span in the JSON array `?1`.
fn statement(part: Part) -> String {
    let last = match part {
        Part::Unread | Part::Followers => format!("(SELECT max(m.seq) FROM {MESSAGES})"),
        Part::Records | Part::Scheduled => format!("(SELECT max(m.seq) FROM {RECORDS})"),
        _ => "0".to_owned(),
    };
    let resent_at = if part == Part::Ages { RESENT_AT } else { "0" };
    format!(
        "WITH span AS (SELECT key AS n, value ->> 0 AS destination, value ->> 1 AS state, \
           value ->> 2 AS lo, value ->> 3 AS hi FROM json_each(?1)), \
         timed AS MATERIALIZED (SELECT *, {resent_at} AS resent_at, ?3 AS now FROM span s) \
         SELECT ({}), {last} FROM timed s ORDER BY s.n",
        sums(part)
    )
}

/// Selects the rows, the found and later ones, the first and last seq, and the oldest due time.
fn sums(part: Part) -> String {
    // Of rows that each have `seq`, `due`, and `kind`: 1 if it is found, and 2 if it is later.
    let of_kinds = |rows: String| {
        format!(
            "SELECT json_array(count(*), sum(kind = 1), sum(kind = 2), min(seq), max(seq), \
               min(due) FILTER (WHERE kind = 1)) FROM ({rows} LIMIT ?2)"
        )
    };
    match part {
        // An erasure gives a record to an unread message.
        Part::Unread => of_kinds(format!(
            "SELECT m.seq, max(m.created_at, coalesce(m.deliver_after, m.created_at)) AS due, \
               CASE WHEN NOT {IS_ROUTED} THEN 0 WHEN m.expires_at <= s.now AND {HAS_RECORD} THEN 0 \
                    WHEN m.deliver_after > s.now THEN 2 ELSE 1 END AS kind \
             FROM {MESSAGES} ORDER BY m.seq"
        )),
        Part::Followers => of_kinds(format!(
            "SELECT m.seq, m.created_at AS due, \
               CASE WHEN {FOLLOWS_MARKER} AND {IS_ROUTED} AND NOT {HAS_RECORD} THEN 1 END AS kind \
             FROM {MESSAGES} ORDER BY m.seq"
        )),
        Part::Records => of_kinds(format!(
            "SELECT m.seq, NULL AS due, 1 AS kind FROM {RECORDS} ORDER BY m.seq"
        )),
        Part::Scheduled => of_kinds(format!(
            "SELECT m.seq, m.next_attempt AS due, iif(m.next_attempt > s.now, 2, 1) AS kind \
             FROM {RECORDS} ORDER BY m.seq"
        )),
        Part::Due => of_kinds(
            "SELECT m.seq, m.next_attempt AS due, m.state = 'scheduled' AS kind \
             FROM outbox_delivery m INDEXED BY outbox_delivery_due \
             WHERE m.destination = s.destination AND m.next_attempt <= s.now \
             ORDER BY m.next_attempt"
                .to_owned(),
        ),
        Part::Ages => format!(
            "SELECT json_array(count(*), sum(m.seq IS NOT NULL AND m.deliver_after IS NULL), 0, 0, 0, \
               min(min(coalesce(e.updated_at, s.now), coalesce(iif(e.redelivery > 0, s.resent_at, \
                 max(m.created_at, coalesce(m.deliver_after, m.created_at))), s.now)))) \
             FROM (SELECT m.seq, m.redelivery, m.updated_at FROM {RECORDS} ORDER BY m.seq LIMIT ?2) e \
             LEFT JOIN outbox_message m ON e.redelivery = 0 AND m.seq = e.seq"
        ),
        Part::Keys => {
            let keys = ["retrying", "parked", "dead"].map(|state| {
                format!(
                    "SELECT topic, key FROM (SELECT topic, key, blocks_key FROM outbox_delivery \
                       INDEXED BY outbox_delivery_state_seq WHERE destination = s.destination \
                       AND state = '{state}' ORDER BY seq LIMIT ?2) \
                     WHERE key IS NOT NULL AND (blocks_key OR '{state}' <> 'dead')"
                )
            });
            format!(
                "SELECT json_array(0, count(*), 0, 0, 0, NULL) FROM ({} UNION \
                   SELECT topic, key FROM outbox_parked_key WHERE destination = s.destination)",
                keys.join(" UNION ")
            )
        }
        Part::Resent => format!(
            "SELECT json_array(count(*), count(DISTINCT seq) FILTER (WHERE NOT is_counted), 0, 0, 0, \
               min(created_at) FILTER (WHERE NOT is_counted)) \
             FROM (SELECT j.value AS seq, q.created_at, coalesce( \
                 (SELECT e.state IN ('retrying', 'parked') \
                    OR e.state = 'scheduled' AND e.next_attempt <= s.now FROM outbox_delivery e \
                  WHERE e.destination = s.destination AND e.seq = j.value), \
                 j.value > (SELECT cursor FROM outbox_progress WHERE destination = s.destination) \
                 OR EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = j.value \
                            AND {FOLLOWS_MARKER})) AS is_counted \
               FROM outbox_request q CROSS JOIN json_each(q.seqs) j \
               WHERE q.destination = s.destination AND q.action = 'resend' AND json_valid(q.seqs) \
               ORDER BY q.id LIMIT ?2)"
        ),
    }
}
