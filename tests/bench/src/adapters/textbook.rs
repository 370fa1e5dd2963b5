//! A naive polling relay: it locks a hundred rows, publishes them one after the other, and marks
//! them as sent.

use std::time::Instant;

use anyhow::Result;
use outbox_broker_kit::testing::pending;
use outbox_broker_kit::{Envelope, Format};
use outbox_core::Pending;
use sqlx::{Connection, PgConnection, Row};

use super::bare::Client;
use crate::load::TOPIC;
use crate::rig::Rig;

/// Its table, with the index that a careful author gives it.
const FILL: &str = "\
drop table if exists textbook;
create table textbook (
    id bigint primary key, key text, payload bytea not null, sent boolean not null default false
);
insert into textbook select seq, key, payload from outbox.message order by seq limit {count};
create index on textbook (id) where not sent;
vacuum analyze textbook;
checkpoint";

const LOCK: &str = "select id, key, payload from textbook where not sent order by id \
                    for update skip locked limit 100";

/// Messages a second until `count` are sent.
pub async fn rate(rig: &Rig, client: &dyn Client, count: u64) -> Result<f64> {
    for statement in FILL.replace("{count}", &count.to_string()).split(';') {
        sqlx::query(sqlx::AssertSqlSafe(statement.to_owned()))
            .execute(&rig.pool)
            .await?;
    }
    let mut connection = PgConnection::connect(&rig.url).await?;
    let (began, mut sent) = (Instant::now(), 0);
    while sent < count {
        sent += batch(&mut connection, client).await?;
    }
    Ok(sent as f64 / began.elapsed().as_secs_f64())
}

async fn batch(connection: &mut PgConnection, client: &dyn Client) -> Result<u64> {
    let mut transaction = connection.begin().await?;
    let rows = sqlx::query(LOCK).fetch_all(&mut *transaction).await?;
    let mut ids: Vec<i64> = Vec::with_capacity(rows.len());
    for row in rows {
        let message = Pending {
            payload: row.get::<Vec<u8>, _>("payload").into(),
            ..pending(row.get("id"), TOPIC, row.get("key"))
        };
        let envelope = Envelope::of(&message, Format::Binary, client.prefix());
        client.send(&[(&message, envelope)]).await?;
        ids.push(message.seq);
    }
    sqlx::query("update textbook set sent = true where id = any($1)")
        .bind(&ids)
        .execute(&mut *transaction)
        .await?;
    transaction.commit().await?;
    Ok(ids.len() as u64)
}
