//! The result of a request that the relay carries out: resend, discard or unblock.

use std::collections::BTreeSet;

use outbox_core::{Admin, RequestAction, Selection};
use serde::Serialize;
use uuid::Uuid;

use crate::Error;

/// What an operator asked for.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Requested {
    /// The destination.
    pub destination: String,
    /// What was requested.
    pub action: RequestAction,
    /// How many messages the request names.
    pub messages: u64,
    /// Nothing was requested.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// The relay has processed all of them.
    #[serde(skip)]
    pub done: bool,
    /// The named ids that were not found.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<Uuid>,
}

impl Requested {
    /// Fails with [`Error::NoMatch`] if `messages` is 0.
    pub(crate) fn new(
        destination: &str,
        action: RequestAction,
        messages: u64,
    ) -> Result<Self, Error> {
        let destination = destination.to_owned();
        if messages == 0 {
            return Err(Error::NoMatch {
                action,
                destination,
            });
        }
        Ok(Self {
            destination,
            action,
            messages,
            dry_run: false,
            done: false,
            unknown: Vec::new(),
        })
    }
}

/// Which of the ids that `selection` names it does not find.
pub(crate) async fn unknown(
    admin: &dyn Admin,
    destination: &str,
    selection: &Selection,
) -> Result<Vec<Uuid>, Error> {
    type Select = fn(Vec<Uuid>) -> Selection;
    let (ids, select): (_, Select) = match selection {
        Selection::Ids(ids) => (ids, Selection::Ids),
        Selection::Open(ids) => (ids, Selection::Open),
        _ => return Ok(Vec::new()),
    };
    let ids: BTreeSet<Uuid> = ids.iter().copied().collect();
    let (mut parts, mut unknown) = (vec![Vec::from_iter(ids)], Vec::new());
    while let Some(mut part) = parts.pop() {
        let found = admin.count(destination, &select(part.clone())).await?;
        if found == 0 {
            unknown.append(&mut part);
        } else if found < part.len() as u64 {
            let other = part.split_off(part.len() / 2);
            parts.extend([other, part]);
        }
    }
    Ok(unknown)
}
