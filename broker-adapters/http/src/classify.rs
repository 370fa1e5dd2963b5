//! Whose doing it is that a message was not taken.

use std::collections::HashSet;
use std::error::Error;
use std::time::Duration;

use chrono::{DateTime, Utc};
use outbox_core::{Class, Outcome, Pending};
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Response, StatusCode};

/// Longest patience that a receiver can ask for. Whoever mends it does not want to wait for days.
const PATIENCE_MAX: Duration = Duration::from_secs(3_600);

/// Precedes the status in the text of a refusal.
const ANSWERED: &str = "the receiver returned HTTP";

/// A request that was not answered with 2xx.
#[derive(Clone, Debug, PartialEq)]
pub struct Refusal {
    pub blame: Blame,
    pub text: String,
    /// How long the receiver wants to be left alone. Then it is about no single message.
    pub patience: Option<Duration>,
    /// The message may have caused it, although its URL or server is the likelier cause.
    pub may_be_message: bool,
}

/// Who is to blame for a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// The message: others may pass.
    Message(Class),
    /// Its URL: messages for others may pass.
    Url,
    /// Its server: nobody gets through there.
    Server,
}

/// An answer other than 2xx. `words` are what the receiver wrote, or nothing.
pub fn refused(answer: &Response, words: &str) -> Refusal {
    let status = answer.status();
    let words = match status.is_redirection() {
        true => "redirect not followed. Hint: use the redirect's target URL",
        false => words,
    };
    let colon = if words.is_empty() { "" } else { ": " };
    let patience = patience(status, answer.headers());
    Refusal {
        blame: blame(status),
        text: format!("{ANSWERED} {status}{colon}{words}"),
        patience,
        // A firewall can reject one payload, and one payload can crash a receiver behind a gateway.
        may_be_message: patience.is_none() && matches!(status.as_u16(), 403 | 404 | 502..=504),
    }
}

/// Returns what a status is about. The relay decides the unknown ones by whether others pass.
fn blame(status: StatusCode) -> Blame {
    match status.as_u16() {
        413 => Blame::Message(Class::Permanent),
        // Our login is not accepted, and all messages have the same.
        401 | 407 => Blame::Server,
        // It is moved, forbidden, missing, gone, too long or throttled, or it takes no POST.
        300..=399 | 403 | 404 | 405 | 410 | 414 | 429 => Blame::Url,
        // Somebody in front of the receiver cannot reach it.
        502..=504 => Blame::Url,
        // A 400 can mean a bad message, or a wrong signing secret.
        _ => Blame::Message(Class::Transient),
    }
}

/// Makes a 422 permanent where the same batch shows that the receiver accepts the topic. Alone, it
/// can also mean that the receiver expects another format or header. A single resent message
/// is an operator's trial, which must leave it dead and thus editable.
pub fn confirm_unprocessable(messages: &[Pending], outcomes: &mut [Outcome]) {
    let pairs = messages.iter().zip(&*outcomes);
    let sent = pairs.filter(|(_, outcome)| matches!(outcome, Outcome::Sent { .. }));
    let accepted: HashSet<_> = sent.map(|(message, _)| &message.topic).collect();
    let unprocessable = format!("{ANSWERED} {}", StatusCode::UNPROCESSABLE_ENTITY);
    for (message, outcome) in messages.iter().zip(outcomes) {
        if let Outcome::Failed(failure) = outcome
            && failure.text.starts_with(&unprocessable)
            && (accepted.contains(&message.topic) || messages.len() == 1 && message.redelivery > 0)
        {
            failure.class = Class::Permanent;
        }
    }
}

/// `Retry-After`: seconds, or a date.
fn patience(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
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
    Some(patience.min(PATIENCE_MAX))
}

/// No answer at all. The URL is no part of the text.
pub fn unanswered(error: &reqwest::Error, timeout: Duration) -> Refusal {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let text = match error.is_timeout() {
        true => format!("no response from the receiver within {timeout:.1?}"),
        false => format!("no response from the receiver: {cause}"),
    };
    Refusal {
        blame: Blame::Server,
        text,
        patience: None,
        may_be_message: !error.is_connect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patience_with(status: u16, retry_after: &str) -> Option<Duration> {
        let value = retry_after.parse().expect("a value");
        let headers = [(RETRY_AFTER, value)].into_iter().collect();
        patience(status.try_into().expect("a status"), &headers)
    }

    #[test]
    fn a_receiver_that_asks_for_patience_gets_it_within_reason() {
        let seconds = Duration::from_secs;
        assert_eq!(patience_with(429, "7"), Some(seconds(7)));
        assert_eq!(patience_with(503, "999999999"), Some(PATIENCE_MAX));
        assert_eq!(patience_with(503, "soon"), None);
        assert_eq!(patience_with(500, "7"), None);
        let passed = patience_with(503, "Wed, 21 Oct 2015 07:28:00 GMT");
        assert_eq!(passed, Some(Duration::ZERO));
        let ahead = (Utc::now() + seconds(100)).to_rfc2822();
        assert!(patience_with(429, &ahead) > Some(seconds(90)));
    }
}
