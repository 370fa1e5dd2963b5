//! Makes one call for the peeks, and one for the claims, of all workers that are waiting for them.

use std::sync::Arc;

use outbox_core::Inbox;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::claim::Claim;
use super::verdict::Verdict;
use crate::state::State;

/// A call takes no further worker's messages once it has this many.
const MESSAGES_MAX: usize = 1_024;

type Request = (Claim, oneshot::Sender<Vec<Verdict>>);

/// If a shared call fails, each worker makes its own, so a locked message fails no other.
#[derive(Clone)]
pub(crate) struct Completer {
    peeks: mpsc::Sender<Request>,
    claims: mpsc::Sender<Request>,
}

impl Completer {
    pub(crate) fn start<I: Inbox>(state: &Arc<State<I>>, tasks: &mut JoinSet<()>) -> Self {
        let [peeks, claims] = [true, false].map(|peeks| {
            let (sender, requests) = mpsc::channel(state.settings.workers);
            tasks.spawn(serve(state.clone(), requests, peeks));
            sender
        });
        Self { peeks, claims }
    }

    pub(super) async fn peek(&self, claim: &Claim) -> Option<Vec<Verdict>> {
        request(&self.peeks, claim).await
    }

    pub(super) async fn complete(&self, claim: &Claim) -> Option<Vec<Verdict>> {
        request(&self.claims, claim).await
    }
}

async fn request(requests: &mpsc::Sender<Request>, claim: &Claim) -> Option<Vec<Verdict>> {
    let (reply, verdicts) = oneshot::channel();
    requests.send((claim.clone(), reply)).await.ok()?;
    verdicts.await.ok()
}

async fn serve<I: Inbox>(state: Arc<State<I>>, mut requests: mpsc::Receiver<Request>, peeks: bool) {
    let mut waiting = Vec::new();
    while !waiting.is_empty() || requests.recv_many(&mut waiting, MESSAGES_MAX).await > 0 {
        let mut all = Claim {
            references: String::new(),
            count: 0,
            ..waiting[0].0
        };
        let joins = |(claim, _): &mut Request| {
            let joins = (claim.attempts, claim.recorded) == (all.attempts, all.recorded)
                && all.count < MESSAGES_MAX;
            if joins {
                all.references += &claim.references;
                all.count += claim.count;
            }
            joins
        };
        let group: Vec<_> = waiting.extract_if(.., joins).collect();
        let verdicts = match peeks {
            true => all.peek(&state).await,
            false => all.complete(&state).await,
        };
        if let Ok(mut verdicts) = verdicts.map(Vec::into_iter) {
            for (claim, reply) in group {
                // A shutdown may have abandoned the worker.
                let _ = reply.send(verdicts.by_ref().take(claim.count).collect());
            }
        }
    }
}
