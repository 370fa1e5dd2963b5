//! Hand-encoded ACL requests. Kafka's own tool starts a JVM, which takes seconds.

use anyhow::Result;

use crate::net::{hears, until};

const DESCRIBE_ACLS: i16 = 29;
const CREATE_ACLS: i16 = 30;
const DELETE_ACLS: i16 = 31;

/// Codes of Kafka's protocol.
const ANY: u8 = 1;
pub(super) const TOPIC: u8 = 2;
pub(super) const GROUP: u8 = 3;
const LITERAL: u8 = 3;
pub(super) const ALL: u8 = 2;
pub(super) const READ: u8 = 3;
pub(super) const WRITE: u8 = 4;
const DENY: u8 = 2;
const ALLOW: u8 = 3;

/// The expected response: the correlation id, no throttling, and no error for the first of two
/// ACLs.
const CREATED: [u8; 14] = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0];
/// The same for the one filter.
const DELETED: [u8; 14] = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0];

/// Denies a user one operation on a topic or group, which need not exist.
pub(super) fn forbid(port: u16, user: &str, (kind, name): (u8, &str), right: u8) -> Result<()> {
    let mut rights = vec![0, 0, 0, 2];
    for right in [[ALL, ALLOW], [right, DENY]] {
        rights.push(kind);
        rights.extend(string(name));
        rights.push(LITERAL);
        rights.extend(string(&format!("User:{user}")));
        rights.extend(string("*"));
        rights.extend(right);
    }
    let create = request(CREATE_ACLS, &rights);
    until("Kafka takes an access right", || {
        hears(port, &create, &CREATED)
    })?;

    // Every node applies the ACL asynchronously, including the one that accepted it.
    let describe = request(DESCRIBE_ACLS, &filter(None));
    until("Kafka knows the access right", || {
        hears(port, &describe, name.as_bytes())
    })
}

/// Lets every user write to a topic again.
pub(super) fn allow(port: u16, topic: &str) -> Result<()> {
    let filters = [&[0, 0, 0, 1][..], &filter(Some(topic))].concat();
    let delete = request(DELETE_ACLS, &filters);
    until("Kafka forgets an access right", || {
        hears(port, &delete, &DELETED)
    })
}

/// A filter for all ACLs, or for those of one topic.
fn filter(topic: Option<&str>) -> Vec<u8> {
    let nothing = vec![0xff, 0xff];
    let name = topic.map_or(nothing.clone(), string);
    [&[ANY][..], &name, &[ANY], &nothing, &nothing, &[ANY, ANY]].concat()
}

/// In version 1, with correlation id 1 and without a client id.
fn request(kind: i16, body: &[u8]) -> Vec<u8> {
    let header = [0, 1, 0, 0, 0, 1, 0xff, 0xff];
    let length = (2 + header.len() + body.len()) as u32;
    [
        &length.to_be_bytes()[..],
        &kind.to_be_bytes(),
        &header,
        body,
    ]
    .concat()
}

fn string(text: &str) -> Vec<u8> {
    let length = (text.len() as u16).to_be_bytes();
    [&length[..], text.as_bytes()].concat()
}
