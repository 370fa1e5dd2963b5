//! One sample of each supported request, on one tenant's resources. The samples seed the fuzzer and
//! populate its brokers.

pub mod admin;
pub mod groups;
pub mod records;

use bytes::BytesMut;
use proto_kafka::messages::*;
use proto_kafka::protocol::{Request, StrBytes};
use uuid::Uuid;

/// An owner of resources. Its one-letter name prefixes all their names, so the fuzzer reaches the
/// other tenant's resource by changing one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tenant(pub &'static str);

/// The tenant whose resources must stay untouched.
pub const OWNER: Tenant = Tenant("a");
/// A tenant with all permissions on its own resources.
pub const NEIGHBOUR: Tenant = Tenant("b");

/// A request without its header. As a fuzz input it is the API key, the version and the body.
#[derive(Clone, Debug)]
pub struct Body {
    pub key: u8,
    pub version: u8,
    pub bytes: Vec<u8>,
}

impl Body {
    /// Returns `None` if this version cannot encode the request.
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

    /// Returns the wire frame, or `None` if Kafka has no such API key.
    pub fn frame(&self) -> Option<Vec<u8>> {
        let (key, version) = (i16::from(self.key), i16::from(self.version));
        let has_tags = ApiKey::try_from(key).ok()?.request_header_version(version) >= 2;
        let tags = &[0][..usize::from(has_tags)];
        let (key, version) = (key.to_be_bytes(), version.to_be_bytes());
        // The correlation id and the client id follow the key and version.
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

/// Requests use same-length placeholders for ids that the broker assigns. See
/// [`crate::served::Served::fill_in`].
impl Tenant {
    pub fn name(self, of: &str) -> StrBytes {
        StrBytes::from_string(format!("{}-{of}", self.0))
    }

    pub fn topic(self) -> TopicName {
        TopicName(self.name("orders"))
    }

    /// The tenant's classic group.
    pub fn group(self) -> GroupId {
        GroupId(self.name("billing"))
    }

    /// The tenant's KIP-848 group.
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

    /// Returns every request, in each version that can encode it.
    pub fn requests(self) -> Vec<Body> {
        [records::all(self), groups::all(self), admin::all(self)].concat()
    }
}

fn text(text: &'static str) -> StrBytes {
    StrBytes::from_static_str(text)
}

/// Encodes the request in each version that supports its fields.
fn versions<R: Request>(request: R) -> Vec<Body> {
    let versions = R::VERSIONS.min..=R::VERSIONS.max;
    versions.filter_map(|v| Body::of(&request, v)).collect()
}
