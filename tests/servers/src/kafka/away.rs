//! A registered node that never starts. Its replicas are always out of sync.

use anyhow::{Context, Result};

use super::CLUSTER_ID;
use crate::Server;
use crate::net::{hears, until};

const BROKER_REGISTRATION: u8 = 62;

/// The answer's correlation id, no tags, no throttling, no error.
const REGISTERED: [u8; 11] = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];

/// The features that a node must support to register, in any version.
const FEATURES: [&str; 7] = [
    "eligible.leader.replicas.version",
    "group.version",
    "kraft.version",
    "metadata.version",
    "share.version",
    "streams.version",
    "transaction.version",
];

/// Registers the node `id` in the cluster of `server`.
///
/// # Errors
/// When the cluster does not take it.
pub(super) fn register(server: &Server, id: u8) -> Result<()> {
    let properties = std::fs::read_to_string(server.folder().join("server.properties"))?;
    let voters = properties
        .lines()
        .find_map(|line| line.strip_prefix("controller.quorum.voters="));
    let port = voters
        .and_then(|voters| voters.rsplit_once(':'))
        .context("a controller")?
        .1
        .parse()?;

    // Version 4 and correlation id 1, without a client id and tags.
    let mut request = vec![0, BROKER_REGISTRATION, 0, 4, 0, 0, 0, 1, 0xff, 0xff, 0];
    request.extend([0, 0, 0, id]);
    request.extend(string(CLUSTER_ID));
    request.extend([id; 16]);
    // One listener, on a closed port.
    request.push(2);
    request.extend(string("PLAINTEXT"));
    request.extend(string("127.0.0.1"));
    request.extend([0, 1, 0, 0, 0]);
    request.push(FEATURES.len() as u8 + 1);
    for feature in FEATURES {
        request.extend(string(feature));
        request.extend([0, 0, 0, 100, 0]);
    }
    // No rack, not from ZooKeeper, one folder, no epoch before this one, no tags.
    request.extend([0, 0, 2]);
    request.extend([id; 16]);
    request.extend([0xff; 8]);
    request.push(0);
    let length = (request.len() as u32).to_be_bytes();
    let request = [&length[..], &request].concat();
    until("Kafka registers a node", || {
        hears(port, &request, &REGISTERED)
    })
}

/// Encodes a compact string: one byte holds its length plus one.
fn string(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}
