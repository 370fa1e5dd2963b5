//! The figures of one row in the table of all stores.

use std::collections::BTreeSet;
use std::iter::Sum;

use outbox_core::{Count, Figure};
use outbox_operations::verdict::ObservedInbox;

use super::consumers::{figure, queue};

pub const FIGURES: [Figure; 6] = [
    Figure::Waiting,
    Figure::Pending,
    Figure::Retrying,
    Figure::Scheduled,
    Figure::Parked,
    Figure::Dead,
];

#[derive(Clone, Copy, Default)]
pub struct Totals {
    /// In the order of [`FIGURES`].
    pub counts: [Count; 6],
    pub oldest_seconds: Option<f64>,
}

impl Totals {
    pub fn of_inbox(inbox: &ObservedInbox) -> Self {
        let mut names = BTreeSet::from_iter(inbox.overview.iter().map(|one| &one.consumer));
        names.extend(inbox.failures.iter().map(|one| &one.consumer));
        names.extend(inbox.standings.iter().map(|one| &one.consumer));
        let consumers = names.into_iter().map(|name| {
            let mut own = queue(name, &inbox.overview, &inbox.failures);
            let lag = inbox.standings.iter().find(|one| one.consumer == *name);
            // The rest of its lag waits in a broker.
            let unapplied = lag.and_then(|lag| lag.waiting).unwrap_or(0);
            own.waiting += unapplied.saturating_sub(figure(&own, Figure::Waiting).value);
            Self {
                counts: FIGURES.map(|of| figure(&own, of)),
                oldest_seconds: lag.and_then(|lag| lag.behind_seconds).map(|age| age as f64),
            }
        });
        consumers.sum()
    }

    /// Returns zero for a figure that is not summed.
    pub fn get(&self, figure: Figure) -> Count {
        let at = FIGURES.iter().position(|known| *known == figure);
        at.map_or_else(Count::default, |at| self.counts[at])
    }

    pub fn backlog(&self) -> u64 {
        self.counts[0].value
    }
}

impl Sum for Totals {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self {
            counts: std::array::from_fn(|at| [a.counts[at], b.counts[at]].into_iter().sum()),
            oldest_seconds: a
                .oldest_seconds
                .into_iter()
                .chain(b.oldest_seconds)
                .reduce(f64::max),
        })
    }
}
