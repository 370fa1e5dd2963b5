//! Counts of waiting messages where only PostgreSQL has the case.

use outbox_core::{Admin, Counting, DeliveryState, Settlement};
use outbox_tests::conformance::stage::{key, keyed, messages, read, row};

use crate::stage::Stage;

#[tokio::test]
async fn a_jump_of_the_sequence_is_not_counted_as_messages() {
    let stage = Stage::new().await;
    let _session = stage.lead_all("d").await;
    let enqueue = "select outbox.enqueue('t', '1'::jsonb) from generate_series(1, 6000)";
    stage.run(enqueue).await;
    stage.run(enqueue).await;
    stage.skip_to(1_000_000).await;
    stage.enqueue(messages("t", 300)).await;
    let reading = stage.store.reading(Counting::Bounded).await;
    let tally = reading.expect("reading").tallies.remove(0);
    assert_eq!((tally.waiting, tally.pending), (12_300, 12_300));
}

#[tokio::test]
async fn a_late_message_after_a_marker_is_counted_once() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(keyed("t", "k", 2)).await;
    let slow = stage.enqueue_open(keyed("t", "k", 3)).await;
    stage.enqueue(keyed("t", "k", 1)).await;
    let all = read(&mut *session, 3).await;
    let settlement = Settlement {
        through: all[2].seq,
        upsert: vec![row(&all[0], DeliveryState::Dead)],
        markers: vec![(key("t", "k"), Some(all[1].seq))],
        ..Settlement::default()
    };
    session.settle(&settlement).await.expect("settle");
    slow.commit().await.expect("committed");
    let reading = stage.store.reading(Counting::Bounded).await;
    let tally = reading.expect("reading").tallies.remove(0);
    assert_eq!((tally.waiting, tally.pending, tally.parked), (5, 3, 2));
}
