//! Exactly-once publishing. Each round is a transaction, with a position record that lists its
//! messages.
//!
//! `docs/brokers/kafka-exactly-once.md` says why that is enough.

mod bookmarks;
mod journal;
mod positions;
mod publisher;
mod sessions;
mod transactions;

use std::sync::{Arc, Once, Weak};

use async_trait::async_trait;
use outbox_core::{Answer, Attempt, Batch, Broker, Capabilities, CheckError, Response, Targets};
use tokio::sync::Mutex;

pub(crate) use transactions::Transactions;

use crate::avro::Encoded;
use crate::check::{check, check_transactions};
use crate::options::Options;
use crate::producer::Call;
use crate::publish::CurrentTargets;
use publisher::Publisher;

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
        let encoded = Encoded::new(batch, &self.options).await;
        let mut publisher = self.publisher.lock().await;
        let mut call = Call::new(encoded.work(&self.options));
        let stopped = publisher.publish(&mut call).await.err();
        self.targets
            .update(publisher.producer.response(call, stopped))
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
