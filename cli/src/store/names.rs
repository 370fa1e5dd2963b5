//! What the three kinds of store share when they run a discovery query.

use std::time::Duration;

use futures_util::{Stream, StreamExt, TryStreamExt};
use sqlx::{ColumnIndex, Decode, Row};

use crate::exit::{Exit, Problem};

/// A query whose first column holds names.
#[derive(Clone, Copy, Debug)]
pub struct NameQuery<'a> {
    /// The user's SQL.
    pub sql: &'a str,
    /// Further rows are not read.
    pub rows_max: usize,
    /// The database ends the query after this long.
    pub timeout: Duration,
}

impl NameQuery<'_> {
    /// Reads the first column of `rows`, whose values must arrive as text.
    pub(super) async fn read<R>(
        self,
        rows: impl Stream<Item = sqlx::Result<R>>,
    ) -> sqlx::Result<Vec<Option<String>>>
    where
        R: Row,
        usize: ColumnIndex<R>,
        for<'r> &'r [u8]: Decode<'r, R::Database>,
    {
        let name = |row: sqlx::Result<R>| {
            let row = row?;
            let bytes: Option<&[u8]> = row.try_get_unchecked(0)?;
            Ok(bytes.map(|bytes| String::from_utf8_lossy(bytes).into_owned()))
        };
        rows.take(self.rows_max).map(name).try_collect().await
    }
}

pub(super) fn failed(error: sqlx::Error) -> Problem {
    match error {
        sqlx::Error::Database(error) => {
            let text = format!(
                "run the query: {}. Hint: write one read-only query that this login may run",
                crate::output::line(error.message())
            );
            Problem::new(Exit::Config, text)
        }
        error => Problem::new(Exit::Unreachable, format!("run the query: {error}")),
    }
}
