//! Lists the captures, and what the catalog shows about each.

use outbox_core::capture::{self, Captured, IdScope, Observed};
use outbox_core::store_rules::unknown_finding;
use outbox_core::{Finding, StoreError};
use sqlx::mysql::MySqlRow;

use super::dialect::{derives_ids, of_row};
use super::table::Name;
use super::trigger::{call, format_of};
use crate::error::{corrupt, failed};
use crate::handle::MySqlStore;
use crate::schema::version::check_version;
use crate::sql::Sql;
use crate::sql::row::get;

const CONTEXT: &str = "list the captured tables";

pub(super) const CAPTURES: &str = "call outbox_captures()";

/// Returns every table that is captured, or was and should still be.
///
/// # Errors
/// If the schema is not at this binary's version, or the login lacks the reader role.
pub async fn list(store: &MySqlStore) -> Result<Vec<Captured>, StoreError> {
    check_version(&mut store.db(CONTEXT).await?).await?;
    read(store).await
}

/// Returns the findings of the check `capture`.
pub(crate) async fn findings(store: &MySqlStore) -> Result<Vec<Finding>, StoreError> {
    match read(store).await {
        Err(StoreError::Refused { problem, cure } | StoreError::Schema { problem, cure }) => {
            Ok(vec![unknown_finding("capture", &problem, &cure)])
        }
        captures => Ok(capture::findings(&captures?)),
    }
}

async fn read(store: &MySqlStore) -> Result<Vec<Captured>, StoreError> {
    let rows = store
        .db(CONTEXT)
        .await?
        .try_fetch(Sql::fixed(CAPTURES))
        .await;
    let all = observe(&rows.map_err(|e| failed(CONTEXT, e))?, store.database())?;
    Ok(all.iter().map(|(_, seen)| seen.judge()).collect())
}

/// Reads the rows of [`CAPTURES`] in the database `outbox`.
pub(super) fn observe(
    rows: &[MySqlRow],
    outbox: &str,
) -> Result<Vec<(Name, Observed)>, StoreError> {
    let mut all: Vec<(Name, Observed)> = Vec::new();
    for row in rows {
        let (database, table) = (get(row, 0)?, get(row, 1)?);
        let (name, is_recorded): (_, bool) = (Name { database, table }, get(row, 2)?);
        let (owner, on_table): (String, Option<String>) = (get(row, 3)?, get(row, 5)?);
        let call = call(&name.database, outbox);
        let body = get::<Option<String>>(row, 7)?;
        let body = body.filter(|body| format_of(body).is_some() && body.contains(&call));
        if !is_recorded && body.is_none() {
            continue;
        }
        let known = all.iter().position(|(known, _)| *known == name);
        let at = known.unwrap_or_else(|| {
            all.push((name.clone(), Observed::default()));
            all.len() - 1
        });
        let seen = &mut all[at].1;
        (seen.table, seen.seen_by) = (name.qualified(), Some(owner.clone()));
        if let Some(names) = get::<Option<String>>(row, 4)? {
            let names: Vec<String> =
                serde_json::from_str(&names).map_err(|_| corrupt("column list"))?;
            seen.columns = Some(names.iter().map(|name| of_row(name)).collect());
        }
        match on_table.filter(|_| body.is_some()) {
            None => {}
            Some(table) if table != name.table => {
                seen.moved_to = Some(Name { table, ..name }.qualified())
            }
            Some(_) => {
                let definer: String = get(row, 6)?;
                let deriving = body.as_deref().filter(|body| derives_ids(body));
                seen.id_scope = deriving.map(|body| IdScope::of_trigger(body, &name.database));
                seen.source = body;
                seen.unknown = (definer != owner).then(|| {
                    format!(
                        "its trigger runs as {definer}, and only the privileges of the outbox's \
                         definer {owner} can be checked"
                    )
                });
            }
        }
    }
    all.sort_by(|a, b| a.1.table.cmp(&b.1.table));
    Ok(all)
}
