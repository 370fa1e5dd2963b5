//! From an address to checked options.

use outbox_broker_kit::{Address, AddressError, Login, MessageFormat, Naming};
use rumqttc::{QoS, valid_topic};

const PORT: u16 = 1883;
const TLS_PORT: u16 = 8883;
/// Seconds between pings. A ping waits behind a large message, so this must allow for a slow link.
const KEEP_ALIVE: u16 = 60;
/// Of a topic's name, in bytes.
const TOPIC_MAX: usize = 65_535;
/// Slashes of a topic's name that Mosquitto takes.
const LEVELS_MAX: usize = 200;

/// Where messages go, and how.
#[derive(Clone)]
pub struct Options {
    /// The servers, by name and port.
    pub servers: Vec<(String, u16)>,
    /// The credentials.
    pub login: Option<Login>,
    /// Which topic.
    pub topic: Naming,
    /// How often each message may arrive.
    pub qos: QoS,
    /// Whether the server keeps each topic's last message.
    pub retain: bool,
    /// Whether a message without subscribers is held.
    pub holds_unrouted: bool,
    /// Seconds between pings on an idle connection.
    pub keep_alive: u16,
    /// The message format.
    pub format: MessageFormat,
}

impl Options {
    /// Parses the options of `address`.
    ///
    /// # Errors
    /// When something in it cannot be used.
    pub fn of_address(address: &Address) -> Result<Self, AddressError> {
        if address.hosts().is_empty() || !address.path().trim_matches('/').is_empty() {
            return Err(address.error(
                "expected a host and no path, as in mqtt://host:1883. Hint: set the topic with the \
                 `topic` option",
            ));
        }
        let usual_port = match address.scheme() {
            "mqtts" => TLS_PORT,
            _ => PORT,
        };
        // The brackets of an IPv6 address belong to the address's text only.
        let servers = address.hosts().iter().map(|host| {
            let name = host.name.trim_matches(['[', ']']).to_owned();
            (name, host.port.unwrap_or(usual_port))
        });
        let qos = match address.option("qos") {
            None | Some("1") => QoS::AtLeastOnce,
            Some("2") => QoS::ExactlyOnce,
            Some(other) => {
                let text =
                    format!("qos must be 1 or 2, not {other:?}: QoS 0 has no acknowledgements");
                return Err(address.error(text));
            }
        };
        let holds = match address.option("no_subscriber") {
            None | Some("hold") => true,
            Some("drop") => false,
            Some(other) => {
                let text = format!("no_subscriber must be hold or drop, not {other:?}");
                return Err(address.error(text));
            }
        };
        let retain = address.flag("retain")?;
        let keep_alive = address.value("keepalive", "a number of seconds from 0 to 65535")?;
        Ok(Self {
            servers: servers.collect(),
            login: address.login().cloned(),
            topic: Naming::of_address(address, "topic", "{topic}", check_topic)?,
            qos,
            retain,
            // The server keeps a retained message itself.
            holds_unrouted: holds && !retain,
            keep_alive: keep_alive.unwrap_or(KEEP_ALIVE),
            format: MessageFormat::of_address(address)?,
        })
    }
}

/// Whether messages can be published to a topic of this name.
pub fn check_topic(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > TOPIC_MAX {
        return Err(format!(
            "an MQTT topic name must have 1 to {TOPIC_MAX} bytes"
        ));
    }
    if name.chars().any(is_forbidden) || name.matches('/').count() > LEVELS_MAX {
        // Servers disconnect on such a topic.
        return Err(format!(
            "an MQTT topic name must have no control characters and at most {LEVELS_MAX} slashes"
        ));
    }
    match valid_topic(name) {
        true => Ok(()),
        false => Err("an MQTT topic name must not contain the wildcards + or #".to_owned()),
    }
}

/// Whether MQTT forbids the character: a control character or a Unicode noncharacter.
pub fn is_forbidden(character: char) -> bool {
    let code = u32::from(character);
    character.is_control() || (0xFDD0..=0xFDEF).contains(&code) || code & 0xFFFE == 0xFFFE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(address: &str) -> Result<Options, AddressError> {
        Options::of_address(&address.parse().expect("an address"))
    }

    #[test]
    fn what_is_left_out_is_safe() {
        let options = options("mqtt://[::1],b:7").expect("right");
        assert_eq!(
            options.servers,
            [("::1".to_owned(), 1883), ("b".to_owned(), 7)]
        );
        assert_eq!(options.qos, QoS::AtLeastOnce);
        assert!(options.holds_unrouted && !options.retain);
    }

    #[test]
    fn what_cannot_be_right_is_refused_with_the_cure() {
        for (address, part) in [
            ("mqtt:", "as in mqtt://host:1883"),
            ("mqtt://a/orders", "the `topic` option"),
            ("mqtt://a?qos=0", "qos must be 1 or 2"),
            (
                "mqtt://a?no_subscriber=keep",
                "no_subscriber must be hold or drop",
            ),
            ("mqtt://a?topic=shop/%23", "must not contain the wildcards"),
        ] {
            let Err(error) = options(address) else {
                panic!("{address} is right");
            };
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
