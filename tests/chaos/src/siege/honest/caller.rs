//! Somebody who writes one record at a time, and waits for each answer. A producer with a steady rate makes up for delays by
//! larger batches; this one loses every one of them.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Meter;
use crate::siege::broker::{CALLS, PASSWORD, PRODUCER};
use crate::siege::limits::BACK_AFTER;
use crate::siege::requests::{batch, produce_request};
use crate::siege::wire::Wire;

/// Writes until `stop`. Whoever is cut off or refused comes back: what that costs is seen by the rate.
pub async fn call(broker: SocketAddr, meter: Arc<Meter>, stop: CancellationToken) {
    let calling = async {
        while one_by_one(broker, &meter).await.is_err() {
            sleep(BACK_AFTER).await;
        }
    };
    stop.run_until_cancelled(calling).await;
}

async fn one_by_one(broker: SocketAddr, meter: &Meter) -> io::Result<()> {
    let mut wire = Wire::connect(broker, Ipv4Addr::LOCALHOST).await?;
    wire.log_in(PRODUCER, PASSWORD).await?;
    let request = produce_request(CALLS, &[(0, batch(b"a call"))]);
    loop {
        let began = meter.now();
        let answer = wire.call(9, &request).await?;
        let mut partitions = answer.responses.iter().flat_map(|t| &t.partition_responses);
        match partitions.next() {
            Some(stored) if stored.error_code == 0 => meter.called(began),
            _ => return Err(io::ErrorKind::PermissionDenied.into()),
        }
    }
}
