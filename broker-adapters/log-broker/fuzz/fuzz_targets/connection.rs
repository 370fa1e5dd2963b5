//! Sends arbitrary bytes to a populated broker. Another connection must be unaffected.
#![no_main]

use std::net::SocketAddr;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use outbox_broker::SecurityOptions;
use outbox_fuzz::requests::OWNER;
use outbox_fuzz::served::{INPUTS_MAX, Served, empty_log, runtime};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::time::timeout;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(runtime);
/// The broker, and the number of inputs that it has received.
static SERVED: Mutex<Option<(Served, u32)>> = Mutex::new(None);

fuzz_target!(
    init: outbox_fuzz::allow_allocations_up_to(64 << 20),
    |data: &[u8]| {
        let mut served = SERVED.lock().expect("no panic");
        *served = RUNTIME.block_on(try_input(served.take(), data.to_vec()));
    }
);

async fn try_input(served: Option<(Served, u32)>, mut data: Vec<u8>) -> Option<(Served, u32)> {
    let (mut served, inputs) = match served {
        Some(served) => served,
        None => (start().await, 0),
    };
    served.fill_in(&mut data);
    rude(served.broker.local_addr(), &data).await;
    assert!(!served.apis().await.is_empty());
    if inputs < INPUTS_MAX {
        return Some((served, inputs + 1));
    }
    served.broker.stop().await;
    None
}

async fn start() -> Served {
    let mut served = Served::start(&empty_log(), SecurityOptions::default()).await;
    served.populate(OWNER).await;
    served
}

/// Sends the bytes, briefly reads any response, and disconnects.
async fn rude(addr: SocketAddr, data: &[u8]) {
    let mut stream = TcpStream::connect(addr).await.expect("it listens");
    // The broker may close before all is sent.
    let _ = stream.write_all(data).await;
    let mut answer = [0; 4096];
    let _ = timeout(Duration::from_millis(1), stream.read(&mut answer)).await;
}
