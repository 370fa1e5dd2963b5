use commitsend::{Dialect, Driver, Reply, Row};
use sqlx::{Executor, PgConnection, Row as _, postgres::PgRow};

pub struct OwnDriver<T>(pub T); // `OwnDriver(&mut *tx)`, or `OwnDriver(tx)`.

impl<T: std::ops::DerefMut<Target = PgConnection> + Send> Driver for OwnDriver<T> {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn query<'a>(&'a mut self, sql: &'a str, parameters: &'a Row) -> Reply<'a, Vec<Row>> {
        let query = parameters.iter().fold(sqlx::query(sql), |q, p| q.bind(p));
        let read = |row: &PgRow| (0..row.len()).map(|at| row.get(at)).collect();
        Box::pin(async move { Ok(self.0.fetch_all(query).await?.iter().map(read).collect()) })
    }

    fn execute<'a>(&'a mut self, sql: &'a str) -> Reply<'a, ()> {
        Box::pin(async move { Ok(self.0.execute(sql).await.map(drop)?) })
    }
}
