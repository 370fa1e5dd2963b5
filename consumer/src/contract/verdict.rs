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

    /// Returns whether a job that ends with it lets its lane continue.
    pub(super) fn advances(self) -> bool {
        matches!(self, Self::Apply | Self::Duplicate | Self::DeadLettered)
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_lane_advances_as_in_every_language() {
        for case in crate::contract::policy_vectors("verdicts") {
            let verdicts = super::Verdict::parse(case["letter"].as_str().expect("a letter"));
            assert_eq!(
                case["advanced"],
                verdicts.expect("known")[0].advances(),
                "{case}"
            );
        }
    }
}
