//! Checks a request against the database, and runs its script in one transaction.

use std::time::Duration;

use outbox_core::StoreError;
use outbox_migrations::quote_identifier;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::backfill::{self, Backfill};
use super::mapping::Mapping;
use super::script::{Script, condition};
use super::table::Table;
use super::{Error, Options, Report, invalid, preset, rejected};
use crate::PostgresStore;
use crate::admin::version::refuse_strangers;
use crate::error::{OrStoreError, store_error};
use crate::lock_wait::{LockWait, is_lock_timeout};
use crate::pool::Loan;

const CAPTURING: &str = "capture the table";

/// How long the table lock is retried.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);

/// The backfill takes the table lock after a pass that copied fewer rows than this.
const CAUGHT_UP_ROWS: u64 = 1_000;

/// It takes the lock after this many passes in any case, because writers may be faster.
const PASSES_MAX: u32 = 10;

/// Whether role `$2`, or else this login, is a superuser and may enqueue in schema `$1`.
const PRIVILEGES: &str = "
select r.rolname::text, r.rolsuper,
       has_schema_privilege(r.oid, n.oid, 'usage')
           and has_function_privilege(r.oid, p.oid, 'execute')
  from pg_namespace n
  join pg_proc p on p.pronamespace = n.oid and p.proname = 'enqueue_bytes'
  join pg_roles r on r.rolname = coalesce($2, current_user)
 where n.nspname = $1";

/// Installs or updates the trigger on `table`, which is an SQL name. A repeated call changes
/// nothing.
///
/// # Errors
/// [`Error::Invalid`] for an unknown column, an unmappable type or an invalid condition.
/// [`Error::Store`] if the login lacks a privilege, an unsent row exceeds a limit, or the table
/// stays locked for 60 s. Nothing is changed then.
pub async fn install(
    store: &PostgresStore,
    table: &str,
    options: &Options,
) -> Result<Report, Error> {
    let options = &preset::with_defaults(options);
    let schema = store.schema();
    let mut tx = store.desk().begin_anywhere().await?;
    let mut table = Table::read(&mut tx, table).await?;
    if let Some(obstacle) = table.obstacle.take() {
        return Err(obstacle);
    }
    if table.schema == schema {
        return Err(invalid(
            format!("{} is in the outbox's own schema", table.name),
            "move the table to another schema, or install the outbox in another one with --schema",
        ));
    }
    let mapping = Mapping::new(&table, options, schema)?;
    check_privileges(&mut tx, &table, options, schema).await?;
    check_expressions(&mut tx, &table, options, &mapping).await?;

    let is_backfilled = table.installed.as_ref().is_some_and(|t| t.is_backfilled);
    let backfill = (options.backfill && !is_backfilled)
        .then(|| Backfill::new(&table, options, &mapping, schema))
        .transpose()?;
    let script = Script::install(&table, options, &mapping, backfill.as_ref());
    let mut report = report(&table, &script, options.dry_run);
    if !options.dry_run {
        apply(&mut tx, &table, &script).await?;
    }
    report.backfilled = match &backfill {
        None => options.backfill.then_some(0),
        Some(backfill) if options.dry_run => {
            run(&mut tx, backfill::SETTINGS).await.map_err(failed)?;
            Some(count(&mut tx, &backfill.count).await?)
        }
        Some(_) => Some(count(&mut tx, backfill::COUNT_COPIED).await?),
    };
    end(tx, report).await
}

/// Drops the trigger of `table` and its function. Enqueued messages stay. A repeated call changes
/// nothing.
///
/// # Errors
/// [`Error::Store`] if the login does not own the table, or the table stays locked for 60 s.
pub async fn remove(store: &PostgresStore, table: &str, dry_run: bool) -> Result<Report, Error> {
    let mut tx = store.desk().begin_anywhere().await?;
    let table = Table::read(&mut tx, table).await?;
    let script = Script::remove(&table);
    if !dry_run {
        apply(&mut tx, &table, &script).await?;
    }
    end(tx, report(&table, &script, dry_run)).await
}

fn report(table: &Table, script: &Script, dry_run: bool) -> Report {
    Report {
        table: table.name.clone(),
        change: script.change,
        backfilled: None,
        dry_run,
        sql: script.text(&LockWait::new(LOCK_WAIT_MAX).statement()),
    }
}

async fn end(tx: Loan, report: Report) -> Result<Report, Error> {
    match report.dry_run {
        true => tx.rollback().await.or_store(CAPTURING)?,
        false => tx.commit().await.or_store(CAPTURING)?,
    }
    Ok(report)
}

/// Checks the role that the trigger's function runs as. A function that cannot enqueue would fail
/// every insert.
async fn check_privileges(
    tx: &mut PgConnection,
    table: &Table,
    options: &Options,
    schema: &str,
) -> Result<(), Error> {
    let definer = table.installed.as_ref().map(|old| old.owner.as_str());
    let query = sqlx::query(PRIVILEGES).persistent(false);
    let row = query.bind(schema).bind(definer).fetch_optional(&mut *tx);
    let row = row.await.or_store(CAPTURING)?;
    let row = row.ok_or_else(|| StoreError::Schema {
        problem: format!("this database has no outbox in schema {schema:?}"),
        cure: "run `outbox migrate` on the database that holds the table".to_owned(),
    })?;
    let (role, is_superuser, may_enqueue): (String, bool, bool) =
        (row.get(0), row.get(1), row.get(2));
    if !may_enqueue {
        return Err(rejected(
            format!("the trigger runs as {role:?}, which lacks the privilege to enqueue"),
            format!("run `grant outbox_writer to {}`", quote_identifier(&role)),
        ));
    }
    // The owner could change a column to a type with a cast of its own.
    let owner = &table.owner;
    if is_superuser && !table.owner_is_superuser && options.trust_owner.as_ref() != Some(owner) {
        return Err(rejected(
            format!(
                "the trigger would run as the superuser {role:?}, and {owner:?} could gain its \
                 privileges by altering {}",
                table.name
            ),
            format!("connect as {owner:?}, or pass --trust-owner {owner:?}"),
        ));
    }
    Ok(refuse_strangers(schema, tx).await?)
}

/// Has the server check the SQL now. PL/pgSQL would check it only at the service's next insert.
async fn check_expressions(
    tx: &mut PgConnection,
    table: &Table,
    options: &Options,
    mapping: &Mapping,
) -> Result<(), Error> {
    let name = &table.name;
    let from = mapping.from.as_ref().map(|from| format!(", {from}"));
    let call = format!(
        "select {} from {name} as new{}",
        mapping.call,
        from.unwrap_or_default()
    );
    let mut queries = vec![("the column map", call)];
    if let Some(filter) = &options.filter {
        // As in the trigger, the row has no system columns.
        let rows = format!("(select * from {name}) as inserted");
        queries.push((
            "--where",
            format!("select from {rows} where {}", condition(filter)),
        ));
    }
    if let Some(unsent) = options.unsent.as_ref().filter(|_| options.backfill) {
        let query = format!("select from {name} as new where {}", condition(unsent));
        queries.push(("--unsent", query));
    }
    for (what, query) in queries {
        // The extended protocol accepts only one statement.
        let query = sqlx::query(AssertSqlSafe(query + " limit 0")).persistent(false);
        let Err(error) = query.execute(&mut *tx).await else {
            continue;
        };
        return Err(match server_error(&error) {
            Some((code, message)) if code != "42501" && is_about_the_query(&code) => invalid(
                format!("{what}: {message}"),
                "check it against the table's columns. In SQL, names with capital letters need \
                 double quotes, and your own functions and types need their schema",
            ),
            _ => failed(error),
        });
    }
    Ok(())
}

fn is_about_the_query(code: &str) -> bool {
    ["42", "22", "0A", "3F", "08P01"]
        .iter()
        .any(|class| code.starts_with(class))
}

async fn apply(tx: &mut PgConnection, table: &Table, script: &Script) -> Result<(), Error> {
    let long_wait = format!("set local lock_timeout = {};\n", LOCK_WAIT_MAX.as_millis());
    run(tx, &(long_wait + &script.prepare))
        .await
        .map_err(failed)?;
    let mut wait = None;
    loop {
        if let Some(pass) = &script.catch_up {
            catch_up(tx, pass).await?;
        }
        let wait = wait.get_or_insert_with(|| LockWait::new(LOCK_WAIT_MAX));
        let attempt = format!("savepoint attempt;\n{}{}", wait.statement(), script.finish);
        let error = match run(tx, &attempt).await {
            Err(error) if is_lock_timeout(&error) => error,
            result => return result.map_err(failed),
        };
        run(tx, "rollback to attempt; release attempt")
            .await
            .map_err(failed)?;
        if wait.is_first() {
            let table = &table.name;
            tracing::warn!(
                "an open transaction holds {table}: retrying for up to {LOCK_WAIT_MAX:?}"
            );
        }
        if !wait.retry().await {
            return Err(failed(error));
        }
    }
}

/// Repeats the backfill's pass until few rows are left for the pass that blocks writers.
async fn catch_up(tx: &mut PgConnection, pass: &str) -> Result<(), Error> {
    let mut copied = count(tx, backfill::COUNT_COPIED).await?;
    for _ in 0..PASSES_MAX {
        run(tx, pass).await.map_err(failed)?;
        let before = copied;
        copied = count(tx, backfill::COUNT_COPIED).await?;
        if copied - before < CAUGHT_UP_ROWS {
            break;
        }
    }
    Ok(())
}

async fn run(tx: &mut PgConnection, sql: &str) -> sqlx::Result<()> {
    let sql = sqlx::raw_sql(AssertSqlSafe(sql.to_owned()));
    sql.execute(tx).await.map(drop)
}

async fn count(tx: &mut PgConnection, sql: &str) -> Result<u64, Error> {
    let query = sqlx::query(AssertSqlSafe(sql.to_owned())).persistent(false);
    let row = query.fetch_one(tx).await.map_err(failed)?;
    Ok(row.get::<i64, _>(0).unsigned_abs())
}

/// Returns the SQLSTATE and the message.
fn server_error(error: &sqlx::Error) -> Option<(String, String)> {
    let error = error.as_database_error()?;
    Some((error.code()?.into_owned(), error.message().to_owned()))
}

fn failed(error: sqlx::Error) -> Error {
    let (code, message) = server_error(&error).unwrap_or_default();
    let hint = match code.as_str() {
        "55P03" => "end the long-running transactions that use the table, and try again",
        "42501" if message.contains("row-level security") => {
            "backfill as a role that sees every row, such as one with BYPASSRLS"
        }
        "42501" => {
            "the login needs CREATE on the table's schema. A backfill also needs TEMPORARY on the \
             database, and outbox_reader if the table is already captured"
        }
        code if code.starts_with("22") => {
            "repair the row or exclude it with --unsent. Nothing was changed"
        }
        code if code.starts_with("42") => {
            return invalid(message, "check the column map and --order-by");
        }
        _ => return store_error(CAPTURING, error).into(),
    };
    rejected(message, hint)
}
