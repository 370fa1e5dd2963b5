//! Connection floods.

use std::net::SocketAddr;
use std::time::Duration;

use outbox_broker::limits::{CLOSED_WITHOUT_REST, FLOOD_BURST, FLOOD_OF_KNOWN_MAX};
use proto_kafka::messages::ApiVersionsRequest;
use socket2::{Domain, Socket, Type};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::rig::{Client, Rig, TIMEOUT};

const SLOTS: usize = 64;
/// A loopback connection succeeds within this time unless its SYN was dropped.
const AT_ONCE: Duration = Duration::from_millis(200);

#[tokio::test]
async fn a_flood_of_connections_is_closed_as_it_comes_and_others_get_in() {
    let rig = Rig::start_with(|options| options.connections_max = SLOTS).await;
    let addr = rig.broker.local_addr();
    let is_served = async |last| {
        let mut client = Client::connect_from([127, 0, 0, last], addr).await;
        client.send(3, &ApiVersionsRequest::default()).await;
        client.is_answered().await
    };
    assert!(is_served(1).await);

    // Tokio's paused clock does not advance while a blocking task runs, so all of this happens in
    // one instant, even on a slow machine.
    let (_frozen, thawed) = std::sync::mpsc::channel::<()>();
    spawn_blocking(move || thawed.recv());
    tokio::time::pause();
    for n in 0..=SLOTS + FLOOD_BURST {
        Client::connect_from([127, 0, 0, 2], addr).await;
        if n % SLOTS == 0 {
            assert!(is_served(1).await, "behind {n}");
        }
    }
    assert!(!is_served(2).await, "the address of the flood");
    assert!(is_served(3).await, "a new address");
    for n in 0..2 * FLOOD_OF_KNOWN_MAX {
        assert!(is_served(1).await, "a known address, after {n}");
    }

    // A continued flood attaches the kernel filter. The filter expires, so the client's retry gets
    // through.
    for _ in 1..CLOSED_WITHOUT_REST {
        assert!(!is_served(2).await);
    }
    let gets_through = |last| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        let from = SocketAddr::from(([127, 0, 0, last], 0));
        socket.bind(&from.into()).expect("an address");
        socket.connect_timeout(&addr.into(), AT_ONCE).is_ok()
    };
    let is_filtered = cfg!(target_os = "linux");
    assert_eq!([1, 2, 4].map(gets_through), [true, !is_filtered, true]);
    tokio::time::resume();
    assert!(timeout(TIMEOUT, is_served(2)).await.expect("in time"));
}
