//! The arguments of `outbox broker`.

use clap::Args;

/// `outbox broker`
#[derive(Debug, Default, Args)]
pub struct Broker {
    /// Data directory; created if it does not exist [default: ./outbox-data/log]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Listen address for clients; port 0 picks a free port [default: 127.0.0.1:9092]
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<String>,
    /// Host and port advertised to clients [default: the --listen address]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Default number of partitions of a new topic [default: 16]
    #[arg(long, value_name = "COUNT")]
    pub partitions: Option<String>,
    /// Default retention time of a new topic [default: unlimited]
    #[arg(long, value_name = "TIME")]
    pub retention: Option<String>,
    /// Serve /livez, /readyz and /metrics at this address, such as 127.0.0.1:9464
    #[arg(long, value_name = "ADDRESS")]
    pub http_listen: Option<String>,
    /// Allow unauthenticated clients on a non-loopback address
    #[arg(long)]
    pub allow_anonymous_network: bool,
}
