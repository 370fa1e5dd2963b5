//! Messages that the store could not read. The publisher refuses them as a broker would, so that they go dead
//! alone, in the order of their keys.

use std::collections::HashSet;

use outbox_core::{Class, Failure, Pending};

use super::publisher::{Report, Verdict};

/// Takes them out of `messages`, and where order is kept all that is behind them of their keys.
pub(crate) fn take_out(messages: &mut Vec<Pending>, ordered: bool) -> Vec<Pending> {
    let Some(first) = messages.iter().position(|m| m.unreadable.is_some()) else {
        return Vec::new();
    };
    let mut keys = HashSet::new();
    let mut behind = |message: &Pending| match message.key_ref().filter(|_| ordered) {
        Some(key) if message.unreadable.is_some() => {
            keys.insert(key);
            true
        }
        Some(key) => keys.contains(&key),
        None => message.unreadable.is_some(),
    };
    let rest = messages.split_off(first);
    let (out, readable): (Vec<_>, Vec<_>) = rest.into_iter().partition(|message| behind(message));
    messages.extend(readable);
    out
}

/// Says in `report` what became of those that were taken out. While something in front of them was not sent,
/// they wait as it does.
pub(crate) fn refuse(out: Vec<Pending>, report: &mut Report) {
    if out.is_empty() {
        return;
    }
    let is_their_turn = report.verdict == Verdict::Clean;
    for message in out {
        match message.unreadable.clone().filter(|_| is_their_turn) {
            Some(flaw) => report.failed.push((message, failure(&flaw))),
            None => report.unsent.push(message),
        }
    }
    report.unsent.sort_by_key(|m| (!m.late, m.seq));
    if is_their_turn {
        report.verdict = Verdict::Broken;
    }
}

fn failure(flaw: &str) -> Failure {
    Failure {
        class: Class::Permanent,
        text: format!(
            "invalid message row: {flaw}. The outbox's functions did not write it. Hint: discard \
             it, or fix the row and resend it"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::pending;

    #[test]
    fn what_is_behind_one_of_its_key_goes_with_it_and_nothing_else() {
        let mut messages: Vec<Pending> = [Some("a"), Some("b"), Some("a"), None, Some("b"), None]
            .into_iter()
            .zip(1..)
            .map(|(key, seq)| pending(seq, key))
            .collect();
        for broken in [1, 3] {
            messages[broken].unreadable = Some("its headers are odd".into());
        }
        let seqs = |messages: &[Pending]| messages.iter().map(|m| m.seq).collect::<Vec<_>>();
        let mut unordered = messages.clone();
        assert_eq!(seqs(&take_out(&mut unordered, false)), [2, 4]);
        assert_eq!(seqs(&take_out(&mut messages, true)), [2, 4, 5]);
        assert_eq!(seqs(&messages), [1, 3, 6]);
        assert!(take_out(&mut messages, true).is_empty());
    }
}
