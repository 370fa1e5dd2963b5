//! What a failed request shows for certain. The relay decides the rest.

use std::error::Error;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::Class;
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Response, StatusCode};

/// The longest `Retry-After` that is honoured, so that a repaired receiver does not wait for days.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// A request that was not answered with 2xx.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    pub cause: Cause,
    pub text: String,
    /// How long the receiver wants no requests.
    pub retry_after: Option<Duration>,
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The message is too large.
    TooLarge,
    /// The message is invalid, or the receiver expects another format for all messages.
    Invalid,
    /// The URL takes no messages now.
    Url,
    /// The login is rejected.
    Login,
    /// Nothing was written, because no connection could be opened.
    NoConnection,
    /// The request timed out, or its connection ended.
    NoResponse,
    /// The status can be about the message or about the receiver.
    Unknown,
}

impl Cause {
    pub fn class(self) -> Class {
        match self {
            Self::TooLarge => Class::Permanent,
            Self::Url | Self::Login | Self::NoConnection => Class::Outage,
            Self::Invalid | Self::NoResponse | Self::Unknown => Class::Transient,
        }
    }
}

/// Classifies a non-2xx response. `words` is an excerpt of its body, or empty.
pub fn refused(answer: &Response, words: &str) -> Refusal {
    let status = answer.status();
    let words = match status.is_redirection() {
        true => "redirect not followed. Hint: use the redirect's target URL",
        false => words,
    };
    let colon = if words.is_empty() { "" } else { ": " };
    Refusal {
        cause: cause(status, answer.headers()),
        text: format!("the receiver returned HTTP {status}{colon}{words}"),
        retry_after: retry_delay(status, answer.headers()),
    }
}

fn cause(status: StatusCode, headers: &HeaderMap) -> Cause {
    match status.as_u16() {
        413 => Cause::TooLarge,
        422 => Cause::Invalid,
        401 | 407 => Cause::Login,
        // It is moved, gone, too long or throttled, or it takes no POST.
        300..=399 | 405 | 410 | 414 | 429 => Cause::Url,
        503 if headers.contains_key(RETRY_AFTER) => Cause::Url,
        // A 400 can mean a bad message or a wrong signing secret. A firewall can reject one payload
        // with 403, and one payload can crash a receiver behind a gateway.
        _ => Cause::Unknown,
    }
}

/// `Retry-After`: seconds, or a date.
fn retry_delay(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    if !matches!(status.as_u16(), 429 | 503) {
        return None;
    }
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let patience = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let until = DateTime::parse_from_rfc2822(text).ok()?.to_utc();
            (until - Utc::now()).to_std().unwrap_or_default()
        }
    };
    Some(patience.min(RETRY_AFTER_MAX))
}

/// Classifies a request without a response. The text omits the URL.
pub fn unanswered(error: &reqwest::Error, timeout: Duration) -> Refusal {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let text = match error.is_timeout() {
        true if error.is_connect() => "no response from the receiver: connect timed out".to_owned(),
        true => format!("no response from the receiver within {timeout:.1?}"),
        false => format!("no response from the receiver: {cause}"),
    };
    Refusal {
        cause: match error.is_connect() {
            true => Cause::NoConnection,
            false => Cause::NoResponse,
        },
        text,
        retry_after: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retry_delay_with(status: u16, retry_after: &str) -> Option<Duration> {
        let value = retry_after.parse().expect("a value");
        let headers = [(RETRY_AFTER, value)].into_iter().collect();
        retry_delay(status.try_into().expect("a status"), &headers)
    }

    #[test]
    fn a_receiver_that_asks_for_patience_gets_it_within_reason() {
        let seconds = Duration::from_secs;
        assert_eq!(retry_delay_with(429, "7"), Some(seconds(7)));
        assert_eq!(retry_delay_with(503, "999999999"), Some(RETRY_AFTER_MAX));
        assert_eq!(retry_delay_with(503, "soon"), None);
        assert_eq!(retry_delay_with(500, "7"), None);
        let passed = retry_delay_with(503, "Wed, 21 Oct 2015 07:28:00 GMT");
        assert_eq!(passed, Some(Duration::ZERO));
        let ahead = (Utc::now() + seconds(100)).to_rfc2822();
        assert!(retry_delay_with(429, &ahead) > Some(seconds(90)));
    }
}
