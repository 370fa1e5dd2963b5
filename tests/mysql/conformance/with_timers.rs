//! The cases for timers and enqueue once, on each server.

use std::time::Duration;

use async_trait::async_trait;
use outbox_core::{Dedup, Message, StoreError, Timer};
use outbox_mysql::Outbox;
use outbox_tests::conformance::Open;
use outbox_tests::conformance::dedup::Dedups;
use outbox_tests::conformance::timers::{End, HeldTimers, Timers};
use outbox_tests::mysql::Flavor;
use uuid::Uuid;

use super::{MySqlFixture, Tx};

async fn begin(f: &MySqlFixture) -> Tx {
    Tx(f.db.pool().begin().await.expect("begin"))
}

async fn finish(tx: Tx, end: End) {
    match end {
        End::Commit => Box::new(tx).commit().await,
        End::RollBack => Box::new(tx).roll_back().await,
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Timers for MySqlFixture {
    async fn set_timer(&self, timer: Timer, end: End) -> Result<Uuid, StoreError> {
        let mut tx = begin(self).await;
        let id = Outbox::default().set_timer(&mut tx.0, timer).await;
        finish(tx, end).await;
        id
    }

    async fn cancel_timer(&self, name: &str, end: End) -> Result<bool, StoreError> {
        let mut tx = begin(self).await;
        let in_time = Outbox::default().cancel_timer(&mut tx.0, name).await;
        finish(tx, end).await;
        in_time
    }

    async fn cancel_timer_open(&self, name: &str) -> (bool, Box<dyn Open>) {
        let mut tx = begin(self).await;
        let in_time = Outbox::default().cancel_timer(&mut tx.0, name).await;
        (in_time.expect("cancel"), Box::new(tx))
    }

    async fn set_cron_in_sql(&self, cron: &str, zone: &str) -> Option<Result<(), String>> {
        let mut tx = begin(self).await;
        let set = sqlx::query(
            "call outbox_set_timer('n', 't', '{}', null, null, null, ?, ?, null, null, null, null)",
        );
        let set = set.bind(cron).bind(zone).execute(&mut *tx.0).await;
        finish(tx, End::RollBack).await;
        Some(set.map(drop).map_err(|error| {
            let error = error.into_database_error().expect("the server's error");
            assert_eq!(error.code().as_deref(), Some("22023"), "{error}");
            error.message().to_owned()
        }))
    }

    async fn age_timer(&self, name: &str, age: Duration) {
        let age = format!("interval {} second", age.as_secs());
        let update = format!(
            "update outbox_timer set since = since - {age}, fire_at = fire_at - {age} \
              where name = '{name}'"
        );
        self.db.run(&update).await;
    }
}

#[async_trait]
#[outbox_macros::outline]
impl HeldTimers for MySqlFixture {
    async fn hold(&self, message: Option<Message>, timer: Option<Timer>) -> Box<dyn Open> {
        let (outbox, mut tx) = (Outbox::default(), begin(self).await);
        if let Some(message) = message {
            outbox.enqueue(&mut tx.0, message).await.expect("enqueue");
        }
        if let Some(timer) = timer {
            outbox.set_timer(&mut tx.0, timer).await.expect("set");
        }
        Box::new(tx)
    }

    async fn make_strict(&self) {
        self.db
            .run("insert into outbox_topic values ('t', true)")
            .await;
    }

    async fn lock_waits(&self) -> i64 {
        let waiting = self.db.sessions(|one| {
            let text = &one.statement;
            let locks_timer =
                text.contains("from outbox_timer where name = ") && text.ends_with("for update");
            one.is_here && (locks_timer || text.contains("insert into outbox_strict_key"))
        });
        waiting.await
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Dedups for MySqlFixture {
    async fn enqueue_once(&self, message: Message, dedup: &Dedup) -> Result<Uuid, StoreError> {
        let (outbox, mut tx) = (Outbox::default(), begin(self).await);
        let id = outbox.enqueue_once(&mut tx.0, message, dedup).await;
        finish(tx, End::Commit).await;
        id
    }

    async fn enqueue_once_open(&self, message: Message, dedup: &Dedup) -> (Uuid, Box<dyn Open>) {
        let (outbox, mut tx) = (Outbox::default(), begin(self).await);
        let id = outbox.enqueue_once(&mut tx.0, message, dedup).await;
        (id.expect("enqueue once"), Box::new(tx))
    }

    async fn expire_dedup_keys(&self) {
        let expire = "update outbox_dedup set window_end = '2000-01-01'";
        self.db.run(expire).await;
    }

    async fn dedup_rows(&self) -> i64 {
        self.db.number("select count(*) from outbox_dedup").await
    }
}

macro_rules! suites {
    ($($server:ident: $flavor:expr,)*) => {$(
        mod $server {
            use super::*;

            async fn store() -> MySqlFixture {
                MySqlFixture::new($flavor).await
            }

            outbox_tests::timers_conformance!(store);
            outbox_tests::held_timers_conformance!(store);
            outbox_tests::dedup_conformance!(store);
        }
    )*};
}

suites! {
    mysql: Flavor::MYSQL,
    mariadb: Flavor::MariaDb,
    long_oldest: Flavor::OLDEST,
    long_newest: Flavor::NEWEST,
}
