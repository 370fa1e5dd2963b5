//! A store that loses its last transactions while the relay keeps its lease.

use std::time::Duration;

use outbox_core::RequestAction;

use crate::support::{Bed, ScriptedBroker, pass};

#[tokio::test(start_paused = true)]
async fn delivery_resumes_when_a_failover_loses_an_operators_changes() {
    let bed = Bed::new(ScriptedBroker::plain());
    let relay = bed.start("a");
    let version = bed.store.tables().destinations["d"].control_version;
    for _ in 0..3 {
        bed.store.pause("d", false);
    }
    pass(Duration::from_secs(5)).await;
    {
        let mut tables = bed.store.tables();
        let rows = tables.destinations.get_mut("d").expect("declared");
        rows.control_version = version;
        tables.broken = 1;
        // A loop that never sleeps would stop the paused clock, and the test would hang.
        let mut opens = 0;
        tables.meanwhile = Some(Box::new(move |call| {
            opens += u32::from(call == "open");
            assert!(opens < 20, "the relay opens one session after another");
            Vec::new()
        }));
    }
    let seq = bed.enqueue("k");
    bed.done().await;
    assert_eq!(bed.broker.seqs(), [seq]);
    assert_eq!(bed.store.tables().destinations["d"].epoch, 1);

    // The version of this request is below those that were lost.
    bed.store.request("d", RequestAction::Resend, &[seq]);
    pass(Duration::from_secs(1)).await;
    assert_eq!(bed.broker.seqs(), [seq, seq]);
    relay.stop().await;
}
