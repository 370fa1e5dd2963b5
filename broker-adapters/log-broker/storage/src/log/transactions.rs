//! The methods of a log for producers and transactions.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::base::error::{AppendError, FetchError, TransactionError};
use crate::limits;
use crate::log::Log;
use crate::log::groups::CommitTurn;
use crate::tables::groups::{OffsetCommit, checked_group};
use crate::tables::producer::{Producer, ProducerDescription};
use crate::tables::transaction::{Step, Transaction, TransactionDescription};
use crate::writer::Request;

/// Every step is durable when it returns, and a retry returns the same result.
///
/// # Cancellation
/// Dropping one of these futures leaves it unknown whether the step was done; asking again is safe.
impl Log {
    /// Sends a producer's step to the writer.
    async fn step(&self, step: Step) -> Result<Producer, TransactionError> {
        self.check_writable()?;
        let files = |open: &Transaction| match step {
            Step::End { .. } | Step::Init { .. } => open.partitions.len(),
            _ => 1,
        };
        let turn = self.step_turn(step.id(), step.user(), files).await;
        self.step_as(turn, step).await
    }

    /// Waits until a transactional id may queue its next step. `files` computes the step's cost
    /// from the open transaction.
    async fn step_turn(
        &self,
        id: Option<&Arc<str>>,
        user: Option<&Arc<str>>,
        files: impl FnOnce(&Transaction) -> usize,
    ) -> CommitTurn {
        // Each request of one transactional id needs its own WAL frame. Admit one at a time, so
        // that a queue of them cannot delay other writers.
        let alone = self.steps.take(id, 1).await;
        let (user, files) = {
            let tables = self.tables();
            let held = id.and_then(|id| tables.transactions.get(id));
            held.map_or_else(
                || (user.cloned(), 1),
                |held| (held.owner.clone(), files(held)),
            )
        };
        CommitTurn {
            _held: [alone, self.turns.take(user.as_ref(), files).await],
            user,
        }
    }

    async fn step_as(&self, _turn: CommitTurn, step: Step) -> Result<Producer, TransactionError> {
        let (reply, answer) = oneshot::channel();
        self.send(Request::Step { step, reply }).await?;
        answer.await.unwrap_or(Err(AppendError::Closed.into()))
    }

    /// Issues a producer id.
    ///
    /// A transactional id gets its own producer id with a new epoch. This fences the previous
    /// producer and aborts its open transaction. A producer that resumes after an error passes
    /// itself as `current`, and is rejected if another has taken the id since. A transaction that
    /// stays open for `timeout_ms` is aborted.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn init_producer(
        &self,
        transactional_id: Option<&str>,
        timeout_ms: u32,
        current: Option<Producer>,
    ) -> Result<Producer, TransactionError> {
        self.init_producer_as(None, transactional_id, timeout_ms, current)
            .await
    }

    /// As [`Log::init_producer`], for a user of a server. A transactional id belongs to the user
    /// that first used it, and counts towards that user's limits. `None` means this process or an
    /// anonymous user.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn init_producer_as(
        &self,
        user: Option<Arc<str>>,
        transactional_id: Option<&str>,
        timeout_ms: u32,
        current: Option<Producer>,
    ) -> Result<Producer, TransactionError> {
        let id = transactional_id.map(checked_id).transpose()?;
        self.step(Step::Init {
            id,
            timeout_ms,
            current,
            user,
        })
        .await
    }

    /// Makes partitions part of the open transaction, which begins with the first of them: all or
    /// none. Records for other partitions are rejected.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn transaction_add_partitions(
        &self,
        transactional_id: &str,
        producer: Producer,
        partitions: &[(Arc<str>, u32)],
    ) -> Result<(), TransactionError> {
        let step = Step::AddPartitions {
            id: checked_id(transactional_id)?,
            producer,
            partitions: partitions.to_vec(),
        };
        self.step(step).await.map(drop)
    }

    /// Makes a group's offsets part of the open transaction, which may begin with it.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn transaction_add_group(
        &self,
        transactional_id: &str,
        producer: Producer,
        group: &str,
    ) -> Result<(), TransactionError> {
        let step = Step::AddGroup {
            id: checked_id(transactional_id)?,
            producer,
            group: checked_group(group)?,
        };
        self.step(step).await.map(drop)
    }

    /// Offsets that the group will have when the transaction is committed. The group must have been
    /// added.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn transaction_commit_offsets(
        &self,
        transactional_id: &str,
        producer: Producer,
        group: &str,
        next: &[OffsetCommit],
    ) -> Result<(), TransactionError> {
        let turn = self
            .transaction_commit_turn(transactional_id, next.len())
            .await;
        self.transaction_commit_offsets_as(turn, transactional_id, producer, group, next)
            .await
    }

    /// As [`Log::commit_turn`], for [`Log::transaction_commit_offsets_as`].
    pub async fn transaction_commit_turn(
        &self,
        transactional_id: &str,
        offsets: usize,
    ) -> CommitTurn {
        let id = transactional_id.into();
        self.step_turn(Some(&id), None, |_| offsets / limits::QUEUE_COMMITS)
            .await
    }

    /// As [`Log::transaction_commit_offsets`], for a caller that already has its permit.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn transaction_commit_offsets_as(
        &self,
        turn: CommitTurn,
        transactional_id: &str,
        producer: Producer,
        group: &str,
        next: &[OffsetCommit],
    ) -> Result<(), TransactionError> {
        self.check_writable()?;
        next.iter().try_for_each(OffsetCommit::check)?;
        let step = Step::CommitOffsets {
            id: checked_id(transactional_id)?,
            producer,
            group: checked_group(group)?,
            commits: next.to_vec(),
        };
        self.step_as(turn, step).await.map(drop)
    }

    /// Commits or aborts the open transaction: in all its partitions and groups, or in none.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn transaction_end(
        &self,
        transactional_id: &str,
        producer: Producer,
        commits: bool,
    ) -> Result<(), TransactionError> {
        let step = Step::End {
            id: checked_id(transactional_id)?,
            producer,
            commits,
        };
        self.step(step).await.map(drop)
    }

    /// Aborts every transaction that has timed out as of `now_ms`, and fences its producer; returns
    /// how many. The log does so by itself, too. Blocks, so not to be called from async code.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn abort_timed_out(&self, now_ms: i64) -> Result<usize, AppendError> {
        self.maintenance().abort_timed_out(now_ms)
    }

    /// Forgets producers and transactional ids that have been idle for as long as the options say,
    /// as of `now_ms`. The log does so by itself, too. Blocks, so not to be called from async code.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn forget_idle_producers(&self, now_ms: i64) -> Result<(), AppendError> {
        self.maintenance().forget_idle(now_ms)
    }

    /// The transactional id that a producer holds.
    pub fn transactional_id_of(&self, producer_id: i64) -> Option<Arc<str>> {
        let tables = self.tables();
        let (id, _) = tables.transactions.of_producer(producer_id)?;
        Some(id.clone())
    }

    /// Whether `user` may use a non-transactional producer id: it was issued to that user, or has
    /// no owner.
    pub fn may_produce_as(&self, user: &str, producer_id: i64) -> bool {
        self.tables().producer_ids.may_use(producer_id, user)
    }

    /// The offsets of these groups that wait for an open transaction to end, by group, topic and
    /// partition: what is committed for them may change at any time.
    pub fn pending_offsets(
        &self,
        groups: &BTreeSet<Arc<str>>,
    ) -> BTreeSet<(Arc<str>, Arc<str>, u32)> {
        self.tables().transactions.pending_offsets(groups)
    }

    /// Every transactional id.
    pub fn transactions(&self) -> Vec<TransactionDescription> {
        self.tables().transactions.describe()
    }

    /// What is known of a transactional id.
    pub fn transaction(&self, transactional_id: &str) -> Option<TransactionDescription> {
        let tables = self.tables();
        tables.transactions.describe_one(transactional_id)
    }

    /// The producers that a partition remembers, by id.
    ///
    /// # Errors
    /// When the partition does not exist.
    pub fn producers(
        &self,
        topic: &str,
        partition: u32,
    ) -> Result<Vec<ProducerDescription>, FetchError> {
        let tables = self.tables();
        let p = tables.partition(topic, partition);
        p.map(|p| p.producers.describe())
            .ok_or_else(|| FetchError::Unknown {
                topic: topic.into(),
                partition,
            })
    }
}

fn checked_id(id: &str) -> Result<Arc<str>, TransactionError> {
    let limit = limits::TRANSACTIONAL_ID_BYTES_MAX;
    if id.is_empty() || id.len() > limit {
        return Err(TransactionError::Id {
            bytes: id.len(),
            limit,
        });
    }
    Ok(id.into())
}
