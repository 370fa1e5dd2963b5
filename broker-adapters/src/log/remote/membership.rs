//! Keeps this process a member of its group.
//!
//! When a member leaves, others read its partitions at once, from the committed offsets. Nothing
//! that the old member still handles is applied twice: both use one inbox, and the second to accept
//! a message waits for the first.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use outbox_broker::client::{
    Assignment, Client, ClientError, ClientOptions, JoinOptions, Member, TopicPartitions,
};
use outbox_core::{TopicPartition, TopicPattern};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// After this long without a heartbeat, a member's partitions go to others.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The heartbeat interval. Three heartbeats may be lost.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(3);
/// Longest time that a rebalance waits for one member.
pub(super) const REBALANCE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often topics and their partitions are looked up.
const TOPICS_INTERVAL: Duration = Duration::from_secs(5);
/// First pause after a failure; it doubles.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Longest pause.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// The timeout for leaving the group.
const LEAVE_MAX: Duration = Duration::from_secs(1);

/// This process's state in the group.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberState {
    /// Its identity, while it is a member.
    pub member: Option<Member>,
    /// How many assignments there have been.
    pub assignments: u64,
    /// Its partitions by the newest assignment, each with the number of the assignment since which
    /// it has been this member's without a break.
    pub partitions: BTreeMap<TopicPartition, u64>,
    /// Why there is no newer one.
    pub problem: Option<String>,
}

/// The handle of the task. Dropping it leaves the group.
pub(super) struct Membership {
    state: watch::Receiver<MemberState>,
    patterns: Arc<Mutex<Vec<TopicPattern>>>,
    stop: CancellationToken,
    left: watch::Receiver<bool>,
}

impl Membership {
    /// Joins `group` for the topics that `patterns` cover. To be called in a runtime of tokio.
    pub fn start(options: ClientOptions, group: String, patterns: Vec<TopicPattern>) -> Self {
        let (sender, state) = watch::channel(MemberState::default());
        let (leaving, left) = watch::channel(false);
        let stop = CancellationToken::new();
        let patterns = Arc::new(Mutex::new(patterns));
        let task = Task {
            client: Client::new(options),
            group,
            patterns: patterns.clone(),
            state: sender,
        };
        let token = stop.clone();
        tokio::spawn(async move {
            task.run(&token).await;
            // The receiver may have stopped waiting.
            let _ = leaving.send(true);
        });
        Self {
            state,
            patterns,
            stop,
            left,
        }
    }

    /// Changes the subscription, from the next topic lookup on.
    pub fn subscribe(&self, patterns: &[TopicPattern]) {
        let mut now = self.patterns.lock().unwrap_or_else(PoisonError::into_inner);
        if *now != patterns {
            *now = patterns.to_vec();
        }
    }

    /// What is known, once there has been an assignment or a failure.
    pub async fn first(&self) -> MemberState {
        let mut state = self.state.clone();
        let known = state.wait_for(|s| s.member.is_some() || s.problem.is_some());
        known.await.map(|s| s.clone()).unwrap_or_default()
    }

    /// Subscribes to later changes.
    pub fn watch(&self) -> watch::Receiver<MemberState> {
        self.state.clone()
    }

    /// Leaves the group, and waits until the broker knows.
    pub async fn leave(&self) {
        self.stop.cancel();
        let mut left = self.left.clone();
        // It fails when the task is gone, which is just as well.
        let _ = left.wait_for(|&left| left).await;
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

struct Task {
    client: Client,
    group: String,
    patterns: Arc<Mutex<Vec<TopicPattern>>>,
    state: watch::Sender<MemberState>,
}

/// Why a generation ended for this member.
enum Ended {
    /// The group rebalances, or topics have come or gone: to join again.
    Rebalance,
    /// The group has forgotten this member.
    Forgotten,
}

impl Task {
    async fn run(self, stop: &CancellationToken) {
        // Cancelling drops a request in flight. The leave request uses a new connection.
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.stay() => {}
        }
        let member = self.state.borrow().member.clone();
        if let Some(member) = member {
            match timeout(LEAVE_MAX, self.client.leave(&member)).await {
                Ok(Ok(())) => tracing::debug!(group = self.group, "left the group"),
                Ok(Err(error)) => {
                    tracing::debug!(
                        group = self.group, %error,
                        "left the group without notifying the broker"
                    )
                }
                Err(_) => tracing::debug!(
                    group = self.group,
                    "left the group without notifying the broker"
                ),
            }
        }
    }

    async fn stay(&self) {
        let mut pause = PAUSE_MIN;
        let mut known: Option<String> = None;
        loop {
            match self.generation(&mut known).await {
                Ok(Ended::Rebalance) => pause = PAUSE_MIN,
                Ok(Ended::Forgotten) => known = None,
                Err(error) => {
                    if error.is_forgotten() {
                        known = None;
                    }
                    // A rebalance that another one interrupts is not worth reporting.
                    if !error.is_rebalance() {
                        self.failed(&error);
                    }
                    sleep(pause).await;
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    fn failed(&self, error: &ClientError) {
        tracing::debug!(group = self.group, %error, "cannot join the group");
        self.state
            .send_modify(|s| s.problem = Some(error.to_string()));
    }

    /// One generation, from joining to the next rebalance.
    async fn generation(&self, known: &mut Option<String>) -> Result<Ended, ClientError> {
        let topics = self.wanted().await?;
        let options = JoinOptions {
            group: self.group.clone(),
            instance: None,
            topics: topics.keys().cloned().collect(),
            session_timeout: SESSION_TIMEOUT,
            rebalance_timeout: REBALANCE_TIMEOUT,
        };
        let assignment = self.client.join(&options, known).await?;
        let member = assignment.member.clone();
        self.assigned(assignment);
        let mut looked = Instant::now();
        loop {
            sleep(HEARTBEAT).await;
            match self.client.heartbeat(&member).await {
                Err(error) if error.is_forgotten() => return Ok(Ended::Forgotten),
                Err(error) if error.is_rebalance() => return Ok(Ended::Rebalance),
                other => other?,
            }
            if looked.elapsed() >= TOPICS_INTERVAL {
                looked = Instant::now();
                if self.wanted().await? != topics {
                    return Ok(Ended::Rebalance);
                }
            }
        }
    }

    /// The topics that the patterns cover, with their partitions.
    async fn wanted(&self) -> Result<TopicPartitions, ClientError> {
        let mut topics = self.client.topics().await?;
        let patterns = self.patterns.lock().unwrap_or_else(PoisonError::into_inner);
        topics.retain(|topic, _| patterns.iter().any(|p| p.matches(topic)));
        Ok(topics)
    }

    fn assigned(&self, assignment: Assignment) {
        tracing::info!(
            group = self.group,
            generation = assignment.member.generation,
            partitions = assignment.partitions.len(),
            "partitions were assigned"
        );
        self.state.send_modify(|s| s.assign(assignment));
    }
}

impl MemberState {
    fn assign(&mut self, assignment: Assignment) {
        let Assignment { member, partitions } = assignment;
        // In a generation that this member was no part of, others may have read on.
        let joins_on = (self.member.as_ref())
            .is_some_and(|old| old.id == member.id && old.generation + 1 == member.generation);
        let before = std::mem::take(&mut self.partitions);
        self.assignments += 1;
        let partitions = partitions.into_iter().map(|(topic, partition)| {
            let partition = partition as i32;
            let of = TopicPartition { topic, partition };
            let since = before.get(&of).copied().filter(|_| joins_on);
            (of, since.unwrap_or(self.assignments))
        });
        self.partitions = partitions.collect();
        self.member = Some(member);
        self.problem = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assign(state: &mut MemberState, generation: i32, partitions: &[u32]) -> Vec<(i32, u64)> {
        let member = Member {
            group: "billing".to_owned(),
            id: "me".to_owned(),
            instance: None,
            generation,
        };
        let partitions = partitions.iter().map(|&p| ("t".into(), p)).collect();
        state.assign(Assignment { member, partitions });
        let own = state.partitions.iter();
        own.map(|(of, &since)| (of.partition, since)).collect()
    }

    #[test]
    fn a_partition_that_went_and_came_back_is_not_the_one_it_was() {
        let mut state = MemberState::default();
        assert_eq!(assign(&mut state, 1, &[0, 1]), [(0, 1), (1, 1)]);
        assert_eq!(assign(&mut state, 2, &[1, 2]), [(1, 1), (2, 2)]);
        assert_eq!(assign(&mut state, 3, &[0, 1]), [(0, 3), (1, 1)]);
        // Generation 4 was without this member.
        assert_eq!(assign(&mut state, 5, &[0, 1]), [(0, 4), (1, 4)]);
    }
}
