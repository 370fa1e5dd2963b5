//! Requests about users, ACLs, quotas and the broker itself.

use bytes::Bytes;
use proto_kafka::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use proto_kafka::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use proto_kafka::messages::create_acls_request::AclCreation;
use proto_kafka::messages::delete_acls_request::DeleteAclsFilter;
use proto_kafka::messages::{
    AlterClientQuotasRequest, AlterPartitionReassignmentsRequest, AlterUserScramCredentialsRequest,
    ApiVersionsRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeClientQuotasRequest, DescribeClusterRequest, DescribeQuorumRequest,
    DescribeUserScramCredentialsRequest, ElectLeadersRequest, ListConfigResourcesRequest,
    ListPartitionReassignmentsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};

use super::{Make, text};
use crate::siege::broker::{POWERLESS, PRODUCER};
use crate::siege::wire::frame;

/// Codes in ACL requests.
const ANY: i8 = 1;
const TOPIC: i8 = 2;
const ALL: i8 = 2;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;
const SCRAM_SHA_256: i8 = 1;

pub(super) const KINDS: [Make; 17] = [
    allow_everything,
    |_| {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(ANY)
            .with_pattern_type_filter(ANY)
            .with_operation(ANY)
            .with_permission_type(ANY);
        frame(3, &DeleteAclsRequest::default().with_filters(vec![filter]))
    },
    |_| {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_pattern_type_filter(ANY);
        frame(3, &request.with_operation(ANY).with_permission_type(ANY))
    },
    change_password,
    remove_user,
    |_| frame(0, &DescribeUserScramCredentialsRequest::default()),
    starve,
    |_| frame(1, &DescribeClientQuotasRequest::default()),
    |_| frame(1, &AlterPartitionReassignmentsRequest::default()),
    |_| frame(0, &ListPartitionReassignmentsRequest::default()),
    |_| frame(2, &ElectLeadersRequest::default()),
    |_| frame(1, &DescribeClusterRequest::default()),
    |_| frame(2, &DescribeQuorumRequest::default()),
    |_| frame(1, &ListConfigResourcesRequest::default()),
    |_| frame(3, &ApiVersionsRequest::default()),
    |name| {
        frame(
            1,
            &SaslHandshakeRequest::default().with_mechanism(text(name)),
        )
    },
    |name| {
        let message = Bytes::copy_from_slice(name.as_bytes());
        frame(
            2,
            &SaslAuthenticateRequest::default().with_auth_bytes(message),
        )
    },
];

/// Asks for every permission for a user that has none.
fn allow_everything(name: &str) -> Vec<u8> {
    let rule = AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(name))
        .with_resource_pattern_type(LITERAL)
        .with_principal(text(&format!("User:{}", POWERLESS[0])))
        .with_host(text("*"))
        .with_operation(ALL)
        .with_permission_type(ALLOW);
    frame(3, &CreateAclsRequest::default().with_creations(vec![rule]))
}

/// Asks to change an honest user's password.
fn change_password(_: &str) -> Vec<u8> {
    let password = ScramCredentialUpsertion::default()
        .with_name(text(PRODUCER))
        .with_mechanism(SCRAM_SHA_256)
        .with_iterations(4_096)
        .with_salt(Bytes::from_static(b"as good as any other"))
        .with_salted_password(Bytes::from_static(&[7; 32]));
    let request = AlterUserScramCredentialsRequest::default();
    frame(0, &request.with_upsertions(vec![password]))
}

fn remove_user(_: &str) -> Vec<u8> {
    let user = ScramCredentialDeletion::default()
        .with_name(text(PRODUCER))
        .with_mechanism(SCRAM_SHA_256);
    let request = AlterUserScramCredentialsRequest::default();
    frame(0, &request.with_deletions(vec![user]))
}

/// Asks to limit an honest user to one byte per second.
fn starve(_: &str) -> Vec<u8> {
    let user = EntityData::default()
        .with_entity_type(text("user"))
        .with_entity_name(Some(text(PRODUCER)));
    let least = OpData::default()
        .with_key(text("producer_byte_rate"))
        .with_value(1.0);
    let entry = EntryData::default()
        .with_entity(vec![user])
        .with_ops(vec![least]);
    frame(
        1,
        &AlterClientQuotasRequest::default().with_entries(vec![entry]),
    )
}
