//! Checks a broker of the user's own against what the relay relies on.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use chrono::Utc;
use outbox_broker_kit::sink::{Sink, SinkBroker};
use outbox_core::{
    Attempt, Batch, Broker, Class, Fence, Headers, Outcome, Pending, TYPE_HEADER, catch_panic,
};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const TOPIC: &str = "outbox-check";

/// How long one batch may take, as in a relay.
const TIMEOUT: Duration = Duration::from_secs(30);

const DROPPED_SENDS: u32 = 4;

/// How often in a row a broker may throttle without taking a message.
const THROTTLES_MAX: u32 = 10;

/// Sends about 200 records to the topic `outbox-check`, and checks that `sink` keeps its promises.
/// It needs no database and no relay.
///
/// `stored` returns the ids of the records that your system has now, in the order in which it stored
/// them. The check fails if:
///
/// - a record is missing right after its send has returned `Ok`;
/// - the records of a key are out of order;
/// - a second copy of a record is an error;
/// - an empty, binary or large record is neither stored nor rejected as permanent;
/// - a send that was dropped midway breaks later ones;
/// - [`Sink::stored_ids`] lacks a stored record.
///
/// ```
/// use std::sync::{Arc, Mutex};
///
/// use commitsend::relay::{SendError, Sink};
/// use commitsend::{Record, Uuid, record_id};
///
/// struct Memory(Arc<Mutex<Vec<Uuid>>>);
///
/// impl Sink for Memory {
///     async fn send(&self, record: &Record) -> Result<(), SendError> {
///         self.0.lock().unwrap().push(record_id(record));
///         Ok(())
///     }
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), commitsend::testing::BrokerFault> {
/// let ids = Arc::new(Mutex::new(Vec::new()));
/// commitsend::testing::check_sink(Memory(ids.clone()), async || ids.lock().unwrap().clone()).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// The first promise that is broken.
pub async fn check_sink(
    sink: impl Sink,
    stored: impl AsyncFnMut() -> Vec<Uuid>,
) -> Result<(), BrokerFault> {
    let (sink, began) = (Arc::new(sink), Utc::now());
    let sent = check(&SinkBroker::new(sink.clone()), stored).await?;
    let listed = catch_panic(async { sink.stored_ids(began).await }).await;
    let listed = listed.and_then(|listed| listed.map_err(|error| error.to_string()));
    let Some(listed) = listed.map_err(|why| BrokerFault(format!("stored_ids failed: {why}")))?
    else {
        return Ok(());
    };
    match sent.iter().find(|message| !listed.contains(&message.id)) {
        Some(message) => Err(BrokerFault(format!(
            "stored_ids lacks {}, so `outbox reconcile` would report it as lost",
            message.id
        ))),
        None => Ok(()),
    }
}

/// Like [`check_sink`], for a broker that takes whole batches. It also checks that each message gets
/// one outcome, and that nothing of a key is sent after a message that was not.
///
/// # Errors
/// The first promise that is broken.
pub async fn check_broker(
    broker: impl Broker,
    stored: impl AsyncFnMut() -> Vec<Uuid>,
) -> Result<(), BrokerFault> {
    check(&broker, stored).await.map(drop)
}

/// A promise that a sink or a broker has broken.
pub struct BrokerFault(String);

impl fmt::Display for BrokerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A failed test prints this.
impl fmt::Debug for BrokerFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BrokerFault({})", self.0)
    }
}

impl std::error::Error for BrokerFault {}

/// Returns the messages that were sent.
async fn check(
    broker: &dyn Broker,
    mut stored: impl AsyncFnMut() -> Vec<Uuid>,
) -> Result<Vec<Pending>, BrokerFault> {
    let checked = broker.check().await;
    checked.map_err(|error| BrokerFault(format!("its check failed: {error}")))?;
    let mut run = Run::new(broker);
    let key = |n: usize| (n % 11 < 10).then(|| format!("key-{}", n % 11));
    let plain = Vec::from_iter((0..180).map(|n| run.message(key(n), format!("{{\"n\":{n}}}"))));
    run.send("a JSON record", plain.clone(), false).await?;
    run.compare(&stored().await)?;
    run.send("a second copy of a record", plain[..11].to_vec(), false)
        .await?;

    // A response that is left unread makes each later send take the one before its own.
    for waits in 1..=DROPPED_SENDS {
        let dropped = vec![run.message(Some("dropped".into()), "{}")];
        drop_midway(run.deliver(&dropped), waits).await;
        let next = run.message(Some("next".into()), "{}");
        let messages = [dropped, vec![next]].concat();
        run.send("a record after a dropped send", messages, false)
            .await?;
        let hint = "or else do not reuse the connection of a send that was dropped";
        let compared = run.compare(&stored().await);
        compared.map_err(|fault| BrokerFault(format!("{fault}, {hint}")))?;
    }

    let large = format!("\"{}\"", "x".repeat(1_000_000));
    let odd: [(&str, &str, &[u8]); 5] = [
        ("an empty record", "empty", b""),
        ("a binary record", "binary", b"\0\xff\xfe\r"),
        ("a record with line breaks", "lines", b"{\n}\n"),
        ("a record of 1 MB", "large", large.as_bytes()),
        ("a record with an odd key", "é 'x\"/../%\\", b"{}"),
    ];
    for (what, key, payload) in odd {
        let messages = [payload, b"{}"].map(|payload| run.message(Some(key.into()), payload));
        run.send(what, messages.into(), true).await?;
    }

    run.compare(&stored().await)?;
    Ok(run.sent)
}

/// Drops `call` when it has to wait for the `waits`th time.
async fn drop_midway(call: impl Future, mut waits: u32) {
    let mut call = pin!(call);
    poll_fn(|context| {
        waits -= 1;
        match call.as_mut().poll(context).is_ready() || waits == 0 {
            true => Poll::Ready(()),
            false => Poll::Pending,
        }
    })
    .await;
}

/// Stands in for the relay.
struct Run<'a> {
    broker: &'a dyn Broker,
    fence: Fence,
    seq: i64,
    sent: Vec<Pending>,
}

impl<'a> Run<'a> {
    fn new(broker: &'a dyn Broker) -> Self {
        let fence = Fence {
            incarnation: Uuid::now_v7().to_string().into(),
            destination: "check".into(),
            epoch: 1,
        };
        Self {
            broker,
            fence,
            seq: 0,
            sent: Vec::new(),
        }
    }

    fn message(&mut self, key: Option<String>, payload: impl AsRef<[u8]>) -> Pending {
        self.seq += 1;
        let headers = Headers::from([(TYPE_HEADER.to_owned(), "outbox.check".to_owned())]);
        let is_json = serde_json::from_slice::<serde::de::IgnoredAny>(payload.as_ref()).is_ok();
        Pending {
            seq: self.seq,
            id: Uuid::now_v7(),
            topic: TOPIC.into(),
            key: key.map(Arc::from),
            payload: payload.as_ref().to_vec().into(),
            content_type: match is_json {
                true => "application/json".into(),
                false => "application/octet-stream".into(),
            },
            headers: Some(Arc::new(headers)),
            created_at: Utc::now(),
            deliver_after: None,
            expires_at: None,
            late: false,
            attempts: 0,
            redelivery: 0,
            unreadable: None,
        }
    }

    async fn deliver(&self, messages: &[Pending]) -> Result<Vec<Outcome>, String> {
        let mut throttles = 0;
        loop {
            let (mut outcomes, delay) = self.call(messages).await?;
            let Some(delay) = delay.filter(|_| throttles < THROTTLES_MAX) else {
                return Ok(outcomes);
            };
            sleep(delay.min(TIMEOUT)).await;
            for outcome in &mut outcomes {
                if matches!(outcome, Outcome::Failed(failure) if failure.class == Class::Outage) {
                    *outcome = Outcome::Untried;
                }
            }
            if outcomes.iter().any(|outcome| *outcome != Outcome::Untried) {
                return Ok(outcomes);
            }
            throttles += 1;
        }
    }

    /// Also returns the delay that the broker asks for.
    async fn call(&self, messages: &[Pending]) -> Result<(Vec<Outcome>, Option<Duration>), String> {
        let batch = Batch {
            fence: self.fence.clone(),
            messages: messages.to_vec(),
            ordered: true,
            patience: TIMEOUT / 2,
            last_seq: Some(self.seq),
        };
        let call = catch_panic(async { self.broker.deliver(&batch, Attempt::First).await });
        let response = timeout(TIMEOUT, call).await;
        let response = response.map_err(|_| format!("no response within {TIMEOUT:?}"))?;
        let response = response.map_err(|text| format!("it panicked: {text}"))?;
        let (delay, outcomes) = (response.retry_after, response.answer.into_result());
        match outcomes.map_err(|stopped| stopped.to_string())? {
            outcomes if outcomes.len() == messages.len() => Ok((outcomes, delay)),
            outcomes => Err(format!(
                "{} messages got {} outcomes",
                messages.len(),
                outcomes.len()
            )),
        }
    }

    /// Sends until each message is sent, or is dead if it `may_be_rejected`.
    async fn send(
        &mut self,
        what: &str,
        mut messages: Vec<Pending>,
        may_be_rejected: bool,
    ) -> Result<(), BrokerFault> {
        let fault = |why: &str| BrokerFault(format!("failed to send {what}: {why}"));
        while !messages.is_empty() {
            let outcomes = self.deliver(&messages).await.map_err(|why| fault(&why))?;
            if outcomes.iter().all(|outcome| *outcome == Outcome::Untried) {
                return Err(fault("the broker tried no message, and reported no outage"));
            }
            let mut held = HashSet::new();
            for (message, outcome) in std::mem::take(&mut messages).into_iter().zip(outcomes) {
                let is_held = message.key.is_some() && held.contains(&message.key);
                if !matches!(outcome, Outcome::Sent { .. }) {
                    held.insert(message.key.clone());
                }
                match outcome {
                    Outcome::Sent { .. } if is_held => {
                        return Err(fault(
                            "a later message of its key was sent instead. Hint: leave those \
                             Outcome::Untried",
                        ));
                    }
                    Outcome::Sent { .. } => self.sent.push(message),
                    Outcome::Untried => messages.push(message),
                    Outcome::Failed(failure) if !may_be_rejected => {
                        return Err(fault(&failure.text));
                    }
                    Outcome::Failed(failure) if failure.class == Class::Permanent => {}
                    Outcome::Failed(failure) => {
                        return Err(fault(&format!(
                            "{}. Hint: store such a record, or reject it as permanent, because \
                             no retry will help",
                            failure.text
                        )));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that `stored` has each sent message, and each key's first copies in order.
    fn compare(&self, stored: &[Uuid]) -> Result<(), BrokerFault> {
        let places: HashMap<_, _> = stored
            .iter()
            .enumerate()
            .rev()
            .map(|(n, id)| (id, n))
            .collect();
        let (mut last, mut seen) = (HashMap::new(), HashSet::new());
        for message in self.sent.iter().filter(|message| seen.insert(message.id)) {
            let Some(place) = places.get(&message.id) else {
                return Err(BrokerFault(format!(
                    "record {} was reported as sent, but is not stored. Hint: return only when \
                     the system has acknowledged it, and store its id",
                    message.id
                )));
            };
            if let Some(key) = &message.key
                && last.insert(key, place) > Some(place)
            {
                return Err(BrokerFault(format!(
                    "record {} is stored before an earlier one of its key {key:?}. Hint: wait for \
                     the acknowledgement, and list the ids in the order of storage",
                    message.id
                )));
            }
        }
        Ok(())
    }
}
