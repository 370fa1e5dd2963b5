//! An address from the configuration: parsed once, and never shown with its secrets.

mod shape;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use percent_encoding::percent_decode_str;

use crate::OptionHelp;
use crate::naming::STORE;
use crate::reopening::FILE_OPTIONS;
use crate::span::parse_span;

/// The text that replaces a secret.
const MASK: &str = "***";

/// Schemes in which everything but the hosts may be secret, as in most webhook URLs. They are
/// listed here and not in the adapter, so that builds without it mask them too.
const SHOWN_WITHOUT_PATH: [&str; 2] = ["http", "https"];

/// Schemes in which a user without a password is a name and not a token.
const LONE_USER_IS_SHOWN: [&str; 2] = ["postgres", "postgresql"];

/// Parts of the names of options that hold a secret. Other clients' names count too, because an
/// error shows the address.
const SECRET_WORDS: [&str; 9] = [
    "pass",
    "pwd",
    "secret",
    "token",
    "apikey",
    "accesskey",
    "accountkey",
    "jaas",
    "jwt",
];

/// `scheme://user:password@host:port,host:port/path?option=value`, with any separately configured
/// options.
///
/// Special characters are percent-encoded, as in `%40`. `Display` and `Debug` mask passwords and
/// secret options. For an HTTP URL they show only the scheme and hosts.
#[derive(Clone, PartialEq, Eq)]
pub struct Address {
    scheme: String,
    login: Option<Login>,
    hosts: Vec<Host>,
    path: String,
    options: BTreeMap<String, String>,
    rename: BTreeMap<String, String>,
    exactly_once: bool,
    store: Option<String>,
    is_shared: bool,
}

/// The credentials in an address.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The user's name; empty where a password alone authenticates, as in `redis://:password@host`.
    pub user: String,
    /// The password.
    pub password: Option<String>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{MASK}", self.user)
    }
}

/// One server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// Its name or address; an IPv6 address in brackets.
    pub name: String,
    /// Its port, when the address has one.
    pub port: Option<u16>,
}

impl Host {
    /// Returns `name:port`, with `usual` as the default port.
    pub fn with_port(&self, usual: u16) -> String {
        format!("{}:{}", self.name, self.port.unwrap_or(usual))
    }
}

/// An address that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("broker {address}: {problem}")]
pub struct AddressError {
    /// The address without its secrets.
    pub address: String,
    /// What is wrong, and what would be right.
    pub problem: String,
}

impl Address {
    /// `kafka`, `amqps` and the like.
    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// The credentials, if the address has any.
    pub fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    /// The same address without its credentials.
    #[cfg(feature = "testing")]
    pub(crate) fn without_login(mut self) -> Self {
        self.login = None;
        self
    }

    /// The servers; none where the address names a directory.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// What follows the servers, with its slash, as it is written.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Topics that have a name of their own at this destination.
    pub fn rename(&self) -> &BTreeMap<String, String> {
        &self.rename
    }

    /// Whether the destination asks that no message is ever stored twice.
    pub fn exactly_once(&self) -> bool {
        self.exactly_once
    }

    /// Adds options that are configured separately from the URL.
    ///
    /// # Errors
    /// If the URL has one of them too.
    pub fn with_options(
        mut self,
        options: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, AddressError> {
        for (name, value) in options {
            if self.options.contains_key(&name) {
                return Err(self.error(format!(
                    "option {name:?} is set both in the address and in options. Hint: remove one \
                     of them"
                )));
            }
            self.options.insert(name, value);
        }
        Ok(self)
    }

    /// Gives topics other names at this destination.
    pub fn with_rename(mut self, rename: BTreeMap<String, String>) -> Self {
        self.rename = rename;
        self
    }

    /// Asks that no message is ever stored twice.
    pub fn with_exactly_once(mut self, exactly_once: bool) -> Self {
        self.exactly_once = exactly_once;
        self
    }

    /// Selects one of several stores: name templates have `name` in place of `{store}`.
    pub fn with_store(mut self, name: Option<&str>) -> Self {
        self.store = name.map(str::to_owned);
        self
    }

    /// Declares that the relay sets [`outbox_core::STORE_HEADER`] on every message.
    pub fn shared(mut self) -> Self {
        self.is_shared = true;
        self
    }

    /// Whether the address is [shared](Self::shared) by stores.
    pub fn is_shared(&self) -> bool {
        self.is_shared
    }

    /// Returns `template` with the name of the [selected store](Self::with_store), if there is one.
    pub fn fill_store(&self, template: &str) -> String {
        template.replace(STORE, self.store.as_deref().unwrap_or(STORE))
    }

    /// The text of an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// Parses an option with [`FromStr`].
    ///
    /// # Errors
    /// When it is not `expected`, which completes "it must be …".
    pub fn value<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, AddressError> {
        self.parsed(name, expected, |text| text.parse().ok())
    }

    /// An option that is a length of time: `250ms`, `10s`, `5m`.
    ///
    /// # Errors
    /// If it is not a duration.
    pub fn span(&self, name: &str) -> Result<Option<Duration>, AddressError> {
        let expected = "a duration such as 250ms, 10s or 5m";
        self.parsed(name, expected, |text| parse_span(text).ok())
    }

    /// Parses a boolean option, which defaults to `false`.
    ///
    /// # Errors
    /// When it is something else.
    pub fn flag(&self, name: &str) -> Result<bool, AddressError> {
        Ok(self.value(name, "true or false")?.unwrap_or(false))
    }

    fn parsed<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, AddressError> {
        let Some(text) = self.option(name) else {
            return Ok(None);
        };
        parse(text).map(Some).ok_or_else(|| {
            let shown = shown(name, text);
            self.error(format!("{name} must be {expected}, not {shown:?}"))
        })
    }

    /// Rejects options that are not in `known`.
    ///
    /// # Errors
    /// Names the unknown option, and lists the valid ones.
    pub fn expect_options(&self, known: &[OptionHelp]) -> Result<(), AddressError> {
        let is_known = |name: &str| known.iter().any(|option| option.name == name);
        let unknown = || self.options.iter().filter(|(name, _)| !is_known(name));
        let Some((name, _)) = unknown().next() else {
            return Ok(());
        };
        let known: Vec<_> = known.iter().map(|option| option.name).collect();
        let known = known.join(", ");
        // After a `?` in a password, its rest looks like an option, and its start like a server.
        if unknown().any(|(_, value)| value.contains('@')) {
            return Err(AddressError {
                address: format!("{}:…", self.scheme),
                problem: format!(
                    "an option is unknown; valid options: {known}. Hint: a ? in a password must \
                     be encoded as %3F"
                ),
            });
        }
        // The value of an unknown option may be a secret.
        let mut masked = self.clone();
        masked
            .options
            .extend(unknown().map(|(name, _)| (name.clone(), MASK.to_owned())));
        Err(masked.error(format!(
            "option {name:?} is unknown; valid options: {known}"
        )))
    }

    /// An error about this address.
    pub fn error(&self, problem: impl Into<String>) -> AddressError {
        AddressError {
            address: self.to_string(),
            problem: problem.into(),
        }
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        parse(text).map_err(|problem| AddressError {
            address: scheme_only(text),
            problem,
        })
    }
}

/// What can be shown of an address that could not be parsed: anything in it may be a secret.
fn scheme_only(text: &str) -> String {
    let scheme = text.split_once(':').map(|(scheme, _)| scheme);
    let scheme = scheme.filter(|s| !s.is_empty() && s.bytes().all(is_scheme_byte));
    scheme.map_or_else(|| "(not an address)".to_owned(), |s| format!("{s}:…"))
}

fn is_scheme_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.')
}

fn parse(text: &str) -> Result<Address, String> {
    let (scheme, rest) = text.split_once(':').unwrap_or_default();
    if scheme.is_empty() || !scheme.bytes().all(is_scheme_byte) {
        return Err(
            "missing scheme. Hint: start with the broker type, as in kafka://host:9092".to_owned(),
        );
    }
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = match place.strip_prefix("//") {
        None => ("", place),
        Some(place) => {
            // The address of a served log has no path, so its password may contain a slash.
            let is_served_log = scheme == "log" && !place.starts_with('/');
            let host = place.rfind('@').filter(|_| is_served_log).unwrap_or(0);
            place.split_at(place[host..].find('/').map_or(place.len(), |at| host + at))
        }
    };
    if !authority.is_empty() && path.contains('@') && !authority.contains('@') {
        return Err("a / in a user name or password must be encoded as %2F".to_owned());
    }
    let (login, hosts) = match authority.rsplit_once('@') {
        None => (None, authority),
        Some((login, hosts)) => (Some(parse_login(login)?), hosts),
    };
    let hosts = hosts.split(',').filter(|host| !host.is_empty());
    Ok(Address {
        scheme: scheme.to_ascii_lowercase(),
        login,
        hosts: hosts.map(parse_host).collect::<Result<_, _>>()?,
        path: path.to_owned(),
        options: parse_query(query, scheme == "log")?,
        rename: BTreeMap::new(),
        exactly_once: false,
        store: None,
        is_shared: false,
    })
}

fn parse_login(text: &str) -> Result<Login, String> {
    let (user, password) = match text.split_once(':') {
        None => (text, None),
        Some((user, password)) => (user, Some(password)),
    };
    if password == Some("") || (user.is_empty() && password.is_none()) {
        return Err(
            "incomplete credentials. Hint: use user:password@host, or omit the user".to_owned(),
        );
    }
    Ok(Login {
        user: decoded(user)?,
        password: password.map(decoded).transpose()?,
    })
}

fn parse_host(text: &str) -> Result<Host, String> {
    let name_end = text.rfind(']').map_or(0, |bracket| bracket + 1);
    let (name, port) = match text[name_end..].find(':') {
        None => (text, None),
        Some(colon) => (
            &text[..name_end + colon],
            Some(&text[name_end + colon + 1..]),
        ),
    };
    // The text is not quoted: half of a password may have ended up here.
    let port = port.map(|port| port.parse().ok().filter(|&port: &u16| port > 0));
    match (name, port) {
        ("", _) | (_, Some(None)) => {
            Err("each server must be host or host:port, with a port from 1 to 65535".to_owned())
        }
        (name, port) => Ok(Host {
            name: name.to_owned(),
            port: port.flatten(),
        }),
    }
}

/// With `last_wins`, an option may be repeated.
fn parse_query(query: &str, last_wins: bool) -> Result<BTreeMap<String, String>, String> {
    let mut options = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        // It is not quoted: a web address may have its secret here.
        let (name, value) = pair
            .split_once('=')
            .filter(|(_, value)| !value.is_empty())
            .ok_or("an option has no value. Hint: use name=value")?;
        if options.insert(name.to_owned(), decoded(value)?).is_some() && !last_wins {
            return Err(format!("option {name:?} is set twice"));
        }
    }
    Ok(options)
}

fn decoded(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    let decoded = decoded.map_err(|_| "a percent-encoded value is not valid UTF-8".to_owned());
    decoded.map(std::borrow::Cow::into_owned)
}

/// Options whose names say that they hold a secret.
fn is_secret(option: &str) -> bool {
    let option = option.to_ascii_lowercase().replace(['_', '-', '.'], "");
    // `database` is a connection string, whose password can be anywhere.
    option == "database" || SECRET_WORDS.iter().any(|word| option.contains(word))
}

/// A value may be an address with a login of its own, or a file's content in place of its path.
fn shown<'a>(option: &str, value: &'a str) -> &'a str {
    let has_login = value.contains("://") && value.contains('@');
    let is_content = (FILE_OPTIONS.contains(&option) || value.contains("-----BEGIN"))
        && outbox_credentials::shown(value.as_ref()) != value;
    if is_secret(option) || has_login || is_content {
        MASK
    } else {
        value
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_whole = !SHOWN_WITHOUT_PATH.contains(&&*self.scheme);
        write!(f, "{}:", self.scheme)?;
        if !self.hosts.is_empty() {
            f.write_str("//")?;
        }
        if let Some(login) = self.login.as_ref().filter(|_| is_whole) {
            match login.password {
                Some(_) => write!(f, "{}:{MASK}@", login.user)?,
                None if LONE_USER_IS_SHOWN.contains(&&*self.scheme) => {
                    write!(f, "{}@", login.user)?;
                }
                None => write!(f, "{MASK}@")?,
            }
        }
        for (n, host) in self.hosts.iter().enumerate() {
            f.write_str(if n == 0 { "" } else { "," })?;
            f.write_str(&host.name)?;
            if let Some(port) = host.port {
                write!(f, ":{port}")?;
            }
        }
        if !is_whole {
            let rest = if self.path.len() > 1 { "/***" } else { "" };
            return f.write_str(rest);
        }
        // `user:password@host`, whose scheme was forgotten.
        let is_login = self.hosts.is_empty() && self.scheme != "log" && self.path.contains('@');
        // `/;SharedAccessKey=…`, as in Azure's connection strings.
        match self.path.split_once(';') {
            _ if is_login => f.write_str(MASK)?,
            Some((path, rest)) if rest.contains('=') && is_secret(rest) => {
                write!(f, "{path};{MASK}")?
            }
            _ => f.write_str(&self.path)?,
        }
        for (n, (name, value)) in self.options.iter().enumerate() {
            let sign = if n == 0 { '?' } else { '&' };
            write!(f, "{sign}{name}={}", shown(name, value))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Address {
        text.parse().unwrap_or_else(|e| panic!("{text}: {e}"))
    }

    #[test]
    fn an_address_is_taken_apart() {
        let all =
            address("amqps://shop:s%40c%2Fret@a.example:5671,[::1]:5672,c/v%2Fhost?heartbeat=10s");
        assert_eq!(all.scheme(), "amqps");
        let login = all.login().expect("a login");
        assert_eq!(
            (&*login.user, login.password.as_deref()),
            ("shop", Some("s@c/ret"))
        );
        let hosts: Vec<_> = all.hosts().iter().map(|host| host.with_port(1)).collect();
        assert_eq!(hosts, ["a.example:5671", "[::1]:5672", "c:1"]);
        assert_eq!(all.path(), "/v%2Fhost");
        assert_eq!(all.span("heartbeat"), Ok(Some(Duration::from_secs(10))));

        for (text, path) in [
            ("log:./a/log", "./a/log"),
            ("log:///var/log", "/var/log"),
            ("log:/a@b", "/a@b"),
        ] {
            let folder = address(text);
            assert_eq!((folder.path(), folder.hosts()), (path, &[][..]));
        }
    }

    #[test]
    fn no_secret_is_shown_whatever_is_wrong() {
        let good = address("kafka://app:hush@a:9092?sasl_password=hush&acks=all");
        let shown = "kafka://app:***@a:9092?acks=all&sasl_password=***";
        assert_eq!(good.to_string(), shown);
        assert_eq!(format!("{good:?}"), shown);
        assert!(!format!("{:?}", good.login()).contains("hush"));
        assert_eq!(address("redis://:hush@a").to_string(), "redis://:***@a");
        assert_eq!(address("nats://hush@a").to_string(), "nats://***@a");
        assert_eq!(address("shop:hush@a").to_string(), "shop:***");
        let error = good.value::<u8>("sasl_password", "a number").unwrap_err();
        assert!(!error.to_string().contains("hush"), "{error}");
        for bad in [
            "kafka://app:hu/sh@a:9092",
            "kafka://app:hush@a:port",
            "kafka://:@a?hush",
            "kafka://app:hush",
            "kafka://app:hush@a?x",
            "kafka://app:hush@a?x=1&x=2",
            "hush",
            "hush hush:x",
        ] {
            let error = bad.parse::<Address>().unwrap_err().to_string();
            assert!(
                !error.contains("hush") && !error.contains("sh@"),
                "{bad}: {error}"
            );
        }
    }

    #[test]
    fn of_a_web_address_only_the_server_is_shown() {
        for (text, shown) in [
            (
                "https://hush:hush@hooks.example:8443/T0/hush?secret=hush&key=hush",
                "https://hooks.example:8443/***",
            ),
            ("http://hush@hooks.example/", "http://hooks.example"),
        ] {
            assert_eq!(address(text).to_string(), shown);
        }
        let error = "https://hooks.example/T0?hush".parse::<Address>();
        assert!(!error.unwrap_err().to_string().contains("hush"));
    }

    #[test]
    fn an_option_that_nobody_knows_is_refused_with_those_there_are() {
        let help = |name| OptionHelp {
            name,
            default: "",
            text: "",
        };
        let address = address("kafka://a?acks=1");
        assert_eq!(address.expect_options(&[help("acks")]), Ok(()));
        let error = address
            .expect_options(&[help("topic"), help("linger")])
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "broker kafka://a?acks=***: option \"acks\" is unknown; valid options: topic, linger"
        );
        let twice = address.with_options([("acks".to_owned(), "all".to_owned())]);
        assert!(
            twice
                .unwrap_err()
                .problem
                .contains("set both in the address and in options")
        );
    }
}
