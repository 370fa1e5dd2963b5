//! The broker's configuration.

use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use outbox_log_broker::{LogOptions, TopicOptions};

use crate::audit::AuditOptions;
use crate::error::StartError;
use crate::group::GroupOptions;
use crate::limits;
use crate::security::options::SecurityOptions;

/// The broker's configuration.
#[derive(Clone, Debug)]
pub struct BrokerOptions {
    /// The log's location and storage settings.
    pub log: LogOptions,
    /// Where clients connect. Port 0 takes any free one.
    pub listen: SocketAddr,
    /// The address advertised to clients. Default `None`: the listen address, which must then not
    /// be a wildcard.
    pub advertised: Option<Advertised>,
    /// Authentication, authorization and TLS. Default: all disabled.
    pub security: SecurityOptions,
    /// The audit log. Default `None`: disabled.
    pub audit: Option<AuditOptions>,
    /// Lets any client that reaches the address read, write and delete everything. Default `false`:
    /// a non-loopback address requires authentication.
    pub allow_anonymous_network: bool,
    /// The broker id reported to clients. Default 1.
    pub node_id: i32,
    /// Creates a missing topic when a client requests it. Default `true`.
    pub auto_create_topics: bool,
    /// The defaults for new topics.
    pub topic: TopicOptions,
    /// How consumer groups behave.
    pub groups: GroupOptions,
    /// Largest request, in bytes. Default [`limits::REQUEST_BYTES_MAX`].
    pub request_bytes_max: usize,
    /// Maximum concurrent connections. Further ones are closed immediately. Default
    /// [`limits::CONNECTIONS_MAX`].
    pub connections_max: usize,
    /// A connection without requests is closed after this. Default [`limits::IDLE_TIME`].
    pub idle_time: Duration,
}

/// Host and port as clients see them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertised {
    /// A name or an address.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl BrokerOptions {
    /// The defaults, for a log and an address.
    pub fn new(log: LogOptions, listen: SocketAddr) -> Self {
        Self {
            log,
            listen,
            advertised: None,
            security: SecurityOptions::default(),
            audit: None,
            allow_anonymous_network: false,
            node_id: 1,
            auto_create_topics: true,
            topic: TopicOptions::default(),
            groups: GroupOptions::default(),
            request_bytes_max: limits::REQUEST_BYTES_MAX,
            connections_max: limits::CONNECTIONS_MAX,
            idle_time: limits::IDLE_TIME,
        }
    }

    /// Whether a broker could be started with these options. Reads certificates, and neither opens
    /// the log nor listens.
    ///
    /// # Errors
    /// As [`Broker::start`](crate::Broker::start).
    pub fn examine(&self) -> Result<(), StartError> {
        self.check()?;
        crate::security::examine(&self.security)?;
        if let Some(audit) = &self.audit {
            audit.examine()?;
        }
        self.check_name();
        Ok(())
    }

    /// Warns if the certificate does not cover the advertised host.
    pub(crate) fn check_name(&self) {
        if let Some(tls) = &self.security.tls {
            let listen = || self.listen.ip().to_string();
            let advertised_host = self
                .advertised
                .as_ref()
                .map(|advertised_host| advertised_host.host.clone());
            crate::security::check_name(tls, &advertised_host.unwrap_or_else(listen));
        }
    }

    pub(crate) fn check(&self) -> Result<(), StartError> {
        let addr = self.listen;
        let open = !self.security.authenticates() && !self.allow_anonymous_network;
        if !addr.ip().is_loopback() && open {
            return Err(StartError::Anonymous { addr });
        }
        if addr.ip().is_unspecified() && self.advertised.is_none() {
            return Err(StartError::NotAdvertised { addr });
        }
        let bound =
            |option, value: usize, min: usize, max: usize| match (min..=max).contains(&value) {
                true => Ok(()),
                false => Err(StartError::Option {
                    option,
                    value,
                    min,
                    max,
                }),
            };
        bound(
            "request_bytes_max",
            self.request_bytes_max,
            limits::REQUEST_BYTES_MIN,
            limits::REQUEST_BYTES_LIMIT,
        )?;
        bound(
            "connections_max",
            self.connections_max,
            1,
            limits::CONNECTIONS_LIMIT,
        )
    }
}

impl std::fmt::Display for Advertised {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl std::str::FromStr for Advertised {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bad = || {
            format!("{text:?} is not a host and port. Hint: use the form broker.example.com:9092")
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(bad)?;
        let port = port.parse().map_err(|_| bad())?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_name = !host.contains([':', '/', '@', ' ']) || host.parse::<Ipv6Addr>().is_ok();
        if host.is_empty() || host.len() > 255 || !is_name {
            return Err(bad());
        }
        Ok(Self {
            host: host.to_owned(),
            port,
        })
    }
}

impl From<SocketAddr> for Advertised {
    fn from(addr: SocketAddr) -> Self {
        Self {
            host: addr.ip().to_string(),
            port: addr.port(),
        }
    }
}
