//! The verdicts of `inbox_claim`.

/// What happens to a claimed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Run its handler. Its id is now in the inbox.
    Apply,
    /// It was applied before.
    Duplicate,
    /// This copy was dead-lettered before.
    DeadLettered,
    /// Pass it to `inbox_requeue`.
    Defer,
    /// It waits in the queue, or its job is outdated.
    Waiting,
}

impl Verdict {
    pub(super) fn all_apply(verdicts: &[Self]) -> bool {
        verdicts.iter().all(|verdict| *verdict == Self::Apply)
    }

    /// Reads one letter for each message. Returns `None` if a letter is unknown.
    pub(super) fn parse(letters: &str) -> Option<Vec<Self>> {
        let verdict = |letter| match letter {
            b'a' => Some(Self::Apply),
            b'd' => Some(Self::Duplicate),
            b'f' => Some(Self::DeadLettered),
            b's' => Some(Self::Defer),
            b'w' => Some(Self::Waiting),
            _ => None,
        };
        letters.bytes().map(verdict).collect()
    }
}
