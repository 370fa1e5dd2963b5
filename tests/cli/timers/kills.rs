//! Cancels race with firing, and duplicates with each other, while relays are killed. A ledger of
//! each transaction's result must equal what the broker holds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use outbox_core::{Dedup, Message, Timer};
use outbox_tests::mysql::Flavor;
use outbox_tests::seed::Seed;
use rand::RngExt;
use sqlx::{MySqlPool, PgPool, SqlitePool};
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

use super::{Shop, header};
use crate::broker::Served;
use crate::harness::wait_for;

const TOPIC: &str = "races";
/// The number of timers that race concurrently, and the number of rounds.
const TIMERS: (usize, usize) = (16, 6);
const KEYS: (usize, usize) = (1, 30);
const HOUR: Duration = Duration::from_hours(1);

enum Writer {
    Postgres(PgPool),
    MySql(MySqlPool),
    Sqlite(SqlitePool),
}

/// Runs `$work` in a transaction, and returns its result if the transaction is committed.
macro_rules! transaction {
    ($writer:expr, $commits:expr, |$outbox:ident, $tx:ident| $work:expr) => {{
        macro_rules! on {
            ($store:ident, $begin:expr) => {{
                let ($outbox, mut begun) =
                    ($store::Outbox::default(), $begin.await.expect("begun"));
                let $tx = &mut *begun;
                let result = $work;
                match $commits {
                    true => begun.commit().await.map(|()| Some(result)),
                    false => begun.rollback().await.map(|()| None),
                }
            }};
        }
        let ended = match $writer {
            Writer::Postgres(pool) => on!(outbox_postgres, pool.begin()),
            Writer::MySql(pool) => on!(outbox_mysql, pool.begin()),
            Writer::Sqlite(pool) => on!(outbox_sqlite, pool.begin_with("BEGIN IMMEDIATE")),
        };
        ended.expect("ended")
    }};
}

fn message() -> Message {
    Message::bytes(TOPIC, "{}")
}

/// Sets a timer, and cancels it at about the time when it fires. Some transactions set it again,
/// and some roll back. Returns the ids that must arrive.
async fn race_a_timer(writer: &Writer, name: String, mut seed: Seed) -> Vec<Uuid> {
    let delay = Duration::from_millis(seed.random_range(600..900));
    let began = Instant::now();
    let timer = Timer::after(&name, delay, message());
    let set = transaction!(writer, true, |outbox, tx| outbox
        .set_timer(tx, timer)
        .await
        .expect("set"));
    let lead = Duration::from_millis(seed.random_range(0..100));
    sleep_until(began + delay + Duration::from_millis(60) - lead).await;
    let (replaces, commits) = (seed.random_bool(0.3), seed.random_bool(0.8));
    let raced = transaction!(writer, commits, |outbox, tx| {
        let was_in_time = outbox.cancel_timer(tx, &name).await.expect("cancel");
        let next = Timer::after(&name, Duration::ZERO, message());
        let next = match replaces {
            true => Some(outbox.set_timer(tx, next).await.expect("set again")),
            false => None,
        };
        (was_in_time, next)
    });
    let (was_in_time, next) = raced.unwrap_or_default();
    set.filter(|_| !was_in_time)
        .into_iter()
        .chain(next)
        .collect()
}

/// Four transactions enqueue with one key at the same time, and some roll back. Returns the id
/// that must arrive.
async fn race_a_key(writer: &Writer, key: String, mut seed: Seed) -> Vec<Uuid> {
    let start = Instant::now() + Duration::from_millis(seed.random_range(0..200));
    let dedup = &Dedup::new(&key, HOUR);
    let callers = [(); 4]
        .map(|()| seed.random_bool(0.6))
        .map(async |commits| {
            sleep_until(start).await;
            transaction!(writer, commits, |outbox, tx| {
                outbox
                    .enqueue_once(tx, message(), dedup)
                    .await
                    .expect("enqueue")
            })
        });
    let ids: BTreeSet<Uuid> = join_all(callers).await.into_iter().flatten().collect();
    assert!(ids.len() <= 1, "the callers of {key} got {ids:?}");
    ids.into_iter().collect()
}

/// Runs `race` in lanes. Returns the ids that must arrive, for each race.
async fn in_lanes(
    (lanes, rounds): (usize, usize),
    seed: &mut Seed,
    race: impl AsyncFn(String, Seed) -> Vec<Uuid>,
) -> Vec<Vec<Uuid>> {
    let lane = async |lane, mut seed: Seed| {
        let mut results = Vec::new();
        for round in 0..rounds {
            results.push(race(format!("race {lane}.{round}"), seed.fork()).await);
        }
        results
    };
    join_all((0..lanes).map(|n| lane(n, seed.fork())))
        .await
        .concat()
}

async fn check(shop: Shop, writer: Writer) {
    let mut seed = Seed::from_environment();
    let broker = Served::start(&shop.place, &[]);
    shop.deliver_to(&format!("log://{}", broker.addr));
    let mut started = 0;
    let mut start = || {
        started += 1;
        shop.place
            .start_logging(&["relay"], &format!("relay-{started}.log"))
    };
    let mut relays = [start(), start()];
    let destination = || shop.json("status")["destinations"][0].clone();
    wait_for("a leader", || {
        destination()["owner"].is_string().then_some(())
    });

    let seeds = (&mut seed.fork(), &mut seed.fork());
    let timers = in_lanes(TIMERS, seeds.0, async |name, seed| {
        race_a_timer(&writer, name, seed).await
    });
    let keys = in_lanes(KEYS, seeds.1, async |key, seed| {
        race_a_key(&writer, key, seed).await
    });
    let mut kills = 0;
    let killer = async {
        loop {
            sleep(Duration::from_millis(seed.random_range(200..800))).await;
            std::mem::replace(&mut relays[kills % 2], start()).kill();
            kills += 1;
        }
    };
    let (timers, keys) = tokio::select! {
        raced = async { tokio::join!(timers, keys) } => raced,
        never = killer => never,
    };
    let cancelled = timers.iter().filter(|ids| ids.is_empty()).count();
    eprintln!(
        "{kills} kills; {cancelled} of {} timers were cancelled in time; {seed}",
        timers.len()
    );

    let fired = || shop.json("timer list")["summary"]["waiting"] == 0;
    wait_for("the last timer", || fired().then_some(()));
    wait_for("the delivery", || {
        (destination()["pending"] == 0).then_some(())
    });
    for relay in relays {
        relay.kill();
    }
    broker.terminate().ended_with(0);
    let mut arrived = BTreeMap::new();
    for record in shop.records(TOPIC) {
        let id = header(&record, "ce_id").and_then(|id| id.parse().ok());
        *arrived.entry(id.expect("an id")).or_insert(0) += 1;
    }
    let ledger = timers.into_iter().chain(keys).flatten();
    let ledger: BTreeMap<Uuid, u32> = ledger.map(|id| (id, 1)).collect();
    assert_eq!(arrived, ledger, "{seed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn on_postgres() {
    let (shop, database) = Shop::postgres().await;
    check(shop, Writer::Postgres(database.pool().clone())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn on_mysql() {
    let (shop, database) = Shop::mysql(Flavor::MYSQL).await;
    check(shop, Writer::MySql(database.pool().clone())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn on_mariadb() {
    let (shop, database) = Shop::mysql(Flavor::MariaDb).await;
    check(shop, Writer::MySql(database.pool().clone())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn on_sqlite() {
    let shop = Shop::sqlite();
    let pool = outbox_sqlite::pool(shop.place.path().join("shop.db")).await;
    check(shop, Writer::Sqlite(pool.expect("opened"))).await;
}
