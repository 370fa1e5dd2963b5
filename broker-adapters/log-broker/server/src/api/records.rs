//! Validates produced records. An undecodable record would stay in the partition and block every
//! consumer. A compacted topic also rejects records without a key, because compaction identifies
//! records by key.
//!
//! Validation decompresses each batch, and a small batch can expand greatly. Large batches are
//! decompressed on blocking threads, under a global and a per-tenant concurrency limit. The
//! decompressed size of a request is bounded too.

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
    /// The decompressed bytes still allowed for the remaining batches.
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
    /// Rejects a batch with undecodable records or with missing required keys, and reports which
    /// records. Returns the batch's highest timestamp if the batch was scanned.
    pub async fn check(
        &mut self,
        call: &Call<'_>,
        partition: &PartitionRecords,
        outcome: &mut PartitionOutcome,
    ) -> Result<Option<i64>, Refusal> {
        let (topic, records) = (&partition.topic, &partition.records);
        let options = call.shared.log.topic(topic);
        // The log rejects an oversized batch for its size without reading it, as Kafka does.
        let Some(options) = options.filter(|o| records.len() <= o.max_message_bytes as usize)
        else {
            return Ok(None);
        };
        let found = self.scan(call, records).await?;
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

    async fn scan(&mut self, call: &Call<'_>, records: &Bytes) -> Result<Contents, Refusal> {
        let header = BatchHeader::parse(records).map_err(|e| refusal(e.into()))?;
        if !header.is_compressed() {
            if header.records > RECORDS_WITHOUT_TURN {
                // Let other tasks run between large batches.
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
            None => scan_blocking(call, records).await,
        };
        // Charge an undecodable batch the maximum size, since it may have expanded that far.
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

/// Scans a compressed batch on a blocking thread, and charges the time to the user's quota.
async fn scan_blocking(call: &Call<'_>, records: &Bytes) -> Result<Contents, DecodeError> {
    let decompressions = call.shared.decompressions.of(call.session.tenant());
    let turn = decompressions
        .take_after(call.session.wait_for_cpu_quota())
        .await;
    let (records, meter) = (records.clone(), call.session.meter().cloned());
    let work = tokio::task::spawn_blocking(move || {
        // The closure owns the permit, so a client cannot get another thread by disconnecting.
        let _turn = turn;
        let began = Instant::now();
        let found = Contents::of(&records);
        if let Some(meter) = meter {
            meter.charge_turn(began.elapsed());
        }
        found
    });
    match work.await {
        Ok(found) => found,
        Err(panic) => std::panic::resume_unwind(panic.into_panic()),
    }
}
