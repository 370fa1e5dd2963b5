//! Collects the parameters of a connection under libpq's names.
//!
//! The connection string takes precedence over the service file, and that over `PG*` variables.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::ConnectError;
use crate::syntax::{Dialect, Written, is_name, split_port};

/// The parameters that have an effect, each with its environment variable.
const KNOWN: &[(&str, &str)] = &[
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("service", "PGSERVICE"),
    // sqlx reads PGOPTIONS itself.
    ("options", ""),
    ("application_name", "PGAPPNAME"),
    ("fallback_application_name", ""),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS"),
    ("keepalives", ""),
    ("keepalives_idle", ""),
    ("keepalives_interval", ""),
    ("keepalives_count", ""),
    ("tcp_user_timeout", ""),
    ("replication", ""),
    ("min_protocol_version", "PGMINPROTOCOLVERSION"),
    ("sslmode", "PGSSLMODE"),
    ("requiressl", "PGREQUIRESSL"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslpassword", ""),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("sslsni", "PGSSLSNI"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("gssencmode", "PGGSSENCMODE"),
    // From other clients.
    ("ssl", ""),
    ("sslaccept", ""),
    ("sslfactory", ""),
    ("pgbouncer", ""),
    ("statement-cache-capacity", ""),
];

/// Other clients' names for known parameters, [folded](fold).
const ALIASES: &[(&str, &str)] = &[
    ("sslca", "sslrootcert"),
    ("database", "dbname"),
    ("username", "user"),
    ("targetservertype", "target_session_attrs"),
];

/// Parameters that tune another client and do not concern security, [folded](fold).
const IRRELEVANT: &[&str] = &[
    // libpq
    "clientencoding",
    "sslcompression",
    "krbsrvname",
    "gsslib",
    "gssdelegation",
    "maxprotocolversion",
    // Prisma
    "schema",
    "connectionlimit",
    "pooltimeout",
    "sockettimeout",
    "statementcachesize",
    // JDBC
    "currentschema",
    "logintimeout",
    "preparethreshold",
    "rewritebatchedinserts",
    "stringtype",
    "tcpkeepalive",
    // asyncpg, node-postgres, Supabase
    "preparedstatementcachesize",
    "uselibpqcompat",
    "supa",
];

/// An unknown parameter whose name contains one of these may ask for security.
const SECURITY_WORDS: &[&str] = &[
    "ssl", "tls", "gss", "krb", "kerberos", "cert", "auth", "crypt", "scram", "channel", "binding",
    "verify", "secur", "trust", "require",
];

/// Parameters by libpq's names.
#[derive(Default)]
pub(crate) struct Parameters {
    values: BTreeMap<&'static str, String>,
    /// The variable that supplied a value.
    variables: BTreeMap<&'static str, &'static str>,
    pub dialect: Dialect,
    pub lost_host: bool,
    /// One entry for each parameter that is ignored.
    pub warnings: Vec<String>,
}

impl Parameters {
    pub fn collect(written: Written) -> Result<Self, ConnectError> {
        let mut all = Self {
            values: written.base.into_iter().collect(),
            dialect: written.dialect,
            lost_host: written.lost_host,
            ..Self::default()
        };
        all.add(written.pairs)?;
        let service = all.get("service").map(str::to_owned);
        if let Some(service) = service.or_else(|| variable("PGSERVICE")) {
            let own = std::mem::take(&mut all.values);
            all.add(read_service(&service)?)?;
            all.values.extend(own);
        }
        // One process connects to several servers. PGHOSTADDR must not redirect them all.
        let names_host = all.get("host").is_some();
        for &(name, source) in KNOWN {
            let applies = all.get(name).is_none() && !(name == "hostaddr" && names_host);
            if applies && let Some(value) = variable(source) {
                all.values.insert(name, value);
                all.variables.insert(name, source);
            }
        }
        Ok(all)
    }

    fn add(&mut self, pairs: Vec<(String, String)>) -> Result<(), ConnectError> {
        let mut follows_secret = false;
        let mut servers = Vec::new();
        for (index, (name, value)) in pairs.into_iter().enumerate() {
            let folded = fold(&name);
            let setting = name.strip_prefix("options[");
            if let Some(setting) = setting.and_then(|rest| rest.strip_suffix(']')) {
                let value = value.replace('\\', "\\\\").replace(' ', "\\ ");
                self.add_options(&format!("-c {setting}={value}"));
            } else if let Some(known) = canonical(&folded) {
                match known {
                    "options" => self.add_options(&value),
                    // SQLAlchemy repeats `host=name:port`.
                    "host" if self.dialect == Dialect::SqlAlchemy => servers.push(value),
                    // JDBC reads `?ssl` as `?ssl=true`.
                    "ssl" if value.is_empty() => drop(self.values.insert(known, "true".into())),
                    _ => drop(self.values.insert(known, value)),
                }
            } else if !IRRELEVANT.contains(&&*folded) {
                // After an unescaped `&` or space, the rest of a password looks like a parameter.
                let label = match is_name(&name) && !follows_secret {
                    true => format!("parameter {name:?}"),
                    false => format!("parameter {}", index + 1),
                };
                if SECURITY_WORDS.iter().any(|word| folded.contains(word)) {
                    return Err(ConnectError::rejected(
                        format!("{label} looks like a security option, and it is not supported"),
                        "use libpq's parameters, such as sslmode and sslrootcert, or remove it",
                    ));
                }
                self.warnings
                    .push(format!("{label} is unknown and has no effect"));
            }
            let secret_words = ["pas", "pw", "secret", "token"];
            follows_secret |= secret_words.iter().any(|word| folded.contains(word));
        }
        self.add_servers(&servers);
        Ok(())
    }

    fn add_options(&mut self, more: &str) {
        let options = self.values.entry("options").or_default();
        *options = format!("{options} {more}").trim_start().to_owned();
    }

    fn add_servers(&mut self, servers: &[String]) {
        let split = servers.iter().map(|server| {
            match server.starts_with('/') || server.parse::<std::net::IpAddr>().is_ok() {
                true => (server.as_str(), ""),
                false => split_port(server),
            }
        });
        let (hosts, ports): (Vec<_>, Vec<_>) = split.unzip();
        for (name, list) in [("host", hosts), ("port", ports)] {
            if list.iter().any(|entry| !entry.is_empty()) {
                self.values.insert(name, list.join(","));
            }
        }
    }

    /// Returns a value. An empty one counts as missing.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.values.get(name).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }

    /// Returns the name under which the user set the parameter.
    pub fn label<'a>(&self, name: &'a str) -> &'a str {
        self.variables.get(name).copied().unwrap_or(name)
    }

    /// Returns the meaning of a parameter that has one of a few values.
    pub fn choice<T: Copy>(
        &self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, ConnectError> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        match choices.iter().find(|(text, _)| fold(text) == fold(value)) {
            Some((_, meaning)) => Ok(Some(*meaning)),
            None => {
                let texts: Vec<_> = choices.iter().map(|(text, _)| *text).collect();
                Err(self.invalid(name, &format!("use one of: {}", texts.join(", "))))
            }
        }
    }

    pub fn flag(&self, name: &str) -> Result<Option<bool>, ConnectError> {
        let choices = [("1", true), ("0", false), ("true", true), ("false", false)];
        self.choice(name, &choices)
    }

    /// Returns a number. Zero or less selects the default, and counts as missing.
    pub fn number(&self, name: &str) -> Result<Option<u32>, ConnectError> {
        let number = self.get(name).map(|text| text.trim().parse::<i32>());
        let number = number.transpose();
        let number = number.map_err(|_| self.invalid(name, "use an integer"))?;
        Ok(number.filter(|n| *n > 0).map(i32::cast_unsigned))
    }

    pub fn invalid(&self, name: &str, hint: &str) -> ConnectError {
        let label = self.label(name);
        ConnectError::rejected(format!("the value of {label} is not supported"), hint)
    }

    /// Rejects a parameter if it is set.
    pub fn forbid(&self, name: &str, hint: &str) -> Result<(), ConnectError> {
        match self.get(name) {
            None => Ok(()),
            Some(_) => Err(ConnectError::rejected(
                format!("{} is not supported", self.label(name)),
                hint,
            )),
        }
    }
}

/// Removes the differences between `ssl_mode`, `ssl-mode` and `sslMode`.
fn fold(name: &str) -> String {
    name.replace(['_', '-'], "").to_ascii_lowercase()
}

fn canonical(folded: &str) -> Option<&'static str> {
    let mut known = KNOWN.iter().map(|(name, _)| *name);
    let alias = ALIASES.iter().find(|(alias, _)| *alias == folded);
    known
        .find(|name| fold(name) == folded)
        .or(alias.map(|(_, name)| *name))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns a path in the user's home directory.
pub(crate) fn in_home(path: &str) -> Option<PathBuf> {
    std::env::home_dir().map(|home| home.join(path))
}

/// Reads the section `[service]` of the first service file that has it.
fn read_service(service: &str) -> Result<Vec<(String, String)>, ConnectError> {
    let own = variable("PGSERVICEFILE").map(PathBuf::from);
    let own = own.or_else(|| in_home(".pg_service.conf"));
    let shared = variable("PGSYSCONFDIR").map(|path| PathBuf::from(path).join("pg_service.conf"));
    let header = format!("[{service}]");
    for path in own.into_iter().chain(shared) {
        let text = outbox_credentials::read_text(&path).unwrap_or_default();
        let mut lines = text.lines().map(str::trim);
        if lines.any(|line| line == header) {
            let section = lines.take_while(|line| !line.starts_with('['));
            let pairs = section.filter(|line| !line.starts_with('#'));
            let pairs = pairs.filter_map(|line| line.split_once('='));
            let pairs = pairs.map(|(name, value)| (name.trim().into(), value.trim().into()));
            return Ok(pairs.collect());
        }
    }
    Err(ConnectError::rejected(
        format!("no readable service file defines service {service:?}"),
        "define it in ~/.pg_service.conf, or set PGSERVICEFILE",
    ))
}
