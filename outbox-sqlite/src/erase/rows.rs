//! The statements of an erasure. `?1` is the subjects' JSON, `?2` the JSON array of their messages'
//! seqs, and `?3` the time.

use outbox_core::{Erased, Seq, StoreError};
use sqlx::{AssertSqlSafe, SqliteConnection};

use super::{CONTEXT, find};
use crate::admin::audit;
use crate::error::failed;
use crate::row::now;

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

/// Makes every statement take all three parameters.
const PARAMETERS: &str = "WITH parameters AS (SELECT ?1, ?2, ?3)";

/// The rows of one erasure.
pub(super) struct Rows<'a> {
    subjects: &'a str,
    seqs: &'a [Seq],
    timer: String,
    letter: String,
}

impl<'a> Rows<'a> {
    pub(super) fn new(subjects: &'a str, seqs: &'a [Seq]) -> Self {
        let of_message = format!("SELECT id FROM outbox_message WHERE seq IN {SEQS}");
        Self {
            subjects,
            seqs,
            timer: find::matching("t.id", "t.topic", "t.key", "t.headers"),
            letter: format!("({} OR l.message_id IN ({of_message}))", find::letter()),
        }
    }

    pub(super) async fn count(&self, tx: &mut SqliteConnection) -> Result<Erased, StoreError> {
        let Self { timer, letter, .. } = self;
        let counts = format!(
            "{PARAMETERS} SELECT (SELECT count(DISTINCT m.seq) {UNSENT}), \
                 (SELECT count(*) FROM outbox_timer t WHERE {timer}), \
                 (SELECT count(*) FROM outbox_edited WHERE seq IN {SEQS}), \
                 (SELECT count(*) FROM outbox_inbox_dead l WHERE {letter})"
        );
        let query = sqlx::query_as(AssertSqlSafe(counts)).bind(self.subjects.to_owned());
        let row = query.bind(self.seqs()).bind(now()).fetch_one(tx).await;
        let mut erased = Erased::default();
        erased.messages = self.seqs.len() as u64;
        (
            erased.unsent,
            erased.timers,
            erased.edits,
            erased.dead_letters,
        ) = row.map_err(|e| failed(CONTEXT, e))?;
        Ok(erased)
    }

    /// Erases the rows, and writes the audit record.
    pub(super) async fn erase(&self, tx: &mut SqliteConnection) -> Result<Erased, StoreError> {
        let erased = self.count(tx).await?;
        let seqs = self.seqs();
        for sql in self.statements() {
            let query = sqlx::query(AssertSqlSafe(format!("{PARAMETERS} {sql}")));
            let query = query.bind(self.subjects.to_owned()).bind(seqs.clone());
            let done = query.bind(now()).execute(&mut *tx).await;
            done.map_err(|e| failed(CONTEXT, e))?;
        }
        let counts = format!(
            "unsent {}, timers {}, prepared 0, edits {}, dead letters {}",
            erased.unsent, erased.timers, erased.edits, erased.dead_letters
        );
        audit::note(tx, "erase", &counts, erased.messages).await?;
        Ok(erased)
    }

    fn seqs(&self) -> String {
        serde_json::json!(self.seqs).to_string()
    }

    /// The messages are changed last, because the statements before need their keys.
    fn statements(&self) -> [String; 11] {
        let Self { timer, letter, .. } = self;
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
            // A relay may hold the messages or their keys in memory. Without its lease, it can write
            // none of that back, and reads the store again.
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
            // A marker stays while it stands for a message that is not erased.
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
