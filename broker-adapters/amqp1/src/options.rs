//! From an address to checked options.

use outbox_broker_kit::{Address, AddressError, Host, Login, MessageFormat, Naming};

const PORT: u16 = 5672;
const TLS_PORT: u16 = 5671;

/// Where messages go, and how.
#[derive(Clone)]
pub struct Options {
    /// The servers' names and ports.
    pub servers: Vec<(String, u16)>,
    /// The credentials; anonymous without them.
    pub login: Option<Login>,
    /// Which address at the server.
    pub address: Naming,
    /// Addresses that are known without a message.
    pub known: Vec<String>,
    /// What an address is.
    pub kind: Kind,
    /// The largest message in bytes, if the server has a limit that it does not announce.
    pub max_message_size: Option<u64>,
    /// Whether the server is Azure Service Bus, judged by its name.
    pub is_service_bus: bool,
    /// The message format.
    pub format: MessageFormat,
    /// What a consumer reads.
    pub queue: Option<String>,
}

/// The kind of an address on the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// One consumer gets each message.
    Queue,
    /// Every subscriber does.
    Topic,
}

impl Kind {
    /// The name of the capability by which clients of ActiveMQ say what they expect.
    pub fn capability(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Topic => "topic",
        }
    }

    fn of_address(address: &Address) -> Result<Self, AddressError> {
        match address.option("kind") {
            None | Some("queue") => Ok(Self::Queue),
            Some("topic") => Ok(Self::Topic),
            Some(other) => {
                Err(address.error(format!("kind must be queue or topic, not {other:?}")))
            }
        }
    }
}

impl Options {
    /// Parses the options of `address`.
    ///
    /// # Errors
    /// When something in it cannot be used.
    pub fn of_address(address: &Address) -> Result<Self, AddressError> {
        if address.hosts().is_empty() {
            return Err(address.error("missing host. Hint: use amqp1://host:5672"));
        }
        if !address.path().trim_matches('/').is_empty() {
            let cure = "unexpected path. Hint: set the queue or topic with the option address = \
                 \"orders\"";
            return Err(address.error(cure));
        }
        let usual_port = match address.scheme() {
            "amqp1s" => TLS_PORT,
            _ => PORT,
        };
        // The brackets of an IPv6 address belong to the address's text only.
        let server = |host: &Host| {
            let name = host.name.trim_matches(['[', ']']).to_owned();
            (name, host.port.unwrap_or(usual_port))
        };
        let naming = Naming::of_address(address, "address", "{topic}", check_name)?;
        let size = address.value("max_message_size", "a positive number of bytes")?;
        Ok(Self {
            servers: address.hosts().iter().map(server).collect(),
            login: address.login().cloned(),
            known: naming.known(),
            address: naming,
            kind: Kind::of_address(address)?,
            max_message_size: size.map(std::num::NonZeroU64::get),
            is_service_bus: address.hosts().iter().any(is_service_bus),
            format: MessageFormat::of_address(address)?,
            queue: address.option("queue").map(str::to_owned),
        })
    }
}

fn is_service_bus(host: &Host) -> bool {
    host.name.to_ascii_lowercase().contains(".servicebus.")
}

/// Whether a message can go there. Without an address the server would look for one in the message,
/// where there is none.
pub fn check_name(name: &str) -> Result<(), String> {
    match name.is_empty() {
        true => Err("an AMQP address must not be empty".to_owned()),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(address: &str) -> Result<Options, AddressError> {
        Options::of_address(&address.parse().expect("an address"))
    }

    #[test]
    fn what_is_left_out_is_safe() {
        let options = options("amqp1s://[::1],b:7").expect("right");
        let servers = [("::1".to_owned(), 5671), ("b".to_owned(), 7)];
        assert_eq!(options.servers, servers);
        assert_eq!(options.kind, Kind::Queue);
        assert!(options.login.is_none() && options.known.is_empty());
    }

    #[test]
    fn what_cannot_be_right_is_refused_with_the_cure() {
        for (address, part) in [
            ("amqp1:", "use amqp1://host:5672"),
            ("amqp1://a/orders", "with the option address"),
            ("amqp1://a?kind=exchange", "kind must be queue or topic"),
            (
                "amqp1://a?address={queue}",
                "valid placeholders: {topic}, {key} and {store}",
            ),
            ("amqp1://a?max_message_size=0", "a positive number of bytes"),
        ] {
            let Err(error) = options(address) else {
                panic!("{address} is right");
            };
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
