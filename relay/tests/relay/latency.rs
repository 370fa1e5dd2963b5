//! How long new messages wait, in simulated time.

use std::time::Duration;

use crate::support::{Bed, ScriptedBroker, pass};

#[tokio::test(start_paused = true)]
async fn new_message_waits_for_at_most_one_other_call_of_the_broker() {
    const PER_CALL: usize = 10;
    let interval = Duration::from_millis(10);
    let bed = Bed::new(ScriptedBroker::plain());
    bed.broker.state().latency = interval * PER_CALL as u32;
    let relay = bed.start("a");
    bed.enqueue("k");
    bed.done().await;
    let mut waiting_max = 0;
    for enqueued in 2..300 {
        bed.enqueue("k");
        pass(interval).await;
        waiting_max = waiting_max.max(enqueued - bed.broker.state().stored.len());
    }
    // The messages of the call in flight, and those of the next one.
    assert!(waiting_max <= 2 * PER_CALL + 2, "{waiting_max}");
    bed.done().await;
    relay.stop().await;
}
