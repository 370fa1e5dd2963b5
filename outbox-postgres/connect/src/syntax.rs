//! Splits a URL or a `key=value` string into parameters.
//!
//! No error quotes the input, because any part of a mistyped string may be a password.

use percent_encoding::percent_decode_str;

use crate::ConnectError;

/// The client that a connection string was written for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Dialect {
    #[default]
    Libpq,
    /// `jdbc:postgresql://`
    Jdbc,
    /// `postgresql+driver://`
    SqlAlchemy,
}

/// A connection string, split and decoded.
#[derive(Default)]
pub(crate) struct Written {
    pub dialect: Dialect,
    /// The parts of a URL before its `?`, under libpq's names.
    pub base: Vec<(&'static str, String)>,
    /// The named parameters, in order.
    pub pairs: Vec<(String, String)>,
    /// The URL looks like a template whose host variable was empty, as in `user@:5432/shop`.
    pub lost_host: bool,
}

/// Returns whether `text` is meant as a PostgreSQL connection string. It may still be invalid.
pub fn is_connection_string(text: &str) -> bool {
    let text = text.trim();
    split_scheme(text).is_some() || starts_with_keyword(text)
}

pub(crate) fn parse(text: &str) -> Result<Written, ConnectError> {
    let text = text.trim();
    match split_scheme(text) {
        Some((dialect, rest)) => url(dialect, rest),
        None if starts_with_keyword(text) => keywords(text),
        None => Err(malformed("it does not start with postgres://")),
    }
}

fn malformed(problem: &str) -> ConnectError {
    ConnectError::Malformed(problem.to_owned())
}

fn split_scheme(text: &str) -> Option<(Dialect, &str)> {
    let (scheme, rest) = text.split_once("://")?;
    let scheme = scheme.to_ascii_lowercase();
    let dialect = match scheme.split_once('+') {
        Some(("postgres" | "postgresql", _)) => Dialect::SqlAlchemy,
        _ if scheme == "jdbc:postgresql" => Dialect::Jdbc,
        _ if ["postgres", "postgresql", "postgis"].contains(&&*scheme) => Dialect::Libpq,
        _ => return None,
    };
    Some((dialect, rest))
}

fn starts_with_keyword(text: &str) -> bool {
    text.split_once('=')
        .is_some_and(|(name, _)| is_name(name.trim_end()))
}

/// Returns whether `text` has the form of a parameter name.
pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    (1..=40).contains(&text.len()) && text.chars().all(is_allowed)
}

fn url(dialect: Dialect, rest: &str) -> Result<Written, ConnectError> {
    let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = place.split_once('/').unwrap_or((place, ""));
    if rest.contains('#') || database.contains('@') || query.split('&').any(has_stray_at) {
        return Err(malformed(
            "the user name or password contains an unescaped @, /, ? or # (write them as %40, \
             %2F, %3F and %23)",
        ));
    }
    let (login, servers) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = servers.split(',').map(split_port).unzip();
    let mut written = Written {
        dialect,
        lost_host: !login.is_empty() && hosts == [""] && (ports != [""] || database.is_empty()),
        ..Written::default()
    };
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    for (name, value) in [
        ("user", user),
        ("password", password),
        ("host", &hosts),
        ("port", &ports),
        ("dbname", database),
    ] {
        let is_absent = value.is_empty() || (name == "port" && value.trim_matches(',').is_empty());
        if !is_absent {
            written.base.push((name, decode(value)?));
        }
    }
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        // libpq keeps a `+`. Form encoders write it for the spaces in `options`.
        let value = match dialect != Dialect::Libpq || name.starts_with("options") {
            true => decode(&value.replace('+', " "))?,
            false => decode(value)?,
        };
        written.pairs.push((decode(name)?, value));
    }
    Ok(written)
}

/// An `@` in any other parameter is the end of a password that contains a `?`.
fn has_stray_at(pair: &str) -> bool {
    const MAY_CONTAIN_AT: [&str; 9] = [
        "host",
        "dbname",
        "user",
        "password",
        "application_name",
        "options",
        "sslrootcert",
        "sslcert",
        "sslkey",
    ];
    let name = pair.split_once('=').map_or("", |(name, _)| name);
    pair.contains('@') && !MAY_CONTAIN_AT.contains(&name)
}

/// Splits `host:port` or `[ipv6]:port`. The port may be missing.
pub(crate) fn split_port(server: &str) -> (&str, &str) {
    let host_end = server.rfind(']').unwrap_or(0);
    match server[host_end..].find(':') {
        Some(colon) => (&server[..host_end + colon], &server[host_end + colon + 1..]),
        None => (server, ""),
    }
}

fn decode(text: &str) -> Result<String, ConnectError> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) if !text.contains('\0') => Ok(text.into_owned()),
        _ => Err(malformed("a %-escape is not valid UTF-8 text")),
    }
}

fn keywords(mut rest: &str) -> Result<Written, ConnectError> {
    let mut written = Written::default();
    while !rest.is_empty() {
        let pair = rest.split_once('=');
        let Some((name, value)) = pair.filter(|(name, _)| is_name(name.trim_end())) else {
            return Err(ConnectError::Malformed(format!(
                "parameter {} is not name=value (put values with spaces in single quotes)",
                written.pairs.len() + 1
            )));
        };
        let (value, after) = keyword_value(value.trim_start())?;
        written.pairs.push((name.trim_end().to_owned(), value));
        rest = after.trim_start();
    }
    Ok(written)
}

/// Reads one value, and returns it with the remaining text.
fn keyword_value(text: &str) -> Result<(String, &str), ConnectError> {
    let quoted = text.strip_prefix('\'');
    let mut chars = quoted.unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match (chars.next(), quoted.is_some()) {
            (Some('\\'), _) => value.extend(chars.next()),
            (None, true) => return Err(malformed("a quoted value has no closing quote")),
            (None, false) | (Some('\''), true) => break,
            (Some(c), false) if c.is_whitespace() => break,
            (Some(c), _) => value.push(c),
        }
    }
    Ok((value, chars.as_str()))
}
