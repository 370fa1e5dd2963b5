//! A client that logs in repeatedly, as short-lived programs do, with the mechanism that costs the
//! broker most.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Meter;
use crate::siege::broker::{CONSUMER, PASSWORD};
use crate::siege::wire::Wire;

/// Time between two log-ins.
const PAUSE: Duration = Duration::from_millis(100);

/// Logs in until `stop`. It retries a rejected login, and the latency includes the retries.
pub async fn log_in(broker: SocketAddr, meter: Arc<Meter>, stop: CancellationToken) {
    let mut began = meter.now();
    while !stop.is_cancelled() {
        if try_to(broker).await.is_ok() {
            meter.logged_in(began);
            sleep(PAUSE).await;
            began = meter.now();
        } else {
            sleep(PAUSE / 10).await;
        }
    }
}

async fn try_to(broker: SocketAddr) -> io::Result<()> {
    let mut wire = Wire::connect(broker, Ipv4Addr::LOCALHOST).await?;
    wire.log_in(CONSUMER, PASSWORD).await
}
