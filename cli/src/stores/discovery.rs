//! Runs one `[[discovery]]`, and remembers the stores that it found last.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use outbox_core::check_store_name;
use tokio::time::{Instant, timeout};

use crate::config::store_url::Location;
use crate::config::{DiscoverySettings, Settings, StoreSettings};
use crate::exit::{Exit, Problem};
use crate::redact::redact;
use crate::store::{NameQuery, backend};

const TIMEOUT: Duration = Duration::from_secs(10);

/// More rows than this mean a wrong query.
const ROWS_MAX: usize = 100_000;

/// An invalid name is shown up to this many characters.
const CHARS_SHOWN: usize = 40;

pub(super) struct Discovery {
    /// Its position in the file, from 1.
    number: usize,
    settings: DiscoverySettings,
    defaults: StoreSettings,
    /// The stores of the last query that found any.
    pub stores: BTreeMap<String, (StoreSettings, Location)>,
    /// Describes each invalid name of the last query that succeeded.
    pub invalid: Vec<String>,
    /// Why the last query changed nothing.
    pub failure: Option<Problem>,
    /// Covers connecting and the query.
    pub timeout: Duration,
    /// When the next query is due.
    pub due: Instant,
}

impl fmt::Display for Discovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let url = self.settings.url.masked_url();
        write!(f, "discovery {} ({url})", self.number)
    }
}

impl Discovery {
    /// Returns the discoveries of `settings`, none of which has run.
    pub fn all(settings: &Settings) -> Vec<Self> {
        let new = |(discovery, number): (&DiscoverySettings, usize)| Self {
            number,
            settings: discovery.clone(),
            defaults: settings.store.clone(),
            stores: BTreeMap::new(),
            invalid: Vec::new(),
            failure: None,
            timeout: TIMEOUT,
            due: Instant::now(),
        };
        settings.discovery.iter().zip(1..).map(new).collect()
    }

    /// Takes over the names of the `previous` discoveries that have the same template, so that a
    /// query that fails after a reload removes nothing.
    pub fn continue_from(&mut self, previous: &[Self]) {
        let pattern = self.settings.pattern();
        let same = previous.iter().filter(|d| d.settings.pattern() == pattern);
        let names = same.flat_map(|discovery| discovery.stores.keys());
        let stores = names.filter_map(|name| Some((name.clone(), self.store(name).ok()?)));
        self.stores = stores.collect();
    }

    /// Runs the query. If it fails or finds no store, the previous stores stay.
    pub async fn run(&mut self) {
        self.failure = match self.query().await {
            Ok(rows) => self.accept(rows).err(),
            Err(problem) => {
                let text = format!("failed to {}", problem.text);
                Some(Problem::new(problem.exit, text))
            }
        };
        self.due = Instant::now() + self.settings.interval.0;
    }

    async fn query(&mut self) -> Result<Vec<Option<String>>, Problem> {
        let invalid = |text| Problem::new(Exit::Config, format!("read the configuration: {text}"));
        self.reread_template().map_err(invalid)?;
        let database = self.defaults.inherited_by(self.settings.url.clone());
        let backend = backend(&database.map_err(invalid)?)?;
        let query = NameQuery {
            sql: &self.settings.query,
            rows_max: ROWS_MAX + 1,
            timeout: self.timeout,
        };
        let rows = timeout(query.timeout, backend.names(query))
            .await
            .map_err(|_| {
                let text = format!(
                    "run the query: no result within {:.1?}. Hint: check the server and the query",
                    query.timeout
                );
                Problem::new(Exit::Unreachable, text)
            })??;
        if rows.len() > ROWS_MAX {
            let text = format!(
                "run the query: it returns more than {ROWS_MAX} rows. Hint: return each store once"
            );
            return Err(Problem::new(Exit::Config, text));
        }
        Ok(rows)
    }

    /// A template in a file may have a new password.
    fn reread_template(&mut self) -> Result<(), String> {
        let mut current = self.settings.clone();
        current.store_url.reread("store_url")?;
        if current.store_url != self.settings.store_url {
            current.pattern()?;
            self.settings = current;
            let names = self.stores.keys();
            let stores = names.map(|name| Ok((name.clone(), self.store(name)?)));
            self.stores = stores.collect::<Result<_, String>>()?;
        }
        Ok(())
    }

    fn accept(&mut self, rows: Vec<Option<String>>) -> Result<(), Problem> {
        let (mut found, mut invalid) = (BTreeMap::new(), Vec::new());
        for row in rows {
            let Some(name) = row else {
                invalid.push("NULL is not a name".to_owned());
                continue;
            };
            let known = self.stores.get(&name).cloned();
            match known.map_or_else(|| self.store(&name), Ok) {
                Ok(store) => drop(found.insert(name, store)),
                Err(rule) => invalid.push(format!("{} is invalid ({rule})", shown(&name))),
            }
        }
        // The rows' order may differ each time, but the report must not.
        invalid.sort();
        invalid.dedup();
        self.invalid = invalid;
        if found.is_empty() && !self.stores.is_empty() {
            let text = "the query finds no store, so the previous ones are kept. Hint: check the \
                        query and the login's privileges. To remove them all, restart";
            return Err(Problem::new(Exit::NotFound, text));
        }
        self.stores = found;
        Ok(())
    }

    fn store(&self, name: &str) -> Result<(StoreSettings, Location), String> {
        check_store_name(name)?;
        let store = self.settings.store(name, &self.defaults)?;
        let location = Location::of(&store)?;
        Ok((store, location))
    }
}

/// Quotes a name from a database. It may be long, have control characters, or be a URL.
fn shown(name: &str) -> String {
    let name = redact(name);
    let start: String = name.chars().take(CHARS_SHOWN).collect();
    let more = if start.len() < name.len() { "…" } else { "" };
    format!("\"{}\"{more}", start.escape_default())
}
