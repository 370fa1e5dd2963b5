//! Reads a stream's retained entries, without using or changing a group.
//!
//! An entry's id starts with its time of storage, and a stream counts all entries ever added.
//! Together they show whether entries were trimmed or deleted, and up to when.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::join_all;
use outbox_broker_kit::{Look, Page, Shelf, is_enqueued_since, seek_time, with_clock_skew};
use outbox_core::{Absence, Pending, Record, SourceError, TopicPartition, decode_key};
use redis::{Cmd, Value, cmd, from_redis_value};
use tokio::sync::Mutex;

use crate::classify::{Extent, error_text, extent};
use crate::entry::opened;
use crate::masters::Masters;
use crate::options::Options;
use crate::server::Refused;

/// Entries of one response, each with a payload of a MiB at most.
const ENTRIES: usize = 128;

/// Entries before the result of a seek that are read, to see whether it can be trusted.
const PROBED_ENTRIES: usize = 16;

/// The streams of one server, or of a cluster.
pub(crate) struct RedisShelf(Arc<Servers>);

struct Servers {
    options: Options,
    masters: Mutex<Option<Masters>>,
}

/// One stream while it is being read.
struct Stream {
    servers: Arc<Servers>,
    of: TopicPartition,
    /// The id of the entry that was read last.
    at: Id,
    /// The id of the last entry when the scan began.
    end: Id,
    /// When the first entry that was read was enqueued.
    oldest: Option<DateTime<Utc>>,
    /// As of the last page.
    state: State,
}

/// Milliseconds since 1970, and a number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Id(u64, u64);

type Entry = (String, Vec<(Vec<u8>, Vec<u8>)>);

impl RedisShelf {
    /// Connects when it is first used.
    pub fn new(options: Options) -> Self {
        Self(Arc::new(Servers {
            options,
            masters: Mutex::default(),
        }))
    }

    /// Streams come with their first entry, and a server that does not write to the disk forgets
    /// them: one that is not there has nothing.
    async fn stream(
        &self,
        name: &str,
        since: Option<DateTime<Utc>>,
    ) -> Result<Box<dyn Look>, SourceError> {
        let Some([told]) = self.0.ask(name, [&info(name)]).await? else {
            return Ok(Box::new(Nothing));
        };
        let state = State::of(told)?;
        let mut stream = Stream {
            servers: self.0.clone(),
            of: TopicPartition {
                topic: name.into(),
                partition: 0,
            },
            at: Id::default(),
            end: state.last,
            oldest: None,
            state,
        };
        if let Some(since) = since {
            stream.seek(since).await?;
        }
        Ok(Box::new(stream))
    }
}

#[async_trait]
impl Shelf for RedisShelf {
    async fn look(&self, name: &str) -> Result<Box<dyn Look>, SourceError> {
        self.stream(name, None).await
    }

    async fn look_since(
        &self,
        name: &str,
        since: DateTime<Utc>,
    ) -> Result<Box<dyn Look>, SourceError> {
        self.stream(name, Some(since)).await
    }
}

/// A stream that is not there.
struct Nothing;

#[async_trait]
impl Look for Nothing {
    async fn next(&mut self, _max_bytes: usize) -> Result<Page, SourceError> {
        Ok(Page {
            ended: true,
            ..Page::default()
        })
    }
}

#[async_trait]
impl Look for Stream {
    async fn next(&mut self, _max_bytes: usize) -> Result<Page, SourceError> {
        let name = &*self.of.topic;
        let mut range = cmd("XRANGE");
        range
            .arg(name)
            .arg(format!("({}", self.at))
            .arg(self.end.to_string());
        range.arg("COUNT").arg(ENTRIES);
        // In this order: what was trimmed before the entries were read is known by now.
        let read = self.servers.ask(name, [&range, &info(name)]).await?;
        let [entries, state] = read.ok_or_else(|| {
            SourceError::Outage(format!("stream {name:?} was deleted while it was read"))
        })?;
        let entries: Vec<Entry> = from_redis_value(entries).map_err(damaged)?;
        self.state = State::of(state)?;
        let whole_since = self.state.whole_since(self.at);
        let ended = entries.len() < ENTRIES;
        let mut records = Vec::with_capacity(entries.len());
        for (id, fields) in entries {
            self.at = id.parse()?;
            records.push(self.record(self.at, fields));
        }
        self.oldest = self.oldest.or(records.first().map(|first| first.timestamp));
        Ok(Page {
            records,
            whole_since,
            ended,
        })
    }

    /// Only trimming excuses a message. `XDEL` does not say which entries it removed.
    fn explain(&mut self, message: &Pending) -> Absence {
        let (state, created) = (&self.state, message.created_at);
        let is_full = (self.servers.options.maxlen).is_some_and(|most| state.length >= most);
        let is_trimmed = is_full || (state.counts_entries && state.has_lost);
        let may_be_deleted = created <= with_clock_skew(state.deleted.time());
        let first = state.first.unwrap_or(state.last).time();
        // An id is rounded down to milliseconds.
        let sent_by = first.max(self.oldest.unwrap_or(first)) + TimeDelta::milliseconds(1);
        match is_trimmed && !may_be_deleted && created < sent_by {
            true => Absence::Pruned { sent_by },
            false => Absence::Undecided,
        }
    }
}

impl Stream {
    /// Skips the entries from before the window, unless the last of them show that the server's
    /// clock was slow.
    async fn seek(&mut self, since: DateTime<Utc>) -> Result<(), SourceError> {
        let name = &*self.of.topic;
        let mut before = cmd("XREVRANGE");
        before.arg(name).arg(seek_time(since).timestamp_millis());
        before.arg("-").arg("COUNT").arg(PROBED_ENTRIES);
        // The user may lack the permission for this command.
        let Ok(Some([entries])) = self.servers.ask(name, [&before]).await else {
            return Ok(());
        };
        let entries: Vec<Entry> = from_redis_value(entries).map_err(damaged)?;
        let mut last = Id::default();
        for (id, fields) in entries {
            let id = id.parse()?;
            if is_enqueued_since(&self.record(id, fields), since) {
                return Ok(());
            }
            last = last.max(id);
        }
        self.at = last;
        Ok(())
    }

    fn record(&self, id: Id, fields: Vec<(Vec<u8>, Vec<u8>)>) -> Record {
        let message = opened(fields).received_on(&self.of.topic);
        Record {
            partition: self.of.clone(),
            offset: 0,
            id: message.id,
            key: message.key.map(|key| decode_key(key, &message.headers)),
            payload: message.payload,
            content_type: message.content_type,
            headers: message.headers,
            timestamp: message.time.unwrap_or_else(|| id.time()),
        }
    }
}

impl Servers {
    /// Runs the commands in order on the master of `stream`. Returns `None` if the stream does not
    /// exist.
    async fn ask<const N: usize>(
        &self,
        stream: &str,
        commands: [&Cmd; N],
    ) -> Result<Option<[Value; N]>, SourceError> {
        let mut masters = self.masters.lock().await;
        let masters = Masters::found(&mut masters, &self.options)
            .await
            .map_err(SourceError::Outage)?;
        let server = masters.of(stream).map_err(SourceError::Outage)?;
        // Together, so that it costs one round trip; a connection keeps their order.
        let answers = join_all(commands.map(|command| server.ask(command))).await;
        let answers: Result<Vec<Value>, Refused> = answers.into_iter().collect();
        let answers = match answers {
            Err(Refused::By(error)) if error_text(&error).contains("no such key") => {
                return Ok(None);
            }
            answers => answers.map_err(|refused| {
                masters.may_have_changed(true);
                failed(stream, &refused)
            })?,
        };
        let answers = <[Value; N]>::try_from(answers);
        answers
            .map(Some)
            .map_err(|_| damaged("a response is missing"))
    }
}

fn failed(stream: &str, refused: &Refused) -> SourceError {
    let text = refused.text();
    match refused {
        Refused::By(error) if matches!(extent(error), Extent::Stream | Extent::Message) => {
            SourceError::Permanent(format!("stream {stream:?}: {text}"))
        }
        _ => SourceError::Outage(format!("stream {stream:?}: {text}")),
    }
}

fn info(stream: &str) -> Cmd {
    let mut info = cmd("XINFO");
    info.arg("STREAM").arg(stream);
    info
}

/// The state that a stream reports.
struct State {
    /// `None`: it holds nothing.
    first: Option<Id>,
    last: Id,
    /// Whether it has had more entries than it holds. Servers before Redis 7 do not know, and may
    /// have.
    has_lost: bool,
    /// Whether the server counts the entries ever added.
    counts_entries: bool,
    length: u64,
    /// The last one that was deleted by its id.
    deleted: Id,
}

impl State {
    fn of(told: Value) -> Result<Self, SourceError> {
        let told: HashMap<String, Value> = from_redis_value(told).map_err(damaged)?;
        let number = |name: &str| match told.get(name) {
            Some(Value::Int(number)) => Some(*number),
            _ => None,
        };
        let id = |value: Option<&Value>| match value {
            Some(Value::BulkString(text)) => String::from_utf8_lossy(text).parse(),
            _ => Ok(Id::default()),
        };
        let first = match told.get("first-entry") {
            Some(Value::Array(entry)) => Some(id(entry.first())?),
            _ => None,
        };
        Ok(Self {
            first,
            last: id(told.get("last-generated-id"))?,
            has_lost: number("entries-added") != number("length") || number("length").is_none(),
            counts_entries: number("entries-added").is_some(),
            length: number("length").unwrap_or_default().unsigned_abs(),
            deleted: id(told.get("max-deleted-entry-id"))?,
        })
    }

    /// The time before which entries after `read` may have been removed.
    fn whole_since(&self, read: Id) -> Option<DateTime<Utc>> {
        // Entries are trimmed from the first one on.
        let first = self.first.unwrap_or(self.last);
        let whole = first.max(self.deleted);
        (self.has_lost && whole > read).then(|| whole.time())
    }
}

impl Id {
    /// The time in the id.
    fn time(self) -> DateTime<Utc> {
        let millis = i64::try_from(self.0).ok();
        let time = millis.and_then(DateTime::from_timestamp_millis);
        // A client chose this id, so it is not a time.
        time.unwrap_or_else(Utc::now)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

impl FromStr for Id {
    type Err = SourceError;

    fn from_str(text: &str) -> Result<Self, SourceError> {
        let pair = text.split_once('-');
        let pair =
            pair.and_then(|(millis, number)| Some((millis.parse().ok()?, number.parse().ok()?)));
        let (millis, number) =
            pair.ok_or_else(|| damaged(format!("{text:?} is not a valid entry ID")))?;
        Ok(Self(millis, number))
    }
}

fn damaged(error: impl ToString) -> SourceError {
    SourceError::Permanent(error.to_string())
}
