//! What things take of a checkpoint, in bytes of its JSON: what is admitted is bounded by it, so that no
//! checkpoint is larger than one that can be read.

/// An offset of a group, but for its texts.
const OFFSET_BYTES: usize = 192;
/// A transactional id, but for its name and what it has open.
const TRANSACTIONAL_ID_BYTES: usize = 384;
/// A partition among others of its topic.
pub(crate) const PARTITION_BYTES: usize = 16;

/// A text with its quotes. A control character is written as six.
pub(crate) fn text(text: &str) -> usize {
    let each = text.bytes().map(|byte| match byte {
        b'"' | b'\\' => 2,
        0..0x20 => 6,
        _ => 1,
    });
    each.sum::<usize>() + 2
}

/// What a group has committed for one partition. The consumer's own words are few where they are of use, and may be thousands
/// where somebody wants to fill the memory: they count four times.
pub(crate) fn offset(group: &str, topic: &str, metadata: &str) -> usize {
    OFFSET_BYTES + text(group) + text(topic) + 4 * text(metadata)
}

/// Whose a group is.
pub(crate) fn owner(group: &str, user: &str) -> usize {
    text(group) + text(user) + 4
}

/// The first partition of a topic that is part of a transaction.
pub(crate) fn partition(topic: &str) -> usize {
    PARTITION_BYTES + text(topic)
}

/// A transactional id without a transaction, and whose it is.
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
