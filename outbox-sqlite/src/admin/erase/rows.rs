//! The statements of an erasure. `?1` is the subjects' JSON, `?2` the JSON array of their messages'
//! seqs, `?3` the time, and `?4` the JSON array of their dead letters' ids.

use std::collections::HashSet;

use futures_util::TryStreamExt;
use outbox_core::{Erasure, InboxSelection, Seq, StoreError, SubjectMatcher, Subjects};
use sqlx::query::Query;
use sqlx::sqlite::SqliteArguments;
use sqlx::{AssertSqlSafe, Row, Sqlite, SqliteConnection};

use super::{CONTEXT, find};
use crate::error::failed;
use crate::inbox::admin::erase;
use crate::schema::audit::note;
use crate::schema::row::{self, now};

const SEQS: &str = "(SELECT value FROM json_each(?2))";

/// The destinations `t` that have not been sent a message `m`, and have not discarded it.
const UNSENT: &str = "FROM json_each(?2) j CROSS JOIN outbox_message m ON m.seq = j.value \
     CROSS JOIN outbox_destination t \
     LEFT JOIN outbox_progress p ON p.destination = t.name \
     LEFT JOIN outbox_delivery d ON d.destination = t.name AND d.seq = m.seq \
     LEFT JOIN outbox_parked_key k ON k.destination = t.name AND k.topic = m.topic AND k.key = m.key \
     WHERE coalesce(d.state <> 'discarded', \
         (m.seq > coalesce(p.cursor, 0) OR k.from_seq <= m.seq) AND EXISTS ( \
         SELECT 1 FROM outbox_route r WHERE r.destination = t.name AND m.seq >= r.from_seq \
         AND (r.to_seq IS NULL OR m.seq <= r.to_seq) AND m.topic GLOB r.pattern))";

/// Makes every statement take all four parameters.
const PARAMETERS: &str = "WITH parameters AS (SELECT ?1, ?2, ?3, ?4)";

/// The rows of one erasure.
pub(super) struct Rows {
    subjects: String,
    seqs: Vec<Seq>,
    letters: Vec<i64>,
    found: Erasure,
}

impl Rows {
    /// Finds the rows. `seqs` are the messages that match.
    pub(super) async fn find(
        tx: &mut SqliteConnection,
        subjects: &Subjects,
        seqs: Vec<Seq>,
    ) -> Result<Self, StoreError> {
        let mut rows = Self {
            subjects: find::json(subjects)?,
            seqs,
            letters: Vec::new(),
            found: Erasure::default(),
        };
        let (matcher, selection) = (subjects.matcher()?, InboxSelection::new(subjects)?);
        let work = async {
            rows.note_subjects(tx, &matcher).await?;
            rows.spare_tombstones(tx).await?;
            rows.count(tx).await?;
            let store = subjects.store.clone().or(find::store_name(tx).await?);
            let selection = selection.with_store(store.as_deref(), &rows.found.message_ids);
            rows.letters = erase::letters(tx, &selection, &mut rows.found).await?;
            rows.found.store.clone_from(&store);
            Ok(())
        };
        work.await.map_err(|e| failed(CONTEXT, e))?;
        Ok(rows)
    }

    pub(super) fn into_found(self) -> Erasure {
        self.found
    }

    async fn note_subjects(
        &mut self,
        tx: &mut SqliteConnection,
        matcher: &SubjectMatcher<'_>,
    ) -> sqlx::Result<()> {
        let matching = format!(
            "SELECT id, key, headers FROM outbox_message WHERE seq IN {SEQS} \
             UNION ALL SELECT NULL, NULL, headers FROM outbox_edited WHERE seq IN {SEQS} \
             UNION ALL SELECT id, key, headers FROM outbox_timer t WHERE {}",
            matching_timer()
        );
        let mut rows = self.query(&matching).fetch(tx);
        while let Some(row) = rows.try_next().await? {
            let text = |at: usize| row.try_get::<Option<&str>, _>(at);
            let (key, headers) = (text(1)?.map(str::as_bytes), text(2)?.map(str::as_bytes));
            let subjects = matcher.subjects_of(row::optional_id(row.try_get(0)?), key, headers);
            self.found.matched.extend(subjects);
        }
        Ok(())
    }

    /// A tombstone erases the broker's copy, so it stays until it is sent.
    async fn spare_tombstones(&mut self, tx: &mut SqliteConnection) -> sqlx::Result<()> {
        let tombstone = find::tombstone("m");
        let spared = format!(
            "SELECT m.seq {UNSENT} AND {tombstone} \
             UNION SELECT m.seq FROM outbox_message m WHERE m.seq IN {SEQS} AND {tombstone} \
             AND NOT EXISTS (SELECT 1 FROM outbox_route r WHERE m.topic GLOB r.pattern)"
        );
        let rows = self.query(&spared).fetch_all(tx).await?;
        let spared = rows.iter().map(|row| row.try_get(0));
        let spared = spared.collect::<sqlx::Result<HashSet<Seq>>>()?;
        self.seqs.retain(|seq| !spared.contains(seq));
        self.found.erased.tombstones += spared.len() as u64;
        Ok(())
    }

    async fn count(&mut self, tx: &mut SqliteConnection) -> sqlx::Result<()> {
        let (timer, tombstone) = (matching_timer(), find::tombstone("t"));
        let counts = format!(
            "SELECT (SELECT count(DISTINCT m.seq) {UNSENT}), \
                 (SELECT count(*) FROM outbox_edited WHERE seq IN {SEQS}), \
                 count(*) FILTER (WHERE NOT {tombstone}), count(*) FILTER (WHERE {tombstone}) \
             FROM outbox_timer t WHERE {timer}"
        );
        let row = self.query(&counts).fetch_one(&mut *tx).await?;
        let erased = &mut self.found.erased;
        erased.messages = self.seqs.len() as u64;
        (erased.unsent, erased.edits) = (row.try_get(0)?, row.try_get(1)?);
        erased.timers = row.try_get(2)?;
        erased.tombstones += row.try_get::<u64, _>(3)?;
        let ids = format!("SELECT id FROM outbox_message WHERE seq IN {SEQS}");
        let mut rows = self.query(&ids).fetch(tx);
        while let Some(row) = rows.try_next().await? {
            self.found
                .message_ids
                .extend(row::optional_id(row.try_get(0)?));
        }
        Ok(())
    }

    /// Erases the rows, and writes the audit record.
    pub(super) async fn erase(mut self, tx: &mut SqliteConnection) -> Result<Erasure, StoreError> {
        for sql in Self::statements() {
            let done = self.query(&sql).execute(&mut *tx).await;
            done.map_err(|e| failed(CONTEXT, e))?;
        }
        let erased = self.found.erased;
        let counts = format!(
            "unsent {}, timers {}, prepared 0, edits {}, dead letters {}",
            erased.unsent, erased.timers, erased.edits, erased.dead_letters
        );
        note(tx, "erase", &counts, erased.messages).await?;
        self.found.message_ids.clear();
        Ok(self.found)
    }

    fn query(&self, sql: &str) -> Query<'static, Sqlite, SqliteArguments> {
        sqlx::query(AssertSqlSafe(format!("{PARAMETERS} {sql}")))
            .bind(self.subjects.clone())
            .bind(serde_json::json!(self.seqs).to_string())
            .bind(now())
            .bind(serde_json::json!(self.letters).to_string())
    }

    /// The messages are changed last, because the statements before need their keys.
    fn statements() -> [String; 11] {
        let timer = format!("{} AND NOT {}", matching_timer(), find::tombstone("t"));
        let letter = "l.id IN (SELECT value FROM json_each(?4))";
        let keys = format!("(SELECT topic, key FROM outbox_message WHERE seq IN {SEQS})");
        [
            // An audit record does not name the messages of a repair, so any later one may quote
            // these.
            format!(
                "UPDATE outbox_audit SET detail = NULL WHERE detail IS NOT NULL AND at >= ( \
                 SELECT min(at) FROM ( \
                     SELECT l.dead_at * 1000 AS at FROM outbox_inbox_dead l WHERE {letter} UNION ALL \
                     SELECT created_at FROM outbox_message WHERE seq IN {SEQS} AND +seq IN ( \
                         SELECT seq FROM outbox_attempt UNION ALL SELECT seq FROM outbox_edited UNION ALL \
                         SELECT seq FROM outbox_delivery WHERE seq IN {SEQS} AND last_error IS NOT NULL)))"
            ),
            format!("DELETE FROM outbox_timer AS t WHERE {timer}"),
            format!("DELETE FROM outbox_inbox_dead AS l WHERE {letter}"),
            // A relay may hold the messages or their keys in memory. Without its lease, it can
            // write none of that back, and reads the store again.
            format!(
                "UPDATE outbox_lease SET owner = NULL, epoch = epoch + 1, changed_at = ?3 \
                 WHERE destination IN (SELECT t.name {UNSENT} \
                     UNION SELECT destination FROM outbox_parked_key WHERE (topic, key) IN {keys} \
                     UNION SELECT r.destination FROM outbox_request r, json_each(r.seqs) s \
                           WHERE s.value IN {SEQS})"
            ),
            format!(
                "INSERT OR IGNORE INTO outbox_delivery \
                     (destination, seq, topic, state, attempts, redelivery, blocks_key) \
                 SELECT t.name, m.seq, m.topic, 'discarded', 0, 0, 0 {UNSENT}"
            ),
            format!(
                "UPDATE outbox_delivery SET state = 'discarded', key = NULL, next_attempt = NULL, \
                 last_error = 'erased', blocks_key = 0, updated_at = ?3 WHERE seq IN {SEQS}"
            ),
            // Nothing connects a subject with an attempt that outlived its message, or with the
            // report of a relay that is gone.
            format!(
                "DELETE FROM outbox_attempt AS a WHERE seq IN {SEQS} \
                 OR NOT EXISTS (SELECT 1 FROM outbox_message m WHERE m.seq = a.seq)"
            ),
            "UPDATE outbox_relay SET report = '{}' WHERE beat_at < ?3 - 120000000".to_owned(),
            format!("DELETE FROM outbox_edited WHERE seq IN {SEQS}"),
            // A marker stays while it parks a message that is not erased.
            format!(
                "DELETE FROM outbox_parked_key AS k WHERE (topic, key) IN {keys} AND NOT EXISTS ( \
                 SELECT 1 FROM outbox_message m WHERE m.seq >= k.from_seq AND m.topic = k.topic \
                 AND m.key = k.key AND m.seq NOT IN {SEQS})"
            ),
            format!(
                "UPDATE outbox_message SET key = NULL, payload = x'', \
                 headers = '{{\"outbox-erased\": true}}', content_type = 'application/x-outbox-erased', \
                 deliver_after = NULL, expires_at = 0 WHERE seq IN {SEQS}"
            ),
        ]
    }
}

/// Returns the condition that the timer `t` matches.
fn matching_timer() -> String {
    find::matching("t.id", "t.topic", "t.key", "t.headers")
}
