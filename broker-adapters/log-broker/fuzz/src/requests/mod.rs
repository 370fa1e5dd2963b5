//! One of each request that the broker serves, about the things of one tenant: what fuzzing begins with, and what fills a
//! broker before it does.

pub mod admin;
pub mod groups;
pub mod records;

use bytes::BytesMut;
use proto_kafka::messages::*;
use proto_kafka::protocol::{Request, StrBytes};
use uuid::Uuid;

/// Somebody who has things on a broker. All their names begin with his, which is one letter: a fuzzer gets from one
/// tenant's thing to the other's by changing one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenant(pub &'static str);

/// Whose things nobody else may touch.
pub const OWNER: Tenant = Tenant("a");
/// May do what he likes to his own.
pub const NEIGHBOUR: Tenant = Tenant("b");

/// A request without its head. As an input: its key, its version, and the rest.
#[derive(Clone, Debug)]
pub struct Body {
    pub key: u8,
    pub version: u8,
    pub bytes: Vec<u8>,
}

impl Body {
    /// `None` where this version cannot say all of it.
    pub fn of<R: Request>(request: &R, version: i16) -> Option<Self> {
        let mut bytes = BytesMut::new();
        request.encode(&mut bytes, version).ok()?;
        Some(Self {
            key: R::KEY as u8,
            version: version as u8,
            bytes: bytes.into(),
        })
    }

    pub fn read(input: &[u8]) -> Option<Self> {
        let (&[key, version], bytes) = input.split_first_chunk()?;
        Some(Self {
            key,
            version,
            bytes: bytes.to_vec(),
        })
    }

    pub fn input(&self) -> Vec<u8> {
        [&[self.key, self.version], &self.bytes[..]].concat()
    }

    /// As it is sent. `None` where Kafka has no such request.
    pub fn frame(&self) -> Option<Vec<u8>> {
        let (key, version) = (i16::from(self.key), i16::from(self.version));
        let has_tags = ApiKey::try_from(key).ok()?.request_header_version(version) >= 2;
        let tags = &[0][..usize::from(has_tags)];
        let (key, version) = (key.to_be_bytes(), version.to_be_bytes());
        // Behind them: the request's number, and the client's name.
        let all = [
            &key,
            &version,
            &b"\0\0\0\x07\0\x04seed"[..],
            tags,
            &self.bytes,
        ]
        .concat();
        Some([&(all.len() as u32).to_be_bytes(), &all[..]].concat())
    }
}

/// What the broker chooses has a placeholder of the same length in requests: see [`crate::served::Served::fill_in`].
impl Tenant {
    pub fn name(self, of: &str) -> StrBytes {
        StrBytes::from_string(format!("{}-{of}", self.0))
    }

    pub fn topic(self) -> TopicName {
        TopicName(self.name("orders"))
    }

    /// Of the classic protocol.
    pub fn group(self) -> GroupId {
        GroupId(self.name("billing"))
    }

    /// Of the newer one.
    pub fn new_group(self) -> GroupId {
        GroupId(self.name("mailing"))
    }

    pub fn transactional_id(self) -> TransactionalId {
        TransactionalId(self.name("payments"))
    }

    pub fn topic_id(self) -> Uuid {
        Uuid::from_slice(self.name("ID-OF-MY-TOPIC").as_bytes()).expect("sixteen bytes")
    }

    pub fn producer_id(self) -> ProducerId {
        let bytes = self.name("MY-PID").as_bytes().try_into();
        ProducerId(i64::from_be_bytes(bytes.expect("eight bytes")))
    }

    pub fn member_id(self) -> StrBytes {
        self.name("ID-THAT-THE-BROKER-HAS-GIVEN-MY-MEMBER-")
    }

    /// Every request, in each version that can say it.
    pub fn requests(self) -> Vec<Body> {
        [records::all(self), groups::all(self), admin::all(self)].concat()
    }
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

/// In each version that can say it.
fn versions<R: Request>(request: R) -> Vec<Body> {
    let versions = R::VERSIONS.min..=R::VERSIONS.max;
    versions.filter_map(|v| Body::of(&request, v)).collect()
}
