//! The Produce requests of one connection that await their disk sync.
//!
//! Appends start in request order, and responses are sent in the same order.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::BytesMut;
use futures_util::FutureExt;
use outbox_log_broker::batch::BatchHeader;
use outbox_log_broker::{AppendError, Appended, Submitted};

use crate::api;
use crate::api::error::{append_error, append_text};
use crate::codec::{
    NO_ERROR, PartitionOutcome, ProduceReply, PublicationVersion, Published, Skimmed,
};
use crate::error::ConnectionError;
use crate::limits;
use crate::shared::Shared;
use crate::tenant::Permit;

/// The in-flight requests, oldest first.
#[derive(Default)]
pub(crate) struct Pipeline {
    /// Each request, with the permit for its partitions.
    waiting: VecDeque<(InFlight, Option<Permit>)>,
    bytes: usize,
    partitions: usize,
}

/// One Produce request whose appends have been started.
pub(crate) struct InFlight {
    pub correlation_id: i32,
    pub version: i16,
    /// Whether the client expects a response (`acks` is not 0).
    pub answered: bool,
    /// The throttle time, in ms.
    pub throttle_ms: i32,
    /// When the request arrived.
    pub since: Instant,
    /// Bytes of the records.
    pub bytes: usize,
    /// For each partition, in the order of the request.
    pub outcomes: Vec<PartitionOutcome>,
    /// The pending appends, each with its index into `outcomes`.
    pub submitted: VecDeque<(usize, Submitted)>,
    /// Replaces `submitted` for a request with a publication, whose partitions are stored
    /// atomically.
    pub publishing: Option<Publishing>,
}

/// The progress of a publication.
pub(crate) enum Publishing {
    /// Its append has been started.
    Submitted(Submitted, PublicationVersion),
    /// Its outcome is known.
    Done(Published),
}

impl Pipeline {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether another request may be started.
    pub fn has_capacity(&self) -> bool {
        self.waiting.len() < limits::PIPELINE_REQUESTS_MAX
            && self.bytes < limits::PIPELINE_BYTES_MAX
    }

    /// Whether a request with this many partitions is exempt from the tenant's budget.
    pub fn is_free(&self, partitions: usize) -> bool {
        self.partitions + partitions <= limits::PIPELINE_PARTITIONS_FREE
    }

    pub fn push(&mut self, request: InFlight, budget: Option<Permit>) {
        self.bytes += request.bytes;
        self.partitions += request.outcomes.len();
        self.waiting.push_back((request, budget));
    }

    /// Waits until the oldest request is done.
    ///
    /// Cancel-safe: completed results are kept.
    pub async fn oldest_done(&mut self, shared: &Shared) {
        if let Some((oldest, _)) = self.waiting.front_mut() {
            oldest.done(shared).await;
        }
    }

    /// Removes the completed requests at the front, and writes their responses to `out`.
    ///
    /// # Errors
    /// When a request with `acks=0` failed.
    pub fn write_completed(
        &mut self,
        shared: &Shared,
        out: &mut BytesMut,
    ) -> Result<(), ConnectionError> {
        while let Some((oldest, _)) = self.waiting.front_mut()
            && oldest.done(shared).now_or_never().is_some()
        {
            oldest.count(shared);
            oldest.answer(out)?;
            self.bytes -= oldest.bytes;
            self.partitions -= oldest.outcomes.len();
            self.waiting.pop_front();
        }
        Ok(())
    }
}

impl InFlight {
    /// A rejected request, of which nothing is stored.
    pub fn refused(skimmed: Skimmed, throttle_ms: i32) -> Self {
        Self {
            correlation_id: skimmed.correlation_id,
            version: skimmed.version,
            answered: skimmed.answered,
            throttle_ms,
            since: Instant::now(),
            bytes: 0,
            outcomes: skimmed.outcomes,
            submitted: VecDeque::new(),
            publishing: None,
        }
    }

    async fn done(&mut self, shared: &Shared) {
        while let Some((index, submitted)) = self.submitted.front_mut() {
            let result = submitted.await;
            let outcome = &mut self.outcomes[*index];
            note(outcome, result, shared);
            self.submitted.pop_front();
        }
        if let Some(Publishing::Submitted(submitted, version)) = &mut self.publishing {
            let published = api::publish::note(&mut self.outcomes, submitted.await, shared);
            self.publishing = Some(Publishing::Done(version.outcome(published)));
        }
    }

    fn count(&self, shared: &Shared) {
        shared.meters.produced(self.since);
        let failed = self.outcomes.iter().filter(|o| o.error_code != NO_ERROR);
        let failed = failed.count() as u64;
        if failed > 0 {
            shared.meters.produce_errors.increment(failed);
        }
    }

    fn answer(&self, out: &mut BytesMut) -> Result<(), ConnectionError> {
        if self.answered {
            ProduceReply {
                correlation_id: self.correlation_id,
                version: self.version,
                throttle_ms: self.throttle_ms,
                partitions: &self.outcomes,
                published: match &self.publishing {
                    Some(Publishing::Done(published)) => Some(published),
                    _ => None,
                },
            }
            .write(out);
            return Ok(());
        }
        match self.outcomes.iter().find(|o| o.error_code != NO_ERROR) {
            None => Ok(()),
            Some(failed) => {
                let text = failed.error_message.as_deref().unwrap_or_default();
                Err(ConnectionError::Unanswered(text.to_owned()))
            }
        }
    }
}

/// Records the result of an append in `outcome`.
pub(crate) fn note(
    outcome: &mut PartitionOutcome,
    result: Result<Appended, AppendError>,
    shared: &Shared,
) {
    // Set on errors too. Without it, Java producers keep resending an unchanged batch whose
    // sequence state the broker has lost.
    let offsets = shared.log.offsets(&outcome.topic, outcome.partition as u32);
    outcome.log_start_offset = offsets.map_or(-1, |(first, _)| first);
    match result {
        Ok(appended) => {
            outcome.base_offset = appended.first_offsets.first().copied().unwrap_or(-1);
            if let Ok(header) = BatchHeader::parse(&appended.buffer)
                && header.is_append_time()
            {
                outcome.log_append_time = header.max_timestamp;
            }
        }
        Err(error) => {
            outcome.error_code = append_error(&error).code();
            outcome.error_message = Some(append_text(&error).into());
        }
    }
}
