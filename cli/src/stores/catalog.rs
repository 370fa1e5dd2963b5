//! Repeats discovery for a process that keeps running.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::Listing;
use super::discovery::Discovery;
use crate::config::Settings;

/// New settings, and a channel that closes when their listing is published.
type Reload = (Settings, oneshot::Sender<()>);

/// The current stores. Discovery ends when the last clone is dropped.
#[derive(Clone)]
pub struct Catalog {
    reloads: mpsc::Sender<Reload>,
    listing: watch::Receiver<Arc<Listing>>,
}

impl Catalog {
    /// Runs each discovery once, and then at its interval. A failure is part of the listing.
    pub async fn start(settings: &Settings) -> Self {
        let mut discoveries = Discovery::all(settings);
        run_due(&mut discoveries).await;
        let first = Listing::of(settings, &discoveries);
        log_problems(&Listing::default(), &first);
        let (published, listing) = watch::channel(Arc::new(first));
        let (reloads, requested) = mpsc::channel(1);
        tokio::spawn(repeat(settings.clone(), discoveries, requested, published));
        Self { reloads, listing }
    }

    /// Returns the current listing, and reports each change.
    pub fn watch(&self) -> watch::Receiver<Arc<Listing>> {
        self.listing.clone()
    }

    /// Switches to the stores and discoveries of `settings`. Returns when those have run.
    pub async fn reload(&self, settings: &Settings) {
        let (done, is_done) = oneshot::channel();
        self.reloads.send((settings.clone(), done)).await.ok();
        is_done.await.ok();
    }
}

async fn repeat(
    mut settings: Settings,
    mut discoveries: Vec<Discovery>,
    mut reloads: mpsc::Receiver<Reload>,
    published: watch::Sender<Arc<Listing>>,
) {
    loop {
        let round = async {
            match discoveries.iter().map(|discovery| discovery.due).min() {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
            run_due(&mut discoveries).await;
        };
        let _done = tokio::select! {
            () = round => None,
            reload = reloads.recv() => {
                let Some((new, done)) = reload else { return };
                settings = new;
                let previous = std::mem::replace(&mut discoveries, Discovery::all(&settings));
                discoveries.iter_mut().for_each(|new| new.continue_from(&previous));
                // Otherwise a store that moves from `[stores]` to discovery would briefly be gone.
                run_due(&mut discoveries).await;
                Some(done)
            }
        };
        let (old, new) = (
            published.borrow().clone(),
            Listing::of(&settings, &discoveries),
        );
        if *old != new {
            log_problems(&old, &new);
            published.send_replace(Arc::new(new));
        }
    }
}

async fn run_due(discoveries: &mut [Discovery]) {
    let now = Instant::now();
    let due = discoveries.iter_mut().filter(|d| d.due <= now);
    join_all(due.map(Discovery::run)).await;
}

fn log_problems(old: &Listing, new: &Listing) {
    for problem in new.problems.iter().filter(|p| !old.problems.contains(p)) {
        tracing::warn!("{problem}");
    }
}
