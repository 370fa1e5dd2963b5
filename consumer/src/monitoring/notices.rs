//! Sends alerts. Dead letters are grouped, and each outage is reported once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use chrono::Utc;
use outbox_core::{Alert, AlertKind, AlertOrigin, AlertSink, AlertState};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_consumer::notices";

/// Something worth an alert.
#[derive(Debug)]
pub(crate) enum Notice {
    /// A record became a dead letter, or stopped the consumer.
    Dead(String),
    /// A component is unavailable. The fields are its name and the alert's text.
    Outage(String, String),
    /// The component is available again.
    Recovered(String),
    /// Records are gone from the source, or a partition is permanently unreadable.
    Stopped(String),
}

/// The sender of notices. It never waits: if the sinks are slow, it drops the notice and logs that.
#[derive(Clone)]
pub(crate) struct Notices {
    sender: Option<mpsc::Sender<(TaskId, Notice)>>,
    task_id: TaskId,
}

/// The sender of a notice: a task, by its number, or the reader.
type TaskId = Option<usize>;

impl Notices {
    /// The sender, and the task that serves it: it ends when every sender is dropped.
    pub(crate) fn new(
        consumer: &str,
        sinks: Vec<Arc<dyn AlertSink>>,
    ) -> (Self, impl Future<Output = ()> + Send + use<>) {
        let (sender, notices) = mpsc::channel(limits::ALERTS_WAITING_MAX);
        let sender = (!sinks.is_empty()).then_some(sender);
        let task = Task {
            consumer: consumer.to_owned(),
            sinks,
            unavailable: BTreeMap::new(),
            dead: Group::default(),
        };
        let task_id = None;
        (Self { sender, task_id }, task.run(notices))
    }

    /// Returns a sender for one task. An outage ends when every task that reported it has recovered.
    pub(crate) fn for_task(&self) -> Self {
        static TASKS: AtomicUsize = AtomicUsize::new(0);
        Self {
            sender: self.sender.clone(),
            task_id: Some(TASKS.fetch_add(1, Ordering::Relaxed)),
        }
    }

    pub(crate) fn send(&self, notice: Notice) {
        let Some(sender) = &self.sender else { return };
        if let Err(error) = sender.try_send((self.task_id, notice)) {
            tracing::warn!(target: LOGGER, %error, "alert dropped: the alert sinks are too slow");
        }
    }
}

struct Task {
    consumer: String,
    sinks: Vec<Arc<dyn AlertSink>>,
    /// The alert's text for each unavailable component and each task that has reported it.
    unavailable: BTreeMap<(String, TaskId), String>,
    dead: Group,
}

/// Dead letters since the last alert about them.
#[derive(Default)]
struct Group {
    count: u64,
    last: String,
    /// No alert before this.
    quiet_until: Option<Instant>,
}

impl Task {
    async fn run(mut self, mut notices: mpsc::Receiver<(TaskId, Notice)>) {
        loop {
            let wake = (self.dead.count > 0)
                .then_some(self.dead.quiet_until)
                .flatten();
            tokio::select! {
                notice = notices.recv() => match notice {
                    Some((task_id, notice)) => self.take(task_id, notice).await,
                    None => break,
                },
                // Nothing is lost when this arm is dropped: the group keeps its count.
                () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => {}
            }
            if self
                .dead
                .quiet_until
                .is_none_or(|until| until <= Instant::now())
            {
                self.send_dead().await;
            }
        }
        self.send_dead().await;
    }

    fn is_unavailable(&self, part: &str) -> bool {
        self.unavailable
            .keys()
            .any(|(unavailable, _)| unavailable == part)
    }

    async fn take(&mut self, task_id: TaskId, notice: Notice) {
        match notice {
            Notice::Dead(text) => {
                self.dead.count += 1;
                self.dead.last = text;
            }
            Notice::Outage(part, text) => {
                let is_known = self.is_unavailable(&part);
                self.unavailable
                    .insert((part.clone(), task_id), text.clone());
                if !is_known {
                    self.send_outage(&part, AlertState::Firing, text).await;
                }
            }
            Notice::Recovered(part) => {
                let unavailable = (part, task_id);
                if self.unavailable.remove(&unavailable).is_some()
                    && !self.is_unavailable(&unavailable.0)
                {
                    let text = format!(
                        "consumer {:?} has resumed: {} is available again",
                        self.consumer, unavailable.0
                    );
                    self.send_outage(&unavailable.0, AlertState::Resolved, text)
                        .await;
                    // A sink that ignores causes must not take this for the end of all.
                    if let Some(((part, _), text)) = self.unavailable.first_key_value() {
                        let text = format!("still firing: {text}");
                        self.send_outage(part, AlertState::Firing, text).await;
                    }
                }
            }
            Notice::Stopped(text) => {
                self.send((AlertKind::Stopped, None), AlertState::Firing, text, 1)
                    .await;
            }
        }
    }

    async fn send_dead(&mut self) {
        let group = std::mem::take(&mut self.dead);
        if group.count == 0 {
            self.dead.quiet_until = group.quiet_until;
            return;
        }
        self.dead.quiet_until = Some(Instant::now() + limits::ALERT_INTERVAL);
        let text = match group.count {
            1 => group.last,
            n => format!(
                "{n} records of consumer {:?} failed permanently; most recent: {}",
                self.consumer, group.last
            ),
        };
        self.send(
            (AlertKind::Dead, None),
            AlertState::Firing,
            text,
            group.count,
        )
        .await;
    }

    /// The part is the alert's cause.
    async fn send_outage(&self, part: &str, state: AlertState, text: String) {
        self.send((AlertKind::Outage, Some(part)), state, text, 1)
            .await;
    }

    async fn send(
        &self,
        (kind, cause): (AlertKind, Option<&str>),
        state: AlertState,
        text: String,
        count: u64,
    ) {
        let origin = AlertOrigin::new(None, cause);
        let alert = Alert {
            kind,
            state,
            destination: Some(self.consumer.clone()),
            text,
            count,
            at: Utc::now(),
        };
        for sink in &self.sinks {
            deliver(&**sink, &origin, &alert).await;
        }
    }
}

/// Sends `alert`, and retries after each of [`limits::ALERT_RETRY_DELAYS`] while the sink fails.
async fn deliver(sink: &dyn AlertSink, origin: &AlertOrigin, alert: &Alert) {
    let mut delays = limits::ALERT_RETRY_DELAYS.into_iter();
    loop {
        let error = match timeout(limits::ALERT_SEND_MAX, sink.send_from(origin, alert)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                return tracing::warn!(
                    target: LOGGER,
                    sink = sink.name(), "alert dropped: the sink timed out"
                );
            }
        };
        match delays.next() {
            Some(delay) => tokio::time::sleep(delay).await,
            None => {
                return tracing::warn!(
                    target: LOGGER,
                    sink = sink.name(), %error, "failed to deliver an alert"
                );
            }
        }
    }
}
