//! Checks a request against the database, and installs or removes the trigger.
//!
//! DDL commits implicitly. So a new trigger is created before the old one is dropped, both under
//! the table lock. Every insert then fires exactly one of them.

use outbox_core::capture::{Change, Error, Mapping, Options, Report, invalid, rejected};
use outbox_migrations::MYSQL_SETUP;
use tokio::time::Instant;
use uuid::Uuid;

use super::backfill::Backfill;
use super::dialect::{MySql, characters, quoted};
use super::link::{CAPTURING, Link, SHORT_WAIT, failed};
use super::table::{Name, Table};
use super::trigger::{Body, arguments, condition, filter_columns};
use super::watch::{CAPTURES, observe};
use crate::error::number;
use crate::handle::MySqlStore;
use crate::schema::version::check_version;
use crate::sql::AsLiteral;

const NO_SUCH_TABLE: u16 = 1146;

const GAP_LOCK: &str = "at REPEATABLE READ, an insert of several rows that fails, or one that is \
     rolled back to a savepoint, can block all other enqueues until its transaction ends. Hint: \
     use READ COMMITTED in the service, or roll the whole transaction back at once";

/// Installs or updates the trigger on `table`, which is an SQL name. A repeated call changes
/// nothing.
///
/// # Errors
/// [`Error::Invalid`] for an unknown column, an unmappable type or an invalid condition.
/// [`Error::Store`] if the login lacks a privilege, or the table stays locked for 60 s.
pub async fn install(store: &MySqlStore, table: &str, options: &Options) -> Result<Report, Error> {
    let (options, outbox) = (&options.with_defaults(&MySql), store.database());
    if options.trust_owner.is_some() {
        return Err(invalid(
            "--trust-owner applies only to PostgreSQL",
            "remove it",
        ));
    }
    let mut link = connect(store).await?;
    let found = Table::read(&mut link, table, outbox).await?;
    let mut table = found.ok_or_else(|| Error::NoSuchTable(table.to_owned()))?;
    if let Some(obstacle) = table
        .obstacle
        .take()
        .or_else(|| own_table(&table.name, outbox))
    {
        return Err(obstacle);
    }
    let map = |database: &str| {
        let (name, origin) = (table.name.qualified(), table.origin(database));
        Mapping::in_store(&MySql, &name, &table.columns, options, &origin)
    };
    // In a trigger, this is the table's database. In the backfill it would be the outbox's.
    let mapping = map("database()")?;
    check_expressions(&mut link, &table, options, &mapping).await?;
    let body = Body::new(&table, options.filter.as_deref(), &mapping, outbox);
    let definer = definer(&mut link).await?;
    let kept = match &table.installed[..] {
        [old] if old.body.contains(&body.hash) && old.definer == definer => Some(&old.name),
        _ => None,
    };
    let change = match (kept, table.installed.is_empty()) {
        (Some(_), _) => Change::Unchanged,
        (None, true) => Change::Installed,
        (None, false) => Change::Updated,
    };
    let trigger = kept.unwrap_or(&table.unused_name);
    let mut plan = Plan::new(&mut link, &table.name, outbox).await?;
    let was_backfilled = change != Change::Installed && plan.is_backfilled(&mut link).await?;
    let mut backfill = (options.backfill && !was_backfilled)
        .then(|| Backfill::new(&table, options, &map(&characters(&table.name.database))?))
        .transpose()?;
    plan.record(trigger, was_backfilled || options.backfill);
    if kept.is_none() {
        check_privileges(&mut link, &table.name, &definer).await?;
        plan.create = Some(create(&table.name, trigger, &definer, &body.sql));
        plan.drop_triggers(&table);
    }

    let mut report = Report::new(table.name.qualified(), change, plan.text(), options.dry_run);
    (report.topics, report.warnings) = (mapping.topics, mapping.warnings);
    let isolation = "select 1 /*!80000 - (@@global.transaction_isolation = 'REPEATABLE-READ') */";
    if !link.one::<bool>(isolation).await? {
        report.warnings.push(GAP_LOCK.to_owned());
    }
    report.backfilled = options.backfill.then_some(0);
    if let Some(backfill) = &mut backfill {
        backfill.check_scan(&mut link, &table).await?;
        report.warnings.append(&mut backfill.warnings);
        report.sql += "-- Only `outbox capture` itself runs the backfill.\n";
    }
    if options.dry_run {
        if let Some(backfill) = &backfill {
            report.note_backfill(backfill.count(&mut link).await?, 0);
        }
        return Ok(report);
    }

    let mut writer = Link::open(store).await?;
    writer.fetch("start transaction").await?;
    if let Some(late) = backfill.as_mut().filter(|_| change != Change::Installed) {
        // The lock on a table with a trigger covers the outbox's tables, so this commits first.
        late.pass(&mut link, &mut writer).await?;
        writer.fetch("commit; start transaction").await?;
    }
    let first = backfill.as_mut().filter(|_| change == Change::Installed);
    plan.apply(&mut link, &mut writer, first, trigger).await?;
    if let Some(backfill) = &backfill {
        let (copied, unmapped) = backfill.totals(&mut writer).await?;
        report.note_backfill(copied, unmapped);
    }
    Ok(report)
}

/// Drops the trigger of `table`, and stops watching the table, which need not exist any more.
/// Enqueued messages stay. A repeated call changes nothing.
///
/// # Errors
/// [`Error::Store`] if the login lacks a privilege, or the table stays locked for 60 s.
pub async fn remove(store: &MySqlStore, table: &str, dry_run: bool) -> Result<Report, Error> {
    let (mut link, outbox) = (connect(store).await?, store.database());
    let found = Table::read(&mut link, table, outbox).await?;
    let names = match &found {
        Some(found) => vec![found.name.clone()],
        None => Name::candidates(table, outbox),
    };
    for name in &names {
        let mut plan = Plan::new(&mut link, name, outbox).await?;
        if let Some(found) = &found {
            plan.drop_triggers(found);
        }
        let record = format!(
            "select 1 from outbox_capture where {}",
            record_of(name, outbox)
        );
        if plan.drops.is_empty() && link.fetch(&record).await?.is_empty() {
            continue;
        }
        if !dry_run {
            let began = Instant::now();
            for statement in &plan.drops {
                while !link.attempt(statement, began).await? {}
            }
            link.fetch(&plan.records).await?;
        }
        return Ok(Report::new(
            name.qualified(),
            Change::Removed,
            plan.text(),
            dry_run,
        ));
    }
    let found = found.ok_or_else(|| Error::NoSuchTable(table.to_owned()))?;
    Ok(Report::new(
        found.name.qualified(),
        Change::Unchanged,
        String::new(),
        dry_run,
    ))
}

/// The statements that change a table's triggers and its record.
struct Plan<'a> {
    name: &'a Name,
    outbox: &'a str,
    create: Option<String>,
    drops: Vec<String>,
    records: String,
    is_removal: bool,
}

impl<'a> Plan<'a> {
    /// Plans to delete the table's record, also under the names that it had before.
    async fn new(link: &mut Link, name: &'a Name, outbox: &'a str) -> Result<Self, Error> {
        // A trigger that fails the service's inserts must be removable while the procedures fail.
        let rows = link.try_fetch(CAPTURES).await.unwrap_or_default();
        let mut names = vec![name.clone()];
        for (former, seen) in observe(&rows, outbox)? {
            if seen.columns.is_none() && seen.moved_to == Some(name.qualified()) {
                names.push(former);
            }
        }
        let delete = |name| {
            format!(
                "delete from outbox_capture where {};\n",
                record_of(name, outbox)
            )
        };
        Ok(Self {
            name,
            outbox,
            create: None,
            drops: Vec::new(),
            records: names.iter().map(delete).collect(),
            is_removal: true,
        })
    }

    async fn is_backfilled(&self, link: &mut Link) -> Result<bool, Error> {
        let record = record_of(self.name, self.outbox);
        link.one(&format!(
            "select count(*) from outbox_capture where backfilled and {record}"
        ))
        .await
    }

    fn record(&mut self, trigger: &str, is_backfilled: bool) {
        self.is_removal = false;
        self.records += &format!(
            "insert into outbox_capture values ({}, {}, {}, {is_backfilled});\n",
            AsLiteral(recorded_database(self.name, self.outbox)),
            AsLiteral(&self.name.table),
            AsLiteral(trigger)
        );
    }

    fn drop_triggers(&mut self, table: &Table) {
        let drops = table
            .installed
            .iter()
            .map(|old| drop_trigger(&table.name, &old.name));
        self.drops.extend(drops);
    }

    fn lock(&self) -> String {
        let table = self.name.sql();
        format!("lock tables {table} write, {table} as new read")
    }

    /// Returns the script for the `mysql` client. It makes one attempt at the table lock.
    fn text(&self) -> String {
        let drops: String = self.drops.iter().map(|drop| format!("{drop};\n")).collect();
        let ([names, mode, _], records) = (MYSQL_SETUP, &self.records);
        let Some(create) = &self.create else {
            return match self.is_removal {
                true => format!("{SHORT_WAIT};\n{drops}{records}"),
                false => String::new(),
            };
        };
        let mut end = "$$".to_owned();
        while create.contains(&end) {
            end.push('$');
        }
        format!(
            "{names};\n{mode};\n{SHORT_WAIT};\n{};\ndelimiter {end}\n{create}{end}\ndelimiter ;\n\
             {drops}unlock tables;\n{records}",
            self.lock()
        )
    }

    /// Installs `trigger`, and commits the transaction of `writer` before any insert can fire it.
    async fn apply(
        &self,
        link: &mut Link,
        writer: &mut Link,
        mut backfill: Option<&mut Backfill>,
        trigger: &str,
    ) -> Result<(), Error> {
        let Some(create) = &self.create else {
            return writer
                .fetch(&format!("{}commit", self.records))
                .await
                .map(drop);
        };
        let mut began = None;
        loop {
            if let Some(backfill) = &mut backfill {
                backfill.catch_up(link, writer).await?;
            }
            if link
                .attempt(&self.lock(), *began.get_or_insert_with(Instant::now))
                .await?
            {
                break;
            }
        }
        // The server ends the session of a frozen command, and so releases the lock.
        link.fetch("set session wait_timeout = 30").await?;
        if let Some(backfill) = backfill {
            backfill.finish(link, writer).await?;
        }
        writer.fetch(&self.records).await?;
        link.fetch(create).await?;
        if let Err(error) = self.check_definer(writer).await {
            link.fetch(&drop_trigger(self.name, trigger)).await?;
            return Err(error);
        }
        writer.fetch("commit").await?;
        for statement in &self.drops {
            link.fetch(statement).await?;
        }
        link.fetch("unlock tables").await.map(drop)
    }

    /// A definer that cannot see the trigger and the columns cannot copy a row.
    async fn check_definer(&self, writer: &mut Link) -> Result<(), Error> {
        let all = observe(&writer.fetch(CAPTURES).await?, self.outbox)?;
        match all.iter().any(|(name, seen)| {
            name == self.name && seen.source.is_some() && seen.columns.is_some()
        }) {
            true => Ok(()),
            false => Err(rejected(
                format!(
                    "the trigger runs as the definer of the outbox's procedures, which lacks \
                     privileges on {}",
                    self.name.qualified()
                ),
                "grant that account SELECT and TRIGGER on the table",
            )),
        }
    }
}

/// Returns a connection to a writable server whose outbox has this binary's version.
async fn connect(store: &MySqlStore) -> Result<Link, Error> {
    check_version(&mut store.db(CAPTURING).await?).await?;
    let mut link = Link::open(store).await?;
    let is_writable = "select concat(@@read_only) in ('0', 'OFF') and not @@innodb_read_only";
    match link.one::<bool>(is_writable).await? {
        true => Ok(link),
        false => Err(rejected(
            "the server is read-only",
            "connect to the primary",
        )),
    }
}

fn own_table(name: &Name, outbox: &str) -> Option<Error> {
    let mut ours = outbox_migrations::mysql()
        .iter()
        .flat_map(|m| m.creates("table"));
    (name.database == outbox && ours.any(|table| table == name.table)).then(|| {
        invalid(
            format!("{} is one of the outbox's own tables", name.qualified()),
            "name the table that the service writes",
        )
    })
}

/// Returns the account that the outbox's procedures run as.
async fn definer(link: &mut Link) -> Result<String, Error> {
    let query = "select definer from information_schema.routines \
                  where routine_schema = database() and routine_name = 'outbox_capture_row'";
    link.all(query).await?.pop().ok_or_else(|| {
        rejected(
            "this login sees no procedure outbox_capture_row",
            "run `outbox migrate`, and connect as the login that ran it",
        )
    })
}

/// Finds out before a backfill whether this login may create triggers. The server checks that
/// before it looks for the table.
async fn check_privileges(link: &mut Link, name: &Name, definer: &str) -> Result<(), Error> {
    let absent = Name {
        database: name.database.clone(),
        table: Uuid::now_v7().simple().to_string(),
    };
    match link
        .try_fetch(&create(&absent, &absent.table, definer, "do 0"))
        .await
    {
        // A privilege on the real table alone is enough.
        Err(error) if !matches!(number(&error), Some(NO_SUCH_TABLE | 1142)) => Err(failed(error)),
        _ => Ok(()),
    }
}

/// Has the server check the SQL now. It would check a trigger only at the service's next insert.
async fn check_expressions(
    link: &mut Link,
    table: &Table,
    options: &Options,
    mapping: &Mapping,
) -> Result<(), Error> {
    let rows = format!("from {} as new", table.name.sql());
    let values = arguments(table, mapping).into_iter().skip(1);
    let values: Vec<_> = values.filter_map(|(_, value)| value).collect();
    link.check(
        "the column map",
        format!("select {} {rows}", values.join(", ")),
    )
    .await?;
    if let Some(filter) = &options.filter {
        let (columns, filter) = (filter_columns(table, filter), condition(filter));
        let query = format!("select 1 from (select {columns} {rows}) as inserted where {filter}");
        link.check("--where", query).await?;
    }
    if let Some(unsent) = options.unsent.as_ref().filter(|_| options.backfill) {
        link.check(
            "--unsent",
            format!("select 1 {rows} where {}", condition(unsent)),
        )
        .await?;
    }
    let Some(zone) = &options.time_zone else {
        return Ok(());
    };
    let is_known = format!(
        "select convert_tz('2000-01-01', {}, '+00:00') is not null",
        characters(zone)
    );
    match link.one::<bool>(&is_known).await? {
        true => Ok(()),
        false => Err(invalid(
            format!("--time-zone: the server does not know {zone:?}"),
            "pass an offset such as +01:00, or load the server's time zone tables",
        )),
    }
}

fn create(table: &Name, trigger: &str, definer: &str, body: &str) -> String {
    // A role on MariaDB has no host.
    let definer = match definer.rsplit_once('@') {
        Some((user, "")) => quoted(user),
        Some((user, host)) => format!("{}@{}", quoted(user), quoted(host)),
        None => quoted(definer),
    };
    format!(
        "create definer = {definer} trigger {}.{} after insert on {}\nfor each row {body}",
        quoted(&table.database),
        quoted(trigger),
        table.sql()
    )
}

fn drop_trigger(table: &Name, trigger: &str) -> String {
    format!(
        "drop trigger {}.{}",
        quoted(&table.database),
        quoted(trigger)
    )
}

fn recorded_database<'a>(name: &'a Name, outbox: &str) -> &'a str {
    if name.database == outbox {
        ""
    } else {
        &name.database
    }
}

/// Returns the condition for the table's row in `outbox_capture`.
fn record_of(name: &Name, outbox: &str) -> String {
    let (database, table) = (
        AsLiteral(recorded_database(name, outbox)),
        AsLiteral(&name.table),
    );
    format!("table_schema = {database} and table_name = {table}")
}
