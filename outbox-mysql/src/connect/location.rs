//! The database and the server on which a store was last opened.

use serde::{Deserialize, Serialize};

/// Where a store runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Location {
    pub database: String,
    pub server: String,
    /// The server's start time, which is a part of `UUID_SHORT()`.
    pub started: u64,
    /// A hash of the server's machine, port and data directory. Releases up to 1.0.0 record none.
    #[serde(default)]
    pub process: Option<String>,
    /// The addresses by which relays reached it, the latest last.
    pub places: Vec<String>,
}

impl Location {
    /// Returns whether the stored location `json` is on `server`.
    pub(crate) fn is_on(json: &str, server: &str) -> bool {
        serde_json::from_str::<Self>(json).is_ok_and(|home| home.server == server)
    }

    /// Returns whether `now` is the running server that this location was recorded on.
    pub(crate) fn is_same_run(&self, now: &Self) -> bool {
        (&self.server, self.started) == (&now.server, now.started)
            && (self.process.is_none() || self.process == now.process)
    }

    /// Returns whether `now` is this server after a restart, at the same local address of another
    /// machine. Each pod has a name of its own, and its proxy leads to the same server.
    pub(crate) fn is_behind_a_new_proxy(&self, now: &Self) -> bool {
        let local = |place: &String| Some(place.rsplit_once(" on ")?.0.to_owned());
        let is_known = |address: String| {
            self.places
                .iter()
                .any(|p| local(p).as_ref() == Some(&address))
        };
        (&self.server, &self.process) == (&now.server, &now.process)
            && now.places.first().and_then(local).is_some_and(is_known)
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let places = self.places.join(", ");
        write!(
            f,
            "database {:?} of server {}, at {places}",
            self.database, self.server
        )
    }
}
