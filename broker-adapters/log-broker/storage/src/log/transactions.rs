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

/// Every step is durable when it is answered, and answered the same when it is asked again.
///
/// # Cancellation
/// Dropping one of these futures leaves it unknown whether the step was done; asking again is safe.
impl Log {
    /// Has the writer do a step of a producer.
    async fn step(&self, step: Step) -> Result<Producer, TransactionError> {
        self.check_writable()?;
        let files = |open: &Transaction| match step {
            Step::End { .. } | Step::Init { .. } => open.partitions.len(),
            _ => 1,
        };
        let turn = self.step_turn(step.id(), step.user(), files).await;
        self.step_as(turn, step).await
    }

    /// Waits until a transactional id may do its next step, which counts for `files` of what is open.
    async fn step_turn(
        &self,
        id: Option<&Arc<str>>,
        user: Option<&Arc<str>>,
        files: impl FnOnce(&Transaction) -> usize,
    ) -> CommitTurn {
        // Two of one id never share a frame: those that wait would have one each, and all others would wait for them.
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

    /// Gives out an id for a producer.
    ///
    /// With a transactional id it is always the id that belongs to it, with a new epoch: whoever held
    /// it before is shut out, and what he had open is aborted. `current` is who the caller is, if he
    /// holds it and wants to go on after an error: then he is refused if somebody else has taken it
    /// since. A transaction that stays open for `timeout_ms` is aborted.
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

    /// As [`Log::init_producer`], for a user of a server: the transactional ids that he was the first to use are his,
    /// and bounded together. `None` stands for this process, and for users who are not told apart.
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
    /// none. Records for other partitions are refused.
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

    /// As [`Log::transaction_commit_offsets`], for whoever has waited for his turn.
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

    /// Aborts every transaction that has timed out as of `now_ms`, and shuts out its producer;
    /// answers how many. The log does so by itself, too. Blocks, so not to be called from async code.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn abort_timed_out(&self, now_ms: i64) -> Result<usize, AppendError> {
        self.keeper().abort_timed_out(now_ms)
    }

    /// Forgets producers and transactional ids that have been idle for as long as the options say, as
    /// of `now_ms`. The log does so by itself, too. Blocks, so not to be called from async code.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn forget_idle_producers(&self, now_ms: i64) -> Result<(), AppendError> {
        self.keeper().forget_idle(now_ms)
    }

    /// The transactional id that a producer holds.
    pub fn transactional_id_of(&self, producer_id: i64) -> Option<Arc<str>> {
        let tables = self.tables();
        let (id, _) = tables.transactions.of_producer(producer_id)?;
        Some(id.clone())
    }

    /// Whether a user of a server may produce with an id that belongs to no transactional id: it was given to him, or to
    /// nobody in particular.
    pub fn may_produce_as(&self, user: &str, producer_id: i64) -> bool {
        self.tables().producer_ids.may_use(producer_id, user)
    }

    /// The offsets of these groups that wait for an open transaction to end, by group, topic and partition: what is
    /// committed for them may change at any time.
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
