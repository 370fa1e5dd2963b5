//! Conversions and error mapping shared by the group APIs.

use std::sync::Arc;

use outbox_log_broker::AppendError;

use super::Call;
use super::error::append_error;
use crate::codec::{ErrorCode, StrBytes};
use crate::group::{Client, GroupError, MemberRef};
use crate::security::{Operation, Resource};

/// The error code for a coordinator error.
pub(super) fn group_error(error: GroupError) -> ErrorCode {
    match error {
        GroupError::InvalidGroupId => ErrorCode::InvalidGroupId,
        GroupError::InvalidSessionTimeout => ErrorCode::InvalidSessionTimeout,
        GroupError::InvalidRequest => ErrorCode::InvalidRequest,
        GroupError::UnknownMember => ErrorCode::UnknownMemberId,
        GroupError::MemberIdRequired => ErrorCode::MemberIdRequired,
        GroupError::IllegalGeneration => ErrorCode::IllegalGeneration,
        GroupError::RebalanceInProgress => ErrorCode::RebalanceInProgress,
        GroupError::InconsistentProtocol => ErrorCode::InconsistentGroupProtocol,
        GroupError::FencedInstance => ErrorCode::FencedInstanceId,
        GroupError::FencedEpoch => ErrorCode::FencedMemberEpoch,
        GroupError::StaleEpoch => ErrorCode::StaleMemberEpoch,
        GroupError::UnreleasedInstance => ErrorCode::UnreleasedInstanceId,
        // Like Kafka, report a group of the other protocol as not found.
        GroupError::OtherProtocol => ErrorCode::GroupIdNotFound,
        GroupError::GroupFull => ErrorCode::GroupMaxSizeReached,
        // Clients retry this error.
        GroupError::NoRoom => ErrorCode::CoordinatorNotAvailable,
        GroupError::AssignmentTooLarge => ErrorCode::UnknownServerError,
        GroupError::NonEmpty => ErrorCode::NonEmptyGroup,
        GroupError::NotFound => ErrorCode::GroupIdNotFound,
    }
}

/// Maps a failed offset write to the error codes that clients expect from a coordinator.
pub(super) fn offsets_error(error: &AppendError) -> ErrorCode {
    match append_error(error) {
        ErrorCode::KafkaStorageError => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower => ErrorCode::NotCoordinator,
        other => other,
    }
}

/// Authorizes `operation` on a group.
pub(super) fn check_access(
    call: &Call<'_>,
    operation: Operation,
    group: &str,
) -> Result<(), ErrorCode> {
    match call.authorize(operation, Resource::Group(group)) {
        true => Ok(()),
        false => Err(ErrorCode::GroupAuthorizationFailed),
    }
}

/// Copies the string, because a slice would pin the whole request buffer.
pub(super) fn name(text: &StrBytes) -> Arc<str> {
    Arc::from(&**text)
}

/// Converts a name to the wire type.
pub(super) fn text(name: &Arc<str>) -> StrBytes {
    StrBytes::from_string(name.to_string())
}

/// Returns a member's client id and host.
pub(super) fn client(call: &Call<'_>) -> Client {
    let id = call.head.client_id.as_deref().unwrap_or_default();
    Client {
        id: id.into(),
        // Kafka's format for an address without a host name.
        host: format!("/{}", call.session.peer.ip()).into(),
    }
}

/// Identifies a member by its member id and instance id.
pub(super) fn member(id: &StrBytes, instance: Option<&StrBytes>) -> MemberRef {
    MemberRef {
        id: name(id),
        instance: instance.map(name),
    }
}

/// Returns the wire error code of an outcome.
pub(super) fn code(outcome: Result<(), ErrorCode>) -> i16 {
    outcome.err().map_or(crate::codec::NO_ERROR, |e| e.code())
}
