//! What services do, by seed.

use std::time::Duration;

use outbox_tests::seed::Seed;
use rand::RngExt;
use sqlx::Result;

use super::{Batch, EnqueueMethod, Held, Writer};
use crate::limits::PAYLOAD_MAX;

/// Keys that all writers use without a lock.
const FREE_KEYS: i32 = 40;
/// Keys whose writers hold the same row lock.
const HOT_KEYS: i32 = 3;

/// One transaction, or a few.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A few small messages.
    Send,
    /// The same without waiting for the disk.
    SendLazily,
    /// Under the row lock of a hot key.
    SendHot,
    /// Payloads up to the largest.
    SendLarge,
    /// Thousands of messages.
    SendBulk,
    /// One call after the other, for seconds.
    SendSlowly,
    /// Rolls some messages back to a savepoint.
    Savepoints,
    /// Rolls the transaction back.
    RollBack,
    /// Rolls back thousands of seqs.
    RollBackBulk,
    /// Enqueues, and stays open for the rest of the round.
    Forget,
    /// Enqueues, and stays prepared for the rest of the round.
    Prepare,
}

/// The relative frequency of each action.
const WEIGHTS: [(Action, u32); 11] = [
    (Action::Send, 300),
    (Action::SendLazily, 60),
    (Action::SendHot, 200),
    (Action::SendLarge, 15),
    (Action::SendBulk, 2),
    (Action::SendSlowly, 6),
    (Action::Savepoints, 40),
    (Action::RollBack, 80),
    (Action::RollBackBulk, 2),
    (Action::Forget, 6),
    (Action::Prepare, 6),
];

impl Action {
    /// The next one.
    pub fn draw(seed: &mut Seed) -> Self {
        let all: u32 = WEIGHTS.iter().map(|(_, weight)| weight).sum();
        let mut at = seed.random_range(0..all);
        for (action, weight) in WEIGHTS {
            match at.checked_sub(weight) {
                Some(rest) => at = rest,
                None => return action,
            }
        }
        Self::Send
    }
}

/// What the writers of a run have in common.
#[derive(Debug)]
pub struct Mix {
    /// Most messages of a bulk transaction.
    pub bulk_max: i32,
    /// Bulk transactions that begin together.
    pub flight: u64,
    /// The abandoned transactions.
    pub held: Held,
}

/// Fewest messages of a bulk transaction.
pub const BULK_MIN: i32 = 3_000;

impl Mix {
    /// Runs the action. Returns the writer, unless its transaction was left open.
    ///
    /// # Errors
    /// The server's error. The connection is then unusable.
    pub async fn act(
        &self,
        action: Action,
        mut writer: Writer,
        seed: &mut Seed,
    ) -> Result<Option<Writer>> {
        match action {
            Action::Send => writer.send(&small(seed)).await?,
            Action::SendLazily => {
                writer.begin().await?;
                writer.run("set local synchronous_commit = off").await?;
                writer.enqueue(&small(seed)).await?;
                writer.run("commit").await?;
            }
            Action::SendHot => send_hot(&mut writer, seed).await?,
            Action::SendLarge => {
                let size_max = seed.random_range(1_000..=PAYLOAD_MAX);
                writer
                    .send(&Batch {
                        size_max,
                        ..small(seed)
                    })
                    .await?;
            }
            Action::SendBulk => writer.send(&self.bulk(seed)).await?,
            Action::SendSlowly => {
                writer.begin().await?;
                let (batch, steps) = (small(seed), seed.random_range(10..100));
                let pause = Duration::from_millis(seed.random_range(1..40));
                writer.enqueue_slowly(&batch, steps, pause).await?;
                writer.run("commit").await?;
            }
            Action::Savepoints => savepoints(&mut writer, seed).await?,
            Action::RollBack => writer.discard(&small(seed)).await?,
            Action::RollBackBulk => writer.discard(&self.bulk(seed)).await?,
            Action::Forget | Action::Prepare if self.held.is_full() => {}
            Action::Forget => {
                writer.begin().await?;
                writer.enqueue(&small(seed)).await?;
                self.held.leave_open(writer);
                return Ok(None);
            }
            Action::Prepare => {
                writer.begin().await?;
                writer.enqueue(&small(seed)).await?;
                self.held.leave_prepared(writer.prepare().await?);
            }
        }
        Ok(Some(writer))
    }

    /// Small ones are more frequent: each size between the ends comes as often as its double.
    pub fn bulk(&self, seed: &mut Seed) -> Batch {
        let doublings = f64::from(self.bulk_max.max(BULK_MIN)) / f64::from(BULK_MIN);
        let count = f64::from(BULK_MIN) * doublings.powf(seed.random());
        Batch {
            count: count as i32,
            keys: [0, 1, 10, 1_000][seed.random_range(0..4)],
            size_max: [0, 200, 8_000][seed.random_range(0..3)],
            ..small(seed)
        }
    }
}

pub(crate) fn hot_key(seed: &mut Seed) -> String {
    format!("hot-{}", seed.random_range(0..HOT_KEYS))
}

pub(crate) fn small(seed: &mut Seed) -> Batch {
    Batch {
        name: format!("free-{}", seed.random_range(0..FREE_KEYS)),
        keys: i32::from(seed.random_bool(0.9)),
        count: seed.random_range(1..6),
        size_max: 200,
        way: EnqueueMethod::ALL[seed.random_range(0..EnqueueMethod::ALL.len())],
    }
}

async fn send_hot(writer: &mut Writer, seed: &mut Seed) -> Result<()> {
    let key = hot_key(seed);
    writer.begin().await?;
    writer.lock(&key).await?;
    let (name, keys) = (key, 1);
    writer
        .enqueue(&Batch {
            name,
            keys,
            ..small(seed)
        })
        .await?;
    writer.run("commit").await
}

async fn savepoints(writer: &mut Writer, seed: &mut Seed) -> Result<()> {
    writer.begin().await?;
    for _ in 0..seed.random_range(1..6) {
        writer.enqueue(&small(seed)).await?;
        writer.run("savepoint maybe").await?;
        writer.enqueue(&small(seed)).await?;
        if seed.random_bool(0.7) {
            writer.run("rollback to savepoint maybe").await?;
        }
    }
    writer.run("commit").await
}
