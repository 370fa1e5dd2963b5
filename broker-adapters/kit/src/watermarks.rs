//! Notices when a broker's offsets go back: it has then lost records that it acknowledged.

use std::collections::HashMap;
use std::ops::Range;

use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::Loss;

/// With more partitions than this, all are dropped. Names that contain the key are unbounded.
const PLACES_MAX: usize = 20_000;
/// With more spans than this, the older ones of a partition are merged.
const SPANS_MAX: usize = 32;
/// A span is extended while its messages are this close in time.
const SPAN_TIME: TimeDelta = TimeDelta::seconds(10);
/// Further losses are merged into the last one until they are taken.
const LOSSES_MAX: usize = 100;

/// The offsets that a broker has acknowledged in each partition or stream, whose name appears in
/// alerts.
#[derive(Debug, Default)]
pub struct Watermarks {
    places: HashMap<String, Place>,
    /// The partitions in which the broker has rejected a batch for a gap, with its reason.
    suspects: HashMap<String, String>,
    losses: Vec<Loss>,
}

#[derive(Debug)]
struct Place {
    offsets: Range<i64>,
    /// The end of each range of offsets, and when its oldest message was enqueued.
    spans: Vec<(i64, DateTime<Utc>)>,
    /// Others write here too. They may have used lost offsets again, which hides a part of a loss.
    is_shared: bool,
}

impl Watermarks {
    /// Returns the offset after the last acknowledged record.
    pub fn end(&self, place: &str) -> Option<i64> {
        self.places.get(place).map(|place| place.offsets.end)
    }

    /// The broker has stored messages at `offsets`, of which the oldest was enqueued at `oldest`.
    /// `floor` is what [`Self::end`] returned before the request was sent, because the responses to
    /// concurrent requests arrive in any order.
    pub fn stored(
        &mut self,
        name: &str,
        floor: Option<i64>,
        offsets: Range<i64>,
        oldest: DateTime<Utc>,
    ) {
        let (first, reason) = (offsets.start, self.suspects.remove(name));
        let Some(place) = self.places.get_mut(name) else {
            if self.places.len() >= PLACES_MAX {
                self.places.clear();
            }
            let place = Place {
                spans: vec![(offsets.end, oldest)],
                offsets,
                is_shared: false,
            };
            self.places.insert(name.to_owned(), place);
            return;
        };
        let end = place.offsets.end;
        // A floor above the end is from before a loss that is already reported.
        if let Some(floor) = floor.filter(|floor| first < *floor && *floor <= end) {
            let text = format!("{name} went back from offset {floor} to {first}");
            let (mut loss, has_lost_all) = (place.loss(text, first), first <= place.offsets.start);
            place.spans.retain(|(end, _)| *end <= first);
            // A part of the span at this offset is still there.
            place.spans.push((offsets.end, loss.since.min(oldest)));
            place.offsets = place.offsets.start.min(first)..offsets.end;
            if has_lost_all {
                let spans = self.places.values().flat_map(|place| &place.spans);
                loss.since = spans.fold(loss.since, |since, (_, oldest)| since.min(*oldest));
            }
            return self.add(loss);
        }
        place.is_shared |= first != end;
        // Without other writers, an unbroken offset shows that only the producer's state had
        // expired.
        let reason = reason.filter(|_| place.is_shared);
        let loss = reason.map(|reason| place.loss(format!("{name}: {reason}"), end - 1));
        place.extend(offsets.end.max(end), oldest);
        if let Some(loss) = loss {
            self.add(loss);
        }
    }

    /// The broker has rejected a batch because the previous one is not there. The next offset shows
    /// how much is lost.
    pub fn suspect(&mut self, place: &str, reason: String) {
        if self.places.contains_key(place) {
            self.suspects.insert(place.to_owned(), reason);
        }
    }

    /// Returns the losses since the last call, and the suspicions that no offset has cleared.
    pub fn take_losses(&mut self) -> Vec<Loss> {
        for (name, reason) in std::mem::take(&mut self.suspects) {
            if let Some(place) = self.places.get(&name) {
                let mut loss = place.loss(format!("{name}: {reason}"), place.offsets.end - 1);
                loss.may_be_older = true;
                self.add(loss);
            }
        }
        std::mem::take(&mut self.losses)
    }

    /// Forgets all offsets, because the address leads to another broker now.
    pub fn clear(&mut self) {
        self.places.clear();
    }

    fn add(&mut self, loss: Loss) {
        match self.losses.get_mut(LOSSES_MAX - 1) {
            Some(last) => {
                last.since = last.since.min(loss.since);
                last.may_be_older |= loss.may_be_older;
            }
            None => self.losses.push(loss),
        }
    }
}

impl Place {
    /// Returns the loss of everything from offset `first` on. It begins at the last span that is
    /// left, because a restore takes from other partitions what they got after that.
    fn loss(&self, text: String, first: i64) -> Loss {
        let left = self.spans.iter().rposition(|(end, _)| *end <= first);
        let lost = self.spans[left.unwrap_or(0)..].iter();
        let since = lost.map(|(_, oldest)| *oldest).min();
        let mut loss = Loss::new(text, since.unwrap_or_else(Utc::now));
        loss.may_be_older = self.is_shared || first < self.offsets.start;
        loss
    }

    fn extend(&mut self, end: i64, oldest: DateTime<Utc>) {
        self.offsets.end = end;
        match self.spans.last_mut() {
            Some(last) if oldest < last.1 + SPAN_TIME => *last = (end, oldest.min(last.1)),
            _ => self.spans.push((end, oldest)),
        }
        if self.spans.len() > SPANS_MAX {
            let (older, newer) = self.spans.split_at(SPANS_MAX / 2);
            let merge = |pair: &[(i64, DateTime<Utc>); 2]| (pair[1].0, pair[0].1.min(pair[1].1));
            let merged = older.as_chunks().0.iter().map(merge);
            self.spans = merged.chain(newer.iter().copied()).collect();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(n: i64) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH + TimeDelta::minutes(n)
    }

    /// Stores ten records at each of `firsts`. Those at offset N were enqueued at minute N.
    fn store(marks: &mut Watermarks, firsts: impl IntoIterator<Item = i64>) {
        for first in firsts {
            marks.stored("p", marks.end("p"), first..first + 10, minute(first));
        }
    }

    fn taken(marks: &mut Watermarks) -> Vec<(DateTime<Utc>, bool)> {
        let losses = marks.take_losses().into_iter();
        losses.map(|loss| (loss.since, loss.may_be_older)).collect()
    }

    #[test]
    fn loss_is_reported_once_and_covers_every_lost_message() {
        for back_to in [0, 100, 105, 2_000, 4_980] {
            let mut marks = Watermarks::default();
            store(&mut marks, (100..5_000).step_by(10));
            assert_eq!(taken(&mut marks), []);
            store(&mut marks, [back_to, back_to + 10]);
            let [(since, may_be_older)] = taken(&mut marks)[..] else {
                panic!("one loss from {back_to}");
            };
            assert!(since <= minute(back_to.max(100)), "{back_to}: {since}");
            assert_eq!(may_be_older, back_to < 100);
            assert!(back_to != 4_980 || since == minute(4_970), "{since}");
        }
    }

    #[test]
    fn loss_of_a_whole_place_covers_what_other_places_got_before_it() {
        let mut marks = Watermarks::default();
        marks.stored("other", None, 0..10, minute(-5));
        store(&mut marks, [0, 10, 0]);
        assert_eq!(taken(&mut marks), [(minute(-5), false)]);
    }

    #[test]
    fn responses_in_another_order_are_no_loss() {
        let mut marks = Watermarks::default();
        store(&mut marks, [0]);
        for first in [20, 10] {
            marks.stored("p", Some(10), first..first + 10, minute(first));
        }
        assert_eq!((taken(&mut marks), marks.end("p")), (vec![], Some(30)));
    }

    #[test]
    fn gap_in_sequence_numbers_is_a_loss_unless_the_offsets_continue() {
        for (next, expected) in [
            (Some(20), vec![]),
            (Some(10), vec![(minute(0), false)]),
            (Some(70), vec![(minute(0), true)]),
            (None, vec![(minute(0), true)]),
        ] {
            let mut marks = Watermarks::default();
            store(&mut marks, [0, 10]);
            marks.suspect("p", "a gap".to_owned());
            store(&mut marks, next);
            assert_eq!(taken(&mut marks), expected, "{next:?}");
        }
    }
}
