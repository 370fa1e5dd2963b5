//! Valid requests of every kind that the broker serves, about what is called `name`: topic, group, user or
//! transactional id.

mod batches;
mod cluster;
mod groups;
mod swollen;
mod topics;
mod transactions;

use outbox_tests::seed::Seed;
use proto_kafka::messages::{GroupId, TopicName, TransactionalId};
use proto_kafka::protocol::StrBytes;
use rand::RngExt;

pub use batches::{batch, bomb, transactional_batch};
pub use groups::{commit, delete_groups, heartbeat, join_group};
pub use swollen::swollen;
pub use topics::{
    create_partitions, create_topic, delete_topic, describe_configs, empty_produce, fetch,
    metadata, produce, produce_request,
};
pub use transactions::{add_partition, init_producer};

/// Makes the frame of a request.
type Make = fn(&str) -> Vec<u8>;

/// Returns a request of a random kind.
pub fn any(seed: &mut Seed, name: &str) -> Vec<u8> {
    let kinds: [&[Make]; 4] = [
        &topics::KINDS,
        &groups::KINDS,
        &transactions::KINDS,
        &cluster::KINDS,
    ];
    let mut chosen = seed.random_range(0..kinds.iter().map(|kinds| kinds.len()).sum());
    for kinds in kinds {
        match kinds.get(chosen) {
            Some(make) => return make(name),
            None => chosen -= kinds.len(),
        }
    }
    unreachable!("the number is below that of all kinds")
}

/// Returns a protocol string.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

fn group_id(name: &str) -> GroupId {
    GroupId(text(name))
}

fn transactional_id(name: &str) -> TransactionalId {
    TransactionalId(text(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_can_be_written() {
        let mut seed = Seed::new(1);
        for _ in 0..1_000 {
            let frame = any(&mut seed, "orders");
            assert_eq!(frame[..4], (frame.len() as u32 - 4).to_be_bytes());
        }
    }
}
