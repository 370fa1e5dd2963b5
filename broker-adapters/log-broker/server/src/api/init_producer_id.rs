//! InitProducerId: an id for a producer, and a new epoch for a transactional one.

use outbox_log_broker::Producer;

use super::Call;
use super::transaction::{check_id, fenced, transaction_error};
use crate::codec::ErrorCode;
use crate::codec::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use crate::security::{Operation, Resource};

/// The first version that supports [`ErrorCode::ProducerFenced`].
const FENCED_FROM: i16 = 4;
/// The id that means no producer.
const NONE: i64 = -1;

pub(super) async fn handle(
    call: &Call<'_>,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let response = InitProducerIdResponse::default();
    match init(call, &request).await {
        Ok(producer) => response
            .with_producer_id(ProducerId(producer.id))
            .with_producer_epoch(producer.epoch),
        Err(error) => response
            .with_error_code(error.code())
            .with_producer_id(ProducerId(NONE))
            .with_producer_epoch(-1),
    }
}

async fn init(call: &Call<'_>, request: &InitProducerIdRequest) -> Result<Producer, ErrorCode> {
    let id = request.transactional_id.as_deref();
    match id {
        Some(id) => check_id(call, Operation::Write, id)?,
        None => check_writes(call)?,
    }
    let current = current(request)?;
    let timeout_ms = match (u32::try_from(request.transaction_timeout_ms), id) {
        (Ok(timeout_ms), _) => timeout_ms,
        // The timeout is unused without a transactional id.
        (Err(_), None) => 0,
        (Err(_), Some(_)) => return Err(ErrorCode::InvalidTransactionTimeout),
    };
    let log = &call.shared.log;
    log.init_producer_as(call.user(), id.map(|id| &**id), timeout_ms, current)
        .await
        .map_err(|error| {
            tracing::warn!(%error, "failed to assign a producer id");
            transaction_error(&error, fenced(call.version, FENCED_FROM))
        })
}

/// As in Kafka, a client that may not write to any topic gets no producer id. Each id costs a log
/// frame, and reveals how many ids have been assigned.
fn check_writes(call: &Call<'_>) -> Result<(), ErrorCode> {
    let (who, ip) = (call.session.principal(), call.session.peer.ip());
    if who.is_some_and(|who| call.shared.security.allows_any_write(who, ip)) {
        return Ok(());
    }
    call.record_denied(Operation::Write, Resource::Topic("*"));
    Err(ErrorCode::ClusterAuthorizationFailed)
}

/// Returns the client's current producer id and epoch, if it sent them.
fn current(request: &InitProducerIdRequest) -> Result<Option<Producer>, ErrorCode> {
    match (request.producer_id.0, request.producer_epoch) {
        (NONE, -1) => Ok(None),
        (id @ 0.., epoch @ 0..) => Ok(Some(Producer { id, epoch })),
        _ => Err(ErrorCode::InvalidRequest),
    }
}
