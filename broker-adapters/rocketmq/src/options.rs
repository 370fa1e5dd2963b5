//! From an address to checked options, and the names of topics.

use outbox_broker_kit::{Address, AddressError, Login, MessageFormat, Naming, OptionHelp, Tls};
use outbox_core::Pending;

/// As the manual shows them.
pub const OPTIONS: &[OptionHelp] = &[
    OptionHelp {
        name: "topic",
        default: "`{topic}`",
        text: "The RocketMQ topic: a name, or a template with `{topic}` or `{key}`. Each dot \
               becomes `-`.",
    },
    OptionHelp {
        name: "namespace",
        default: "none",
        text: "The namespace of topics and groups, for managed services that require one.",
    },
    MessageFormat::OPTION,
    Tls::OPTIONS[0],
    Tls::OPTIONS[1],
    Tls::OPTIONS[2],
];

/// Where proxies usually listen.
const PORT: u16 = 8081;
/// Longest name of a topic or a group, by RocketMQ's own limit.
const NAME_BYTES_MAX: usize = 127;

/// What an address asks for.
#[derive(Clone)]
pub struct Options {
    /// The proxies: host and port of each.
    pub servers: Vec<(String, u16)>,
    pub tls: Option<Tls>,
    /// An access key and its secret.
    pub login: Option<Login>,
    pub namespace: String,
    pub format: MessageFormat,
    /// The topic, when all messages go to one.
    pub only_topic: Option<String>,
    /// Topics whose names are known without a message.
    pub known_topics: Vec<String>,
    /// Which topic.
    pub(crate) naming: Naming,
}

impl Options {
    pub fn of_address(address: &Address) -> Result<Self, AddressError> {
        if address.hosts().is_empty() {
            return Err(address.error("missing host. Hint: use rocketmq://host:8081"));
        }
        let login = address.login();
        if login.is_some_and(|login| login.user.is_empty() || login.password.is_none()) {
            return Err(address.error(
                "incomplete credentials. Hint: use an access key and its secret, as in \
                 key:secret@host",
            ));
        }
        let servers = address.hosts().iter();
        let servers = servers.map(|host| (host.name.clone(), host.port.unwrap_or(PORT)));
        let naming =
            Naming::of_address(address, "topic", "{topic}", |name| name_of(name).map(drop))?;
        let known = naming.known().into_iter().flat_map(|name| name_of(&name));
        let known_topics: Vec<_> = known.collect();
        let is_one = address
            .option("topic")
            .is_some_and(|topic| !topic.contains('{'));
        let encrypted = address.scheme() == "rocketmqs";
        Ok(Self {
            servers: servers.collect(),
            tls: Tls::of_address(address)?.if_encrypted(address, encrypted, "rocketmqs")?,
            login: login.cloned(),
            namespace: address.option("namespace").unwrap_or_default().to_owned(),
            format: MessageFormat::of_address(address)?,
            only_topic: known_topics.first().filter(|_| is_one).cloned(),
            known_topics,
            naming,
        })
    }

    /// The topic where `message` goes.
    ///
    /// # Errors
    /// If the name is invalid in RocketMQ.
    pub fn topic_of(&self, message: &Pending) -> Result<String, String> {
        name_of(&self.naming.of(message))
    }
}

/// A topic or group as RocketMQ may call it: its names have no dots, ours often do.
///
/// # Errors
/// When it cannot.
pub fn name_of(name: &str) -> Result<String, String> {
    let name = name.replace('.', "-");
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'%' | b'|');
    match (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(legal) {
        true => Ok(name),
        false => Err(format!(
            "a RocketMQ name must have 1 to {NAME_BYTES_MAX} characters from A-Z a-z 0-9 _ - % |, \
             not {name:?}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use outbox_broker_kit::testing::pending;

    use super::*;

    fn options(address: &str) -> Result<Options, AddressError> {
        Options::of_address(&address.parse()?)
    }

    #[test]
    fn a_topic_leads_to_a_name_that_rocketmq_takes() {
        for (address, topic, only) in [
            ("rocketmq://a", "orders-placed", None),
            (
                "rocketmq://a?topic=shop.{topic}",
                "shop-orders-placed",
                None,
            ),
            ("rocketmqs://k:s@a,b:7?topic=all", "all", Some("all")),
        ] {
            let options = options(address).expect(address);
            let found = options.topic_of(&pending(1, "orders.placed", None));
            assert_eq!(found.as_deref(), Ok(topic));
            assert_eq!(options.only_topic.as_deref(), only);
        }
        let long = options("rocketmq://a").expect("an address");
        assert!(long.topic_of(&pending(1, &"t".repeat(128), None)).is_err());
    }

    #[test]
    fn what_cannot_be_right_is_refused_with_the_cure() {
        for (address, part) in [
            ("rocketmq:", "use rocketmq://host:8081"),
            ("rocketmq://key@a", "key:secret@host"),
            ("rocketmq://a?topic=a+b", "1 to 127 characters"),
        ] {
            let Err(error) = options(address) else {
                panic!("{address} is wrong");
            };
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
