//! The async shell around [`Groups`]: a lock, a timer, and the waiting requests.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, RwLockReadGuard, oneshot};
use tokio::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

use super::commits::Commits;
use super::consumer::{DescribedConsumerGroup, Heartbeat, HeartbeatOutcome, Topic};
use super::describe::{Described, Listed, Subscribed};
use super::request::{Commit, Join, Leaver, MemberRef, Sync, Ticket};
use super::response::{GroupError, JoinRefused, Joined, Response, Synced};
use super::state::GroupState;
use super::{GroupOptions, Groups};

/// All groups of a running broker.
pub(crate) struct Coordinator {
    inner: Mutex<Inner>,
    /// Notified when the next deadline moves earlier.
    earlier: Notify,
    started: Instant,
    commits: Commits,
}

struct Inner {
    groups: Groups,
    /// At most one for each connection.
    waiting: HashMap<Ticket, Waiting>,
    tickets: u64,
}

/// The response channel of a waiting request.
enum Waiting {
    Join(oneshot::Sender<Result<Joined, JoinRefused>>),
    Sync(oneshot::Sender<Result<Synced, GroupError>>),
}

/// Removes a cancelled request from the coordinator on drop.
struct Guard<'a> {
    coordinator: &'a Coordinator,
    group: &'a Arc<str>,
    ticket: Ticket,
}

impl Coordinator {
    /// Creates an empty coordinator. The caller must spawn [`Coordinator::run_timer`].
    pub fn new(options: GroupOptions) -> Self {
        Self {
            inner: Mutex::new(Inner {
                groups: Groups::new(options),
                waiting: HashMap::new(),
                tickets: 0,
            }),
            earlier: Notify::new(),
            started: Instant::now(),
            commits: Commits::new(),
        }
    }

    /// Handles deadlines as they expire, until `stop`.
    pub async fn run_timer(self: Arc<Self>, stop: CancellationToken) {
        loop {
            let next = self.lock().groups.next_wake();
            let due = async {
                match next {
                    Some(at) => {
                        let at = self.started.checked_add(Duration::from_millis(at));
                        // A time that the clock cannot express is never reached.
                        match at {
                            Some(at) => tokio::time::sleep_until(at).await,
                            None => std::future::pending().await,
                        }
                    }
                    None => std::future::pending().await,
                }
            };
            // All arms are cancel-safe: an expired deadline stays due.
            tokio::select! {
                () = due => self.with(|groups, now, responses| groups.expire(now, responses)),
                () = self.earlier.notified() => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// Joins a group, and returns when its next generation begins. Sets the join's ticket.
    ///
    /// # Errors
    /// Why the join was rejected.
    ///
    /// # Cancellation
    /// The member stays in the group, unless its client cannot know its id.
    pub async fn join(&self, group: &Arc<str>, mut join: Join) -> Result<Joined, JoinRefused> {
        let (sender, answer) = oneshot::channel();
        let ticket = self.take_ticket(Waiting::Join(sender));
        join.ticket = ticket;
        let _guard = Guard {
            coordinator: self,
            group,
            ticket,
        };
        self.with(|groups, now, responses| groups.join(group, join, now, responses));
        answer.await.unwrap_or_else(|_| {
            let error = GroupError::NoRoom;
            Err(JoinRefused {
                error,
                member: "".into(),
            })
        })
    }

    /// Returns a member's assignment once the leader has submitted it and in-flight commits are
    /// stored. Sets the sync's ticket.
    ///
    /// # Errors
    /// The error to return to the member, which determines how it recovers.
    ///
    /// # Cancellation
    /// The member may retry.
    pub async fn sync(&self, group: &Arc<str>, mut sync: Sync) -> Result<Synced, GroupError> {
        let (sender, answer) = oneshot::channel();
        let ticket = self.take_ticket(Waiting::Sync(sender));
        sync.ticket = ticket;
        let _guard = Guard {
            coordinator: self,
            group,
            ticket,
        };
        self.with(|groups, now, responses| groups.sync(group, sync, now, responses));
        let answer = answer.await.unwrap_or(Err(GroupError::NoRoom));
        if answer.is_ok() {
            self.commits.settled(group).await;
        }
        answer
    }

    /// See [`Groups::heartbeat`].
    pub fn heartbeat(
        &self,
        group: &Arc<str>,
        member: &MemberRef,
        generation: i32,
    ) -> Result<(), GroupError> {
        self.with(|groups, now, responses| {
            groups.heartbeat(group, member, generation, now, responses)
        })
    }

    /// See [`Groups::leave`].
    pub fn leave(&self, group: &Arc<str>, leaver: &Leaver) -> Result<(), GroupError> {
        self.with(|groups, now, responses| groups.leave(group, leaver, now, responses))
    }

    /// To be held from before [`Coordinator::check_commit`] until the offsets are stored.
    pub async fn begin_commit(&self, group: &str) -> RwLockReadGuard<'_, ()> {
        self.commits.begin(group).await
    }

    /// Waits until the group's in-flight commits are stored.
    pub async fn commits_settled(&self, group: &str) {
        self.commits.settled(group).await;
    }

    /// See [`Groups::check_commit`].
    pub fn check_commit(&self, group: &Arc<str>, commit: &Commit) -> Result<(), GroupError> {
        self.with(|groups, now, responses| groups.check_commit(group, commit, now, responses))
    }

    /// See [`Groups::beat`].
    pub fn beat(
        &self,
        group: &Arc<str>,
        beat: Heartbeat,
        topic: &dyn Fn(&str) -> Option<Topic>,
    ) -> Result<HeartbeatOutcome, GroupError> {
        self.with(|groups, now, _| groups.beat(group, beat, topic, now))
    }

    /// See [`Groups::assigned_partitions`].
    pub fn assigned_partitions(&self, group: &str) -> usize {
        self.lock().groups.assigned_partitions(group)
    }

    /// See [`Groups::pattern_due`].
    pub fn pattern_due(&self, group: &str, member: &str) -> Option<Arc<str>> {
        self.with(|groups, now, _| groups.pattern_due(group, member, now))
    }

    /// See [`Groups::check_epoch`].
    pub fn check_epoch(&self, group: &str, member: &str, epoch: i32) -> Result<(), GroupError> {
        self.lock().groups.check_epoch(group, member, epoch)
    }

    /// See [`Groups::describe_consumer_group`].
    pub fn describe_consumer_group(&self, group: &str) -> Option<DescribedConsumerGroup> {
        self.lock().groups.describe_consumer_group(group)
    }

    /// See [`Groups::delete`].
    pub fn delete(&self, group: &str) -> Result<(), GroupError> {
        self.lock().groups.delete(group)
    }

    /// See [`Groups::state`].
    pub fn state(&self, group: &str) -> Option<GroupState> {
        self.lock().groups.state(group)
    }

    /// See [`Groups::list`].
    pub fn list(&self) -> Vec<Listed> {
        self.lock().groups.list()
    }

    /// See [`Groups::describe`].
    pub fn describe(&self, group: &str) -> Option<Described> {
        self.lock().groups.describe(group)
    }

    /// See [`Groups::subscribed`].
    pub fn subscribed(&self, group: &str) -> Result<Subscribed, GroupError> {
        // Parse outside the lock, which all groups share.
        let unparsed = self.lock().groups.subscribed(group);
        unparsed.map(Subscribed::read)
    }

    fn take_ticket(&self, waiting: Waiting) -> Ticket {
        let mut inner = self.lock();
        inner.tickets += 1;
        let ticket = Ticket(inner.tickets);
        inner.waiting.insert(ticket, waiting);
        ticket
    }

    /// Runs an event, and delivers its responses to the waiting requests.
    fn with<R>(&self, event: impl FnOnce(&mut Groups, u64, &mut Vec<Response>) -> R) -> R {
        let mut inner = self.lock();
        let before = inner.groups.next_wake();
        let mut responses = Vec::new();
        let now = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let result = event(&mut inner.groups, now, &mut responses);
        for answer in responses {
            inner.answer(answer);
        }
        let next = inner.groups.next_wake();
        if next.is_some_and(|next| before.is_none_or(|before| next < before)) {
            self.earlier.notify_one();
        }
        result
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Inner {
    fn answer(&mut self, answer: Response) {
        let (Response::Join(ticket, _) | Response::Sync(ticket, _)) = &answer;
        let waiting = self.waiting.remove(ticket);
        // A missing waiter was cancelled.
        match (answer, waiting) {
            (Response::Join(_, answer), Some(Waiting::Join(sender))) => {
                let _ = sender.send(answer);
            }
            (Response::Sync(_, answer), Some(Waiting::Sync(sender))) => {
                let _ = sender.send(answer);
            }
            _ => {}
        }
    }
}

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        let waited = self
            .coordinator
            .lock()
            .waiting
            .remove(&self.ticket)
            .is_some();
        if waited {
            let (group, ticket) = (self.group, self.ticket);
            self.coordinator
                .with(|groups, now, responses| groups.abandon(group, ticket, now, responses));
        }
    }
}
