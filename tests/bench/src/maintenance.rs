//! What maintenance reads when it has nothing to delete, at one size and at ten times that size.
//!
//! `cargo xtask bench maintenance [postgres|mysql|sqlite]…`. The store has 200,000 and then 2 million
//! sent messages within the retention. For every 40 there is an old dead message, a failed attempt,
//! a late send, a row of the cursor's history and an audit record, and for every 4 an id in the inbox.
//!
//! The figures are pages for each round, the mean of [`ROUNDS`]: PostgreSQL's buffers of the outbox's
//! tables, InnoDB's read requests, and what SQLite reads from its files.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use outbox_core::{Admin, InboxAdmin, Maintenance, Start, Store};
use outbox_mysql::{MySqlInbox, MySqlStore};
use outbox_postgres::PostgresInbox;
use outbox_sqlite::{SqliteInbox, SqliteStore};
use outbox_tests::destination;
use outbox_tests::servers::mysql::{self, Flavor};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Executor, MySqlPool, PgPool};

use crate::Run;
use crate::rig::Rig;

const ROWS: [&str; 3] = ["postgres", "mysql", "sqlite"];

const MESSAGES: u64 = 200_000;

const ROUNDS: u64 = 10;

const WEEK: Duration = Duration::from_secs(7 * 86_400);

const POLICY: Maintenance = Maintenance {
    retention: WEEK,
    removes: true,
};

/// The dead messages have the seqs through `{few}`, and the sent ones follow.
const POSTGRES: &str = "
    select setval('outbox.message_seq', 1000000);
    insert into outbox.message (id, topic, payload) select gen_random_uuid(), 't', '1' from generate_series(1, {all});
    insert into outbox.progress_0 (destination, incarnation, epoch, cursor, high_water)
    select 'd', incarnation, epoch, 1000000 + {all}, 1000000 + {all} from outbox.progress;
    with n as (select generate_series(1, {few})::int8 as i),
    kept as (insert into outbox.kept
             select '1', i, gen_random_uuid(), 't', null, '1', null, null, now() - interval '30 days' from n),
    dead as (insert into outbox.delivery (destination, seq, topic, state) select 'd', i, 't', 'dead' from n),
    attempts as (insert into outbox.attempt select 'd', i, 0, 1, now(), 'no' from n),
    late as (insert into outbox.sent_late select 'd', now(), array[i] from n),
    history as (insert into outbox.progress_history select 'd', i, i, now(), null, '{}' from n)
    insert into outbox.audit (action, subject) select 'pause', 'd' from n;
    insert into outbox.inbox select 'c', gen_random_uuid() from generate_series(1, {all} / 4);
    analyze";

/// A run has two messages, as when a relay keeps up with its writers.
const MYSQL: &str = "
    set session cte_max_recursion_depth = 10000000;
    create table n (i bigint primary key)
    with recursive s (i) as (select 1 union all select i + 1 from s where i < {few} + {all}) select i from s;
    insert into outbox_message (n, id, topic, created_at, payload)
    select i, unhex(md5(i)), 't', utc_timestamp(6) - interval if(i <= {few}, 30, 0) day, '1' from n;
    insert into outbox_run
    select i div 64, greatest(i - 1, 1), i, greatest(i - 1, 1), i, utc_timestamp(6) from n where i % 2 = 1;
    delete from outbox_message where n = {few} + {all};
    update outbox_head set last_seq = {few} + {all} - 1, high_n = last_seq, high_id = unhex(md5(last_seq)),
                           sequenced_at = utc_timestamp(6);
    update outbox_progress set cursor_seq = {few} + {all} - 1;
    insert into outbox_delivery select 'd', i, 't', null, 'dead', 1, null, null, 0, 0, now() from n where i <= {few};
    insert into outbox_attempt select 'd', i, 0, 1, utc_timestamp(), 'no' from n where i <= {few};
    insert into outbox_sent_late select 'd', i, utc_timestamp() from n where i <= {few};
    insert into outbox_progress_history
    select 'd', utc_timestamp() - interval i second, i from n where i <= {few};
    insert into outbox_audit select null, utc_timestamp(), '', null, 'pause', 'd', 0 from n where i <= {few};
    insert into outbox_inbox select 'c', unhex(md5(i)), utc_timestamp() from n where i <= {all} / 4";

const SQLITE: &str = "
    create table n as with recursive s (i) as (select 1 union all select i + 1 from s where i < {few} + {all})
    select i, (unixepoch() - 1) * 1000000 as now from s;
    insert into outbox_message (id, topic, created_at, payload)
    select randomblob(16), 't', iif(i <= {few}, 0, now), x'31' from n;
    update outbox_progress set cursor = {few} + {all}, settled_at = unixepoch() * 1000000;
    insert into outbox_delivery select 'd', i, 't', null, 'dead', 1, null, null, 0, 0, now from n where i <= {few};
    insert into outbox_attempt select 'd', i, 0, 1, now, 'no' from n where i <= {few};
    insert into outbox_sent_late select 'd', i, now from n where i <= {few};
    insert into outbox_progress_history select 'd', now - i, i from n where i <= {few};
    insert into outbox_audit (at, action, subject, messages) select now, 'pause', 'd', 0 from n where i <= {few};
    insert into outbox_inbox select 'c', randomblob(16), now / 1000 from n where i <= {all} / 4";

/// Runs the `rows`, or all.
pub async fn run(run: Run, rows: &[String]) -> Result<Value> {
    for row in rows {
        let known = ROWS.join(", ");
        ensure!(
            ROWS.contains(&&**row),
            "no row {row:?}. The rows are {known}"
        );
    }
    let mut result = json!({ "bench": "maintenance" });
    let is_wanted = |row: &&str| rows.is_empty() || rows.iter().any(|name| name == row);
    for row in ROWS.into_iter().filter(is_wanted) {
        let sizes = [1, 10].map(|factor| factor * run.size(MESSAGES));
        let mut pages = Vec::new();
        for messages in sizes {
            pages.push(match row {
                "postgres" => on_postgres(messages).await?,
                "mysql" => on_mysql(messages).await?,
                _ => on_sqlite(messages).await?,
            });
        }
        let figure = |at: usize| {
            let (small, large) = (pages[0][at], pages[1][at]);
            json!({ "pages": [small, large], "ratio": large / small })
        };
        result[row] = json!({ "messages": sizes, "round": figure(0), "inbox_prune": figure(1) });
        run.say(format!("{row}: {}", result[row]));
    }
    Ok(result)
}

fn fill(sql: &str, messages: u64) -> AssertSqlSafe<String> {
    let sql = sql.replace("{all}", &messages.to_string());
    AssertSqlSafe(sql.replace("{few}", &(messages / 40).to_string()))
}

async fn declare(admin: &dyn Admin) -> Result<()> {
    admin.migrate().await?;
    Ok(admin.declare(&[destination("d", Start::Beginning)]).await?)
}

async fn round(store: &dyn Store) -> Result<()> {
    let done = store.maintain(&POLICY).await?;
    ensure!(
        done.partitions_emptied == 0,
        "there was something to delete"
    );
    Ok(())
}

async fn prune(inbox: &dyn InboxAdmin) -> Result<()> {
    ensure!(inbox.prune(WEEK).await? == 0, "there were ids to prune");
    Ok(())
}

/// Returns how much `counter` grows with each `step`, after a first one.
async fn per_round(
    counter: impl AsyncFn() -> Result<u64>,
    step: impl AsyncFn() -> Result<()>,
) -> Result<f64> {
    step().await?;
    let before = counter().await?;
    for _ in 0..ROUNDS {
        step().await?;
    }
    Ok((counter().await? - before) as f64 / ROUNDS as f64)
}

/// A backend reports its counts at the latest when it ends, so each step has its own connections.
async fn on_postgres(messages: u64) -> Result<[f64; 2]> {
    const OTHERS: &str = "select count(*) from pg_stat_activity
         where datname = current_database() and pid <> pg_backend_pid()";
    const BUFFERS: &str =
        "select sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read)::int8
          from pg_statio_user_tables";
    let rig = Rig::start().await?;
    for setting in [
        "alter system set autovacuum = off",
        "select pg_reload_conf()",
    ] {
        rig.pool.execute(setting).await?;
    }
    let store = rig.store().await?;
    declare(&store).await?;
    store.close().await;
    rig.pool.execute(fill(POSTGRES, messages)).await?;
    rig.pool.close().await;
    let buffers = async || {
        let pool = sqlx::pool::PoolOptions::<sqlx::Postgres>::new().max_connections(1);
        let pool = pool.connect(&rig.url).await?;
        let number = |sql| sqlx::query_scalar::<_, i64>(sql).fetch_one(&pool);
        while number(OTHERS).await? > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let buffers = number(BUFFERS).await?;
        pool.close().await;
        Ok(buffers.unsigned_abs())
    };
    let one_round = async || {
        let store = rig.store().await?;
        round(&store).await?;
        store.close().await;
        Ok(())
    };
    let one_prune = async || {
        let pool = PgPool::connect(&rig.url).await?;
        prune(&PostgresInbox::new(pool.clone())).await?;
        pool.close().await;
        Ok(())
    };
    Ok([
        per_round(&buffers, one_round).await?,
        per_round(&buffers, one_prune).await?,
    ])
}

async fn on_mysql(messages: u64) -> Result<[f64; 2]> {
    const REQUESTS: &str =
        "select cast(variable_value as unsigned) from performance_schema.global_status
         where variable_name = 'Innodb_buffer_pool_read_requests'";
    let options = ["--innodb-buffer-pool-size=1G", "--performance-schema=ON"];
    let server = mysql::start(Flavor::MYSQL, &options)?;
    let root = MySqlPool::connect(server.url()).await?;
    root.execute("create database bench").await?;
    // Its background work would count too.
    root.execute("set global innodb_stats_auto_recalc = off")
        .await?;
    let url = format!("{}/bench", server.url());
    let (store, pool) = (
        MySqlStore::connect(&url).await?,
        MySqlPool::connect(&url).await?,
    );
    declare(&store).await?;
    pool.execute(fill(MYSQL, messages)).await?;
    let requests = async || {
        Ok(sqlx::query_scalar::<_, u64>(REQUESTS)
            .fetch_one(&root)
            .await?)
    };
    let inbox = MySqlInbox::new(pool);
    Ok([
        per_round(&requests, async || round(&store).await).await?,
        per_round(&requests, async || prune(&inbox).await).await?,
    ])
}

/// A round opens its own connection, and so does each prune here, so no page comes from a cache.
async fn on_sqlite(messages: u64) -> Result<[f64; 2]> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("outbox.db");
    let store = SqliteStore::open(&path).await?;
    declare(&store).await?;
    let pool = outbox_sqlite::pool(&path).await?;
    pool.execute(fill(SQLITE, messages)).await?;
    pool.execute("pragma wal_checkpoint(truncate)").await?;
    let pages = async || {
        let counters = std::fs::read_to_string("/proc/self/io")?;
        let bytes = counters.split_whitespace().nth(1).context("no rchar")?;
        Ok(bytes.parse::<u64>()? / 4_096)
    };
    let one_prune = async || {
        let pool = outbox_sqlite::pool(&path).await?;
        prune(&SqliteInbox::new(pool.clone())).await?;
        pool.close().await;
        Ok(())
    };
    Ok([
        per_round(&pages, async || round(&store).await).await?,
        per_round(&pages, one_prune).await?,
    ])
}
