use super::*;
use crate::tables::publisher::Sequence;

#[test]
fn entries_read_back_as_written_and_no_prefix_is_taken_for_whole() {
    let update = PublisherUpdate {
        epoch: 4,
        ranges: None,
        stored: [(17, 0, 5), (18, 0, 6), (18, 3, 6), (40, 0, 9)]
            .map(|(seq, redelivery, id)| Sequence {
                seq,
                redelivery,
                id,
            })
            .to_vec(),
    };
    let entries = [
        Entry::Append {
            topic: "orders".into(),
            partition: 3,
            first_offset: 9,
            data_len: 77,
        },
        Entry::Topic {
            name: "orders".into(),
            id: Uuid::from_u128(17),
            options: TopicOptions {
                retention_ms: Some(5),
                retention_bytes: None,
                ..TopicOptions::default()
            },
        },
        Entry::Commit {
            group: "g".into(),
            commit: OffsetCommit {
                leader_epoch: Some(3),
                metadata: "mine".into(),
                ..OffsetCommit::new("orders".into(), 0, 12)
            },
        },
        Entry::Publisher {
            id: "p".into(),
            update,
        },
        Entry::PublisherOwner {
            id: "p".into(),
            user: "shop".into(),
        },
        Entry::PublisherReleased {
            id: "p".into(),
            remembers: true,
        },
        Entry::Trim {
            topic: "orders".into(),
            partition: 1,
            start_offset: 5,
        },
        Entry::TopicDeleted {
            name: "orders".into(),
            id: Uuid::from_u128(17),
        },
        Entry::GroupForgotten {
            group: "g".into(),
            of: Some(("orders".into(), 2)),
        },
        Entry::GroupForgotten {
            group: "g".into(),
            of: None,
        },
        Entry::GroupOwner {
            group: "g".into(),
            user: "shop".into(),
        },
        Entry::Note {
            key: "quota/shop".into(),
            text: Some("{}".into()),
        },
        Entry::Note {
            key: "quota/shop".into(),
            text: None,
        },
        Entry::Compacted {
            topic: "orders".into(),
            id: Uuid::from_u128(17),
            partition: 1,
            segment: SegmentState {
                base: 7,
                end: 99,
                bytes: 1234,
                max_timestamp: 5,
                appended_ms: 6,
                began_ms: Some(4),
                closed: true,
                rewrites: 2,
                cleaned_to: 99,
                cleaned_ms: Some(8),
                tombstones: true,
                expires_ms: None,
            },
        },
        Entry::ProducerId { id: 77 },
        Entry::TransactionInit {
            id: "t".into(),
            producer: Producer { id: 78, epoch: 5 },
            previous: Some(Producer { id: 78, epoch: 4 }),
            timeout_ms: 60_000,
            user: Some("shop".into()),
        },
        Entry::TransactionInit {
            id: "t".into(),
            producer: Producer { id: 78, epoch: 0 },
            previous: None,
            timeout_ms: 1,
            user: None,
        },
        Entry::TransactionAdd {
            id: "t".into(),
            partitions: vec![("orders".into(), 1), ("payments".into(), 0)],
            groups: vec!["g".into()],
        },
        Entry::TransactionOffset {
            id: "t".into(),
            group: "g".into(),
            commit: OffsetCommit::new("orders".into(), 0, 12),
        },
        Entry::TransactionEnd {
            id: "t".into(),
            epoch: 5,
            commits: true,
        },
    ];
    for entry in &entries {
        let mut buf = Vec::new();
        entry.write(&mut buf);
        assert_eq!(Entry::read_all(&buf, Format::V2), Some(vec![entry.clone()]));
        for cut in 1..buf.len() {
            assert_eq!(Entry::read_all(&buf[..cut], Format::V2), None);
        }
    }
}
