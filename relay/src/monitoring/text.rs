//! Makes an error text fit for the store, the log output and alerts.

/// A text of at most [`outbox_core::limits::ERROR_TEXT_BYTES_MAX`], cut at a character.
pub(crate) fn cut(text: &str) -> String {
    let mut end = text.len().min(outbox_core::limits::ERROR_TEXT_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    // PostgreSQL's text cannot hold NUL, and one in an error text must not stop the destination. A
    // server's error must also not forge a line in the log output.
    text[..end].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_text_is_cut_at_a_character_and_holds_no_nul() {
        let long = "é".repeat(1_000);
        assert_eq!(cut(&long).len(), 1_024);
        let odd = format!("x{long}");
        assert_eq!(cut(&odd).len(), 1_023);
        assert_eq!(cut("a\0b\nc"), "a b c");
    }
}
