//! Compares what was sent with what the server stored.

use std::collections::{HashMap, HashSet};

use outbox_core::Pending;

use crate::Opened;

/// Every message is there, nothing else is, and first appearances of a key are in order. `once`:
/// nothing is there twice.
pub fn judge(sent: &[Pending], stored: &[Opened], once: bool) {
    let seqs: HashMap<_, _> = sent.iter().map(|message| (message.id, message)).collect();
    let (mut seen, mut last, mut twice) = (HashSet::new(), HashMap::new(), 0);
    for record in stored {
        let id = record.id.expect("everything there has an id");
        let message = seqs
            .get(&id)
            .unwrap_or_else(|| panic!("{id} was never sent"));
        if !seen.insert(id) {
            twice += 1;
            continue;
        }
        if let Some(key) = message.key_ref() {
            let before = last.insert(key, message.seq).unwrap_or_default();
            assert!(
                before < message.seq,
                "{} came before {} of its key",
                before,
                message.seq
            );
        }
    }
    let missing: Vec<_> = sent
        .iter()
        .filter(|message| !seen.contains(&message.id))
        .collect();
    let first = missing.first().map(|message| message.seq);
    assert_eq!(
        missing.len(),
        0,
        "messages are missing, the first is seq {first:?}"
    );
    assert!(!once || twice == 0, "{twice} messages are there twice");
}
