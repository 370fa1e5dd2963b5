//! JoinGroup: adds a member to a group's next generation.

use bytes::Bytes;

use super::Call;
use super::group::{check_access, client, group_error, name, text};
use crate::blocking::block_in_place_if;
use crate::codec::messages::join_group_response::JoinGroupResponseMember;
use crate::codec::messages::{JoinGroupRequest, JoinGroupResponse};
use crate::codec::{ErrorCode, StrBytes};
use crate::group::{Join, JoinedMember, Protocol, Ticket};
use crate::limits::BYTES_AT_ONCE_MAX;
use crate::security::Operation;

/// The first version in which a new member must rejoin with its assigned member id.
const ID_REQUIRED: i16 = 4;
/// The first version with group instance ids (static membership).
const INSTANCES: i16 = 5;
/// The first version that may leave the protocol out.
const NO_PROTOCOL: i16 = 7;
/// The first version with `skip_assignment`.
const SKIPS: i16 = 9;

pub(super) async fn handle(call: &Call<'_>, request: JoinGroupRequest) -> JoinGroupResponse {
    if let Err(error) = check_access(call, Operation::Read, &request.group_id) {
        return refused(call, error, request.member_id);
    }
    let group = name(&request.group_id);
    let join = join(call, &request);
    // Free the request buffer while the member waits for the rebalance.
    drop(request);
    let joined = match call.shared.groups.join(&group, join).await {
        Ok(joined) => joined,
        Err(no) => return refused(call, group_error(no.error), text(&no.member)),
    };
    let members = joined.members.into_iter();
    let kind = (call.version >= NO_PROTOCOL).then(|| text(&joined.protocol_type));
    JoinGroupResponse::default()
        .with_generation_id(joined.generation)
        .with_protocol_type(kind)
        .with_protocol_name(Some(text(&joined.protocol)))
        .with_leader(text(&joined.leader))
        .with_skip_assignment(joined.skips)
        .with_member_id(text(&joined.member))
        .with_members(members.map(|m| member(call, m)).collect())
}

fn join(call: &Call<'_>, request: &JoinGroupRequest) -> Join {
    let client = client(call);
    let instance = request.group_instance_id.as_ref().map(name);
    let prefix = instance.as_ref().unwrap_or(&client.id);
    let bytes: usize = request.protocols.iter().map(|p| p.metadata.len()).sum();
    let protocols = request.protocols.iter().map(|protocol| Protocol {
        name: name(&protocol.name),
        // Copied, because a slice would pin the whole request buffer.
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    let protocols = block_in_place_if(bytes > BYTES_AT_ONCE_MAX, || protocols.collect());
    Join {
        ticket: Ticket(0),
        member: (!request.member_id.is_empty()).then(|| name(&request.member_id)),
        new_member: format!("{prefix}-{}", uuid::Uuid::now_v7()).into(),
        id_required: call.version >= ID_REQUIRED,
        may_skip: call.version >= SKIPS,
        session_timeout_ms: u64::try_from(request.session_timeout_ms).unwrap_or(0),
        // Version 0 has no rebalance timeout, so the session timeout applies.
        rebalance_timeout_ms: u64::try_from(request.rebalance_timeout_ms)
            .or(u64::try_from(request.session_timeout_ms))
            .unwrap_or(0),
        protocol_type: name(&request.protocol_type),
        protocols,
        instance,
        client,
        user: call.user(),
    }
}

fn member(call: &Call<'_>, member: JoinedMember) -> JoinGroupResponseMember {
    let instance = member.instance.filter(|_| call.version >= INSTANCES);
    JoinGroupResponseMember::default()
        .with_member_id(text(&member.id))
        .with_group_instance_id(instance.as_ref().map(text))
        .with_metadata(member.metadata)
}

fn refused(call: &Call<'_>, error: ErrorCode, member: StrBytes) -> JoinGroupResponse {
    let protocol = (call.version < NO_PROTOCOL).then(StrBytes::default);
    JoinGroupResponse::default()
        .with_error_code(error.code())
        .with_generation_id(-1)
        .with_protocol_name(protocol)
        .with_member_id(member)
}
