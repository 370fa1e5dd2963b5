//! An idempotent producer that writes at a steady rate.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use rdkafka::client::ClientContext;
use rdkafka::config::FromClientConfigAndContext;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientConfig, Message};
use tokio_util::sync::CancellationToken;

use super::acks::Acks;
use super::record::Record;
use super::{Broker, Meter};
use crate::siege::broker::{PRODUCER, TOPIC};
use crate::siege::limits::{ACKNOWLEDGED_WITHIN, AHEAD_MAX, PARTITIONS};

/// The interval between checks for due records.
const TICK: Duration = Duration::from_millis(1);

/// Writes down what becomes of each record.
struct AckRecorder {
    book: Mutex<Acks>,
    meter: Arc<Meter>,
}

impl AckRecorder {
    fn book(&self) -> MutexGuard<'_, Acks> {
        self.book.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientContext for AckRecorder {}

impl ProducerContext for AckRecorder {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let mut book = self.book();
        match result {
            Ok(message) => {
                let record = message.payload().and_then(Record::decode);
                if let Some(record) = record {
                    book.acknowledge(record.number);
                    self.meter.written(record.at);
                }
            }
            Err((error, _)) => {
                book.refused += 1;
                book.refusal.get_or_insert_with(|| error.to_string());
            }
        }
    }
}

/// Returns the producer's configuration.
pub fn client(broker: &Broker) -> ClientConfig {
    let mut config = broker.client(PRODUCER);
    config
        .set("enable.idempotence", "true")
        .set("linger.ms", "1");
    config
}

/// Writes until `stop`, and then waits for what is on its way.
///
/// # Errors
/// When the client cannot be made.
pub fn produce(
    client: &ClientConfig,
    producer: u32,
    rate: u32,
    meter: &Arc<Meter>,
    stop: &CancellationToken,
) -> Result<Acks> {
    let recorder = AckRecorder {
        book: Mutex::new(Acks::new(producer)),
        meter: meter.clone(),
    };
    let client: BaseProducer<AckRecorder> =
        BaseProducer::from_config_and_context(client, recorder)?;
    let (began, mut written) = (Instant::now(), 0);
    while !stop.is_cancelled() {
        let due = (began.elapsed().as_secs_f64() * f64::from(rate)) as u64;
        while written < due && client.in_flight_count() < AHEAD_MAX {
            let record = Record {
                producer,
                number: written,
                at: meter.now(),
            };
            let value = record.encode();
            let partition = (written % PARTITIONS as u64) as i32;
            let record = BaseRecord::<(), _>::to(TOPIC)
                .payload(&value)
                .partition(partition);
            client.send(record).map_err(|(error, _)| error)?;
            written += 1;
        }
        client.poll(TICK);
    }
    // What is not acknowledged by then counts as rejected.
    let _ = client.flush(ACKNOWLEDGED_WITHIN);
    let recorder = client.context().clone();
    drop(client);
    Ok(std::mem::take(&mut *recorder.book()))
}
