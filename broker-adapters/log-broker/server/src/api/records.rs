//! Records that nobody could read: whoever reads the partition would not get past them, and they would stay there. Neither
//! are records taken without a key where the topic is compacted, for there a record is known by its key.
//!
//! To find them a batch is unpacked, and a small one may come to much. What is not small is unpacked beside the runtime, few
//! batches at a time and fewer of one user, and what one request may open to is bounded.

use std::time::Instant;

use bytes::Bytes;
use outbox_log_broker::batch::{BatchHeader, Contents, DecodeError};
use outbox_log_broker::limits::OPENED_BATCH_BYTES_MAX;

use super::Call;
use super::error::Refusal;
use super::error::batch_error;
use crate::codec::{ErrorCode, PartitionOutcome, PartitionRecords};
use crate::limits::{
    OPENED_AT_ONCE_BYTES_MAX, OPENED_REQUEST_BYTES_MAX, PACKED_AT_ONCE_BYTES_MAX,
    RECORDS_WITHOUT_TURN,
};

/// The records of one request.
pub(super) struct RequestRecords {
    /// What its further batches may open to, in bytes.
    left: usize,
}

impl Default for RequestRecords {
    fn default() -> Self {
        Self {
            left: OPENED_REQUEST_BYTES_MAX,
        }
    }
}

impl RequestRecords {
    /// Refuses a batch with records that cannot be read, or that have no key where each must have one, and says which. Answers the
    /// latest timestamp in it, if it was looked through.
    pub async fn check(
        &mut self,
        call: &Call<'_>,
        partition: &PartitionRecords,
        outcome: &mut PartitionOutcome,
    ) -> Result<Option<i64>, Refusal> {
        let (topic, records) = (&partition.topic, &partition.records);
        let options = call.shared.log.topic(topic);
        // What is too large is refused for that, by the log: as Kafka does, and unread.
        let Some(options) = options.filter(|o| records.len() <= o.max_message_bytes as usize)
        else {
            return Ok(None);
        };
        let found = self.look_through(call, records).await?;
        let Some(first) = found.keyless.first().filter(|_| options.cleanup.compacts()) else {
            return Ok(found.max_timestamp);
        };
        let text = format!(
            "topic {topic} is compacted and requires a key on every record, but the key is \
             missing from {} of the records for partition {}, starting with record {first}",
            found.keyless.len(),
            partition.partition
        );
        outcome.blamed = found.keyless;
        Err((ErrorCode::InvalidRecord, text))
    }

    async fn look_through(
        &mut self,
        call: &Call<'_>,
        records: &Bytes,
    ) -> Result<Contents, Refusal> {
        let header = BatchHeader::parse(records).map_err(|e| refusal(e.into()))?;
        if !header.is_compressed() {
            if header.records > RECORDS_WITHOUT_TURN {
                // Others get their turn in between.
                tokio::task::yield_now().await;
            }
            return Contents::of(records).map_err(refusal);
        }
        if self.left == 0 {
            let text = format!(
                "the compressed batches of one request may decompress to at most \
                 {OPENED_REQUEST_BYTES_MAX} bytes. Hint: send fewer batches per request"
            );
            return Err((ErrorCode::MessageTooLarge, text));
        }
        let small = match header.bytes <= PACKED_AT_ONCE_BYTES_MAX {
            true => Contents::within(records, OPENED_AT_ONCE_BYTES_MAX).transpose(),
            false => None,
        };
        let found = match small {
            Some(found) => found,
            None => unpack_aside(call, records).await,
        };
        // What could not be read may have been as large as any.
        let opened = found.as_ref().map_or(OPENED_BATCH_BYTES_MAX, |f| f.opened);
        self.left = self.left.saturating_sub(opened);
        found.map_err(refusal)
    }
}

fn refusal(error: DecodeError) -> Refusal {
    match error {
        DecodeError::Batch(error) => (batch_error(&error), error.to_string()),
        error => (ErrorCode::InvalidRecord, error.to_string()),
    }
}

/// Looks through a compressed batch on a thread where it may take its time, which counts for its user's quota.
async fn unpack_aside(call: &Call<'_>, records: &Bytes) -> Result<Contents, DecodeError> {
    let opening = call.shared.opening.of(call.session.tenant());
    let turn = opening.take_after(call.session.pay_for_turns()).await;
    let (records, meter) = (records.clone(), call.session.meter().cloned());
    let work = tokio::task::spawn_blocking(move || {
        // Kept until it is done: who hangs up meanwhile does not get another thread.
        let _turn = turn;
        let began = Instant::now();
        let found = Contents::of(&records);
        if let Some(meter) = meter {
            meter.had_turn(began.elapsed());
        }
        found
    });
    match work.await {
        Ok(found) => found,
        Err(panic) => std::panic::resume_unwind(panic.into_panic()),
    }
}
