//! All that a stream holds, for those who only look: no group is asked or changed.
//!
//! The id of an entry begins with the time at which it was stored, and the stream knows how many it has had: so it tells
//! whether any were trimmed or deleted, and until when.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use futures_util::future::join_all;
use outbox_broker_kit::{Look, Page, Shelf};
use outbox_core::{Record, SourceError, TopicPartition, decode_key};
use redis::{Cmd, Value, cmd, from_redis_value};
use tokio::sync::Mutex;

use crate::classify::{Extent, extent, said};
use crate::entry::opened;
use crate::masters::Masters;
use crate::options::Options;
use crate::server::Refused;

/// Entries of one answer, each with a payload of a MiB at most.
const ENTRIES: usize = 128;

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
    /// That of the last one when somebody asked for the stream.
    end: Id,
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
}

#[async_trait]
impl Shelf for RedisShelf {
    /// Streams come with their first entry, and a server that does not write to the disk forgets them: one that is not
    /// there has nothing.
    async fn look(&self, name: &str) -> Result<Box<dyn Look>, SourceError> {
        let Some([told]) = self.0.ask(name, [&info(name)]).await? else {
            return Ok(Box::new(Nothing));
        };
        Ok(Box::new(Stream {
            servers: self.0.clone(),
            of: TopicPartition {
                topic: name.into(),
                partition: 0,
            },
            at: Id::default(),
            end: State::of(told)?.last,
        }))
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
        let whole_since = State::of(state)?.whole_since(self.at);
        let ended = entries.len() < ENTRIES;
        let mut records = Vec::with_capacity(entries.len());
        for (id, fields) in entries {
            self.at = id.parse()?;
            records.push(self.record(fields));
        }
        Ok(Page {
            records,
            whole_since,
            ended,
        })
    }
}

impl Stream {
    /// The entry that was read last.
    fn record(&self, fields: Vec<(Vec<u8>, Vec<u8>)>) -> Record {
        let message = opened(fields).received_on(&self.of.topic);
        Record {
            partition: self.of.clone(),
            offset: 0,
            id: message.id,
            key: message.key.map(|key| decode_key(key, &message.headers)),
            payload: message.payload,
            content_type: message.content_type,
            headers: message.headers,
            timestamp: message.time.unwrap_or_else(|| self.at.time()),
        }
    }
}

impl Servers {
    /// Has the master of `stream` do all of that, one after the other; `None`: there is no such stream.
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
            Err(Refused::By(error)) if said(&error).contains("no such key") => return Ok(None),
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

/// What a stream says of itself.
struct State {
    /// `None`: it holds nothing.
    first: Option<Id>,
    last: Id,
    /// Whether it has had more entries than it holds. Servers before Redis 7 do not know, and may have.
    has_lost: bool,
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
            deleted: id(told.get("max-deleted-entry-id"))?,
        })
    }

    /// What was stored before may have stood behind `read`, and is gone.
    fn whole_since(&self, read: Id) -> Option<DateTime<Utc>> {
        // Entries are trimmed from the first one on.
        let first = self.first.unwrap_or(self.last);
        let whole = first.max(self.deleted);
        (self.has_lost && whole > read).then(|| whole.time())
    }
}

impl Id {
    /// When it was given.
    fn time(self) -> DateTime<Utc> {
        let millis = i64::try_from(self.0).ok();
        let time = millis.and_then(DateTime::from_timestamp_millis);
        // Somebody has chosen it himself.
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
