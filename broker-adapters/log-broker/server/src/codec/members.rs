//! Size checks for JoinGroup and SyncGroup. Their member metadata and assignments can be as large
//! as a group's byte limit. Everything else in them is held to the usual limit before decoding.

use bytes::Bytes;

use super::read::Fields;
use super::{ApiKey, CodecError};
use crate::limits::CONTROL_BYTES_MAX;

/// Whether a request can be decoded without taking many times its bytes of memory.
pub(super) fn check(api: ApiKey, body: &Bytes, version: i16) -> Result<(), CodecError> {
    // The number of integer and string fields before the metadata or assignments.
    let (flexible, numbers, texts) = match api {
        _ if body.len() <= CONTROL_BYTES_MAX => return Ok(()),
        ApiKey::JoinGroup => (
            version >= 6,
            1 + usize::from(version >= 1),
            2 + usize::from(version >= 5),
        ),
        ApiKey::SyncGroup => (
            version >= 4,
            1,
            1 + usize::from(version >= 3) + 2 * usize::from(version >= 5),
        ),
        _ => return Ok(()),
    };
    let rest = body.clone();
    let mut fields = Fields { rest, flexible };
    fields.text("group")?;
    for _ in 0..numbers {
        fields.i32("generation or timeout")?;
    }
    for _ in 0..texts {
        fields.text("member")?;
    }
    let mut held = 0;
    for _ in 0..fields.count(3, "number of member entries")? {
        fields.text("name")?;
        held += fields.bytes("part")?.map_or(0, |part| part.len());
        fields.tags()?;
        check_others(body.len() - fields.rest.len() - held)?;
    }
    check_others(body.len() - held)
}

/// Limits the bytes other than metadata and assignments, which can expand a hundredfold when
/// decoded.
fn check_others(bytes: usize) -> Result<(), CodecError> {
    match bytes <= CONTROL_BYTES_MAX {
        true => Ok(()),
        false => Err(CodecError::Field {
            field: "size without member metadata",
            value: bytes as i64,
        }),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use proto_kafka::messages::join_group_request::JoinGroupRequestProtocol;
    use proto_kafka::messages::sync_group_request::SyncGroupRequestAssignment;
    use proto_kafka::messages::{JoinGroupRequest, SyncGroupRequest};
    use proto_kafka::protocol::Encodable;

    use super::*;

    fn checked(api: ApiKey, request: &impl Encodable, version: i16) -> Result<(), CodecError> {
        let mut body = BytesMut::new();
        request.encode(&mut body, version).expect("a request");
        check(api, &body.freeze(), version)
    }

    /// Checks every version of both requests, with `parts` entries of `bytes` bytes each.
    fn all(parts: usize, bytes: usize) -> Vec<Result<(), CodecError>> {
        let part = Bytes::from(vec![0; bytes]);
        let protocol = JoinGroupRequestProtocol::default().with_metadata(part.clone());
        let join = JoinGroupRequest::default().with_protocols(vec![protocol; parts]);
        let share = SyncGroupRequestAssignment::default().with_assignment(part);
        let sync = SyncGroupRequest::default().with_assignments(vec![share; parts]);
        let joins = (0..=9).map(|version| checked(ApiKey::JoinGroup, &join, version));
        let syncs = (0..=5).map(|version| checked(ApiKey::SyncGroup, &sync, version));
        joins.chain(syncs).collect()
    }

    #[test]
    fn only_what_members_hold_may_be_large() {
        let large = all(2, CONTROL_BYTES_MAX);
        assert!(large.iter().all(Result::is_ok), "{large:?}");
        let many = all(CONTROL_BYTES_MAX / 2, 0);
        assert!(many.iter().all(Result::is_err), "{many:?}");
    }
}
