//! Publishes to several targets concurrently.

use std::collections::HashMap;
use std::hash::Hash;

use futures_util::future::join_all;
use outbox_core::{Answer, Batch, Outcome, Pending};

/// Splits `batch` by target, and runs `publish` on the parts concurrently, so a slow target does
/// not delay the others. All messages of a key must have the same target.
pub async fn side_by_side<P, F>(
    batch: &Batch,
    place_of: impl Fn(&Pending) -> P,
    publish: impl Fn(Batch) -> F,
) -> Answer
where
    P: Eq + Hash,
    F: Future<Output = Answer>,
{
    let mut places: HashMap<P, Vec<usize>> = HashMap::new();
    for (n, message) in batch.messages.iter().enumerate() {
        places.entry(place_of(message)).or_default().push(n);
    }
    let parts = places.into_values().map(|part| {
        let messages = part.iter().map(|n| batch.messages[*n].clone());
        let sending = publish(Batch {
            messages: messages.collect(),
            fence: batch.fence.clone(),
            ..*batch
        });
        async move { (part, sending.await) }
    });
    let mut answer = Answer {
        outcomes: vec![Outcome::Untried; batch.messages.len()],
        stopped: None,
    };
    for (part, answered) in join_all(parts).await {
        for (n, outcome) in part.into_iter().zip(answered.outcomes) {
            answer.outcomes[n] = outcome;
        }
        answer.stopped = answer.stopped.or(answered.stopped);
    }
    answer
}
