//! The dashboard's settings, and the combinations that would be unsafe.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use axum::http::HeaderName;
use ipnet::IpNet;

use crate::guard::host_name;
use crate::{HiddenPayload, UsersError};

/// How the dashboard is served. Each field is the `[ui]` setting of the same name.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Default: 127.0.0.1:9189. Any address beyond loopback requires a login.
    pub listen: SocketAddr,
    /// A name such as `production`, which every page shows. Default: none.
    pub environment: Option<String>,
    /// The path under which everything is served, such as `/outbox`. Default: none.
    pub path_prefix: String,
    /// Host names besides `localhost` and IP addresses. `*.example.com` and `*` are patterns.
    pub allowed_hosts: Vec<String>,
    /// Without a login, visitors are operators instead of viewers.
    pub allow_actions: bool,
    /// The file with users and API tokens. Setting it requires a login.
    pub users_file: Option<PathBuf>,
    /// How long a password login lasts. Default: 12 hours.
    pub session_ttl: Duration,
    /// The header in which a reverse proxy names the user. Setting it requires a login.
    pub trusted_header: Option<String>,
    /// The addresses that may set that header and `X-Forwarded-For`.
    pub trusted_proxies: Vec<Network>,
    /// The users from that header who are operators, or `*`. The others are viewers.
    pub trusted_operators: Vec<String>,
    /// Payloads and JSON fields that no user can see.
    pub hidden_payloads: Vec<HiddenPayload>,
    /// Records the history in the store. Default: `true`.
    pub history: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, 9189).into(),
            environment: None,
            path_prefix: String::new(),
            allowed_hosts: Vec::new(),
            allow_actions: false,
            users_file: None,
            session_ttl: Duration::from_secs(12 * 3_600),
            trusted_header: None,
            trusted_proxies: Vec::new(),
            trusted_operators: Vec::new(),
            hidden_payloads: Vec::new(),
            history: true,
        }
    }
}

/// Why the dashboard cannot start. The text completes "failed to …".
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The options are invalid or unsafe.
    #[error("serve the dashboard: {0}")]
    Options(String),
    /// The users file cannot be used.
    #[error(transparent)]
    Users(#[from] UsersError),
    /// The address is in use, or is not one of this machine's.
    #[error("serve the dashboard at {0}: {1}")]
    Listen(SocketAddr, #[source] std::io::Error),
}

const LOGIN_HINT: &str = "Hint: set ui.users_file and run `outbox ui user add NAME --role \
     operator`, or set ui.trusted_header";

impl Options {
    /// Checks the options without opening a file or a port.
    ///
    /// # Errors
    /// [`StartError::Options`], which names the setting.
    pub fn check(&self) -> Result<(), StartError> {
        let problem = self.invalid_value().or_else(|| self.unsafe_access());
        problem.map_or(Ok(()), |problem| Err(StartError::Options(problem)))
    }

    fn invalid_value(&self) -> Option<String> {
        let is_label = |name: &str| {
            (1..=40).contains(&name.trim().chars().count()) && !name.contains(char::is_control)
        };
        if let Some(name) = self.environment.as_ref().filter(|name| !is_label(name)) {
            return Some(format!(
                "ui.environment is {name:?}, but must be one line of 1 to 40 characters"
            ));
        }
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
        let prefix = self.prefix();
        let is_segment = |s: &str| !matches!(s, "" | "." | "..") && s.chars().all(is_plain);
        if !prefix.split('/').skip(1).all(is_segment) {
            return Some(format!(
                "ui.path_prefix is {:?}, but must be a path such as /outbox, of the characters \
                 A-Z a-z 0-9 - . _ ~",
                self.path_prefix
            ));
        }
        let is_host = |host: &&String| {
            let name = host_name(host.strip_prefix("*.").unwrap_or(host));
            *host == "*" || name.is_some_and(|n| n.chars().all(|c| is_plain(c) || c == ':'))
        };
        if let Some(host) = self.allowed_hosts.iter().find(|host| !is_host(host)) {
            return Some(format!(
                "ui.allowed_hosts has {host:?}, which is not a host name. Hint: write names such \
                 as outbox.example.com or *.example.com, without a scheme or a path"
            ));
        }
        let header = self.trusted_header.as_ref()?;
        let is_invalid = HeaderName::from_str(header).is_err();
        is_invalid.then(|| format!("ui.trusted_header is {header:?}, which is not a header name"))
    }

    fn unsafe_access(&self) -> Option<String> {
        if self.trusted_header.is_some() && self.trusted_proxies.is_empty() {
            let text = "ui.trusted_header is set, but ui.trusted_proxies is empty. Hint: list the \
                        addresses of the proxies that may set the header";
            return Some(text.to_owned());
        }
        if self.requires_login() {
            let text = "ui.allow_actions applies only without a login. Hint: remove it, and give \
                        users the role operator";
            return self.allow_actions.then(|| text.to_owned());
        }
        if !self.listen.ip().to_canonical().is_loopback() {
            return Some(format!(
                "{} is reachable from other machines, which requires a login. {LOGIN_HINT}",
                self.listen
            ));
        }
        let is_local = |host: &&String| {
            let name = host_name(host).unwrap_or_default();
            name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok()
        };
        let host = self.allowed_hosts.iter().find(|host| !is_local(host))?;
        Some(format!(
            "ui.allowed_hosts has {host:?}, and access from other machines requires a login. \
             {LOGIN_HINT}"
        ))
    }

    pub(crate) fn requires_login(&self) -> bool {
        self.users_file.is_some() || self.trusted_header.is_some()
    }

    /// Returns the prefix with a slash before it and none after it, or nothing.
    pub(crate) fn prefix(&self) -> String {
        match self.path_prefix.trim_matches('/') {
            "" => String::new(),
            path => format!("/{path}"),
        }
    }

    pub(crate) fn trusts(&self, peer: IpAddr) -> bool {
        let mut proxies = self.trusted_proxies.iter();
        proxies.any(|network| network.0.contains(&peer.to_canonical()))
    }
}

/// An IP address, or a range such as `10.0.0.0/8`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network(IpNet);

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let single = text.parse::<IpAddr>().map(IpNet::from);
        let network = single.or_else(|_| text.parse()).map(Self);
        network.map_err(|_| format!("{text:?} is not an IP address or a range such as 10.0.0.0/8"))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
