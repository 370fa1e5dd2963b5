//! Which store this is: a copy must not publish, and no two may publish under one history.
//!
//! Brokers know a message by the store's history and its seq. The store records where it was last
//! opened, and each session compares that with what it finds:
//!
//! | found | means | then |
//! |---|---|---|
//! | no record | no relay has opened it yet | a history starts |
//! | another database name | a dump was loaded elsewhere | stop until `outbox adopt` |
//! | the same running server | nothing changed | continue; a new address is recorded |
//! | a new start, at a known address | a restart | continue |
//! | a new start on the same machine and directory, through a new pod's proxy | a restart | continue |
//! | another server, at a known address | a failover | a new history starts |
//! | a new start or server, at a new address | moved, or a copy | stop until `outbox adopt` |
//!
//! A promoted replica may give seqs to other messages than its source did, so it cannot keep the
//! history.

use outbox_core::StoreError;
use uuid::Uuid;

use crate::connect::location::Location;
use crate::connect::pool::Db;
use crate::connect::server::SERVER;
use crate::error::{corrupt, missing_row, other};
use crate::sql::{Sql, sql};

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_mysql::identity";

/// Addresses that are remembered. A relay behind a local proxy has a new one on each machine.
const ADDRESSES_MAX: usize = 32;

/// Relays that find a restarted store at the same time write one after the other.
const ATTEMPTS_MAX: usize = 100;

/// Distinguishes servers that have the same id and started in the same second, as MariaDB's with
/// the default `server_id` can after a reboot. A UUID ends with the machine's network address. None
/// of these changes while a server runs.
const PROCESS: Sql = Sql::fixed(
    "left(sha2(concat_ws(' ', @@hostname, @@port, @@datadir, right(uuid(), 12)), 256), 16)",
);

/// The server that responded, and the store's history there. A seq is valid only within one origin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub server: String,
    pub history: Option<String>,
}

/// What the store has recorded, and what is found now.
pub(crate) struct Identity {
    /// The history, the location, and the location's JSON as it is stored.
    known: Option<(String, Location, String)>,
    pub here: Location,
}

impl Identity {
    pub(crate) async fn read(db: &mut Db, address: String) -> Result<Self, StoreError> {
        let query = sql!(
            "select history, home, database(), {SERVER}, uuid_short() >> 24, {PROCESS} \
               from outbox_store",
            SERVER,
            PROCESS
        );
        let row: Option<(Option<String>, Option<String>, _, _, _, _)> = db.optional(query).await?;
        let (history, home, database, server, started, process) =
            row.ok_or_else(|| missing_row("outbox_store"))?;
        let known = history.zip(home).map(|(history, json)| {
            let home = serde_json::from_str(&json).map_err(|_| corrupt("store identity"))?;
            Ok::<_, StoreError>((history, home, json))
        });
        let here = Location {
            database,
            server,
            started,
            process,
            places: vec![address],
        };
        Ok(Self {
            known: known.transpose()?,
            here,
        })
    }

    /// Returns where the store was last opened.
    pub(crate) fn was(&self) -> Option<&Location> {
        self.known.as_ref().map(|(_, home, _)| home)
    }

    /// Returns the history and the location from now on, or why a relay must not open the store
    /// here.
    pub(crate) fn resolve(&self) -> Result<(String, Location), String> {
        let here = &self.here;
        let Some((history, was, _)) = &self.known else {
            return Ok((new_history(), here.clone()));
        };
        let is_known_address = was.places.contains(&here.places[0]);
        let is_same_run = was.is_same_run(here);
        let is_found_again = is_known_address || is_same_run || was.is_behind_a_new_proxy(here);
        if was.database != here.database || !is_found_again {
            return Err(format!(
                "the store was last opened in {was}, but this is {here}. Either this is a copy, or \
                 the store has moved"
            ));
        }
        let mut home = here.clone();
        home.places.clone_from(&was.places);
        if !is_known_address || !is_same_run {
            home.places.retain(|address| *address != here.places[0]);
            home.places.push(here.places[0].clone());
            home.places
                .drain(..home.places.len().saturating_sub(ADDRESSES_MAX));
        }
        match was.server == here.server {
            true => Ok((history.clone(), home)),
            false => Ok((new_history(), home)),
        }
    }

    /// Records a history and a location. Returns `false` if another process has written meanwhile.
    pub(crate) async fn record(
        &self,
        db: &mut Db,
        history: &str,
        home: &Location,
    ) -> Result<bool, StoreError> {
        if self
            .known
            .as_ref()
            .is_some_and(|(h, was, _)| h == history && was == home)
        {
            return Ok(true);
        }
        let update = sql!(
            "update outbox_store set history = {history}, home = {home} \
              where one = 1 and history <=> {old_history} and home <=> {old_home}",
            history,
            home =
                serde_json::to_string(home).map_err(|e| other("record the store's location", e))?,
            old_history = self.known.as_ref().map(|known| &known.0),
            old_home = self.known.as_ref().map(|known| &known.2)
        );
        Ok(db.run(update).await? > 0)
    }
}

/// Records what [`Identity::resolve`] returned. A failover is logged and audited.
async fn follow(
    db: &mut Db,
    found: &Identity,
    history: &str,
    home: &Location,
) -> Result<bool, StoreError> {
    let Some(was) = found.was().filter(|was| was.server != home.server) else {
        return found.record(db, history, home).await;
    };
    let change = format!("from server {} to server {}", was.server, home.server);
    db.begin().await?;
    let recorded = found.record(db, history, home).await?;
    if recorded {
        db.run(sql!("call outbox_note_recovery(true, {change}, 0)", change))
            .await?;
    }
    db.commit().await?;
    if recorded {
        tracing::warn!(
            target: LOGGER,
            "the store has failed over {change}. Delivery resumes under a new history, and may \
             send duplicates"
        );
    }
    Ok(recorded)
}

pub(crate) fn new_history() -> String {
    Uuid::now_v7().to_string()
}

/// Opens the store for `destination`.
///
/// # Errors
/// [`StoreError::Foreign`] for a copy.
pub(crate) async fn enter(
    db: &mut Db,
    address: &str,
    destination: &str,
) -> Result<Origin, StoreError> {
    for _ in 0..ATTEMPTS_MAX {
        let found = Identity::read(db, address.to_owned()).await?;
        let (history, home) = found.resolve().map_err(|problem| StoreError::Foreign {
            destination: destination.to_owned(),
            problem,
        })?;
        if follow(db, &found, &history, &home).await? {
            return Ok(Origin {
                server: home.server,
                history: Some(history),
            });
        }
    }
    Err(other(
        "record the store's location",
        "other sessions keep changing it",
    ))
}

/// Records the address of a relay that leads nothing, so that it can take over after a failover.
pub(crate) async fn refresh(db: &mut Db, address: String) -> Result<(), StoreError> {
    let found = Identity::read(db, address).await?;
    if let (Some(_), Ok((history, home))) = (found.was(), found.resolve()) {
        follow(db, &found, &history, &home).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the location from now on, of a store that was opened at `a` by the process `was`.
    fn resolved(was: Option<&str>, process: &str, address: &str) -> Result<Location, String> {
        let mut json = serde_json::json!({
            "database": "shop", "server": "1", "started": 7, "places": ["a"],
        });
        if let Some(was) = was {
            json["process"] = was.into();
        }
        let home: Location = serde_json::from_value(json.clone()).expect("a home");
        let here = Location {
            process: Some(process.to_owned()),
            places: vec![address.to_owned()],
            ..home.clone()
        };
        let known = Some(("history".to_owned(), home, json.to_string()));
        let (history, home) = Identity { known, here }.resolve()?;
        assert_eq!(history, "history");
        Ok(home)
    }

    #[test]
    fn server_with_the_same_id_and_start_is_a_copy_at_a_new_address() {
        let problem = resolved(Some("one"), "twin", "b").expect_err("a copy");
        assert!(problem.contains("this is a copy"), "{problem}");
        let same = resolved(Some("one"), "one", "b").expect("a new address");
        assert_eq!(same.places, ["a", "b"]);
        resolved(Some("one"), "restarted", "a").expect("a known address");
    }

    #[test]
    fn restarted_server_is_known_through_the_proxy_of_a_new_pod() {
        let at = |place: &str, started, process: &str| Location {
            database: "shop".to_owned(),
            server: "1".to_owned(),
            started,
            process: Some(process.to_owned()),
            places: vec![place.to_owned()],
        };
        let was = at("localhost:3306 on pod-1", 7, "one");
        assert!(was.is_behind_a_new_proxy(&at("localhost:3306 on pod-2", 8, "one")));
        assert!(!was.is_behind_a_new_proxy(&at("localhost:3306 on laptop", 8, "copy")));
        assert!(!was.is_behind_a_new_proxy(&at("localhost:3307 on pod-2", 8, "one")));
        assert!(!was.is_behind_a_new_proxy(&at("db:3306", 8, "one")));
    }

    #[test]
    fn home_of_an_earlier_release_gets_the_process() {
        for address in ["a", "b"] {
            let home = resolved(None, "one", address).expect("the same server");
            assert_eq!(home.process.as_deref(), Some("one"));
        }
    }
}
