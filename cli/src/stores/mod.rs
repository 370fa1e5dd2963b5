//! The stores of a configuration that has several: the listed ones, and those that discovery finds.

mod catalog;
mod discovery;

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::config::store_url::Location;
use crate::config::{Settings, StoreSettings};
use crate::exit::{Exit, Problem};
pub use catalog::Catalog;
use discovery::Discovery;

/// An error lists at most this many names.
const NAMES_SHOWN: usize = 5;

const NO_STORES: &str = "no stores were found. Hint: check [stores] and the discovery query";

/// The stores at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Listing {
    /// By name.
    pub stores: BTreeMap<String, StoreSettings>,
    /// Failed queries and skipped names, without secrets. Each is a complete sentence.
    pub problems: Vec<String>,
    /// The exit code of the first problem.
    pub exit: Option<Exit>,
}

impl Listing {
    /// Adds the discovered stores to the listed ones. Of two that clash, the first one stays.
    fn of(settings: &Settings, discoveries: &[Discovery]) -> Self {
        let mut listing = Self::default();
        let mut names = BTreeMap::new();
        for (name, store) in settings.listed_stores() {
            names.extend(Location::of(store).map(|location| (location, name)));
            listing.stores.insert(name.clone(), store.clone());
        }
        for discovery in discoveries {
            let mut skipped = discovery.invalid.clone();
            for (name, (store, location)) in &discovery.stores {
                match (listing.stores.get(name), names.get(location)) {
                    // An entry may give a discovered store other settings.
                    (Some(first), _) if is_at(first, location) => {}
                    (Some(_), _) => skipped.push(format!("{name:?} is another store's name")),
                    (None, Some(first)) => {
                        skipped.push(format!("{name:?} is the same database as {first:?}"));
                    }
                    (None, None) => {
                        names.insert(location.clone(), name);
                        listing.stores.insert(name.clone(), store.clone());
                    }
                }
            }
            if let Some(failure) = &discovery.failure {
                listing.report(discovery, failure.exit, &failure.text);
            }
            if !skipped.is_empty() {
                let text = format!(
                    "skipped names: {}. Hint: exclude them in the query, or list them in [stores] \
                     under other names",
                    first_few(&skipped)
                );
                listing.report(discovery, Exit::Config, &text);
            }
        }
        // A mistyped query must not look like a healthy system.
        if listing.stores.is_empty() && listing.problems.is_empty() {
            listing.problems.push(NO_STORES.to_owned());
            listing.exit = Some(Exit::NotFound);
        }
        listing
    }

    /// Returns this listing without the problem that it has no store.
    pub fn allow_empty(self) -> Self {
        match self.problems == [NO_STORES] {
            true => Self::default(),
            false => self,
        }
    }

    fn report(&mut self, discovery: &Discovery, exit: Exit, text: &str) {
        self.problems.push(format!("{discovery}: {text}"));
        self.exit.get_or_insert(exit);
    }
}

fn is_at(store: &StoreSettings, other: &Location) -> bool {
    Location::of(store).is_ok_and(|at| at.server == other.server && at.database == other.database)
}

fn first_few(items: &[String]) -> String {
    let shown = items[..items.len().min(NAMES_SHOWN)].join(", ");
    match items.len().saturating_sub(NAMES_SHOWN) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// Returns the stores, after one round of discovery.
pub async fn list(settings: &Settings) -> Listing {
    list_within(settings, None).await
}

/// Like [`list`]. A query that takes longer than `limit` fails.
pub async fn list_within(settings: &Settings, limit: Option<Duration>) -> Listing {
    let mut discoveries = Discovery::all(settings);
    for discovery in &mut discoveries {
        discovery.timeout = discovery.timeout.min(limit.unwrap_or(Duration::MAX));
    }
    join_all(discoveries.iter_mut().map(Discovery::run)).await;
    Listing::of(settings, &discoveries)
}

/// Resolves `--store NAME`, and returns the settings of that store. Without that flag, returns
/// `settings` as they are.
///
/// # Errors
/// [`Exit::NotFound`] if no store has the name, or the code of a discovery that failed.
pub async fn select(settings: &Settings) -> Result<Settings, Problem> {
    let Some(name) = &settings.selected else {
        return Ok(settings.clone());
    };
    let mut discoveries = Discovery::all(settings);
    join_all(discoveries.iter_mut().map(Discovery::run)).await;
    let mut stores = Listing::of(settings, &discoveries).stores;
    if let Some(store) = stores.remove(name) {
        return Ok(settings.for_store(name, store));
    }
    let failure = (discoveries.iter()).find_map(|one| Some((one, one.failure.as_ref()?)));
    let (exit, reason) = match failure {
        Some((discovery, failure)) => (failure.exit, format!("{discovery}: {}", failure.text)),
        None if stores.is_empty() => {
            let text = "there is no store. Hint: check [stores] and the discovery query";
            (Exit::NotFound, text.to_owned())
        }
        None => {
            let names = first_few(&stores.into_keys().collect::<Vec<_>>());
            let text = format!("no store has this name. Hint: pass a URL, or one of {names}");
            (Exit::NotFound, text)
        }
    };
    let text = format!("select the store {name:?}: {reason}");
    Err(Problem::new(exit, text))
}
