//! The sizes of items in a checkpoint's JSON, in bytes. Admission limits use them, so that no
//! checkpoint becomes too large to read.

/// A group's offset, excluding its strings.
const OFFSET_BYTES: usize = 192;
/// A transactional id, except for its name and what it has open.
const TRANSACTIONAL_ID_BYTES: usize = 384;
/// A partition among others of its topic.
pub(crate) const PARTITION_BYTES: usize = 16;

/// A string with its quotes. A control character takes six bytes.
pub(crate) fn text(text: &str) -> usize {
    let each = text.bytes().map(|byte| match byte {
        b'"' | b'\\' => 2,
        0..0x20 => 6,
        _ => 1,
    });
    each.sum::<usize>() + 2
}

/// A group's offset for one partition. Metadata counts four times: it is short in real use, but an
/// attacker can send thousands of bytes to fill the memory.
pub(crate) fn offset(group: &str, topic: &str, metadata: &str) -> usize {
    OFFSET_BYTES + text(group) + text(topic) + 4 * text(metadata)
}

/// A group's owner.
pub(crate) fn owner(group: &str, user: &str) -> usize {
    text(group) + text(user) + 4
}

/// The first partition of a topic that is part of a transaction.
pub(crate) fn partition(topic: &str) -> usize {
    PARTITION_BYTES + text(topic)
}

/// A transactional id and its owner, without a transaction.
pub(crate) fn transactional_id(id: &str, owner: Option<&str>) -> usize {
    TRANSACTIONAL_ID_BYTES + text(id) + owner.map_or(0, text)
}

/// A note of a server.
pub(crate) fn note(key: &str, note: &str) -> usize {
    8 + text(key) + text(note)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_weighs_what_it_is_written_as() {
        for sample in [
            "",
            "plain",
            "a \"quoted\" \\ one",
            "\u{0}\u{1f}\n\t",
            "é\u{7f}",
        ] {
            let written = serde_json::to_string(sample).expect("JSON");
            assert!(text(sample) >= written.len(), "{sample:?} is {written}");
        }
    }
}
