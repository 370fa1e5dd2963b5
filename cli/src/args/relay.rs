//! The arguments of `outbox relay`.

use std::time::Duration;

use clap::Args;

use super::{Destinations, time_limit};

/// `outbox relay`
#[derive(Debug, Default, Args)]
pub struct Relay {
    #[command(flatten)]
    pub destinations: Destinations,
    /// Unique name of this relay [default: host name and a random suffix]
    #[arg(long)]
    pub name: Option<String>,
    /// Serve /livez, /readyz and /metrics at this address, such as 127.0.0.1:9187
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Other relays take over after this long without a heartbeat [default: 5s]
    #[arg(long, value_name = "TIME")]
    pub lease_ttl: Option<String>,
    /// Maximum messages per page (one read from the store)
    #[arg(long, value_name = "ROWS")]
    pub page_rows: Option<String>,
    /// Maximum payload bytes per page
    #[arg(long, value_name = "BYTES")]
    pub page_bytes: Option<String>,
    /// How long delivered messages are kept [default: 7d]
    #[arg(long, value_name = "TIME")]
    pub retention: Option<String>,
    /// Deliver what is committed and due, run maintenance, and exit; status 9 if a backlog remains
    #[arg(long)]
    pub once: bool,
    /// With --once: stop after this long, such as 50s [default: no limit]
    #[arg(long, value_name = "DURATION", requires = "once", value_parser = time_limit)]
    pub deadline: Option<Duration>,
}
