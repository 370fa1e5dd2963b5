//! The outbox's record of a captured table, and the functions that its earlier triggers left
//! behind.

use outbox_migrations::{in_schema, quote_identifier, quote_literal};
use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::table::Table;
use super::{Error, run};
use crate::error::OrStoreError;

const READING: &str = "read the record of the capture";

/// Finds the table `$1`, which need not exist, with or without its schema.
const RECORD: &str = "
select format('%I.%I', c.table_schema, c.table_name), c.table_schema, c.table_name,
       c.is_recorded and c.leftovers = '{}',
       array(select p.oid::regprocedure::text from pg_proc p
              where p.oid = any (c.leftovers) and pg_has_role(p.proowner, 'usage') order by 1)
  from {schema}.captures() c
 where parse_ident($1) = array[c.table_schema, c.table_name]
    or parse_ident($1) = array[c.table_name] and c.table_oid is null
 order by 1";

pub(super) struct Record {
    /// The outbox's schema.
    pub(super) outbox: String,
    /// The table's qualified name.
    pub(super) name: String,
    /// The table's schema and its bare name.
    parts: [String; 2],
    /// `outbox capture --list` shows the table.
    pub(super) is_listed: bool,
    /// The table is recorded with its present function.
    pub(super) is_current: bool,
    leftovers: Vec<String>,
}

impl Record {
    /// Returns the record of `table`, which is empty if it has none.
    pub(super) async fn of(
        tx: &mut PgConnection,
        outbox: &str,
        table: &Table,
    ) -> Result<Self, Error> {
        let found = Self::find(tx, outbox, &table.name).await?;
        Ok(found.unwrap_or_else(|| Self {
            outbox: outbox.to_owned(),
            name: table.name.clone(),
            parts: [table.schema.clone(), table.bare_name.clone()],
            is_listed: false,
            is_current: false,
            leftovers: Vec::new(),
        }))
    }

    /// Returns the record for the SQL name `name`.
    pub(super) async fn find(
        tx: &mut PgConnection,
        outbox: &str,
        name: &str,
    ) -> Result<Option<Self>, Error> {
        let query = sqlx::query(AssertSqlSafe(in_schema(RECORD, outbox))).persistent(false);
        let row = match query.bind(name).fetch_optional(tx).await {
            // The text is not a table's name.
            Err(error) if run::has_code(&error, "22023") => None,
            found => found.or_store(READING)?,
        };
        Ok(row.map(|row| Self {
            outbox: outbox.to_owned(),
            name: row.get(0),
            parts: [row.get(1), row.get(2)],
            is_listed: true,
            is_current: row.get(3),
            leftovers: row.get(4),
        }))
    }

    /// Returns the statement that makes the record agree with the catalog.
    pub(super) fn update(&self) -> String {
        let [schema, name] = self.parts.each_ref().map(|part| quote_literal(part));
        let outbox = quote_identifier(&self.outbox);
        format!("select {outbox}.record_capture({schema}, {name});\n")
    }

    pub(super) fn drop_leftovers(&self) -> String {
        let drop = |function: &String| format!("drop function {function};\n");
        self.leftovers.iter().map(drop).collect()
    }
}
