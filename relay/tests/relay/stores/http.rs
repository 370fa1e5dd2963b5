//! Wake-up notifications, readiness and metrics of many stores. Sockets need real time.

use std::net::SocketAddr;
use std::time::Duration;

use outbox_relay::{HttpOptions, StoreSet};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::{Fleet, start};
use crate::http::{free_address, request};
use crate::support::{Fate, Running, pass};

struct Served {
    addr: SocketAddr,
    stores: StoreSet,
    relay: Running,
}

impl Served {
    async fn new(fleet: &Fleet) -> Self {
        let (addr, mut options) = (free_address(), fleet.bed.options("a"));
        let allow_remote = false;
        options.http = Some(HttpOptions { addr, allow_remote });
        let relay = fleet.relay(options);
        let (stores, relay) = (relay.stores(), start(relay));
        while TcpStream::connect(addr).await.is_err() {
            assert!(!relay.task.is_finished(), "it did not listen");
            pass(Duration::from_millis(10)).await;
        }
        Self {
            addr,
            stores,
            relay,
        }
    }

    /// Waits for a response that contains each of `parts`.
    async fn until(&self, path: &str, parts: &[&str]) -> String {
        let began = Instant::now();
        loop {
            let response = request(self.addr, "GET", path).await;
            if parts.iter().all(|part| response.contains(part)) {
                return response;
            }
            let has_time = began.elapsed() < Duration::from_secs(60);
            assert!(has_time, "no {parts:?} in {response}");
            pass(Duration::from_millis(20)).await;
        }
    }
}

#[tokio::test]
async fn ring_wakes_the_store_that_it_names() {
    let mut fleet = Fleet::new(2, "rung");
    fleet.limits.visit_interval = Duration::from_hours(24);
    let served = Served::new(&fleet).await;
    let is_inspected = |store| !fleet.store(store).tables().rounds.is_empty();
    let are_inspected = || is_inspected(0) && is_inspected(1);
    fleet.bed.until("both were awake", are_inspected).await;
    served.until("/readyz", &[r#""dormant":2"#]).await;

    fleet.enqueue(1, 1);
    for path in ["/ring", "/ring?store=", "/ring?store=t2"] {
        let response = request(served.addr, "POST", path).await;
        assert!(response.starts_with("HTTP/1.1 404"), "{response}");
        assert!(response.contains("Hint:"), "{response}");
    }
    let response = request(served.addr, "POST", "/ring?from=shop&store=t1").await;
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    let sent = r#"outbox_relay_store_sent_total{store="t1"} 1"#;
    served.until("/metrics", &[sent]).await;
    served.relay.stop().await;
}

#[tokio::test]
async fn relay_is_ready_while_any_store_responds_and_live_without_one() {
    let mut fleet = Fleet::new(2, "ready");
    fleet.limits.visit_interval = Duration::from_millis(100);
    fleet.store(0).tables().down = true;
    let served = Served::new(&fleet).await;
    let one = ["HTTP/1.1 200", r#""failing":["t0"]"#];
    served.until("/readyz", &one).await;

    fleet.store(1).tables().down = true;
    let both = ["HTTP/1.1 503", r#""failing":["t0","t1"]"#];
    served.until("/readyz", &both).await;
    served.until("/livez", &["HTTP/1.1 200"]).await;

    fleet.store(1).tables().down = false;
    served.until("/readyz", &one).await;
    served.relay.stop().await;
}

#[tokio::test]
async fn metrics_add_up_and_series_end_with_their_store() {
    // The metrics of all tests share one recorder, so this destination needs its own name.
    let mut fleet = Fleet::new(3, "summed");
    fleet.limits.visit_interval = Duration::from_millis(100);
    fleet.limits.idle_after = Duration::from_millis(100);
    let fate = |seq| {
        if seq == 2 {
            Fate::Permanent
        } else {
            Fate::Accept
        }
    };
    fleet.bed.broker.script(move |message| fate(message.seq));
    (0..3).for_each(|store| fleet.enqueue(store, store + 1));
    let served = Served::new(&fleet).await;
    let all = [
        "outbox_relay_sent_total{destination=\"summed\"} 4\n",
        "outbox_relay_dead_messages{destination=\"summed\"} 2\n",
        "outbox_relay_store_sent_total{store=\"t2\"} 2\n",
        "outbox_relay_store_dead_messages{store=\"t2\"} 1\n",
        "outbox_relay_store_failing{store=\"t2\"} 0\n",
    ];
    let text = served.until("/metrics", &all).await;
    assert_eq!(text.matches("store=\"").count(), 3 * 5, "{text}");

    served.stores.replace(fleet.first(2));
    let rest = "outbox_relay_dead_messages{destination=\"summed\"} 1\n";
    let text = served.until("/metrics", &[all[0], rest]).await;
    assert!(
        text.contains("\"t1\"") && !text.contains("\"t2\""),
        "{text}"
    );
    served.relay.stop().await;
}
