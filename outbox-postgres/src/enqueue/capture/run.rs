//! Checks a request against the database, and runs its script in one transaction.

use std::time::Duration;

use outbox_core::StoreError;
use outbox_core::capture::{Column, Dialect, Kind, Mapping, invalid, rejected};
use outbox_migrations::quote_identifier;
use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::backfill::{self, Backfill};
use super::dialect::Postgres;
use super::record::Record;
use super::row::parts;
use super::script::{Script, condition};
use super::table::Table;
use super::{Error, Options, Report, warnings};
use crate::connect::lock_wait::{LockWait, is_lock_timeout};
use crate::connect::pool::Loan;
use crate::error::{OrStoreError, store_error};
use crate::handle::PostgresStore;
use crate::schema::version::reject_untrusted_objects;

/// Users filter log output by this name, so it does not follow the module's path.
const LOGGER: &str = "outbox_postgres::capture::run";

const CAPTURING: &str = "capture the table";

const AFTER_DDL: &str = "run the backfill after their migration has ended";

/// How long the table lock is retried.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);

/// The backfill takes the table lock after a pass that copied fewer rows than this.
const CAUGHT_UP_ROWS: u64 = 1_000;

/// It takes the lock after this many passes in any case, because writers may be faster.
const PASSES_MAX: u32 = 10;

/// How often a backfill starts again because DDL waited for the table.
const RESTARTS_MAX: u32 = 10;

/// A scan of a smaller table blocks writers for too short a time to warn about.
const SLOW_SCAN_BYTES: u64 = 64 * 1024 * 1024;

/// Whether role `$2`, or else this login, is a superuser and may enqueue in schema `$1`, and
/// whether it may call `store_identity`. That is NULL in an older schema.
const PRIVILEGES: &str = "
select r.rolname::text, r.rolsuper,
       has_schema_privilege(r.oid, n.oid, 'usage')
           and has_function_privilege(r.oid, p.oid, 'execute'),
       (select has_function_privilege(r.oid, i.oid, 'execute') from pg_proc i
         where i.pronamespace = n.oid and i.proname = 'store_identity')
  from pg_namespace n
  join pg_proc p on p.pronamespace = n.oid and p.proname = 'capture_row'
  join pg_roles r on r.rolname = coalesce($2, current_user)
 where n.nspname = $1";

/// Installs or updates the trigger on `table`, which is an SQL name. A repeated call changes
/// nothing.
///
/// # Errors
/// [`Error::Invalid`] for an unknown column, an unmappable type or an invalid condition.
/// [`Error::Store`] if the login lacks a privilege, or the table stays locked for 60 s. Nothing is
/// changed then.
pub async fn install(
    store: &PostgresStore,
    table: &str,
    options: &Options,
) -> Result<Report, Error> {
    let options = options.with_defaults(&Postgres);
    let mut restarts = 0;
    loop {
        match try_install(store, table, &options).await {
            Err(Error::Store(StoreError::Refused { cure, .. }))
                if cure == AFTER_DDL && restarts < RESTARTS_MAX =>
            {
                tracing::warn!(
                    target: LOGGER,
                    "another session alters {table}: the backfill starts again after it"
                );
                restarts += 1;
            }
            result => return result,
        }
    }
}

async fn try_install(
    store: &PostgresStore,
    table: &str,
    options: &Options,
) -> Result<Report, Error> {
    let schema = store.schema();
    let mut tx = store.admin_db().begin_unchecked().await?;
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
    let origin = table.origin(schema);
    let mapping = Mapping::in_store(&Postgres, &table.name, &table.columns, options, &origin)?;
    check_privileges(&mut tx, &table, options, &mapping, schema).await?;
    check_expressions(&mut tx, &table, options, &mapping).await?;

    let is_backfilled = table.installed.as_ref().is_some_and(|t| t.is_backfilled);
    let backfill = (options.backfill && !is_backfilled)
        .then(|| Backfill::new(&table, options, &mapping, schema))
        .transpose()?;
    let record = Record::of(&mut tx, schema, &table).await?;
    let script = Script::install(&table, options, &mapping, backfill.as_ref(), &record);
    let mut report = report(&table.name, &script, options.dry_run);
    (report.topics, report.warnings) = (mapping.topics, mapping.warnings);
    report
        .warnings
        .extend(warnings::read(&mut tx, &table).await?);
    if let Some(backfill) = &backfill {
        run(&mut tx, backfill::SETTINGS).await.map_err(failed)?;
        report.warnings.extend(backfill.warnings.iter().cloned());
        report
            .warnings
            .extend(slow_scan(&mut tx, &table, backfill).await?);
    }
    if !options.dry_run {
        apply(&mut tx, &table.name, &script).await?;
    }
    match &backfill {
        None => report.backfilled = options.backfill.then_some(0),
        Some(backfill) if options.dry_run => {
            report.note_backfill(count(&mut tx, &backfill.count).await?, 0);
        }
        Some(_) => {
            let copied = count(&mut tx, backfill::COUNT_COPIED).await?;
            report.note_backfill(copied, count(&mut tx, backfill::COUNT_UNMAPPED).await?);
        }
    }
    end(tx, report).await
}

/// Returns a warning if the pass that blocks writers would read all of a large table.
async fn slow_scan(
    tx: &mut PgConnection,
    table: &Table,
    backfill: &Backfill,
) -> Result<Option<String>, Error> {
    let size = format!(
        "select coalesce(sum(pg_relation_size(relid)), pg_relation_size({oid}))::int8 \
           from pg_partition_tree({oid})",
        oid = format_args!("{}::oid", table.oid)
    );
    if table.installed.is_some() || count(tx, &size).await? < SLOW_SCAN_BYTES {
        return Ok(None);
    }
    let explain = sqlx::query_scalar(AssertSqlSafe(format!("explain {}", backfill.count)));
    let plan: Vec<String> = explain
        .persistent(false)
        .fetch_all(tx)
        .await
        .map_err(failed)?;
    let text = "writers are blocked during a final scan of the whole table. Hint: first index the \
                --unsent condition";
    let is_scanned = plan.iter().any(|line| line.contains("Seq Scan"));
    Ok(is_scanned.then(|| text.to_owned()))
}

/// Drops the trigger of `table` and its function, and stops watching the table, which need not
/// exist any more. Enqueued messages stay. A repeated call changes nothing.
///
/// # Errors
/// [`Error::Store`] if the login does not own the table, or the table stays locked for 60 s.
pub async fn remove(store: &PostgresStore, name: &str, dry_run: bool) -> Result<Report, Error> {
    let schema = store.schema();
    let mut tx = store.admin_db().begin_unchecked().await?;
    // A trigger that fails the service's inserts must be removable without the outbox.
    let may_record = match definer(&mut tx, schema, None).await {
        Err(StoreError::Schema { .. }) => false,
        login => login?.may_enqueue,
    };
    if may_record {
        reject_untrusted_objects(schema, &mut *tx).await?;
    }
    let table = match Table::read(&mut tx, name).await {
        Err(Error::NoSuchTable(_)) if may_record => {
            drop(tx);
            tx = store.admin_db().begin_unchecked().await?;
            None
        }
        table => Some(table?),
    };
    let name = table.as_ref().map_or(name, |table| &table.name);
    let record = match may_record {
        true => Record::find(&mut tx, schema, name).await?,
        false => None,
    };
    let name = match (&table, &record) {
        (None, None) => return Err(Error::NoSuchTable(name.to_owned())),
        (_, record) => record.as_ref().map_or(name, |record| &record.name),
    };
    let script = Script::remove(table.as_ref(), record.as_ref());
    if !dry_run {
        apply(&mut tx, name, &script).await?;
    }
    let mut report = report(name, &script, dry_run);
    if !may_record {
        let text = "this login cannot delete the outbox's record of the table, so `outbox doctor` \
                    may report its capture as gone. Hint: repeat the command with outbox_writer";
        report.warnings.push(text.to_owned());
    }
    end(tx, report).await
}

fn report(table: &str, script: &Script, dry_run: bool) -> Report {
    let sql = script.text(&LockWait::new(LOCK_WAIT_MAX).statement());
    Report::new(table.to_owned(), script.change, sql, dry_run)
}

async fn end(tx: Loan, report: Report) -> Result<Report, Error> {
    match report.dry_run {
        true => tx.rollback().await.or_store(CAPTURING)?,
        false => tx.commit().await.or_store(CAPTURING)?,
    }
    Ok(report)
}

/// A role that a trigger's function runs as.
pub(super) struct Definer {
    role: String,
    is_superuser: bool,
    may_enqueue: bool,
    /// Whether it may call `store_identity`, if the schema has that function.
    may_identify: Option<bool>,
}

/// Returns `role`, or else this login. Fails unless `schema` holds an outbox that has captures.
pub(super) async fn definer(
    tx: &mut PgConnection,
    schema: &str,
    role: Option<&str>,
) -> Result<Definer, StoreError> {
    let query = sqlx::query(PRIVILEGES).persistent(false);
    let row = query.bind(schema).bind(role).fetch_optional(tx).await;
    let row = row.or_store(CAPTURING)?.ok_or_else(|| unmigrated(schema))?;
    Ok(Definer {
        role: row.get(0),
        is_superuser: row.get(1),
        may_enqueue: row.get(2),
        may_identify: row.get(3),
    })
}

fn unmigrated(schema: &str) -> StoreError {
    StoreError::Schema {
        problem: format!("this database has no outbox of this release in schema {schema:?}"),
        cure: "run `outbox migrate` on the database that holds the table".to_owned(),
    }
}

/// Checks the role that the trigger's function runs as. A function that cannot enqueue would fail
/// every insert.
async fn check_privileges(
    tx: &mut PgConnection,
    table: &Table,
    options: &Options,
    mapping: &Mapping,
    schema: &str,
) -> Result<(), Error> {
    let owner = table.installed.as_ref().map(|old| old.owner.as_str());
    let Definer {
        role,
        is_superuser,
        may_enqueue,
        may_identify,
    } = definer(tx, schema, owner).await?;
    let may_derive =
        mapping.derived_ids.is_empty() || may_identify.ok_or_else(|| unmigrated(schema))?;
    if !(may_enqueue && may_derive) {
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
    Ok(reject_untrusted_objects(schema, tx).await?)
}

/// Has the server check the SQL now. PL/pgSQL would check it only at the service's next insert.
async fn check_expressions(
    tx: &mut PgConnection,
    table: &Table,
    options: &Options,
    mapping: &Mapping,
) -> Result<(), Error> {
    let name = &table.name;
    // As in the trigger, the row has no system columns, and row security does not apply.
    let rows = format!("unnest(null::{name}[])");
    let values = parts(mapping).into_iter();
    let values: Vec<_> = values
        .filter_map(|(_, type_name, value)| Some(format!("({})::{type_name}", value?)))
        .collect();
    let map = format!("select {} from {rows} as new", values.join(", "));
    let mut queries = vec![("the column map", map)];
    if let Some(zone) = &options.time_zone {
        let now = Column::new(
            String::new(),
            "timestamp '2000-01-01'".to_owned(),
            Kind::LocalTime,
            String::new(),
        );
        queries.push((
            "--time-zone",
            format!("select {}", Postgres.instant(&now, zone)),
        ));
    }
    if let Some(filter) = &options.filter {
        let query = format!("select from {rows} as inserted where {}", condition(filter));
        queries.push(("--where", query));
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

async fn apply(tx: &mut PgConnection, table: &str, script: &Script) -> Result<(), Error> {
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
        let attempt = format!(
            "savepoint attempt;\n{}{}{}",
            script.approach,
            wait.statement(),
            script.finish
        );
        let error = match run(tx, &attempt).await {
            Err(error) if is_lock_timeout(&error) => error,
            result => return result.map_err(failed),
        };
        run(tx, "rollback to attempt; release attempt")
            .await
            .map_err(failed)?;
        if wait.is_first() {
            tracing::warn!(
                target: LOGGER,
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

pub(super) fn has_code(error: &sqlx::Error, code: &str) -> bool {
    server_error(error).is_some_and(|(found, _)| found == code)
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
        backfill::YIELDED => AFTER_DDL,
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
