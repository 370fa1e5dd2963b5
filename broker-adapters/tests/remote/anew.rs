//! A topic that is deleted and recreated while a consumer reads it, locally and over the network.

use outbox_broker_adapters::{Drain, DrainError, DrainPlan, DrainStep, LogSource};
use outbox_log_broker::OffsetCommit;

use super::*;

const TOPIC: &str = "orders.placed";
const GROUP: &str = "billing";
const BYTES: usize = 100_000;

impl Rig {
    /// Makes the topic, with these messages in its only partition.
    async fn make(&self, seqs: std::ops::Range<i64>) {
        let options = TopicOptions {
            partitions: 1,
            ..TopicOptions::default()
        };
        let made = self.server.log().create_new_topic(TOPIC, options).await;
        made.expect("made");
        let broker = connect(&self.url).await.expect("a broker");
        let sent = broker.publish(&batch(1, messages(seqs))).await;
        sent.into_result().expect("published");
    }

    async fn delete(&self) {
        let deleted = self.server.log().delete_topic(TOPIC).await;
        deleted.expect("deleted");
    }

    fn committed(&self) -> Option<i64> {
        let committed = self.server.log().committed(GROUP, TOPIC, 0);
        committed.map(|committed| committed.next_offset)
    }
}

#[tokio::test]
async fn a_topic_that_was_made_again_is_read_from_its_first_record_however_many_it_has() {
    let rig = Rig::start().await;
    let here = Arc::new(LogSource::new(rig.server.log().clone()));
    let there = source(&rig.url, GROUP).await.expect("a source");
    for (source, seq) in [(here as Arc<dyn Source>, 0), (there, 10)] {
        rig.make(seq + 1..seq + 4).await;
        let of = of(&*source).await.remove(0);
        let at = |offset| [(of.clone(), offset)];
        assert_eq!(source.committed(GROUP, &of).await, Ok(0));
        let read = source.fetch(&of, 0, BYTES).await.expect("reads");
        assert_eq!(read.next, 3);

        rig.delete().await;
        rig.make(seq + 4..seq + 9).await;
        // The consumer finishes the old topic's records before it notices the change.
        source.commit(GROUP, &at(3)).await.expect("nothing to do");
        assert_eq!(rig.committed(), None);
        let read = source.fetch(&of, 3, BYTES).await;
        assert_eq!(read, Err(SourceError::Anew));
        assert_eq!(source.committed(GROUP, &of).await, Ok(0));
        let read = source.fetch(&of, 0, BYTES).await.expect("reads");
        let expected = (seq + 4..seq + 9).map(|seq| format!("payload {seq}"));
        assert_eq!(payloads(&read.records), expected.collect());
        source.commit(GROUP, &at(5)).await.expect("committed");
        assert_eq!(rig.committed(), Some(5));
        rig.delete().await;
    }
}

#[tokio::test]
async fn a_drain_ends_where_its_topic_is_deleted_and_says_how_to_drain_the_next_one() {
    let rig = Rig::start().await;
    let options = ClientOptions::new(rig.server.local_addr().to_string());
    let begin = async || {
        let unread = [OffsetCommit::new(TOPIC.into(), 0, 0)];
        let known = rig.server.log().commit(GROUP, &unread).await;
        known.expect("committed");
        let plan = DrainPlan {
            group: GROUP.to_owned(),
            topic: TOPIC.to_owned(),
            to_topic: "orders.wide".to_owned(),
            partitions: 4,
        };
        let drain = Drain::begin(options.clone(), plan).await;
        drain.expect("it begins")
    };
    rig.make(1..4).await;
    let mut drain = begin().await;
    assert_eq!(drain.step().await.expect("moved"), DrainStep::Moved(3));
    rig.delete().await;
    rig.make(4..9).await;
    let ended = drain.step().await;
    let Err(DrainError::Deleted { publisher, .. }) = ended else {
        panic!("{ended:?}");
    };
    let mut admin = Admin::connect(&options).await.expect("connected");
    let forgotten = admin.forget_publisher(&publisher).await;
    forgotten.expect("forgotten");
    let step = begin().await.step().await;
    assert_eq!(step.expect("moved"), DrainStep::Moved(5));
}
