//! Counts the messages that no route covers.
//!
//! Every session sees them. The first destination whose cursor passes one counts it, in the same
//! transaction. Only one destination reports them in its pages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use outbox_core::{Seq, StoreError, Unrouted};

use crate::connect::pool::Db;
use crate::limits::RELAY_SILENCE_SECONDS;
use crate::sql::{Sql, sql};

/// The unrouted messages that a session has read and not settled, by seq.
#[derive(Debug, Default)]
pub(crate) struct UnroutedMessages(pub VecDeque<(Seq, Arc<str>)>);

impl UnroutedMessages {
    fn by_topic(&self, from: Seq, through: Seq) -> BTreeMap<&str, Vec<Seq>> {
        let mut topics: BTreeMap<&str, Vec<Seq>> = BTreeMap::new();
        for (seq, topic) in self
            .0
            .iter()
            .filter(|(seq, _)| (from..=through).contains(seq))
        {
            topics.entry(topic).or_default().push(*seq);
        }
        topics
    }

    /// Returns whether the page that starts at `from` had any.
    pub(crate) fn any_from(&self, from: Seq) -> bool {
        self.0.back().is_some_and(|(seq, _)| *seq >= from)
    }

    /// Returns those from seq `from` on, if `destination` is the first that a live relay leads.
    pub(crate) async fn report(
        &self,
        db: &mut Db,
        destination: &str,
        from: Seq,
    ) -> Result<Vec<Unrouted>, StoreError> {
        let first = sql!(
            "select d.name from outbox_destination d join outbox_lease l on l.destination = d.name \
                    left join outbox_relay y on y.instance = l.owner \
              where d.name = {destination} or not d.paused \
                and y.beat_at > utc_timestamp(6) - interval {RELAY_SILENCE_SECONDS} second \
              order by d.id limit 1",
            destination,
            RELAY_SILENCE_SECONDS
        );
        if db.optional::<String>(first).await?.as_deref() != Some(destination) {
            return Ok(Vec::new());
        }
        let topics = self.by_topic(from, Seq::MAX).into_iter();
        let unrouted = topics.map(|(topic, seqs)| Unrouted {
            topic: topic.to_owned(),
            count: seqs.len() as u64,
            first: seqs[0],
            last: seqs[seqs.len() - 1],
        });
        Ok(unrouted.collect())
    }

    /// Returns the statements that count those up to `through`, unless another cursor passed them.
    pub(crate) fn count(&self, destination: &str, through: Seq) -> Vec<Sql> {
        let mut statements = Vec::new();
        for (topic, seqs) in self.by_topic(0, through) {
            if statements.is_empty() {
                statements.push(sql!(
                    "select name from outbox_lock where name = 'unrouted' for update"
                ));
            }
            statements.push(sql!(
                "insert into outbox_unrouted (topic, messages, first_seq, last_seq) \
                 select {topic}, found_count, lowest, highest from ( \
                     select count(*) as found_count, min(j.seq) as lowest, max(j.seq) as highest \
                       from json_table({seqs}, '$[*]' columns (seq bigint path '$')) j \
                            left join outbox_progress p on p.destination <> {destination} \
                             and p.start_seq < j.seq and j.seq <= p.cursor_seq \
                      where p.destination is null) uncounted \
                  where found_count > 0 \
                     on duplicate key update messages = messages + found_count, \
                        first_seq = least(first_seq, lowest), last_seq = greatest(last_seq, highest)",
                topic,
                seqs = Sql::numbers(&seqs),
                destination
            ));
        }
        statements
    }

    pub(crate) fn settled(&mut self, through: Seq) {
        self.0
            .drain(..self.0.partition_point(|(seq, _)| *seq <= through));
    }
}
