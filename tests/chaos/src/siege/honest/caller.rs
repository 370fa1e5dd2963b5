//! A synchronous producer, which waits for each record's response. A batching producer hides delays
//! with larger batches, but this one's rate shows every delay.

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

/// Writes until `stop`, and reconnects after any error. The rate shows the cost of that.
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
