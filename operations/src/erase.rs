//! Erasure of a subject's data from a store and from consumers' inboxes.

use std::fmt;
use std::sync::Arc;

use outbox_core::{Admin, Erased, InboxAdmin, StoreError, Subjects};
use serde::Serialize;

use crate::Error;

/// Where a subject's data can remain after an erasure: a stable name, and what to know or do.
const UNREACHABLE: [(&str, &str); 7] = [
    (
        "brokers",
        "Messages that were sent stay there. A running relay can still send what it has already \
         read, until its next heartbeat",
    ),
    (
        "consumers",
        "Their own tables, and any inbox in another database that was not named",
    ),
    (
        "backups",
        "Backups, dumps, archived WAL or binary logs, and delayed replicas. Repeat the erasure \
         after a restore",
    ),
    (
        "free_space",
        "The database's files can keep deleted bytes until it reuses the space or the tables are \
         rewritten",
    ),
    (
        "logs",
        "Log output, alerts that were sent, traces and exported files",
    ),
    (
        "hashes",
        "Hashes of dedup keys and strict keys stay until maintenance prunes them",
    ),
    (
        "later_messages",
        "Messages that commit during or after the erasure",
    ),
];

/// An erasure that has been checked. See [`plan`].
#[derive(Clone)]
pub struct Plan {
    subjects: Subjects,
    inboxes: Vec<(String, Arc<dyn InboxAdmin>)>,
}

/// What an erasure has removed, or would remove. It contains none of the subjects' data.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// This is a preview, and nothing was changed.
    pub dry_run: bool,
    /// The counts of the store, including the inbox in its own database.
    #[serde(flatten)]
    pub erased: Erased,
    /// The counts of the other inboxes.
    pub inboxes: Vec<InboxReport>,
    /// Where the data can remain.
    pub unreachable: Vec<Unreachable>,
}

/// What an erasure has removed from an inbox in another database.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct InboxReport {
    /// The name that was passed to [`Plan::with_inbox`].
    pub inbox: String,
    /// Dead letters and deferred messages.
    pub dead_letters: u64,
}

/// A place that no erasure reaches.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Unreachable {
    /// A stable name, such as `brokers` or `backups`.
    pub place: &'static str,
    /// What remains there.
    pub text: &'static str,
}

/// Plans the erasure of `subjects`. It reads and changes nothing.
///
/// # Errors
/// [`Error::InvalidSubjects`].
pub fn plan(subjects: Subjects) -> Result<Plan, Error> {
    subjects.validate().map_err(|error| match error {
        StoreError::Refused { problem, cure } => Error::InvalidSubjects {
            problem,
            hint: cure,
        },
        error => error.into(),
    })?;
    Ok(Plan {
        subjects,
        inboxes: Vec::new(),
    })
}

impl Plan {
    /// Adds an inbox that is not beside the store. Reports and errors show `name`, so it must hold
    /// no password.
    #[must_use]
    pub fn with_inbox(mut self, name: impl Into<String>, inbox: Arc<dyn InboxAdmin>) -> Self {
        self.inboxes.push((name.into(), inbox));
        self
    }

    /// Counts what [`Plan::execute`] would remove. It scans the message table.
    pub async fn preview(&self, admin: &dyn Admin) -> Result<Report, Error> {
        self.run(admin, true).await
    }

    /// Erases from the store, and then from each inbox, each in one transaction. After an error it
    /// is safe to repeat.
    pub async fn execute(&self, admin: &dyn Admin) -> Result<Report, Error> {
        // An inbox that cannot be read is found before anything is changed.
        self.in_inboxes(true).await?;
        self.run(admin, false).await
    }

    async fn run(&self, admin: &dyn Admin, dry_run: bool) -> Result<Report, Error> {
        let store = admin.erasure().ok_or(Error::NotErasable)?;
        let erased = match dry_run {
            true => store.preview(&self.subjects).await?,
            false => store.erase(&self.subjects).await?,
        };
        let inboxes = self.in_inboxes(dry_run).await?;
        let unreachable = UNREACHABLE.map(|(place, text)| Unreachable { place, text });
        Ok(Report {
            dry_run,
            erased,
            inboxes,
            unreachable: unreachable.into(),
        })
    }

    async fn in_inboxes(&self, dry_run: bool) -> Result<Vec<InboxReport>, Error> {
        let mut inboxes = Vec::new();
        for (name, inbox) in &self.inboxes {
            let counted = inbox.erase(&self.subjects, dry_run).await;
            inboxes.push(InboxReport {
                inbox: name.clone(),
                dead_letters: counted.map_err(|source| Error::InboxNotErased {
                    name: name.clone(),
                    source,
                })?,
            });
        }
        Ok(inboxes)
    }
}

/// Shows no subject.
impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan").finish_non_exhaustive()
    }
}
