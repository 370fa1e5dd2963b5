//! Keeps long numbers exact during an edit.
//!
//! A [`serde_json::Value`] rounds a number of more than 15 digits, unless it is a 64-bit integer. In
//! an edited document, such a number is therefore the object `{"$number": "DIGITS"}`.

use serde_json::Value;

const OPEN: &str = r#"{"$number":""#;
const CLOSE: &str = r#""}"#;

/// Returns `json` with an object in place of each long number, or `None` if it is no JSON.
pub(super) fn wrapped(json: &[u8]) -> Option<String> {
    serde_json::from_slice::<Value>(json).ok()?;
    let mut all = String::with_capacity(json.len());
    let (mut number, mut is_text, mut is_escaped) = (String::new(), false, false);
    for c in std::str::from_utf8(json).ok()?.chars().chain([' ']) {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => is_text = !is_text,
            '0'..='9' | '-' | '+' | '.' | 'e' | 'E' if !is_text => {
                number.push(c);
                continue;
            }
            _ => {}
        }
        match is_long(&number) {
            true => all.extend([OPEN, &number, CLOSE]),
            false => all.push_str(&number),
        }
        all.push(c);
        number.clear();
    }
    all.pop();
    Some(all)
}

/// Returns `value` as JSON, with the long numbers in place of their objects.
pub(super) fn unwrapped(value: &Value) -> String {
    // The text is compact, and a string's own quotes are escaped, so only an object can match.
    let json = value.to_string();
    let mut parts = json.split(OPEN);
    let mut all = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(CLOSE).filter(|(text, _)| is_long(text)) {
            Some((number, rest)) => all.extend([number, rest]),
            None => all.extend([OPEN, part]),
        }
    }
    all
}

/// Returns whether `value` has an object of its own that [`unwrapped`] would turn into a number.
pub(super) fn has_wrapper(value: &Value) -> bool {
    unwrapped(value).len() < value.to_string().len()
}

fn is_long(text: &str) -> bool {
    text.bytes().filter(u8::is_ascii_digit).count() > 15
        && text.parse::<i64>().is_err()
        && text.parse::<u64>().is_err()
        && serde_json::from_str::<serde_json::Number>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_numbers_keep_every_digit() {
        for json in [
            r#"{"a":true,"id":12345678901234567890123}"#,
            r#"[-0.12345678901234567,1.2345678901234567e-5,18446744073709551615]"#,
            r#"["12345678901234567890123 \" {\"$number\":\"1.2345678901234567\"}"]"#,
            r#"{"$number":"5"}"#,
        ] {
            let wrapped = wrapped(json.as_bytes()).expect(json);
            assert_eq!(unwrapped(&wrapped.parse().expect(json)), json);
            assert!(!has_wrapper(&json.parse().expect(json)));
        }
        assert_eq!(wrapped(b"plain 12345678901234567890123"), None);
        assert!(has_wrapper(
            &serde_json::json!({ "$number": "1.2345678901234567" })
        ));
    }
}
