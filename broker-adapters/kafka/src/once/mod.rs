//! Exactly-once publishing. Each round is a transaction, with a position record that lists its
//! messages.
//!
//! "Exactly-once publishing" in `docs/brokers/kafka.md` explains why that is enough.

mod bookmarks;
mod journal;
mod positions;
mod publisher;
mod sessions;
mod transactions;

use std::sync::{Arc, Once, Weak};

use async_trait::async_trait;
use outbox_core::{
    Answer, Attempt, Batch, Broker, Capabilities, CheckError, Fence, Response, Targets,
};
use tokio::sync::Mutex;

use crate::avro::Encoded;
use crate::check::check;
use crate::client::Error;
use crate::options::Options;
use crate::producer::Call;
use crate::publish::CurrentTargets;
use publisher::Publisher;
use transactions::Transactions;

/// A Kafka cluster where no message is stored twice.
pub(crate) struct OnceBroker {
    options: Options,
    publisher: Arc<Mutex<Publisher>>,
    sweeper: Once,
    targets: CurrentTargets,
}

impl OnceBroker {
    pub fn new(options: Options) -> Self {
        let publisher = Publisher::new(&options);
        Self {
            targets: CurrentTargets::new(&publisher.producer),
            publisher: Arc::new(publisher.into()),
            sweeper: Once::new(),
            options,
        }
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Broker for OnceBroker {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            fences: true,
            drops_duplicates: true,
        }
    }

    fn targets(&self) -> Targets {
        self.targets.get()
    }

    async fn check(&self) -> Result<(), CheckError> {
        check(&self.options).await?;
        check_transactions(&self.options).await
    }

    async fn publish(&self, batch: &Batch) -> Answer {
        self.deliver(batch, Attempt::First).await.answer
    }

    async fn deliver(&self, batch: &Batch, _attempt: Attempt) -> Response {
        if self.options.is_shared {
            let sweep = || drop(tokio::spawn(sweep(Arc::downgrade(&self.publisher))));
            self.sweeper.call_once(sweep);
        }
        let encoded = Encoded::new(batch, self.options.avro.as_ref()).await;
        let mut publisher = self.publisher.lock().await;
        let mut call = Call::new(encoded.work(&self.options.naming, self.options.positions()));
        let stopped = publisher.publish(&mut call).await.err();
        self.targets
            .update(publisher.producer.response(call, stopped))
    }
}

/// Checks that the cluster has transactions. That registers a transactional ID, and writes nothing.
///
/// # Errors
/// `Unfit` if it has none.
async fn check_transactions(options: &Options) -> Result<(), CheckError> {
    let fence = Fence {
        incarnation: "check".into(),
        destination: "transactions".into(),
        epoch: 0,
    };
    match Transactions::begin(&mut options.cluster(), &fence).await {
        Ok(_) => Ok(()),
        Err(Error::Unsupported(text)) => Err(CheckError::Unfit(format!(
            "exactly_once requires transactions, which this broker does not support: {text}"
        ))),
        Err(error) => Err(CheckError::Unavailable(error.to_string())),
    }
}

/// Frees the sessions of stores that have stopped publishing, until the broker is dropped.
async fn sweep(publisher: Weak<Mutex<Publisher>>) {
    while let Some(publisher) = publisher.upgrade() {
        publisher.lock().await.drop_idle_sessions();
        drop(publisher);
        tokio::time::sleep(sessions::IDLE_MAX / 3).await;
    }
}
