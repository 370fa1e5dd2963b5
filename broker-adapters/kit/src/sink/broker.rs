//! Implements the port to a broker on top of a [`Sink`].

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Class, Failure, Outcome, Pending,
    Record, Response, Source, Targets, TopicPartition, catch_panic,
};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::stored::Stored;
use super::{SendError, Sink};
use crate::{ConnectError, Endpoint, lanes};

/// A [`Sink`] as a [`Broker`], for a relay that you assemble from its parts.
pub struct SinkBroker<S> {
    sink: Arc<S>,
    rename: BTreeMap<String, String>,
    width: usize,
    /// Topics are independent targets, so their calls share these.
    sends: Arc<Semaphore>,
    /// Retries take one of these first, and so leave half of the sends to first attempts.
    retries: Arc<Semaphore>,
}

impl<S: Sink> SinkBroker<S> {
    /// Wraps `sink`.
    pub fn new(sink: S) -> Self {
        let width = sink.concurrency().clamp(1, Semaphore::MAX_PERMITS);
        Self {
            sink: Arc::new(sink),
            rename: BTreeMap::new(),
            width,
            sends: Arc::new(Semaphore::new(width)),
            retries: Arc::new(Semaphore::new(width.div_ceil(2))),
        }
    }

    /// Gives these topics other names in the records.
    #[doc(hidden)]
    #[must_use]
    pub fn with_rename(self, rename: BTreeMap<String, String>) -> Self {
        Self { rename, ..self }
    }

    fn record(&self, message: &Pending) -> Result<Record, Failure> {
        message.record_value()?;
        let renamed = self.rename.get(&*message.topic);
        Ok(Record {
            partition: TopicPartition {
                topic: renamed.map_or_else(|| message.topic.clone(), |name| name.as_str().into()),
                partition: 0,
            },
            offset: message.seq,
            id: Some(message.id),
            key: message.record_key()?.map(|key| key.into_owned().into()),
            payload: message.payload.clone(),
            content_type: Some(message.content_type.to_string()),
            headers: message.headers.as_deref().cloned().unwrap_or_default(),
            timestamp: message.created_at,
        })
    }

    /// Sends one message. `outage` gets the first outage, with the delay that it asks for.
    async fn send(&self, message: &Pending, outage: &OnceLock<Option<Duration>>) -> Outcome {
        let record = match self.record(message) {
            Ok(record) => record,
            Err(failure) => return Outcome::Failed(failure),
        };
        let limit = self.sink.timeout();
        let error = match timeout(limit, guarded(async { self.sink.send(&record).await })).await {
            Ok(Ok(())) => return Outcome::Sent { duplicate: false },
            Ok(Err(error)) => error,
            Err(_) => SendError::transient(format!("the sink did not respond within {limit:?}")),
        };
        let (class, text) = (error.chosen_class(), error.to_string());
        if class == Class::Outage {
            outage.get_or_init(|| error.delay());
        }
        Outcome::Failed(Failure { class, text })
    }
}

/// Turns a panic of the user's code into an error of unknown cause.
pub(super) async fn guarded<T>(
    call: impl Future<Output = Result<T, SendError>>,
) -> Result<T, SendError> {
    let panicked = |text| Err(SendError::transient(format!("the sink panicked: {text}")));
    catch_panic(call).await.unwrap_or_else(panicked)
}

#[async_trait]
impl<S: Sink> Broker for SinkBroker<S> {
    fn capabilities(&self) -> Capabilities {
        Capabilities::default()
    }

    async fn check(&self) -> Result<(), CheckError> {
        let checked = guarded(async { self.sink.check().await }).await;
        checked.map_err(|error| match error.chosen_class() {
            Class::Permanent => CheckError::Unfit(error.to_string()),
            _ => CheckError::Unavailable(error.to_string()),
        })
    }

    fn targets(&self) -> Targets {
        Targets::by_topic().independent()
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.deliver(batch, Attempt::First).await.answer
    }

    async fn deliver(&self, batch: &Batch, attempt: Attempt) -> Response {
        let (began, outage) = (Instant::now(), OnceLock::new());
        let send = async |message: &Pending| {
            let turn = async {
                let retry = match attempt {
                    Attempt::Retry => Some(self.retries.acquire().await),
                    _ => None,
                };
                (retry, self.sends.acquire().await)
            };
            let patience = batch.patience.saturating_sub(began.elapsed());
            Ok(match timeout(patience, turn).await {
                Ok(_turn) if outage.get().is_none() => self.send(message, &outage).await,
                _ => Outcome::Untried,
            })
        };
        let mut response = Response::from(lanes(batch, self.width, send).await);
        response.retry_after = outage.get().copied().flatten();
        response
    }
}

#[doc(hidden)]
#[async_trait]
impl<S: Sink> Endpoint for SinkBroker<S> {
    async fn broker(&self) -> Result<Arc<dyn Broker>, ConnectError> {
        Ok(Arc::new(Self {
            sink: self.sink.clone(),
            rename: self.rename.clone(),
            width: self.width,
            sends: self.sends.clone(),
            retries: self.retries.clone(),
        }))
    }

    fn reopen_after(&self) -> Option<Duration> {
        None
    }

    async fn held(&self) -> Result<Arc<dyn Source>, ConnectError> {
        Ok(Arc::new(Stored::open(self.sink.clone()).await?))
    }
}

impl<S> fmt::Debug for SinkBroker<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SinkBroker")
            .field("sink", &std::any::type_name::<S>())
            .field("concurrency", &self.width)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    use super::*;
    use crate::testing::{batch, pending};

    /// Does what the record's key says.
    #[derive(Default)]
    struct Obedient {
        running: AtomicUsize,
        most: AtomicUsize,
    }

    impl Sink for Obedient {
        async fn send(&self, record: &Record) -> Result<(), SendError> {
            self.most
                .fetch_max(self.running.fetch_add(1, SeqCst) + 1, SeqCst);
            tokio::time::sleep(Duration::from_millis(5)).await;
            self.running.fetch_sub(1, SeqCst);
            match record.key.as_deref().unwrap_or_default() {
                b"panic" => panic!("a bug"),
                b"hang" => std::future::pending().await,
                b"bad" => Err(SendError::permanent("malformed")),
                b"html" => Ok(serde_json::from_str("<html>")?),
                b"busy" => Err(SendError::retry_after(Duration::from_secs(7), "slow down")),
                _ => Ok(()),
            }
        }

        fn concurrency(&self) -> usize {
            4
        }
    }

    fn of_keys(keys: &[&str]) -> Batch {
        let messages = (0..).zip(keys).map(|(n, key)| pending(n, "t", Some(key)));
        batch("d", 1, messages.collect())
    }

    fn words(response: &Response) -> Vec<String> {
        let word = |outcome: &Outcome| match outcome {
            Outcome::Failed(failure) => format!("{:?}: {}", failure.class, failure.text),
            Outcome::Sent { .. } => "sent".to_owned(),
            Outcome::Untried => "untried".to_owned(),
        };
        response.answer.outcomes.iter().map(word).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn panic_timeout_and_rejection_stop_only_their_own_key() {
        let batch = of_keys(&["panic", "hang", "bad", "a", "panic", "a"]);
        let broker = SinkBroker::new(Obedient::default());
        let expected = [
            "Transient: the sink panicked: a bug",
            "Transient: the sink did not respond within 10s",
            "Permanent: malformed",
            "sent",
            "untried",
            "sent",
        ];
        assert_eq!(
            words(&broker.deliver(&batch, Attempt::First).await),
            expected
        );
    }

    #[tokio::test(start_paused = true)]
    async fn response_that_is_no_json_is_retried() {
        let broker = SinkBroker::new(Obedient::default());
        let response = broker.deliver(&of_keys(&["html"]), Attempt::First).await;
        assert!(words(&response)[0].starts_with("Transient: expected value"));
    }

    #[tokio::test(start_paused = true)]
    async fn outage_ends_the_call_and_passes_its_delay_on() {
        let batch = of_keys(&["busy", "a", "b", "c", "d", "e"]);
        let broker = SinkBroker::new(Obedient::default());
        let response = broker.deliver(&batch, Attempt::First).await;
        assert_eq!(response.retry_after, Some(Duration::from_secs(7)));
        assert_eq!(words(&response)[0], "Outage: slow down");
        assert_eq!(words(&response)[4..], ["untried"; 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn calls_share_the_concurrency_and_retries_get_half_of_it() {
        let batch = of_keys(&["a", "b", "c", "d", "e", "f"]);
        for (attempt, most) in [(Attempt::First, 4), (Attempt::Retry, 2)] {
            let broker = SinkBroker::new(Obedient::default());
            let call = || broker.deliver(&batch, attempt);
            let (one, other) = tokio::join!(call(), call());
            assert_eq!([words(&one), words(&other)].concat(), ["sent"; 12]);
            assert_eq!(broker.sink.most.load(SeqCst), most);
        }
    }
}
