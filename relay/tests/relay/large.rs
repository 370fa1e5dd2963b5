//! Messages that are larger than a page.

use bytes::Bytes;
use outbox_core::Message;
use outbox_core::limits::PAYLOAD_BYTES_CEILING;

use crate::support::{Bed, Fate, ScriptedBroker};

/// One such message in memory for each of these targets would exceed the destination's share.
#[tokio::test(start_paused = true)]
async fn small_messages_pass_large_ones_whose_targets_are_down() {
    let bed = Bed::new(ScriptedBroker::overlapping());
    bed.broker.script(|message| match &*message.topic {
        "orders.placed" => Fate::Accept,
        _ => Fate::Held,
    });
    let payload = Bytes::from(vec![0; PAYLOAD_BYTES_CEILING]);
    for n in 0..30 {
        let large = Message::bytes(format!("orders.large{}", n % 5), payload.clone());
        bed.store.enqueue(large.key(format!("key-{}", n % 15)));
    }
    let small = bed.enqueue("small");
    let relay = bed.start("a");
    let has_passed = || bed.broker.seqs() == [small];
    bed.until("the small message passes", has_passed).await;
    bed.broker.script(|_| Fate::Accept);
    bed.done().await;
    assert_eq!((bed.broker.seqs().len(), bed.dead()), (31, vec![]));
    assert_eq!(bed.broker.out_of_order(), []);
    relay.stop().await;
}
