//! Passwords never reach a terminal, a log or a JSON document.

use percent_encoding::percent_decode_str;

/// Replaces a password.
const MASK: &str = "***";

/// The parameters whose values are shown.
const SHOWN: [&str; 25] = [
    "sslmode",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "host",
    "port",
    "dbname",
    "user",
    "application_name",
    "hostaddr",
    "ssl",
    "channel_binding",
    "require_auth",
    "connect_timeout",
    "target_session_attrs",
    "ssl-mode",
    "ssl-ca",
    "ssl-capath",
    "ssl-cert",
    "ssl-key",
    "ssl-crl",
    "ssl-verify-server-cert",
    "tls-version",
    "socket",
    "connect-timeout",
];

/// `text` with the password of every URL in it masked: `postgres://app:***@db/shop`.
///
/// It covers `scheme://user:password@host` and `?password=…`, anywhere in the text. A password with
/// a raw `@` or `/` in it is masked up to the last `@` of the word.
pub fn redact(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("://") {
        let (before, after) = rest.split_at(at + 3);
        let end = after.find(is_url_end).unwrap_or(after.len());
        out.push_str(before);
        out.push_str(&without_user_password(&after[..end]));
        rest = &after[end..];
    }
    out.push_str(rest);
    without_misplaced_section(&without_password_parameter(&out))
}

/// Masks everything in a single URL that may be a secret. Here a password may contain any
/// character, and a mistyped parameter may hold one.
pub fn redact_url(url: &str) -> String {
    let is_path = ["log:", "sqlite:"].iter().any(|kind| url.starts_with(kind));
    if !is_path && url.split(':').next().is_some_and(|head| head.contains('=')) {
        return masked_parameters(url.split_whitespace(), true).join(" ");
    }
    let Some((scheme, rest)) = url.split_once("://") else {
        // `user:password@host`, whose scheme was forgotten.
        return match url.contains('@') && !is_path {
            true => MASK.to_owned(),
            false => url.to_owned(),
        };
    };
    // In `user:pass?word@host`, the `?` comes before the host, and so begins no query.
    let is_place =
        |place: &str| place.contains(['@', '/']) || !place.contains(':') || !rest.contains('@');
    let place_end = rest.find('?').filter(|&at| is_place(&rest[..at]));
    let place = &rest[..place_end.unwrap_or(rest.len())];
    let login_end = place.rfind('@').map_or(0, |at| at + 1);
    let (host, query) = rest[login_end..]
        .split_once('?')
        .unwrap_or((&rest[login_end..], ""));
    let login = match rest[..login_end].split_once(':') {
        Some((user, _)) => format!("{user}:{MASK}@"),
        None => rest[..login_end].to_owned(),
    };
    let query = masked_parameters(query.split('&').filter(|pair| !pair.is_empty()), false);
    let host = without_password_parameter(host);
    let sign = if query.is_empty() { "" } else { "?" };
    format!("{scheme}://{login}{host}{sign}{}", query.join("&"))
}

/// Masks each `name=value` but those in [`SHOWN`]. With `quoted`, they are the words of a libpq
/// `key=value` string, in which a value may continue in the following words.
fn masked_parameters<'a>(pairs: impl Iterator<Item = &'a str>, quoted: bool) -> Vec<String> {
    let mut masked = Vec::new();
    let mut follows_password = false;
    for pair in pairs {
        let (name, value) = pair.split_once('=').unwrap_or_default();
        masked.push(match name {
            _ if SHOWN.contains(&name) && !value.contains(['=', ';']) && !is_content(value) => {
                pair.to_owned()
            }
            // This may be the rest of a password with an unescaped separator in it.
            _ if name.is_empty() || follows_password => MASK.to_owned(),
            _ => format!("{name}={MASK}"),
        });
        if quoted && (value.is_empty() || value.contains(['\'', '"', '\\'])) {
            break;
        }
        follows_password |= name.eq_ignore_ascii_case("password") || is_content(value);
    }
    masked
}

/// A parameter that names a file may hold the key itself.
fn is_content(value: &str) -> bool {
    let value = percent_decode_str(value).decode_utf8_lossy();
    let value = value.trim_matches(['\'', '"']);
    outbox_credentials::shown(value.as_ref()) != value
}

fn is_url_end(c: char) -> bool {
    c.is_whitespace() || matches!(c, '"' | '\'' | '`' | '<' | '>')
}

/// `user:password@host` without the password.
fn without_user_password(authority: &str) -> String {
    let Some((user_info, host)) = authority.rsplit_once('@') else {
        return authority.to_owned();
    };
    match user_info.split_once(':') {
        Some((user, _)) => format!("{user}:{MASK}@{host}"),
        None => authority.to_owned(),
    }
}

/// serde quotes a string that was written in place of a table. It may be a key or a list of
/// options.
fn without_misplaced_section(text: &str) -> String {
    const START: &str = "invalid type: string \"";
    let ends = ["\", expected struct ", "\", expected a map"];
    let start = text.find(START).map(|at| at + START.len());
    let end = ends.iter().filter_map(|end| text.rfind(end)).max();
    match start.zip(end) {
        Some((start, end)) if start < end => format!("{}{MASK}{}", &text[..start], &text[end..]),
        _ => text.to_owned(),
    }
}

fn without_password_parameter(text: &str) -> String {
    const PARAMETER: &str = "password=";
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.to_ascii_lowercase().find(PARAMETER) {
        let (before, after) = rest.split_at(at + PARAMETER.len());
        let end = after
            .find(|c: char| c == '&' || is_url_end(c))
            .unwrap_or(after.len());
        out.push_str(before);
        out.push_str(MASK);
        rest = &after[end..];
    }
    out.push_str(rest);
    out
}

/// Quotes `text` for a shell, if it needs that.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "/._-:=@".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_of_a_url_is_masked_wherever_it_stands() {
        assert_eq!(
            redact("reach postgres://app:se@cr/et@db:5432/shop now, and amqp://x:y@h"),
            "reach postgres://app:***@db:5432/shop now, and amqp://x:***@h"
        );
        assert_eq!(
            redact("\"postgres://db/shop?user=a&password=secret&sslmode=require\""),
            "\"postgres://db/shop?user=a&password=***&sslmode=require\""
        );
    }

    #[test]
    fn of_a_whole_url_no_password_is_shown_whatever_it_holds() {
        for (url, shown) in [
            (
                "postgres://a:se cr\"<e'`t@db/shop",
                "postgres://a:***@db/shop",
            ),
            ("postgres://a:se?cr@e/t@db/shop", "postgres://a:***@db/shop"),
            (
                "postgres://a:secret@db/shop?sslmode=require&pasword=secret",
                "postgres://a:***@db/shop?sslmode=require&pasword=***",
            ),
            (
                "postgres://db/shop?user=a@b&password=secret",
                "postgres://db/shop?user=a@b&password=***",
            ),
            ("postgres://app@db/shop", "postgres://app@db/shop"),
            ("sqlite:./out@box.db", "sqlite:./out@box.db"),
            ("app:secret@db/shop", "***"),
        ] {
            assert_eq!(redact_url(url), shown);
        }
    }

    #[test]
    fn text_without_a_password_stays_as_it_is() {
        for text in [
            "log:./outbox-data/log",
            "postgres://app@db/shop",
            "",
            "a://b c@d",
        ] {
            assert_eq!(redact(text), text);
        }
    }
}
