//! ListTransactions: lists the transactional ids that match the filters.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use outbox_log_broker::TransactionDescription;

use super::Call;
use super::group::text;
use super::transaction::{STATES, state};
use crate::codec::StrBytes;
use crate::codec::messages::list_transactions_response::TransactionState;
use crate::codec::messages::{
    ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
};
use crate::security::{Operation, Resource};

pub(super) async fn handle(
    call: &Call<'_>,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH);
    let now_ms = now_ms.map_or(0, |d| d.as_millis() as i64);
    let all = call.shared.log.transactions();
    let filters = Filters {
        states: request.state_filters.into_iter().collect(),
        producers: request.producer_id_filters.into_iter().collect(),
        longer_ms: request.duration_filter,
    };
    let may_see = |id: &str| call.may(Operation::Describe, Resource::TransactionalId(id));
    let wanted = all.iter();
    let wanted = wanted.filter(|t| filters.pass(t, now_ms) && may_see(&t.transactional_id));
    let states = wanted.map(|t| {
        TransactionState::default()
            .with_transactional_id(TransactionalId(text(&t.transactional_id)))
            .with_producer_id(ProducerId(t.producer.id))
            .with_transaction_state(StrBytes::from_static_str(state(t)))
    });
    let states = states.collect();
    let unknown = filters.states.into_iter();
    let unknown = unknown.filter(|state| !STATES.contains(&&**state));
    ListTransactionsResponse::default()
        .with_transaction_states(states)
        .with_unknown_state_filters(unknown.collect())
}

/// The request's filters.
struct Filters {
    states: BTreeSet<StrBytes>,
    producers: BTreeSet<ProducerId>,
    longer_ms: i64,
}

impl Filters {
    /// Whether a transactional id passes every filter that is set.
    fn pass(&self, transaction: &TransactionDescription, now_ms: i64) -> bool {
        let state = StrBytes::from_static_str(state(transaction));
        let open_ms = transaction.started_ms.map(|started| now_ms - started);
        (self.states.is_empty() || self.states.contains(&state))
            && (self.producers.is_empty()
                || self
                    .producers
                    .contains(&ProducerId(transaction.producer.id)))
            && (self.longer_ms < 0 || open_ms.is_some_and(|open_ms| open_ms > self.longer_ms))
    }
}
