//! What a [`TestOutbox`](super::TestOutbox) reads and changes in the outbox's tables.

use std::time::Duration;

use chrono::{TimeZone, Utc};
use uuid::Uuid;

use crate::call::{as_bytes, column, qualify};
use crate::message::JSON;
use crate::{writes, Dialect, Driver, Message, OutboxError, Row};

const RESET: [&str; 9] = [
    "message",
    "timer",
    "dedup",
    "prepared",
    "inbox",
    "inbox_dead",
    "inbox_deferred",
    "inbox_final",
    "inbox_started",
];

pub(super) struct Store<'a> {
    pub(super) tx: &'a mut dyn Driver,
    pub(super) schema: &'a str,
}

impl Store<'_> {
    fn pick<T>(&self, postgres: T, mysql: T) -> T {
        match self.tx.dialect() {
            Dialect::MySql => mysql,
            _ => postgres,
        }
    }

    fn table(&self, name: &str) -> String {
        qualify(self.tx.dialect(), self.schema, name)
    }

    fn text(&self, value: &str) -> String {
        self.pick(as_bytes(value), format!("cast({value} as binary)"))
    }

    fn parameter(&self) -> &'static str {
        self.pick("convert_from($1::bytea, 'UTF8')", "?")
    }

    fn micros(&self, time: &str) -> String {
        self.pick(
            format!("(extract(epoch from {time}) * 1000000)::bigint"),
            format!("timestampdiff(microsecond, '1970-01-01', {time})"),
        )
    }

    async fn query(&mut self, sql: &str, parameter: Option<&str>) -> Result<Vec<Row>, OutboxError> {
        if self.tx.dialect() == Dialect::Other {
            return Err(OutboxError::Unsupported);
        }
        let parameters = parameter.iter().map(|text| Some(text.as_bytes().to_vec()));
        let parameters: Row = parameters.collect();
        self.tx
            .query(sql, &parameters)
            .await
            .map_err(OutboxError::of_driver)
    }

    async fn execute(&mut self, sql: &str) -> Result<(), OutboxError> {
        self.tx.execute(sql).await.map_err(OutboxError::of_driver)
    }

    /// The columns that [`message`] reads. The last three are the caller's.
    fn columns(&self, last: [&str; 3]) -> String {
        let (id, key) = self.pick(("id", "key"), ("hex(id)", "message_key"));
        let texts = [id, "topic", key, "content_type", "headers"]
            .into_iter()
            .chain(last);
        let texts: Vec<_> = texts.map(|value| self.text(value)).collect();
        format!("payload, {}", texts.join(", "))
    }

    pub(super) async fn last_position(&mut self) -> Result<i64, OutboxError> {
        let last = self.text(self.pick("max(seq)", "max(n)"));
        let sql = format!("select {last} from {}", self.table("message"));
        column(&self.query(&sql, None).await?, 0).map_err(OutboxError::Database)
    }

    /// Returns the messages after a position, each with its own.
    pub(super) async fn messages(
        &mut self,
        after: i64,
    ) -> Result<Vec<(Message, i64)>, OutboxError> {
        let position = self.pick("seq", "n");
        let times = ["deliver_after", "expires_at"].map(|time| self.micros(time));
        let sql = format!(
            "select {} from {} m where m.{position} > {} order by m.{position}",
            self.columns([&times[0], &times[1], position]),
            self.table("message"),
            self.pick(
                format!("{}::bigint", self.parameter()),
                "cast(? as signed)".to_owned()
            ),
        );
        let rows = self.query(&sql, Some(&after.to_string())).await?;
        rows.into_iter().map(message).collect()
    }

    /// Fires the timer `name`, or all one-shot timers that are due. Returns how many there were.
    pub(super) async fn fire(&mut self, name: Option<&str>) -> Result<usize, OutboxError> {
        let now = self.pick("clock_timestamp()", "utc_timestamp(6)");
        let which = match name {
            Some(_) => format!("name = {}", self.parameter()),
            None => format!("cron is null and fire_at <= {now}"),
        };
        let sql = format!(
            "select {}, {} from {} t where {which} order by t.fire_at",
            self.columns(["null", "null", "cron is not null"]),
            self.text("name"),
            self.table("timer"),
        );
        let rows = self.query(&sql, name).await?;
        let count = rows.len();
        for mut row in rows {
            let name = row.pop().flatten();
            let (mut message, recurs): (_, u8) = message(row)?;
            if recurs == 1 {
                message = super::fake_state::occurrence(message);
            } else {
                let (table, parameter) = (self.table("timer"), self.parameter());
                let sql = format!("delete from {table} where name = {parameter}");
                let name = vec![name];
                let deleted = self.tx.update(&sql, &name).await;
                deleted.map_err(OutboxError::of_driver)?;
            }
            writes::enqueue(self.tx, self.schema, &[message]).await?;
        }
        Ok(count)
    }

    /// Moves the timers and the dedup windows into the past.
    pub(super) async fn advance(&mut self, duration: Duration) -> Result<(), OutboxError> {
        let seconds = writes::seconds(duration);
        let by = self.pick(
            format!("interval '{seconds}'"),
            format!("interval {seconds} second"),
        );
        let (timer, dedup) = (self.table("timer"), self.table("dedup"));
        let end = self.pick("until", "window_end");
        self.execute(&format!(
            "update {timer} set fire_at = fire_at - {by}, since = since - {by};
             update {dedup} set {end} = {end} - {by}"
        ))
        .await
    }

    /// `TRUNCATE` would commit on MySQL.
    pub(super) async fn reset(&mut self) -> Result<(), OutboxError> {
        let sql = format!(
            "select {} from {}",
            self.text("name"),
            self.table("destination")
        );
        if !self.query(&sql, None).await?.is_empty() {
            return Err(OutboxError::Test(
                "reset rejects a store that has destinations, because it would delete unsent \
                 messages. Hint: use a database for tests alone"
                    .to_owned(),
            ));
        }
        let deletes = RESET.map(|name| format!("delete from {}", self.table(name)));
        self.execute(&deletes.join("; ")).await
    }
}

/// Reads [`Store::columns`]. Returns the last one too.
fn message<T: std::str::FromStr>(row: Row) -> Result<(Message, T), OutboxError> {
    let rows = [row];
    let read = || -> Result<_, crate::DriverError> {
        let has = |at: usize| rows[0].get(at).is_some_and(Option::is_some);
        let text = |at| has(at).then(|| column::<String>(&rows, at)).transpose();
        let time = |at| has(at).then(|| column::<i64>(&rows, at)).transpose();
        let time = |at| {
            Ok::<_, crate::DriverError>(time(at)?.and_then(|at| Utc.timestamp_micros(at).single()))
        };
        let message = Message {
            id: column::<Uuid>(&rows, 1)?,
            topic: column(&rows, 2)?,
            key: text(3)?,
            payload: rows[0][0].clone().unwrap_or_default().into(),
            content_type: text(4)?.unwrap_or_else(|| JSON.to_owned()),
            headers: serde_json::from_str(text(5)?.as_deref().unwrap_or("{}"))?,
            deliver_after: time(6)?,
            expires_at: time(7)?,
        };
        Ok((message, column(&rows, 8)?))
    };
    read().map_err(OutboxError::Database)
}
