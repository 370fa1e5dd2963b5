//! About producers and their transactions.

use proto_kafka::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use proto_kafka::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use proto_kafka::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest, EndTxnRequest,
    InitProducerIdRequest, ListTransactionsRequest, ProducerId, TxnOffsetCommitRequest,
};

use super::{Make, group_id, topic_name, transactional_id};
use crate::siege::broker::{GROUP, TOPIC};
use crate::siege::wire::frame;

/// Longest time that a transaction may stay open by the broker's default, in ms.
const OPEN_MS: i32 = 900_000;
/// Some producer: honest ones have the first ids.
const OTHER_PRODUCER: (ProducerId, i16) = (ProducerId(1), 0);

pub(super) const KINDS: [Make; 7] = [
    |name| frame(4, &init_producer(name)),
    |name| add_partition(name, OTHER_PRODUCER, TOPIC, 0),
    |name| {
        let request = AddOffsetsToTxnRequest::default()
            .with_transactional_id(transactional_id(name))
            .with_producer_id(OTHER_PRODUCER.0);
        frame(3, &request.with_group_id(group_id(GROUP)))
    },
    commit_offsets,
    |name| {
        let request = EndTxnRequest::default()
            .with_transactional_id(transactional_id(name))
            .with_producer_id(OTHER_PRODUCER.0);
        frame(3, &request)
    },
    |name| {
        let request = DescribeTransactionsRequest::default();
        frame(
            0,
            &request.with_transactional_ids(vec![transactional_id(name)]),
        )
    },
    |_| frame(0, &ListTransactionsRequest::default()),
];

/// InitProducerId, to be sent in version 4.
pub fn init_producer(id: &str) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(transactional_id(id)))
        .with_transaction_timeout_ms(OPEN_MS)
}

/// AddPartitionsToTxn.
pub fn add_partition(
    id: &str,
    producer: (ProducerId, i16),
    topic: &str,
    partition: i32,
) -> Vec<u8> {
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![partition]);
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(transactional_id(id))
        .with_v3_and_below_producer_id(producer.0)
        .with_v3_and_below_producer_epoch(producer.1)
        .with_v3_and_below_topics(vec![topic]);
    frame(3, &request)
}

fn commit_offsets(id: &str) -> Vec<u8> {
    let topic = TxnOffsetCommitRequestTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
    let request = TxnOffsetCommitRequest::default()
        .with_transactional_id(transactional_id(id))
        .with_group_id(group_id(GROUP))
        .with_producer_id(OTHER_PRODUCER.0)
        .with_generation_id(-1)
        .with_topics(vec![topic]);
    frame(3, &request)
}
