//! The validated content of a connection string.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sqlx::postgres::PgConnectOptions;

use crate::ConnectError;
use crate::parameters::{Parameters, in_home};
use crate::security::Security;
use crate::syntax::Written;

const PORT: u16 = 5432;

/// The default `connect_timeout` for a single host.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The default for each host of a list. A silent host must not use up the time for a failover.
const TIMEOUT_IN_LIST: Duration = Duration::from_secs(3);

/// One entry of the host list.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Host {
    /// A host name, an IP address without brackets, or the directory of a Unix socket.
    pub name: String,
    /// Connect to this address instead of resolving `name`.
    pub address: Option<IpAddr>,
    pub port: u16,
}

impl Host {
    pub fn is_socket(&self) -> bool {
        self.name.starts_with('/')
    }

    /// Returns the name or address to connect to, an IPv6 address in brackets.
    pub fn target(&self) -> String {
        let target = self.address.map_or(self.name.clone(), |ip| ip.to_string());
        match target.contains(':') && !self.is_socket() {
            true => format!("[{target}]"),
            false => target,
        }
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_socket() {
            true => write!(f, "{}/.s.PGSQL.{}", self.name, self.port),
            false => write!(f, "{}:{}", self.target(), self.port),
        }
    }
}

/// `target_session_attrs`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Any,
    ReadWrite,
    ReadOnly,
    Primary,
    Standby,
}

/// TCP keepalive parameters. `None` is the operating system's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keepalive {
    /// `keepalives=1`
    pub requested: bool,
    pub idle_seconds: Option<u32>,
    pub interval_seconds: Option<u32>,
    pub count: Option<u32>,
    pub user_timeout_millis: Option<u32>,
}

/// Has no `Debug`, because it holds the password.
pub(crate) struct Config {
    pub hosts: Vec<Host>,
    pub shuffle_hosts: bool,
    /// One pass over the hosts for each entry.
    pub targets: &'static [Target],
    pub timeout: Duration,
    pub user: String,
    pub database: String,
    pub password: Option<String>,
    pub password_file: Option<PathBuf>,
    pub options: Option<String>,
    pub application_name: Option<String>,
    pub statement_cache: Option<usize>,
    pub declares_pooler: bool,
    /// `None` turns keepalives off.
    pub keepalive: Option<Keepalive>,
    pub security: Security,
    pub warnings: Vec<String>,
}

impl Config {
    pub fn new(written: Written) -> Result<Self, ConnectError> {
        let all = Parameters::collect(written)?;
        let off = [("0", ()), ("false", ()), ("off", ()), ("no", ())];
        all.choice("replication", &off)?;
        all.choice("min_protocol_version", &[("3.0", ())])?;
        let hosts = hosts(&all)?;
        let is_list = hosts.len() > 1;
        let timeout = match all.number("connect_timeout")? {
            Some(seconds) => Duration::from_secs(seconds.into()),
            None if is_list => TIMEOUT_IN_LIST,
            None => TIMEOUT,
        };
        let text = |name| all.get(name).map(str::to_owned);
        let login_name = || PgConnectOptions::new_without_pgpass().get_username().into();
        let user = text("user").unwrap_or_else(login_name);
        let balancing = [
            ("disable", false),
            ("random", true),
            ("false", false),
            ("true", true),
        ];
        let cache = "statement-cache-capacity";
        let cache = all.number(cache)?.or(all.get(cache).map(|_| 0));
        let password_file = all.get("passfile").map(PathBuf::from);
        let security = Security::new(&all)?;
        Ok(Self {
            hosts,
            shuffle_hosts: all.choice("load_balance_hosts", &balancing)? == Some(true),
            targets: targets(&all, is_list)?,
            timeout,
            database: text("dbname").unwrap_or_else(|| user.clone()),
            user,
            password: text("password"),
            password_file: password_file.or_else(|| in_home(".pgpass")),
            options: text("options"),
            application_name: text("application_name").or(text("fallback_application_name")),
            statement_cache: cache.map(|capacity| capacity as usize),
            declares_pooler: all.flag("pgbouncer")? == Some(true),
            keepalive: keepalive(&all)?,
            warnings: all.warnings.into_iter().chain(security.warning()).collect(),
            security,
        })
    }
}

fn hosts(all: &Parameters) -> Result<Vec<Host>, ConnectError> {
    let malformed = |problem: &str| ConnectError::Malformed(problem.to_owned());
    let list = |name| {
        let entries = all.get(name).into_iter().flat_map(|list| list.split(','));
        entries.map(str::trim).collect::<Vec<_>>()
    };
    let (names, addresses, ports) = (list("host"), list("hostaddr"), list("port"));
    if all.lost_host && names.is_empty() && addresses.is_empty() {
        return Err(malformed("the host is empty"));
    }
    let count = names.len().max(addresses.len()).max(1);
    if ![0, count].contains(&names.len()) || ![0, count].contains(&addresses.len()) {
        return Err(malformed("host and hostaddr differ in length"));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(malformed("it needs one port, or one for each host"));
    }
    let host = |index: usize| {
        let port = match ports.get(index).or(ports.first()) {
            None | Some(&"") => Some(PORT),
            Some(port) => port.parse().ok().filter(|port| *port > 0),
        };
        let port = port.ok_or_else(|| malformed("a port is not a number from 1 to 65535"))?;
        let address = addresses.get(index).filter(|text| !text.is_empty());
        let address = address.map(|text| text.parse::<IpAddr>()).transpose();
        let address = address.map_err(|_| malformed("hostaddr is not an IP address"))?;
        let name = names.get(index).copied().unwrap_or_default();
        let name = match (name.trim_matches(['[', ']']), address) {
            (name, Some(ip)) if name.is_empty() || name.starts_with('/') => ip.to_string(),
            ("", None) => default_host(port),
            (name, _) => name.to_owned(),
        };
        let is_allowed = |c: char| c.is_alphanumeric() || "._-:%".contains(c);
        if !name.starts_with('/') && !name.chars().all(is_allowed) {
            return Err(malformed("a host is not a name, IP address or directory"));
        }
        Ok(Host {
            name,
            address,
            port,
        })
    };
    (0..count).map(host).collect()
}

/// Returns the directory in which a local server has its socket, or else `localhost`.
fn default_host(port: u16) -> String {
    let has_socket = |path: &&str| PathBuf::from(format!("{path}/.s.PGSQL.{port}")).exists();
    let directories = ["/var/run/postgresql", "/private/tmp", "/tmp"];
    let found = directories.into_iter().find(has_socket);
    found.unwrap_or("localhost").to_owned()
}

fn targets(all: &Parameters, is_list: bool) -> Result<&'static [Target], ConnectError> {
    use Target::{Any, Primary, ReadOnly, ReadWrite, Standby};
    let choices: [(&str, &'static [Target]); 10] = [
        ("any", &[Any]),
        ("read-write", &[ReadWrite]),
        ("read-only", &[ReadOnly]),
        ("primary", &[Primary]),
        ("standby", &[Standby]),
        ("prefer-standby", &[Standby, Any]),
        // JDBC's targetServerType.
        ("master", &[ReadWrite]),
        ("secondary", &[Standby]),
        ("preferPrimary", &[ReadWrite, Any]),
        ("preferSecondary", &[Standby, Any]),
    ];
    // Every caller writes, so libpq's default would pick a useless standby from a list.
    let default: &[Target] = if is_list { &[ReadWrite] } else { &[Any] };
    let chosen = all.choice("target_session_attrs", &choices)?;
    Ok(chosen.unwrap_or(default))
}

fn keepalive(all: &Parameters) -> Result<Option<Keepalive>, ConnectError> {
    let enabled = all.flag("keepalives")?;
    let keepalive = Keepalive {
        requested: enabled == Some(true),
        idle_seconds: all.number("keepalives_idle")?,
        interval_seconds: all.number("keepalives_interval")?,
        count: all.number("keepalives_count")?,
        user_timeout_millis: all.number("tcp_user_timeout")?,
    };
    Ok((enabled != Some(false)).then_some(keepalive))
}
