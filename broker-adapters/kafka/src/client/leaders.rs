//! The newest leader of each partition that any broker has named.
//!
//! A broker that has lost its controller keeps serving old metadata. Leader epochs show which of
//! two responses is newer.

use std::collections::HashMap;
use std::time::Duration;

use proto_kafka::messages::metadata_response::MetadataResponseTopic;
use tokio::time::Instant;
use uuid::Uuid;

use super::NodeId;

/// Leaders are forgotten if no response confirms them for this long: epochs go back when a cluster
/// is restored from a backup.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
struct Leader {
    /// Negative if there is no leader.
    id: NodeId,
    /// Negative if the broker has no epochs.
    epoch: i32,
}

/// The leaders by topic ID, and when a response last confirmed them all.
#[derive(Default)]
pub(super) struct Leaders(HashMap<Uuid, (Vec<Leader>, Instant)>);

impl Leaders {
    pub fn prune(&mut self) {
        self.0.retain(|_, (_, at)| at.elapsed() < REMEMBERED_FOR);
    }

    /// Returns the leader of each partition of `topic`, or a newer one from an earlier response.
    pub fn newest(&mut self, topic: &MetadataResponseTopic) -> Vec<NodeId> {
        let mut leaders = vec![Leader { id: -1, epoch: -1 }; topic.partitions.len()];
        for partition in &topic.partitions {
            let index = usize::try_from(partition.partition_index).ok();
            if let Some(leader) = index.and_then(|index| leaders.get_mut(index)) {
                (leader.id, leader.epoch) = (partition.leader_id.0, partition.leader_epoch);
            }
        }
        let mut confirmed_at = Instant::now();
        if let Some((known, at)) = self.0.remove(&topic.topic_id) {
            for (index, known) in known.into_iter().enumerate() {
                match leaders.get_mut(index) {
                    Some(leader) if (0..known.epoch).contains(&leader.epoch) => *leader = known,
                    Some(_) => continue,
                    // A topic never loses partitions.
                    None => leaders.push(known),
                }
                confirmed_at = at;
            }
        }
        let ids = leaders.iter().map(|leader| leader.id).collect();
        // Without an ID, a re-created topic would look like old metadata.
        if !topic.topic_id.is_nil() {
            self.0.insert(topic.topic_id, (leaders, confirmed_at));
        }
        ids
    }
}

#[cfg(test)]
mod tests {
    use proto_kafka::messages::metadata_response::MetadataResponsePartition;

    use super::*;

    fn topic(id: u128, leaders: &[(NodeId, i32)]) -> MetadataResponseTopic {
        let partitions = (0..).zip(leaders).map(|(index, &(leader, epoch))| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(leader.into())
                .with_leader_epoch(epoch)
        });
        MetadataResponseTopic::default()
            .with_topic_id(Uuid::from_u128(id))
            .with_partitions(partitions.collect())
    }

    #[test]
    fn older_epoch_is_ignored_only_for_the_same_topic() {
        for (first, second, epoch, expected) in [
            (1, 1, 4, &[7, 7][..]),
            (1, 1, 5, &[8, 7]),
            (1, 1, -1, &[8, 7]),
            (1, 2, 4, &[8]),
            (0, 0, 4, &[8]),
        ] {
            let mut leaders = Leaders::default();
            leaders.newest(&topic(first, &[(7, 5), (7, 0)]));
            assert_eq!(leaders.newest(&topic(second, &[(8, epoch)])), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn epoch_that_no_broker_confirms_is_forgotten() {
        let mut leaders = Leaders::default();
        leaders.newest(&topic(1, &[(7, 5)]));
        for expected in [7, 8] {
            tokio::time::advance(REMEMBERED_FOR / 2).await;
            leaders.prune();
            assert_eq!(leaders.newest(&topic(1, &[(8, 0)])), [expected]);
        }
    }
}
