//! Rewrites the URLs of SQLAlchemy, Rails and JDBC as `mysql://` URLs.

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Returns whether `text` has a scheme of MySQL or MariaDB, such as `mysql`, `mariadb`,
/// `mysql+pymysql` or `jdbc:mysql`.
pub fn is_url(text: &str) -> bool {
    split_scheme(text).is_some()
}

/// Returns `url` with the scheme `mysql`, and with a login from its options in front of the host.
/// `None` if [`is_url`] is false.
pub fn standard_url(url: &str) -> Option<String> {
    let (is_jdbc, rest) = split_scheme(url)?;
    let Some((place, query)) = rest.split_once('?').filter(|_| is_jdbc) else {
        return Some(format!("mysql://{rest}"));
    };
    // The parser rejects such a URL, because the `?` may be part of a password.
    if !place.contains('/') {
        return Some(format!("mysql://{rest}"));
    }
    let (login, host) = place.rsplit_once('@').unwrap_or(("", place));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (mut user, mut password) = (user.to_owned(), password.to_owned());
    let mut options = Vec::new();
    for pair in query.split('&') {
        match pair.split_once('=') {
            Some(("user", value)) => user = encoded(value),
            Some(("password", value)) => password = encoded(value),
            // Connector/J counts milliseconds, and 0 stands for its default.
            Some(("connectTimeout", value)) => match value.parse::<u64>() {
                Ok(0) => {}
                Ok(millis) => options.push(format!("connect-timeout={}", millis.div_ceil(1_000))),
                Err(_) => options.push(pair.to_owned()),
            },
            // The default, PREFERRED, also connects to a server without TLS.
            Some(("useSSL" | "useSsl", "false")) => {}
            _ => options.push(pair.to_owned()),
        }
    }
    let options = options.join("&");
    Some(format!("mysql://{user}:{password}@{host}?{options}"))
}

/// Returns whether the scheme starts with `jdbc:`, and what follows `://`.
fn split_scheme(url: &str) -> Option<(bool, &str)> {
    let (scheme, rest) = url.trim().split_once("://")?;
    let scheme = scheme.to_ascii_lowercase();
    let jdbc = scheme.strip_prefix("jdbc:");
    let server = jdbc.unwrap_or_else(|| scheme.split_once('+').map_or(&scheme, |(name, _)| name));
    matches!(server, "mysql" | "mysql2" | "mariadb").then_some((jdbc.is_some(), rest))
}

fn encoded(value: &str) -> String {
    let text = percent_decode_str(value).decode_utf8_lossy();
    utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string()
}
