//! Compares the configured destinations with the store's, to show what a relay with this
//! configuration would change.

use outbox_core::fleet::{Settings, Shape};
use outbox_core::{Admin, Destination};
use serde::Serialize;

use crate::Error;

/// The destinations that a relay would declare if it started with the caller's configuration.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Configuration {
    /// The destinations.
    pub destinations: Vec<Configured>,
    /// `false` if they are only defaults, which say nothing about a store that others serve.
    pub from_file: bool,
    /// The names of further destinations, which another program delivers.
    #[doc(hidden)]
    pub external: Vec<String>,
}

/// One destination of a [`Configuration`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Configured {
    /// The destination.
    pub destination: Destination,
    /// Whether its `start` is set explicitly.
    pub says_start: bool,
    /// Whether a topic that is added to it also gets its earlier messages, if the first of them is
    /// less than an hour old. Default no: they are reported, and an operator sends them.
    pub catches_up: bool,
    /// Where its broker sends, if the destination's URL does not say all of that.
    #[doc(hidden)]
    pub shape: Option<Shape>,
}

impl Configured {
    /// Returns `destination` as configured.
    pub fn new(destination: Destination, says_start: bool) -> Self {
        Self {
            destination,
            says_start,
            catches_up: false,
            shape: None,
        }
    }

    /// Returns it as a relay publishes it. `store` is the name that the store's messages carry.
    #[doc(hidden)]
    pub fn settings(&self, store: Option<&str>) -> Settings {
        let shape = self.shape.clone();
        let mut shape = shape.unwrap_or_else(|| Shape::of(&self.destination.broker));
        if let Some(name) = store {
            shape.set_store(name);
        }
        Settings {
            destination: self.destination.clone(),
            shape,
            catches_up: self.catches_up,
            proposal: None,
        }
    }
}

/// A stored destination that differs from this configuration.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Difference {
    /// The destination.
    pub destination: String,
    /// What a relay with this configuration would change.
    pub changes: Vec<String>,
}

/// Returns the differences for the configured destinations that exist in the store.
///
/// # Errors
/// When the store cannot be read.
pub async fn find(
    admin: &dyn Admin,
    configuration: &Configuration,
) -> Result<Vec<Difference>, Error> {
    let stored = admin.declared().await?;
    let of_file = configuration.destinations.iter();
    let renamed = renamed(configuration, &stored).map(|(old, new)| Difference {
        destination: new.to_owned(),
        changes: vec![format!(
            "it is new, and {old:?}, which has the same topics, is not in the configuration, so \
             the relay will not start"
        )],
    });
    let roster = match admin.fleet() {
        Some(fleet) => fleet.roster().await.ok(),
        None => None,
    };
    let changes = |configured: &Configured| {
        let ours = &configured.destination;
        let stored = stored.iter().find(|stored| stored.name == ours.name)?;
        let declared = roster.as_ref().and_then(|all| all.declared(&ours.name));
        let mismatches = declared.map(|d| d.mismatches(&configured.settings(d.store())));
        let terms = declared.and_then(|declared| declared.terms.as_ref());
        let is_alias = terms.is_some_and(|terms| !terms.aliases.is_empty())
            && mismatches.as_ref().is_some_and(Vec::is_empty);
        let mut compared = ours.clone();
        if is_alias {
            compared.broker.clone_from(&stored.broker);
        }
        let mut changes = compared.changes(stored);
        // Another URL is reported already.
        changes.extend(
            mismatches
                .filter(|_| ours.broker == stored.broker)
                .unwrap_or_default(),
        );
        (!changes.is_empty()).then(|| Difference {
            destination: ours.name.clone(),
            changes,
        })
    };
    Ok(of_file.filter_map(changes).chain(renamed).collect())
}

/// Detects a likely rename: a configured destination that the store lacks, with the same topics as
/// a stored one that is no longer configured. An explicit `start` shows that the new destination is
/// intended.
pub fn renamed<'a>(
    configuration: &'a Configuration,
    stored: &'a [Destination],
) -> Option<(&'a str, &'a str)> {
    let ours = &configuration.destinations;
    let is_known = |name: &str| stored.iter().any(|stored| stored.name == name);
    let names = ours.iter().map(|ours| &ours.destination.name);
    let names = Vec::from_iter(names.chain(&configuration.external));
    let is_ours = |name: &String| names.contains(&name);
    let new = ours
        .iter()
        .filter(|new| !new.says_start && !is_known(&new.destination.name));
    let mut pairs = new.filter_map(|new| {
        let new = &new.destination;
        let old = stored
            .iter()
            .find(|old| !is_ours(&old.name) && old.patterns == new.patterns)?;
        Some((&*old.name, &*new.name))
    });
    pairs.next()
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}: {}", self.destination, self.changes.join("; "))
    }
}
