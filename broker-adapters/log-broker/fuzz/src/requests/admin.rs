//! Topics, rules, users, quotas, and the broker itself.

use bytes::Bytes;
use proto_kafka::messages::*;
use proto_kafka::protocol::StrBytes;

use super::{Body, Tenant, text, versions};

/// Kafka's codes for ACLs and configs.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;
/// The tagged field of DescribeCluster in which an operator asks about publishers.
const PUBLISHERS: i32 = 10_001;

pub fn all(of: Tenant) -> Vec<Body> {
    [topics(of), settings(of), rights(of), cluster(of)].concat()
}

fn topics(of: Tenant) -> Vec<Body> {
    let by_id = metadata_request::MetadataRequestTopic::default()
        .with_name(None)
        .with_topic_id(of.topic_id());
    let gone = delete_topics_request::DeleteTopicState::default().with_topic_id(of.topic_id());
    let wider = create_partitions_request::CreatePartitionsTopic::default()
        .with_name(of.topic())
        .with_count(3)
        .with_assignments(None);
    [
        versions(metadata(of)),
        versions(MetadataRequest::default().with_topics(None)),
        versions(MetadataRequest::default().with_topics(Some(vec![by_id]))),
        versions(create_topic(of.topic())),
        versions(create_topic(TopicName(of.name("prices")))),
        versions(CreatePartitionsRequest::default().with_topics(vec![wider])),
        versions(DeleteTopicsRequest::default().with_topic_names(vec![of.topic()])),
        versions(DeleteTopicsRequest::default().with_topics(vec![gone])),
    ]
    .concat()
}

pub fn metadata(of: Tenant) -> MetadataRequest {
    let topic = metadata_request::MetadataRequestTopic::default().with_name(Some(of.topic()));
    MetadataRequest::default().with_topics(Some(vec![topic]))
}

pub fn create_topic(name: TopicName) -> CreateTopicsRequest {
    let compacted = create_topics_request::CreatableTopicConfig::default()
        .with_name(text("cleanup.policy"))
        .with_value(Some(text("compact")));
    let topic = create_topics_request::CreatableTopic::default()
        .with_name(name)
        .with_num_partitions(2)
        .with_replication_factor(1)
        .with_configs(vec![compacted]);
    CreateTopicsRequest::default().with_topics(vec![topic])
}

fn settings(of: Tenant) -> Vec<Body> {
    let (name, value) = (text("retention.ms"), Some(text("1000")));
    let set = alter_configs_request::AlterableConfig::default()
        .with_name(name.clone())
        .with_value(value.clone());
    let all = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(of.topic().0)
        .with_configs(vec![set]);
    let set = incremental_alter_configs_request::AlterableConfig::default()
        .with_name(name)
        .with_value(value);
    let one = incremental_alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(of.topic().0)
        .with_configs(vec![set]);
    [
        versions(describe_settings(of)),
        versions(AlterConfigsRequest::default().with_resources(vec![all])),
        versions(IncrementalAlterConfigsRequest::default().with_resources(vec![one])),
        versions(ListConfigResourcesRequest::default()),
    ]
    .concat()
}

pub fn describe_settings(of: Tenant) -> DescribeConfigsRequest {
    let topic = describe_configs_request::DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(of.topic().0)
        .with_configuration_keys(None);
    DescribeConfigsRequest::default().with_resources(vec![topic])
}

fn rights(of: Tenant) -> Vec<Body> {
    let rule = delete_acls_request::DeleteAclsFilter::default()
        .with_resource_type_filter(TOPIC)
        .with_resource_name_filter(Some(of.topic().0))
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let user = alter_user_scram_credentials_request::ScramCredentialDeletion::default()
        .with_name(of.name("reader"))
        .with_mechanism(1);
    let named =
        describe_user_scram_credentials_request::UserName::default().with_name(of.name("reader"));
    [
        versions(SaslHandshakeRequest::default().with_mechanism(text("SCRAM-SHA-256"))),
        versions(SaslAuthenticateRequest::default().with_auth_bytes("n,,n=a,r=nonce".into())),
        versions(create_rule(of)),
        versions(describe_rules()),
        versions(DeleteAclsRequest::default().with_filters(vec![rule])),
        versions(create_user(of)),
        versions(describe_users().with_users(Some(vec![named]))),
        versions(AlterUserScramCredentialsRequest::default().with_deletions(vec![user])),
        versions(set_quota(of)),
        versions(DescribeClientQuotasRequest::default()),
    ]
    .concat()
}

pub fn create_rule(of: Tenant) -> CreateAclsRequest {
    let rule = create_acls_request::AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_name(of.topic().0)
        .with_resource_pattern_type(LITERAL)
        .with_principal(StrBytes::from_string(format!("User:{}-reader", of.0)))
        .with_host(text("*"))
        .with_operation(READ)
        .with_permission_type(ALLOW);
    CreateAclsRequest::default().with_creations(vec![rule])
}

pub fn describe_rules() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

pub fn create_user(of: Tenant) -> AlterUserScramCredentialsRequest {
    let user = alter_user_scram_credentials_request::ScramCredentialUpsertion::default()
        .with_name(of.name("reader"))
        .with_mechanism(1)
        .with_iterations(4_096)
        .with_salt(Bytes::from_static(&[7; 16]))
        .with_salted_password(Bytes::from_static(&[9; 32]));
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![user])
}

pub fn describe_users() -> DescribeUserScramCredentialsRequest {
    DescribeUserScramCredentialsRequest::default().with_users(None)
}

pub fn set_quota(of: Tenant) -> AlterClientQuotasRequest {
    let user = alter_client_quotas_request::EntityData::default()
        .with_entity_type(text("user"))
        .with_entity_name(Some(of.name("reader")));
    let rate = alter_client_quotas_request::OpData::default()
        .with_key(text("consumer_byte_rate"))
        .with_value(1e6);
    let entry = alter_client_quotas_request::EntryData::default()
        .with_entity(vec![user])
        .with_ops(vec![rate]);
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

fn cluster(of: Tenant) -> Vec<Body> {
    let elected = elect_leaders_request::TopicPartitions::default()
        .with_topic(of.topic())
        .with_partitions(vec![0]);
    let moved = alter_partition_reassignments_request::ReassignableTopic::default()
        .with_name(of.topic())
        .with_partitions(vec![Default::default()]);
    let quorum = describe_quorum_request::TopicData::default()
        .with_topic_name(TopicName(text("__cluster_metadata")))
        .with_partitions(vec![Default::default()]);
    let forget = [b"\0\x02\0\x07", of.name("relay").as_bytes()].concat();
    [
        versions(ApiVersionsRequest::default()),
        versions(DescribeClusterRequest::default()),
        versions(ask_about_publishers(b"\0\0")),
        versions(ask_about_publishers(&forget)),
        versions(DescribeLogDirsRequest::default().with_topics(None)),
        versions(DescribeQuorumRequest::default().with_topics(vec![quorum])),
        versions(ElectLeadersRequest::default().with_topic_partitions(Some(vec![elected]))),
        versions(AlterPartitionReassignmentsRequest::default().with_topics(vec![moved])),
        versions(ListPartitionReassignmentsRequest::default()),
    ]
    .concat()
}

fn ask_about_publishers(question: &[u8]) -> DescribeClusterRequest {
    let question = Bytes::copy_from_slice(question);
    DescribeClusterRequest::default().with_unknown_tagged_field(PUBLISHERS, question)
}
