//! Renders numbers, untrusted text and payloads for results and errors.

use serde_json::Value;

/// `1234567` as `1,234,567`.
pub fn thousands(n: u64) -> String {
    let digits = n.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (i, c) in digits.chars().enumerate() {
        if i > 0 && (digits.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(c);
    }
    out
}

/// `1 message` or `1,234 messages`.
#[doc(hidden)]
pub fn count(n: u64, noun: &str) -> String {
    format!("{} {noun}{}", thousands(n), if n == 1 { "" } else { "s" })
}

/// A length of time for a sentence.
pub fn duration(seconds: f64) -> String {
    match seconds {
        ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        ..172_800.0 => format!("{:.1} h", seconds / 3_600.0),
        _ => format!("{:.1} d", seconds / 86_400.0),
    }
}

/// A size for a sentence.
pub(crate) fn bytes(bytes: f64) -> String {
    bytesize::ByteSize(bytes as u64).display().iec().to_string()
}

/// Escapes terminal control and bidirectional characters, because keys, topics and errors are
/// untrusted. It keeps line breaks.
pub fn visible(text: &str) -> String {
    let steers = |c: char| {
        (c.is_control() && c != '\n')
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match steers(c) {
            true => out.extend(c.escape_default()),
            false => out.push(c),
        }
    }
    out
}

/// Like [`visible`], on one line, so that a topic, a key or an error cannot forge a line of output.
pub fn line(text: &str) -> String {
    visible(text).replace('\n', "\\n")
}

/// JSON as it is, other text as a string, bytes as `{"hex": "…"}`.
pub(crate) fn payload(bytes: &[u8]) -> Value {
    if let Ok(json) = serde_json::from_slice(bytes) {
        return json;
    }
    match std::str::from_utf8(bytes) {
        Ok(text) => Value::String(text.to_owned()),
        Err(_) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            serde_json::json!({ "hex": hex })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_from_outside_cannot_steer_the_terminal() {
        let hostile = "key \u{1b}[2J\u{1b}]0;title\u{7}\r\u{202e}ok\u{9b}1m\n\u{fc}";
        assert_eq!(
            visible(hostile),
            "key \\u{1b}[2J\\u{1b}]0;title\\u{7}\\r\\u{202e}ok\\u{9b}1m\n\u{fc}"
        );
    }

    #[test]
    fn a_payload_is_shown_as_what_it_is() {
        assert_eq!(payload(b"{\"a\":1}"), serde_json::json!({"a": 1}));
        assert_eq!(payload(b"plain"), Value::String("plain".to_owned()));
        assert_eq!(payload(b"\xff\x00"), serde_json::json!({"hex": "ff00"}));
    }

    #[test]
    fn thousands_are_set_apart() {
        for (n, text) in [
            (0, "0"),
            (999, "999"),
            (1_000, "1,000"),
            (1_234_567, "1,234,567"),
        ] {
            assert_eq!(thousands(n), text);
        }
    }
}
