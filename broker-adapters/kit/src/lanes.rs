//! Sends messages concurrently, but those of one key in sequence.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::future::Future;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use outbox_core::{Answer, Batch, Outcome, Pending, Stopped};
use tokio::task::coop::{consume_budget, unconstrained};
use tokio::time::Instant;

use crate::deadline::SLOWEST_LINK;

/// Bytes in flight before the link has shown its speed. The slowest link carries them in 4 s,
/// which is the shortest timeout of any adapter.
const WINDOW_START: usize = 4 * SLOWEST_LINK;

/// Sends the messages of `batch` one by one, up to `width` at a time.
///
/// A key's messages go in sequence, and stop at the first that is not sent. Keys do not wait for
/// each other. `send` returns its message's outcome, or reports that the whole broker has stopped.
/// After that, or after the batch's timeout, no new send starts, and those in flight are awaited.
///
/// The bytes in flight start at 128 KiB and grow to what the link carries in two seconds. A larger
/// message is sent alone.
pub async fn lanes<'a, F>(batch: &'a Batch, width: usize, send: impl Fn(&'a Pending) -> F) -> Answer
where
    F: Future<Output = Result<Outcome, Stopped>>,
{
    let send_one = |messages: Vec<&'a Pending>| {
        let sending = send(messages[0]);
        async move {
            let (outcome, stopped) = match sending.await {
                Ok(outcome) => (outcome, None),
                Err(stopped) => (Outcome::Untried, Some(stopped)),
            };
            Answer {
                outcomes: vec![outcome],
                stopped,
            }
        }
    };
    grouped_lanes(batch, width, 1, send_one).await
}

/// As [`lanes()`], for a broker that takes up to `most` messages per request and may reject some. A
/// request never has two messages with the same key. `send` returns their outcomes in order.
pub async fn grouped_lanes<'a, F>(
    batch: &'a Batch,
    width: usize,
    most: usize,
    send: impl Fn(Vec<&'a Pending>) -> F,
) -> Answer
where
    F: Future<Output = Answer>,
{
    lanes_with_window(batch, width, most, WINDOW_START, send).await
}

/// Like [`grouped_lanes`], but allows at least `window` bytes in flight. Use it where the timeout
/// of a request is long enough for the slowest link to carry that many.
pub async fn lanes_with_window<'a, F>(
    batch: &'a Batch,
    width: usize,
    most: usize,
    window: usize,
    send: impl Fn(Vec<&'a Pending>) -> F,
) -> Answer
where
    F: Future<Output = Answer>,
{
    let began = Instant::now();
    let sizes: Vec<_> = batch.messages.iter().map(Pending::size).collect();
    let (mut in_flight, mut acknowledged) = (0, 0);
    let mut keys = Keys::of(batch);
    let mut answer = Answer {
        outcomes: vec![Outcome::Untried; batch.messages.len()],
        stopped: None,
    };
    let mut requests = FuturesUnordered::new();
    loop {
        // Three times what was acknowledged, and at most two seconds' worth at that rate.
        let earned = acknowledged as f64 * (2.0 / began.elapsed().as_secs_f64()).min(3.0);
        let window = window.max(earned as usize);
        while requests.len() < width.max(1)
            && answer.stopped.is_none()
            && began.elapsed() < batch.patience
            && let Some(group) = keys.next(most, &sizes, window, in_flight)
        {
            in_flight += group.iter().map(|n| sizes[*n]).sum::<usize>();
            let sending = send(group.iter().map(|n| &batch.messages[*n]).collect());
            requests.push(async move { (group, sending.await) });
        }
        // Once tokio's task budget is used up, every ready request would be polled in vain.
        let Some((group, part)) = unconstrained(requests.next()).await else {
            return answer;
        };
        consume_budget().await;
        in_flight -= group.iter().map(|n| sizes[*n]).sum::<usize>();
        for (message, outcome) in group.into_iter().zip(part.outcomes) {
            if matches!(outcome, Outcome::Sent { .. }) {
                acknowledged += sizes[message];
                keys.goes_on_behind(message);
            }
            answer.outcomes[message] = outcome;
        }
        // Being fenced takes precedence over an outage.
        match (&answer.stopped, part.stopped) {
            (Some(_), Some(Stopped::Outage(_))) | (_, None) => {}
            (_, stopped) => answer.stopped = stopped,
        }
    }
}

/// Which message may go next. Keys with most messages left come first: they take longest.
struct Keys {
    /// For each message, how many of its key remain, and the index of the next.
    chain: Vec<(usize, Option<usize>)>,
    ready: BinaryHeap<(usize, Reverse<usize>)>,
}

impl Keys {
    fn of(batch: &Batch) -> Self {
        let mut chain = vec![(1, None); batch.messages.len()];
        let mut firsts = HashMap::new();
        let mut ready = BinaryHeap::new();
        for (n, message) in batch.messages.iter().enumerate().rev() {
            match message.key_ref().filter(|_| batch.ordered) {
                None => ready.push((1, Reverse(n))),
                Some(key) => {
                    if let Some(next) = firsts.insert(key, n) {
                        chain[n] = (chain[next].0 + 1, Some(next));
                    }
                }
            }
        }
        ready.extend(firsts.into_values().map(|n| (chain[n].0, Reverse(n))));
        Self { chain, ready }
    }

    /// Returns up to `most` messages of different keys that fit into `window`. With nothing in
    /// flight, the first message always fits.
    fn next(
        &mut self,
        most: usize,
        sizes: &[usize],
        window: usize,
        mut in_flight: usize,
    ) -> Option<Vec<usize>> {
        let mut next = Vec::new();
        while next.len() < most
            && let Some(&(_, Reverse(n))) = self.ready.peek()
            && (in_flight == 0 || in_flight + sizes[n] <= window)
        {
            self.ready.pop();
            in_flight += sizes[n];
            next.push(n);
        }
        (!next.is_empty()).then_some(next)
    }

    fn goes_on_behind(&mut self, message: usize) {
        if let (_, Some(next)) = self.chain[message] {
            self.ready.push((self.chain[next].0, Reverse(next)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::time::Duration;

    use outbox_core::{Class, Failure};

    use super::*;
    use crate::testing::pending;

    const MS: Duration = Duration::from_millis(1);

    fn batch(keys: &[Option<&str>]) -> Batch {
        let messages = keys.iter().enumerate();
        let messages = messages
            .map(|(n, key)| pending(n as i64, "t", *key))
            .collect();
        Batch {
            patience: Duration::from_secs(1),
            ..crate::testing::batch("d", 1, messages)
        }
    }

    const SENT: Outcome = Outcome::Sent { duplicate: false };

    #[tokio::test(start_paused = true)]
    async fn a_hot_key_costs_its_own_length_and_no_barrier() {
        // 40 of one key among 400 others, ten at a time: 44 rounds, where waves would take 80.
        let hot = (0..440).map(|n| (n % 11 == 0).then_some("hot"));
        let batch = batch(&hot.collect::<Vec<_>>());
        let (requests, most) = (Cell::new(0), Cell::new(0));
        let order = RefCell::new(Vec::new());
        let began = Instant::now();
        let answer = lanes(&batch, 10, async |message| {
            requests.set(requests.get() + 1);
            most.set(most.get().max(requests.get()));
            tokio::time::sleep(10 * MS).await;
            requests.set(requests.get() - 1);
            if message.key.is_some() {
                order.borrow_mut().push(message.seq);
            }
            Ok(SENT)
        })
        .await;
        assert!(answer.outcomes.iter().all(|o| *o == SENT) && answer.stopped.is_none());
        assert_eq!(most.get(), 10);
        assert!(order.borrow().is_sorted() && order.borrow().len() == 40);
        assert!(began.elapsed() <= 450 * MS, "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_of_a_key_is_tried_behind_a_failure_unless_nobody_asked_for_order() {
        let mut batch = batch(&[Some("a"), Some("b"), Some("a"), Some("b"), None]);
        let failure = || {
            Outcome::Failed(Failure {
                class: Class::Outage,
                text: "its queue is full".into(),
            })
        };
        let send = async |message: &Pending| {
            Ok(match message.seq {
                0 => failure(),
                _ => SENT,
            })
        };
        let answer = lanes(&batch, 4, send).await;
        assert_eq!(
            answer.outcomes,
            [failure(), SENT, Outcome::Untried, SENT, SENT]
        );
        batch.ordered = false;
        let answer = lanes(&batch, 4, send).await;
        assert_eq!(answer.outcomes, [failure(), SENT, SENT, SENT, SENT]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_with_many_messages_holds_none_behind_another_of_its_key() {
        let batch = batch(&[Some("a"), Some("a"), Some("b"), None, None, Some("b")]);
        let requests = RefCell::new(Vec::new());
        let answer = grouped_lanes(&batch, 1, 3, async |messages| {
            let seqs: Vec<_> = messages.iter().map(|message| message.seq).collect();
            let refused = |seq| match seq {
                2 => Outcome::Untried,
                _ => SENT,
            };
            let outcomes = seqs.iter().map(|seq| refused(*seq)).collect();
            requests.borrow_mut().push(seqs);
            Answer {
                outcomes,
                stopped: None,
            }
        })
        .await;
        assert_eq!(requests.into_inner(), [vec![0, 2, 3], vec![1, 4]]);
        assert_eq!(answer.outcomes[5], Outcome::Untried);
    }

    #[tokio::test(start_paused = true)]
    async fn sent_messages_are_reported_after_a_timeout_or_an_outage() {
        let batch = batch(&[None; 100]);
        let slow = async |_: &Pending| {
            tokio::time::sleep(100 * MS).await;
            Ok(SENT)
        };
        let answer = lanes(&batch, 2, slow).await;
        let sent = answer.outcomes.iter().filter(|o| **o == SENT).count();
        assert_eq!((sent, answer.stopped), (20, None));

        let cut = async |message: &Pending| {
            tokio::time::sleep(MS).await;
            match message.seq {
                ..50 => Ok(SENT),
                _ => Err(Stopped::Outage("reset".into())),
            }
        };
        let answer = lanes(&batch, 10, cut).await;
        assert_eq!(answer.outcomes[..50], vec![SENT; 50]);
        assert_eq!(answer.outcomes[50..], vec![Outcome::Untried; 50]);
        assert!(matches!(answer.stopped, Some(Stopped::Outage(_))));
    }
}
