//! Server and network faults under load are detected within seconds. Nothing is lost, and delivery
//! resumes by itself.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::{created, messages};
use crate::conformance::{Relay, Stand, Weather, judge};

const COUNT: usize = 4_000;

/// Sends while `trouble` runs, then compares what was sent and stored.
async fn under_load<S: Stand>(stand: &S, name: &str, trouble: impl AsyncFnOnce(&Relay)) {
    let topic = created(stand, name).await;
    let relay = Arc::new(Relay::to(stand).await);
    let sent = messages(&topic, 1, COUNT, 40);
    // A separate task, because some servers take longer to restart than the relay's response
    // timeout.
    let sending = tokio::spawn({
        let (relay, sent) = (relay.clone(), sent.clone());
        async move { relay.send(sent).await }
    });
    let sending = async {
        sending
            .await
            .unwrap_or_else(|error| resume_unwind(error.into_panic()))
    };
    let (failed, ()) = tokio::join!(sending, trouble(&relay));
    assert!(failed.is_empty(), "an attempt was burnt: {:?}", failed[0].1);
    let once = relay.broker().capabilities().drops_duplicates;
    judge(&sent, &stand.read(&topic, sent.len()).await, once);
}

/// `kill -9` three times, and it comes back.
pub async fn a_killed_server_loses_nothing<S: Stand>(stand: &S) {
    under_load(stand, "killed", async |relay| {
        for kill in 1..=3 {
            relay.until(|now| now.sent >= COUNT * kill / 5).await;
            stand.server().kill();
            // A fast server can take all the remaining messages while an earlier restart returns.
            let is_over = |sent| kill > 1 && sent == COUNT;
            relay
                .until(|now| now.outages >= kill || is_over(now.sent))
                .await;
            tokio::task::block_in_place(|| stand.server().restart());
        }
    })
    .await;
}

/// SIGSTOP: the connection stays open, but the server does not respond.
pub async fn a_frozen_server_is_recognised<S: Stand>(stand: &S) {
    under_load(stand, "frozen", async |relay| {
        relay.until(|now| now.sent >= COUNT / 4).await;
        stand.server().pause();
        relay.until(|now| now.outages > 0).await;
        stand.server().resume();
    })
    .await;
}

/// The connection breaks somewhere in what is being sent, again and again.
pub async fn a_cut_in_a_batch_loses_nothing<S: Stand>(stand: &S) {
    under_load(stand, "cut", async |relay| {
        for part in 1..8 {
            relay.until(|now| now.sent >= COUNT * part / 10).await;
            stand.proxy().set(Weather::CutAfter(3_000 * part));
        }
    })
    .await;
}

/// The network silently drops all traffic, then resets the connections.
pub async fn a_network_that_is_silent_or_resets_loses_nothing<S: Stand>(stand: &S) {
    under_load(stand, "network", async |relay| {
        for (weather, part) in [(Weather::Silent, 1), (Weather::Closed, 2)] {
            relay.until(|now| now.sent >= COUNT * part / 4).await;
            stand.proxy().set(weather);
            relay.until(|now| now.outages >= part).await;
            stand.proxy().set(Weather::Clear);
        }
    })
    .await;
}

/// A relay dies during each batch, and its successor resends the whole unsettled batch.
pub async fn a_relay_that_dies_loses_nothing<S: Stand>(stand: &S) {
    const BATCH: usize = 200;
    let topic = created(stand, "dying").await;
    let sent = messages(&topic, 1, 10 * BATCH, 20);
    let mut relay = Relay::to(stand).await;
    for (number, batch) in sent.chunks(BATCH).enumerate() {
        let life = Duration::from_millis(4 * number as u64);
        // Its progress does not matter.
        let _ = timeout(life, relay.send(batch.to_vec())).await;
        relay = relay.successor(stand).await;
        assert_eq!(relay.send(batch.to_vec()).await, []);
    }
    let once = relay.broker().capabilities().drops_duplicates;
    judge(&sent, &stand.read(&topic, sent.len()).await, once);
}

/// Fifty milliseconds each way are no outage.
pub async fn a_slow_network_only_takes_longer<S: Stand>(stand: &S) {
    stand.proxy().set(Weather::Late(Duration::from_millis(50)));
    let topic = created(stand, "slow").await;
    let relay = Relay::to(stand).await;
    let sent = messages(&topic, 1, 200, 50);
    let failed = relay.send(sent.clone()).await;
    assert!(failed.is_empty());
    stand.proxy().set(Weather::Clear);
    judge(&sent, &stand.read(&topic, sent.len()).await, true);
}
