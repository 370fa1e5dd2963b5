//! Writing and reading, with and without transactions.

use bytes::{BufMut, Bytes};
use proto_kafka::messages::*;

use super::{Body, Tenant, text, versions};
use crate::fixture::batch;

/// Marks a batch whose checksum is recomputed before sending. It occupies the leader epoch field,
/// which clients do not set.
pub const SEAL: &[u8; 4] = b"SEAL";
/// The tagged field of Produce that carries a relay's publication.
const PUBLICATION: i32 = 10_000;

pub fn all(of: Tenant) -> Vec<Body> {
    [
        versions(produce(of, None)),
        versions(produce(of, Some(1))),
        versions(publish(of, 2)),
        versions(fetch(of)),
        versions(list_offsets(of)),
        versions(leader_epoch(of)),
        versions(delete_records(of)),
        versions(InitProducerIdRequest::default().with_transactional_id(None)),
        versions(init_producer(of)),
        versions(add_partitions(of)),
        versions(add_offsets(of)),
        versions(commit_in_transaction(of)),
        versions(end_transaction(of)),
        versions(describe_producers(of)),
        versions(describe_transaction(of)),
        versions(ListTransactionsRequest::default()),
    ]
    .concat()
}

/// One record; in the tenant's transaction, if it has a `sequence`.
pub fn produce(of: Tenant, sequence: Option<i32>) -> ProduceRequest {
    let mut records = batch(1, sequence.map(|n| (of.producer_id().0, 0, n)));
    records[12..16].copy_from_slice(SEAL);
    records[22] |= if sequence.is_some() { 0x10 } else { 0 };
    let partition =
        produce_request::PartitionProduceData::default().with_records(Some(records.into()));
    let topic = produce_request::TopicProduceData::default()
        .with_name(of.topic())
        .with_partition_data(vec![partition]);
    ProduceRequest::default()
        .with_acks(-1)
        .with_transactional_id(sequence.map(|_| of.transactional_id()))
        .with_topic_data(vec![topic])
}

/// A relay's publish, with `number` as both its epoch and its seq.
pub fn publish(of: Tenant, number: i64) -> ProduceRequest {
    let (mut field, publisher) = (vec![2], of.name("relay"));
    field.put_u16(publisher.len() as u16);
    field.put_slice(publisher.as_bytes());
    field.put_i64(number);
    // No last seq, then one record: its seq, redelivery and id.
    field.put_u8(0);
    field.put_u32(1);
    field.put_i64(number);
    field.put_u32(0);
    field.put_u64(17);
    produce(of, None).with_unknown_tagged_field(PUBLICATION, Bytes::from(field))
}

pub fn fetch(of: Tenant) -> FetchRequest {
    let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = fetch_request::FetchTopic::default()
        .with_topic(of.topic())
        .with_topic_id(of.topic_id())
        .with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic])
}

fn list_offsets(of: Tenant) -> ListOffsetsRequest {
    let partition = list_offsets_request::ListOffsetsPartition::default().with_timestamp(-1);
    let topic = list_offsets_request::ListOffsetsTopic::default()
        .with_name(of.topic())
        .with_partitions(vec![partition]);
    ListOffsetsRequest::default().with_topics(vec![topic])
}

fn leader_epoch(of: Tenant) -> OffsetForLeaderEpochRequest {
    let topic = offset_for_leader_epoch_request::OffsetForLeaderTopic::default()
        .with_topic(of.topic())
        .with_partitions(vec![Default::default()]);
    OffsetForLeaderEpochRequest::default().with_topics(vec![topic])
}

fn delete_records(of: Tenant) -> DeleteRecordsRequest {
    let partition = delete_records_request::DeleteRecordsPartition::default().with_offset(1);
    let topic = delete_records_request::DeleteRecordsTopic::default()
        .with_name(of.topic())
        .with_partitions(vec![partition]);
    DeleteRecordsRequest::default().with_topics(vec![topic])
}

pub fn init_producer(of: Tenant) -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(Some(of.transactional_id()))
        .with_transaction_timeout_ms(900_000)
}

pub fn add_partitions(of: Tenant) -> AddPartitionsToTxnRequest {
    let topic = add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
        .with_name(of.topic())
        .with_partitions(vec![0, 1]);
    AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(of.transactional_id())
        .with_v3_and_below_producer_id(of.producer_id())
        .with_v3_and_below_topics(vec![topic])
}

pub fn add_offsets(of: Tenant) -> AddOffsetsToTxnRequest {
    AddOffsetsToTxnRequest::default()
        .with_transactional_id(of.transactional_id())
        .with_producer_id(of.producer_id())
        .with_group_id(of.group())
}

fn commit_in_transaction(of: Tenant) -> TxnOffsetCommitRequest {
    let partition = txn_offset_commit_request::TxnOffsetCommitRequestPartition::default()
        .with_committed_offset(2)
        .with_committed_metadata(Some(text("said")));
    let topic = txn_offset_commit_request::TxnOffsetCommitRequestTopic::default()
        .with_name(of.topic())
        .with_partitions(vec![partition]);
    TxnOffsetCommitRequest::default()
        .with_transactional_id(of.transactional_id())
        .with_producer_id(of.producer_id())
        .with_group_id(of.group())
        .with_topics(vec![topic])
}

fn end_transaction(of: Tenant) -> EndTxnRequest {
    EndTxnRequest::default()
        .with_transactional_id(of.transactional_id())
        .with_producer_id(of.producer_id())
        .with_committed(true)
}

pub fn describe_producers(of: Tenant) -> DescribeProducersRequest {
    let topic = describe_producers_request::TopicRequest::default()
        .with_name(of.topic())
        .with_partition_indexes(vec![0, 1]);
    DescribeProducersRequest::default().with_topics(vec![topic])
}

pub fn describe_transaction(of: Tenant) -> DescribeTransactionsRequest {
    DescribeTransactionsRequest::default().with_transactional_ids(vec![of.transactional_id()])
}
