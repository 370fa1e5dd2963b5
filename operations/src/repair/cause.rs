//! Normalizes errors by removing what differs between messages. Thousands of failures often have
//! only three causes.

/// A number after one of these words is an error code, and is kept.
const CODE_PREFIXES: [&str; 7] = [
    "http", "status", "code", "error", "errno", "sqlstate", "exit",
];

/// Longest cause, in characters.
const CAUSE_MAX: usize = 200;

/// `error` with everything that has a digit in it left out: ids, times, addresses, amounts.
pub(crate) fn cause(error: &str) -> String {
    let (mut cause, mut word) = (String::new(), String::new());
    let mut expects_code = false;
    let mut rest = error.chars().peekable();
    while let Some(c) = rest.next() {
        let digits_around = word.ends_with(|c: char| c.is_ascii_digit())
            && rest.peek().is_some_and(char::is_ascii_digit);
        if c.is_alphanumeric() || c == '-' || c == '_' || (matches!(c, '.' | ':') && digits_around)
        {
            word.push(c);
            continue;
        }
        end(&mut word, &mut cause, &mut expects_code);
        cause.push(if c.is_whitespace() { ' ' } else { c });
    }
    end(&mut word, &mut cause, &mut expects_code);
    cause.chars().take(CAUSE_MAX).collect()
}

/// Appends a finished word to `cause`.
fn end(word: &mut String, cause: &mut String, expects_code: &mut bool) {
    if word.is_empty() {
        return;
    }
    match word.contains(|c: char| c.is_ascii_digit()) && !*expects_code {
        true => cause.push('…'),
        false => cause.push_str(word),
    }
    *expects_code = CODE_PREFIXES.contains(&word.to_lowercase().as_str());
    word.clear();
}

/// Returns a short, stable name for the failures of one cause at a destination or consumer.
pub(crate) fn group(place: &str, topic: &str, cause: &str) -> String {
    // FNV-1a is enough, because an attacker gains nothing from a collision.
    let bytes = [place, "\0", topic, "\0", cause];
    let bytes = bytes.iter().flat_map(|text| text.bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    format!("{:012x}", hash >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_differs_from_message_to_message_is_left_out_and_what_went_wrong_is_not() {
        for (one, other) in [
            ("order 17 has no customer", "order 4711 has no customer"),
            (
                "HTTP 500: {\"request\":\"a81bc81b-dead-4e5d-abff-90865d1e13b1\"}",
                "HTTP 500: {\"request\":\"01890000-0000-7000-8000-000000000001\"}",
            ),
            (
                "10.0.0.3:5432 did not answer at 2026-01-31T12:00:00.5Z",
                "10.0.0.4:5432 did not answer at 2026-02-01T09:30:00Z",
            ),
        ] {
            assert_eq!(cause(one), cause(other));
        }
        assert_ne!(cause("HTTP 500: no"), cause("HTTP 404: no"));
        assert_eq!(
            cause("refused (os error 111) after 12.5ms\nby b1"),
            "refused (os error 111) after … by …"
        );
        assert!(cause(&"é ".repeat(1_000)).chars().count() <= CAUSE_MAX);
    }

    #[test]
    fn a_group_is_named_by_destination_topic_and_cause() {
        let one = group("orders", "a", "no");
        assert_eq!(one, group("orders", "a", "no"));
        assert_eq!(one.len(), 12);
        assert_ne!(one, group("orders", "", "ano"));
    }
}
