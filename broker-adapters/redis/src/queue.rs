//! A group of one stream, for consumers.
//!
//! The ids of a stream are pairs of numbers, which do not fit an offset, and a group keeps for each
//! entry whether it was acknowledged: so a stream is a queue to consumers, and all processes of a
//! group share it.
//!
//! Another process may claim an unacknowledged entry after [`GONE_AFTER`]. A consumer resets the
//! idle time of the entries that it still works on.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex as StdMutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use outbox_broker_kit::{Delivery, Queue};
use outbox_core::SourceError;
use redis::{Cmd, Value, cmd, from_redis_value};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::entry::opened;
use crate::masters::Masters;
use crate::options::Options;
use crate::server::Refused;

/// All processes share one consumer name, so dead ones leave no stale names in the group.
const MEMBER: &str = "outbox";
/// The idle time after which an entry counts as abandoned.
const GONE_AFTER: Duration = Duration::from_secs(60);
/// Longest wait for new entries, in milliseconds. Shorter than the wait for a response.
const BLOCK_MS: u64 = 2_000;
/// The cursor with which a scan of the pending entries begins and ends.
const SCAN_START: &str = "0-0";
/// The most `XAUTOCLAIM` calls before one read. Each scans ten times its `COUNT`.
const SCANS_MAX: usize = 16;

/// The entries of one stream that a group has not acknowledged.
pub(crate) struct RedisQueue {
    group: Arc<Group>,
    /// Waiting for entries holds up everything else in a connection.
    reading: Mutex<Option<Masters>>,
    /// Where the next `XAUTOCLAIM` resumes its scan of the pending entries.
    cursor: Mutex<String>,
    /// The task that resets the held entries' idle time. The first entries start it.
    keeping: OnceLock<AbortOnDropHandle<()>>,
}

struct Group {
    options: Options,
    stream: String,
    name: String,
    masters: Mutex<Option<Masters>>,
    /// Ids of entries that were received, and not acknowledged yet.
    held: StdMutex<BTreeSet<String>>,
}

type Entry = (String, Option<Vec<(Vec<u8>, Vec<u8>)>>);

impl RedisQueue {
    pub fn new(options: Options, stream: &str, group: &str) -> Self {
        let group = Group {
            options,
            stream: stream.to_owned(),
            name: group.to_owned(),
            masters: Mutex::default(),
            held: StdMutex::default(),
        };
        Self {
            group: Arc::new(group),
            reading: Mutex::default(),
            cursor: Mutex::new(SCAN_START.to_owned()),
            keeping: OnceLock::new(),
        }
    }

    /// Reads abandoned entries, or new ones if there are none.
    async fn read(&self, most: usize) -> Result<Vec<Entry>, SourceError> {
        let Group { stream, name, .. } = &*self.group;
        let mut cursor = self.cursor.lock().await;
        for _ in 0..SCANS_MAX {
            let left = self.claim(&mut cursor, most).await?;
            if !left.is_empty() {
                return Ok(left);
            }
            if *cursor == SCAN_START {
                break;
            }
        }
        let mut new = cmd("XREADGROUP");
        new.arg("GROUP")
            .arg(name)
            .arg(MEMBER)
            .arg("COUNT")
            .arg(most);
        if *cursor == SCAN_START {
            new.arg("BLOCK").arg(BLOCK_MS);
        }
        let new = self.ask(new.arg("STREAMS").arg(stream).arg(">")).await?;
        let new: Option<Vec<(String, Vec<Entry>)>> = from_redis_value(new).map_err(damaged)?;
        Ok(new
            .into_iter()
            .flatten()
            .flat_map(|(_, entries)| entries)
            .collect())
    }

    /// Takes over abandoned entries from `cursor` on, and advances it.
    async fn claim(&self, cursor: &mut String, most: usize) -> Result<Vec<Entry>, SourceError> {
        let mut claim = cmd("XAUTOCLAIM");
        claim
            .arg(&self.group.stream)
            .arg(&self.group.name)
            .arg(MEMBER)
            .arg(GONE_AFTER.as_millis() as u64)
            .arg(&*cursor);
        let mut answer = self.ask(claim.arg("COUNT").arg(most)).await?;
        // Redis 7 appends the IDs of deleted entries. Redis 6.2 returns nil for each.
        if let Value::Array(parts) = &mut answer {
            parts.truncate(2);
        }
        let (next, entries): (String, Vec<Value>) = from_redis_value(answer).map_err(damaged)?;
        *cursor = next;
        let entries = entries.into_iter().filter(|entry| *entry != Value::Nil);
        entries
            .map(|entry| from_redis_value(entry).map_err(damaged))
            .collect()
    }

    async fn ask(&self, command: &Cmd) -> Result<Value, SourceError> {
        self.group.ask(&self.reading, command).await
    }
}

impl Group {
    /// Makes the group, from the stream's beginning, if it is not there.
    async fn ask(
        &self,
        masters: &Mutex<Option<Masters>>,
        command: &Cmd,
    ) -> Result<Value, SourceError> {
        let mut masters = masters.lock().await;
        let masters = Masters::found(&mut masters, &self.options)
            .await
            .map_err(SourceError::Outage)?;
        let server = masters.of(&self.stream).map_err(SourceError::Outage)?;
        let outage = |refused: Refused| SourceError::Outage(refused.text());
        match server.ask(command).await {
            Err(Refused::By(error)) if error.code() == "NOGROUP" => {
                let mut create = cmd("XGROUP");
                create
                    .arg("CREATE")
                    .arg(&self.stream)
                    .arg(&self.name)
                    .arg("0")
                    .arg("MKSTREAM");
                match server.ask(&create).await {
                    // Another process was faster.
                    Err(Refused::By(error)) if error.code() == "BUSYGROUP" => {}
                    created => drop(created.map_err(outage)?),
                }
                server.ask(command).await.map_err(outage)
            }
            Err(refused) => {
                masters.may_have_changed(true);
                Err(outage(refused))
            }
            Ok(answer) => Ok(answer),
        }
    }

    /// Sets the idle time of the held entries. Other processes claim those that are idle for long
    /// enough.
    async fn set_idle(&self, idle: Duration) -> Result<(), SourceError> {
        let held: Vec<String> = self.held().iter().cloned().collect();
        if held.is_empty() {
            return Ok(());
        }
        let mut claim = cmd("XCLAIM");
        claim
            .arg(&self.stream)
            .arg(&self.name)
            .arg(MEMBER)
            .arg(0)
            .arg(held);
        claim.arg("IDLE").arg(idle.as_millis() as u64).arg("JUSTID");
        self.ask(&self.masters, &claim).await.map(drop)
    }

    async fn keep(&self) {
        loop {
            tokio::time::sleep(GONE_AFTER / 4).await;
            if let Err(error) = self.set_idle(Duration::ZERO).await {
                tracing::warn!(
                    stream = &*self.stream, %error,
                    "cannot reset the idle time of pending entries; other processes may claim them"
                );
            }
        }
    }

    fn held(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Queue for RedisQueue {
    type Tag = String;

    async fn receive(&self, most: usize) -> Result<Vec<Delivery<String>>, SourceError> {
        self.keeping.get_or_init(|| {
            let group = self.group.clone();
            AbortOnDropHandle::new(tokio::spawn(async move { group.keep().await }))
        });
        let entries = self.read(most).await?;
        let mut held = self.group.held();
        let deliveries = entries.into_iter().filter_map(|(id, fields)| {
            // The entry was trimmed while it was pending.
            let mut message = opened(fields?);
            message.id = message.id.or_else(|| own_id(&self.group.stream, &id));
            held.insert(id.clone());
            Some(Delivery { tag: id, message })
        });
        Ok(deliveries.collect())
    }

    async fn settle(&self, tags: Vec<String>) -> Result<(), SourceError> {
        let mut settle = cmd("XACK");
        settle
            .arg(&self.group.stream)
            .arg(&self.group.name)
            .arg(&tags);
        self.group.ask(&self.group.masters, &settle).await?;
        self.group.held().retain(|id| !tags.contains(id));
        Ok(())
    }

    async fn close(&self) {
        if let Err(error) = self.group.set_idle(2 * GONE_AFTER).await {
            tracing::debug!(
                %error,
                "cannot release pending entries; other processes claim them after the idle timeout"
            );
        }
    }
}

/// An id for the entry of another producer, the same each time: its pair of numbers, mixed with the
/// stream's name.
fn own_id(stream: &str, id: &str) -> Option<Uuid> {
    let (millis, number) = id.split_once('-')?;
    // FNV-1a.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let name = stream.bytes().fold(0xcbf2_9ce4_8422_2325, mix);
    Some(Uuid::from_u64_pair(
        name ^ millis.parse::<u64>().ok()?,
        number.parse().ok()?,
    ))
}

fn damaged(error: impl ToString) -> SourceError {
    SourceError::Permanent(error.to_string())
}
