//! A part of a batch in one statement, which is one transaction.

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{Envelope, MessageFormat, deadline};
use outbox_core::{
    Answer, Batch, Broker, Capabilities, CheckError, Class, Failure, Fence, KeyRef, Outcome,
    Pending, Stopped,
};
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Executor};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::classify::{Fault, fault};
use crate::options::Options;

/// The most messages and approximate bytes of one statement. When a batch times out, its progress
/// is known at this granularity.
const PART_MESSAGES: usize = 1_000;
const PART_BYTES: usize = 1 << 20;
/// A server that does not respond for this long is unavailable.
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// Publishes to one table.
pub(crate) struct TableBroker {
    options: Options,
    /// `None` before the first use, and after anything that leaves it unknown what the server still
    /// does.
    link: Mutex<Option<Link>>,
}

struct Link {
    connection: PgConnection,
    /// The epoch fence with which this connection has registered as the publisher.
    leads: Option<Fence>,
}

/// Why a part was not stored.
enum PartError {
    Stopped(Stopped),
    OneMessage(String),
}

impl From<sqlx::Error> for PartError {
    fn from(error: sqlx::Error) -> Self {
        match fault(&error) {
            Fault::AllMessages(text) => Self::Stopped(Stopped::Outage(text)),
            Fault::OneMessage(text) => Self::OneMessage(text),
        }
    }
}

impl TableBroker {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            link: Mutex::new(None),
        }
    }

    async fn connect(&self) -> Result<Link, Stopped> {
        let connected = self.options.connector.connect().await;
        let (connection, _) = connected.map_err(|error| Stopped::Outage(error.to_string()))?;
        Ok(Link {
            connection,
            leads: None,
        })
    }

    /// Stores `messages` atomically. A connection that times out is dropped. The server may still
    /// run its statement, but the next one waits for the same row lock and sees the result.
    async fn store(
        &self,
        link: &mut Option<Link>,
        fence: &Fence,
        messages: &[&Pending],
    ) -> Result<Vec<Outcome>, PartError> {
        let mut open = match link.take() {
            Some(open) => open,
            None => self.connect().await.map_err(PartError::Stopped)?,
        };
        let limit = deadline::for_bytes(
            ANSWERS_WITHIN,
            messages.iter().map(|message| message.size()).sum(),
        );
        let storing = async {
            let connection = &mut open.connection;
            if open.leads.as_ref() != Some(fence) {
                begin(connection, limit).await?;
                let entered = self.lead(connection, fence).await;
                end(connection, entered).await?;
                open.leads = Some(fence.clone());
            }
            begin(connection, limit).await?;
            let inserted = self.insert(connection, fence, messages).await;
            end(connection, inserted).await
        };
        let stored = timeout(limit, storing).await.map_err(|_| {
            let text = format!("no response from the server within {limit:.0?}");
            PartError::Stopped(Stopped::Outage(text))
        })?;
        if !matches!(stored, Err(PartError::Stopped(Stopped::Outage(_)))) {
            *link = Some(open);
        }
        stored
    }

    /// Registers this relay as the publisher, unless a newer epoch has registered.
    async fn lead(&self, connection: &mut PgConnection, fence: &Fence) -> Result<(), PartError> {
        let publishers = &self.options.table.publishers;
        let enter = format!(
            "insert into {publishers} as publisher (store, destination, epoch) values ($1, $2, $3) \
             on conflict (store, destination) do update set epoch = excluded.epoch \
             where publisher.epoch < excluded.epoch"
        );
        let enter = sqlx::query(AssertSqlSafe(enter)).persistent(false);
        let enter = enter.bind(&*fence.incarnation).bind(&*fence.destination);
        enter.bind(fence.epoch).execute(connection).await?;
        Ok(())
    }

    /// A writer locks the publishers' row `('', '')` until it commits, so positions increase in
    /// commit order. A reader that resumes from its last position misses nothing.
    async fn insert(
        &self,
        connection: &mut PgConnection,
        fence: &Fence,
        messages: &[&Pending],
    ) -> Result<Vec<Outcome>, PartError> {
        let (events, publishers) = (&self.options.table.events, &self.options.table.publishers);
        let insert = format!(
            "with turn as materialized ( \
                 select from {publishers} where store = '' and destination = '' for update), \
             publisher as materialized ( \
                 select from {publishers} where exists (select from turn) \
                 and store = $1 and destination = $2 and epoch = $3 for update), \
             stored as ( \
                 insert into {events} \
                     (id, seq, redelivery, topic, key, content_type, headers, created_at, payload) \
                 select id, seq, redelivery, topic, key, content_type, headers::jsonb, created_at, payload \
                 from unnest($4::uuid[], $5::bigint[], $6::int[], $7::text[], $8::text[], $9::text[], \
                     $10::text[], $11::timestamptz[], $12::bytea[]) with ordinality \
                     as m (id, seq, redelivery, topic, key, content_type, headers, created_at, payload, n) \
                 where exists (select from publisher) order by n \
                 on conflict (id, seq, redelivery) do nothing returning seq) \
             select exists (select from publisher), array(select seq from stored)"
        );
        let columns = Columns::of(messages, self.options.format);
        let insert = sqlx::query_as::<_, (bool, Vec<i64>)>(AssertSqlSafe(insert)).persistent(false);
        let insert = insert.bind(&*fence.incarnation).bind(&*fence.destination);
        let insert = insert
            .bind(fence.epoch)
            .bind(columns.id)
            .bind(columns.seq)
            .bind(columns.redelivery);
        let insert = insert
            .bind(columns.topic)
            .bind(columns.key)
            .bind(columns.content_type);
        let insert = insert
            .bind(columns.headers)
            .bind(columns.created_at)
            .bind(columns.payload);
        let (leads, stored) = insert.fetch_one(&mut *connection).await?;
        if !leads {
            return Err(PartError::Stopped(self.why_not(connection, fence).await?));
        }
        let stored: HashSet<_> = stored.into_iter().collect();
        let outcome = |message: &Pending| Outcome::Sent {
            duplicate: !stored.contains(&message.seq),
        };
        Ok(messages.iter().copied().map(outcome).collect())
    }

    async fn why_not(
        &self,
        connection: &mut PgConnection,
        fence: &Fence,
    ) -> Result<Stopped, sqlx::Error> {
        let publishers = &self.options.table.publishers;
        let newest =
            format!("select epoch from {publishers} where store = $1 and destination = $2");
        let newest = sqlx::query_as::<_, (i64,)>(AssertSqlSafe(newest)).persistent(false);
        let newest = newest.bind(&*fence.incarnation).bind(&*fence.destination);
        Ok(match newest.fetch_optional(connection).await? {
            Some((newer,)) if newer > fence.epoch => Stopped::Fenced { newer: Some(newer) },
            _ => Stopped::Outage(format!(
                "{publishers} lacks the row ('', ''). Hint: insert into {publishers} values ('', \
                 '', 0)"
            )),
        })
    }
}

/// Begins a transaction. Its settings end with it, so a pooler passes none on to another client.
///
/// `read committed` lets a writer that waited for a row see what was committed meanwhile. The idle
/// timeout releases the publishers' lock if this relay goes silent.
async fn begin(connection: &mut PgConnection, limit: Duration) -> sqlx::Result<()> {
    let begin = format!(
        "begin isolation level read committed; \
         set local idle_in_transaction_session_timeout = {}; \
         select set_config('synchronous_commit', 'on', true) \
          where current_setting('synchronous_commit') = 'off'",
        limit.as_millis()
    );
    connection.execute(AssertSqlSafe(begin)).await.map(drop)
}

/// Commits after success, and rolls back otherwise. After an outage the connection is dropped.
async fn end<T>(
    connection: &mut PgConnection,
    result: Result<T, PartError>,
) -> Result<T, PartError> {
    let statement = match &result {
        Ok(_) => "commit",
        Err(PartError::Stopped(Stopped::Outage(_))) => return result,
        Err(_) => "rollback",
    };
    connection.execute(statement).await?;
    result
}

/// The messages as arrays, one for each column.
#[derive(Default)]
struct Columns<'a> {
    id: Vec<sqlx::types::Uuid>,
    seq: Vec<i64>,
    redelivery: Vec<i32>,
    topic: Vec<&'a str>,
    key: Vec<Option<&'a str>>,
    content_type: Vec<&'a str>,
    headers: Vec<String>,
    created_at: Vec<sqlx::types::chrono::DateTime<sqlx::types::chrono::Utc>>,
    payload: Vec<Vec<u8>>,
}

impl<'a> Columns<'a> {
    fn of(messages: &[&'a Pending], format: MessageFormat) -> Self {
        let mut columns = Self::default();
        for &message in messages {
            let envelope = Envelope::with_native_id(message, format, "");
            columns.id.push(message.id);
            columns.seq.push(message.seq);
            columns.redelivery.push(message.redelivery.cast_signed());
            columns.topic.push(&message.topic);
            columns.key.push(message.key.as_deref());
            columns.content_type.push(envelope.content_type);
            let headers = message.headers.as_deref().cloned().unwrap_or_default();
            columns.headers.push(serde_json::json!(headers).to_string());
            columns.created_at.push(message.created_at);
            columns.payload.push(envelope.payload.to_vec());
        }
        columns
    }
}

/// Returns the indexes of the messages for one statement: at most `most` of `candidates`.
fn part(messages: &[Pending], candidates: impl Iterator<Item = usize>, most: usize) -> Vec<usize> {
    let mut bytes = 0;
    let fits = candidates.take(most).take_while(|&index| {
        let is_first = bytes == 0;
        bytes += messages[index].size();
        is_first || bytes <= PART_BYTES
    });
    fits.collect()
}

#[async_trait]
impl Broker for TableBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            fences: true,
            drops_duplicates: true,
        }
    }

    async fn check(&self) -> Result<(), CheckError> {
        let mut link = self
            .connect()
            .await
            .map_err(|e| CheckError::Unavailable(e.to_string()))?;
        let (events, publishers) = (&self.options.table.events, &self.options.table.publishers);
        // Check access without writing.
        let look = format!("select from {events}, {publishers} limit 0");
        let looked = sqlx::raw_sql(AssertSqlSafe(look)).execute(&mut link.connection);
        let looked = timeout(ANSWERS_WITHIN, looked).await;
        let unavailable = |text| Err(CheckError::Unavailable(text));
        match looked.map(|looked| looked.map_err(|error| fault(&error))) {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(Fault::AllMessages(text) | Fault::OneMessage(text))) => unavailable(text),
            Err(_) => unavailable(format!(
                "no response from the server within {ANSWERS_WITHIN:?}"
            )),
        }
    }

    /// A statement that the server rejects is halved until it holds only the message at fault.
    /// That message's key is then held back, and the statements grow again.
    async fn publish(&self, batch: &Batch) -> Answer {
        let began = Instant::now();
        let mut link = self.link.lock().await;
        let messages = &batch.messages[..];
        let (mut outcomes, mut stopped) = (vec![Outcome::Untried; messages.len()], None);
        let key = |index: usize| messages[index].key_ref().filter(|_| batch.ordered);
        let mut held = HashSet::<KeyRef>::new();
        let (mut next, mut most) = (0, PART_MESSAGES);
        // Stopping before the first outcome would make every batch repeat the same splits.
        while stopped.is_none() && (next == 0 || began.elapsed() < batch.patience) {
            let is_free = |index: &usize| key(*index).is_none_or(|key| !held.contains(&key));
            let indexes = part(messages, (next..messages.len()).filter(is_free), most);
            let Some(&last) = indexes.last() else { break };
            let chosen: Vec<_> = indexes.iter().map(|&index| &messages[index]).collect();
            match self.store(&mut link, &batch.fence, &chosen).await {
                Ok(stored) => {
                    for (index, outcome) in indexes.into_iter().zip(stored) {
                        outcomes[index] = outcome;
                    }
                    (next, most) = (last + 1, PART_MESSAGES.min(most * 2));
                }
                Err(PartError::Stopped(why)) => stopped = Some(why),
                Err(PartError::OneMessage(_)) if indexes.len() > 1 => most = indexes.len() / 2,
                Err(PartError::OneMessage(text)) => {
                    held.extend(key(last));
                    let class = Class::Transient;
                    outcomes[last] = Outcome::Failed(Failure { class, text });
                    next = last + 1;
                }
            }
        }
        Answer { outcomes, stopped }
    }
}
