//! From an address to checked options.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use lapin::types::MAX_SHORT_STRING_LENGTH;
use lapin::uri::{
    AMQPAuthority, AMQPQueryString, AMQPScheme, AMQPUri, AMQPUserInfo, SASLMechanism,
};
use outbox_broker_kit::{Address, AddressError, Host, MessageFormat, Naming, Tls};
use percent_encoding::percent_decode_str;

const PORT: u16 = 5672;
const TLS_PORT: u16 = 5671;
/// RabbitMQ's default user and password, which work only from localhost.
const GUEST: &str = "guest";
/// The heartbeat interval in seconds. An idle connection times out after two. A publish detects a
/// silent server sooner.
const HEARTBEAT: u16 = 10;
/// How long all servers together may take to accept a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The smallest `frame_max` that AMQP allows.
const FRAME_MIN: u32 = 4_096;

/// Where messages go, and how.
#[derive(Clone)]
pub struct Options {
    /// The servers, each with login and virtual host.
    pub servers: Vec<AMQPUri>,
    /// How long all servers together may take to accept a connection.
    pub connection_timeout: Duration,
    /// The TLS server name, if it is not the host.
    pub server_name: Option<String>,
    /// Whether the server returns a message that no queue takes.
    pub mandatory: bool,
    /// Which exchange.
    pub exchange: Naming,
    /// The exchange, if it is the same one for all messages and not the default one, which is
    /// always there.
    pub only_exchange: Option<String>,
    /// Queues that messages go to by the default exchange, as far as their names are certain before
    /// there is one.
    pub known_queues: Vec<String>,
    /// Which routing key.
    pub routing_key: Naming,
    /// The message format.
    pub format: MessageFormat,
    /// What a consumer reads.
    pub queue: Option<String>,
}

impl Options {
    /// Parses the options of `address`.
    ///
    /// # Errors
    /// When something in it cannot be used.
    pub fn of_address(address: &Address) -> Result<Self, AddressError> {
        if address.hosts().is_empty() {
            return Err(address.error("missing host. Hint: use amqp://host:5672"));
        }
        let vhost = vhost(address)?;
        let query = query(address)?;
        let server = |host| server(address, host, &vhost, &query);
        let timeout: Option<NonZeroU32> =
            address.value("connection_timeout", "a positive number of milliseconds")?;
        let timeout = timeout.map(|millis| Duration::from_millis(millis.get().into()));
        let exchange = address.option("exchange").unwrap_or_default();
        let queue = address.option("queue");
        let checked = check_name(queue.unwrap_or_default());
        checked.map_err(|problem| address.error(format!("queue: {problem}")))?;
        let only_exchange = !exchange.is_empty() && !exchange.contains('{');
        let routing_key = Naming::of_address(address, "routing_key", "{topic}", check_name)?;
        let known_queues = match exchange {
            "" => routing_key.known(),
            _ => Vec::new(),
        };
        Ok(Self {
            servers: address.hosts().iter().map(server).collect(),
            connection_timeout: timeout.unwrap_or(CONNECTION_TIMEOUT),
            server_name: address.option("server_name_indication").map(str::to_owned),
            mandatory: address.value("mandatory", "true or false")?.unwrap_or(true),
            exchange: Naming::of_address(address, "exchange", "", check_name)?,
            only_exchange: only_exchange.then(|| exchange.to_owned()),
            known_queues,
            routing_key,
            format: MessageFormat::of_address(address)?,
            queue: queue.map(str::to_owned),
        })
    }
}

/// Returns the TLS settings, which may use the parameter names of RabbitMQ's own URIs.
///
/// # Errors
/// When an option cannot be obeyed.
pub fn tls(address: &Address) -> Result<Option<Tls>, AddressError> {
    let file = |name: &str, alias: &str| match (address.option(name), address.option(alias)) {
        (Some(_), Some(_)) => Err(address.error(format!(
            "{name} and {alias} are the same option. Hint: remove one of them"
        ))),
        (path, other) => Ok(path.or(other).map(PathBuf::from)),
    };
    let tls = Tls {
        ca: file("ca", "cacertfile")?,
        certificate: file("certificate", "certfile")?,
        private_key: file("private_key", "keyfile")?,
    };
    if tls.certificate.is_some() != tls.private_key.is_some() {
        return Err(address.error("certificate and private_key must be set together"));
    }
    if address
        .option("verify")
        .is_some_and(|mode| mode != "verify_peer")
    {
        return Err(address.error(
            "verify must be verify_peer: certificate verification cannot be disabled. Hint: set ca \
             to your CA certificate",
        ));
    }
    let encrypted = address.scheme() == "amqps";
    for name in ["verify", "server_name_indication"] {
        if !encrypted && address.option(name).is_some() {
            let problem = format!("{name} needs TLS, but amqp:// is plaintext. Hint: use amqps://");
            return Err(address.error(problem));
        }
    }
    tls.if_encrypted(address, encrypted, "amqps")
}

/// Reads the connection parameters of RabbitMQ's own URIs.
fn query(address: &Address) -> Result<AMQPQueryString, AddressError> {
    let heartbeat = address.value("heartbeat", "a number of seconds from 0 to 65535")?;
    let frame_max = address.value("frame_max", "a number of bytes")?;
    if frame_max.is_some_and(|bytes| (1..FRAME_MIN).contains(&bytes)) {
        return Err(address.error(format!("frame_max must be at least {FRAME_MIN}")));
    }
    let mechanisms = "plain, amqplain, anonymous or external";
    Ok(AMQPQueryString {
        heartbeat: Some(heartbeat.unwrap_or(HEARTBEAT)),
        frame_max,
        channel_max: address.value("channel_max", "a number from 0 to 65535")?,
        auth_mechanism: address.value::<SASLMechanism>("auth_mechanism", mechanisms)?,
        ..AMQPQueryString::default()
    })
}

fn check_name(name: &str) -> Result<(), String> {
    match name.len() > MAX_SHORT_STRING_LENGTH {
        true => Err(format!(
            "an AMQP name may have at most {MAX_SHORT_STRING_LENGTH} bytes"
        )),
        false => Ok(()),
    }
}

/// No path, `/` and `/%2F` all mean the default virtual host, `/`.
fn vhost(address: &Address) -> Result<String, AddressError> {
    let name = address.path().trim_start_matches('/');
    if name.contains('/') {
        return Err(address.error("a / in a virtual host name must be encoded as %2F"));
    }
    let decoded = percent_decode_str(name).decode_utf8();
    let decoded = decoded.map_err(|_| address.error("the virtual host name is not valid UTF-8"))?;
    Ok(match &*decoded {
        "" => "/".to_owned(),
        name => name.to_owned(),
    })
}

fn server(address: &Address, host: &Host, vhost: &str, query: &AMQPQueryString) -> AMQPUri {
    let (scheme, usual_port) = match address.scheme() {
        "amqps" => (AMQPScheme::AMQPS, TLS_PORT),
        _ => (AMQPScheme::AMQP, PORT),
    };
    let login = address.login();
    let password = login.and_then(|login| login.password.as_deref());
    AMQPUri {
        scheme,
        authority: AMQPAuthority {
            userinfo: AMQPUserInfo {
                username: login.map_or(GUEST, |login| &login.user).to_owned(),
                password: password.unwrap_or(GUEST).to_owned(),
            },
            // The brackets of an IPv6 address belong to the address's text only.
            host: host.name.trim_matches(['[', ']']).to_owned(),
            port: host.port.unwrap_or(usual_port),
        },
        vhost: vhost.to_owned(),
        query: query.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(address: &str) -> Result<Options, AddressError> {
        Options::of_address(&address.parse().expect("an address"))
    }

    #[test]
    fn a_virtual_host_is_named_by_the_path() {
        for (path, vhost) in [
            ("", "/"),
            ("/", "/"),
            ("/%2F", "/"),
            ("/shop", "shop"),
            ("/a%2Fb", "a/b"),
        ] {
            let options = options(&format!("amqp://[::1],b:7{path}")).expect("right");
            let servers = options.servers.iter();
            let servers = servers.map(|server| (&*server.authority.host, server.authority.port));
            assert_eq!(servers.collect::<Vec<_>>(), [("::1", 5672), ("b", 7)]);
            assert_eq!(options.servers[0].vhost, vhost, "{path:?}");
        }
    }

    #[test]
    fn what_cannot_be_right_is_refused_with_the_cure() {
        let long = "x".repeat(256);
        for (address, part) in [
            ("amqp:", "missing host"),
            ("amqp://a/b/c", "must be encoded as %2F"),
            (&*format!("amqp://a?exchange={long}"), "at most 255 bytes"),
        ] {
            let Err(error) = options(address) else {
                panic!("{address} is right");
            };
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
