//! Repeats discovery for a process that keeps running.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::Listing;
use super::discovery::Discovery;
use crate::config::Settings;

/// The current stores. Discovery ends when the last clone is dropped.
#[derive(Clone)]
pub struct Catalog {
    settings: watch::Sender<Settings>,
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
        let (settings, reloaded) = watch::channel(settings.clone());
        tokio::spawn(repeat(discoveries, reloaded, published));
        Self { settings, listing }
    }

    /// Returns the current listing, and reports each change.
    pub fn watch(&self) -> watch::Receiver<Arc<Listing>> {
        self.listing.clone()
    }

    /// Switches to the stores and discoveries of `settings`, and runs those at once.
    pub fn reload(&self, settings: &Settings) {
        self.settings.send_replace(settings.clone());
    }
}

async fn repeat(
    mut discoveries: Vec<Discovery>,
    mut settings: watch::Receiver<Settings>,
    published: watch::Sender<Arc<Listing>>,
) {
    let mut current = settings.borrow().clone();
    loop {
        let round = async {
            match discoveries.iter().map(|discovery| discovery.due).min() {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
            run_due(&mut discoveries).await;
        };
        tokio::select! {
            () = round => {}
            changed = settings.changed() => {
                if changed.is_err() {
                    return;
                }
                current = settings.borrow_and_update().clone();
                let previous = std::mem::replace(&mut discoveries, Discovery::all(&current));
                discoveries.iter_mut().for_each(|new| new.continue_from(&previous));
                // Otherwise a store that moves from `[stores]` to discovery would briefly be gone.
                run_due(&mut discoveries).await;
            }
        }
        let (old, new) = (
            published.borrow().clone(),
            Listing::of(&current, &discoveries),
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
