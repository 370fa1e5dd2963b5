//! The checks of `outbox doctor`.

use chrono::TimeDelta;
use outbox_core::store_rules::{
    dead_finding, destinations_finding, finding, timers_finding, unknown_finding, unrouted_finding,
};
use outbox_core::{Blocker, Finding, Severity, StoreError};

use super::operate::served;
use super::{protect, status, timers};
use crate::connect::pool::Db;
use crate::connect::{blockers, replication};
use crate::enqueue::capture;
use crate::error::{MIGRATE, failed, is_denied, missing_row};
use crate::handle::MySqlStore;
use crate::schema::identity::Identity;
use crate::schema::role::Role;
use crate::schema::runs;
use crate::schema::version::{check_version, has_initial_rows, missing_procedure, outdated};
use crate::sequencer::head::Head;
use crate::sequencer::integrity::{self, ADOPT, Survey};
use crate::sequencer::sweep::Window;
use crate::sql::row::get;
use crate::sql::sql;

const CONTEXT: &str = "examine the store";

/// A transaction that has enqueued, and is open for longer than this, is reported.
const OPEN_WRITER_AGE: TimeDelta = TimeDelta::minutes(10);

/// How many of the first and of the last delivery records are checked for their message.
const RECORDS_CHECKED: u32 = 5_000;

/// Returns every finding, the good ones too.
pub(crate) async fn examine(store: &MySqlStore) -> Result<Vec<Finding>, StoreError> {
    let mut db = store.db(CONTEXT).await?;
    let allowed = store.pool().connector.settings.allow_non_durable;
    let variables = db.read_variables().await?;
    let mut findings = variables.findings(allowed);
    let schema = async {
        check_version(&mut db).await?;
        Head::read(&mut db).await?;
        let has_rows = has_initial_rows(&mut db).await?;
        has_rows
            .then_some(())
            .ok_or_else(|| missing_row("outbox_lock"))
    };
    if let Err(error) = schema.await {
        findings.push(as_finding("schema", error)?);
        return Ok(findings);
    }
    findings.push(finding(
        "schema",
        "the schema is at this binary's version",
        None,
    ));
    let (mut procedures, mut replicas) = (procedures(db).await?, 0);
    if procedures.severity == Severity::Ok {
        replicas = replication::readers(&mut store.db(CONTEXT).await?).await?;
        procedures = missing_grants(store).await?.unwrap_or(procedures);
    }
    findings.push(procedures);
    findings.push(Blocker::finding(&blockers::read(store.pool()).await));
    findings.extend(capture::findings(store).await?);
    let mut db = store.read(CONTEXT).await?;
    findings.push(replication::failover_risk(&mut db, &variables, replicas).await?);
    let survey = integrity::survey(&mut db).await?;
    let reading = status::bounded(&mut db).await?;
    let dead = reading.tallies.iter().map(|tally| tally.dead).sum();
    let unrouted = sql!("select coalesce(sum(messages), 0) from outbox_unrouted");
    let unrouted = db.one(unrouted).await?;
    findings.push(identity(
        &Identity::read(&mut db, store.pool().address_text()).await?,
    ));
    findings.push(sequence(&mut db, &survey).await?);
    findings.push(progress(&mut db).await?);
    findings.push(open_writers(&survey.head));
    findings.push(engines(&mut db).await?);
    findings.push(orphans(&mut db).await?);
    findings.push(protect::examine(&mut db).await?);
    findings.extend([dead_finding(dead), unrouted_finding(unrouted)]);
    findings.push(timers_finding(&timers::summary(&mut db).await?));
    findings.push(destinations_finding(&served(&mut db).await?));
    findings.extend(reading.findings());
    Ok(findings)
}

fn as_finding(check: &str, error: StoreError) -> Result<Finding, StoreError> {
    match error {
        StoreError::Schema { problem, cure } | StoreError::Refused { problem, cure } => {
            Ok(finding(check, &problem, Some((Severity::Error, cure))))
        }
        error => Err(error),
    }
}

/// `mysqldump` omits procedures by default, and they fail without the account that created them.
async fn procedures(mut db: Db) -> Result<Finding, StoreError> {
    const CHECK: &str = "procedures";
    let rows = match db.try_fetch(sql!("call outbox_procedures()")).await {
        Ok(rows) => rows,
        Err(error) if is_denied(&error) => {
            let cause = "the procedures are missing, or this login may not call them";
            let hint = "run `outbox migrate`, and grant this login the reader role";
            return Ok(unknown_finding(CHECK, cause, hint));
        }
        Err(error) => return as_finding(CHECK, failed(CONTEXT, error)),
    };
    let names: Result<Vec<String>, _> = rows.iter().map(|row| get(row, 0)).collect();
    Ok(match missing_procedure(&names?) {
        Some(name) => error(CHECK, &format!("procedure {name} is missing"), MIGRATE),
        None if !outdated(&mut db).await?.is_empty() => {
            let text = "the procedures run, but an upgrade has kept older ones for running \
                 consumers. Run `outbox migrate`, which replaces them without failing a call";
            finding(CHECK, text, None)
        }
        None => finding(CHECK, "the procedures exist and run", None),
    })
}

fn error(check: &str, text: &str, hint: &str) -> Finding {
    finding(check, text, Some((Severity::Error, hint.to_owned())))
}

/// Dropping a procedure drops its grants, and a script grants none of the procedures that it adds.
/// Returns `None` also if there are no roles, or this login cannot read the grants.
async fn missing_grants(store: &MySqlStore) -> Result<Option<Finding>, StoreError> {
    const CHECK: &str = "procedures";
    let query = sql!(
        "select distinct p.routine_name \
           from mysql.tables_priv t left join mysql.procs_priv p using (db, user) \
          where t.db = database() and t.user = {role}",
        role = Role::Writer.name(store.database())
    );
    let granted: Vec<Option<String>> = match store.db(CONTEXT).await?.all(query).await {
        Err(StoreError::Refused { .. }) => return Ok(None),
        granted => granted?,
    };
    let is_missing = |name: &String| !granted.iter().flatten().any(|one| one == name);
    Ok(match granted[..] {
        [] => None,
        [None] => {
            let text =
                "the roles may not call the procedures, as after a restore that replaced them";
            Some(error(CHECK, text, MIGRATE))
        }
        _ => Role::Writer.procedures().find(is_missing).map(|name| {
            let text = format!("the writer role may not call {name}, as after a script's upgrade");
            finding(CHECK, &text, Some((Severity::Warning, MIGRATE.to_owned())))
        }),
    })
}

fn identity(found: &Identity) -> Finding {
    let Err(problem) = found.resolve() else {
        return finding("identity", "the store has not been copied or moved", None);
    };
    let cure = "to make this store the authoritative one, run `outbox adopt`";
    finding(
        "identity",
        &problem,
        Some((Severity::Error, cure.to_owned())),
    )
}

async fn sequence(db: &mut Db, survey: &Survey) -> Result<Finding, StoreError> {
    const CHECK: &str = "sequence";
    const REPAIR: &str = "run a relay or `outbox adopt`. Either repairs it, and loses no message";
    let head = &survey.head;
    if let Some(damage) = survey.damage {
        let hint = if damage.needs_adoption() {
            ADOPT
        } else {
            REPAIR
        };
        return Ok(error(CHECK, &damage.problem(head), hint));
    }
    let missed = Window::newest(db, head).await?.missed(db, head).await?;
    Ok(match missed.is_empty() {
        true => finding(
            CHECK,
            &format!("the sequence is at {}", head.last_seq),
            None,
        ),
        false => error(
            CHECK,
            "committed messages were passed without a seq",
            REPAIR,
        ),
    })
}

async fn progress(db: &mut Db) -> Result<Finding, StoreError> {
    const CHECK: &str = "progress";
    if let Some(first) = integrity::incomplete(db, None).await?.first() {
        return Ok(error(CHECK, &first.problem(), ADOPT));
    }
    let Some(name) = integrity::undeclared(db).await?.pop() else {
        return Ok(finding(
            CHECK,
            "every destination has its cursor, lease and routes",
            None,
        ));
    };
    let text = format!("destination {name:?} has a cursor, but no row in outbox_destination");
    let hint = "restart a relay that declares it: delivery resumes at the cursor. If it is not \
         needed, delete its rows from outbox_progress and outbox_route";
    Ok(error(CHECK, &text, hint))
}

/// A gap lasts as long as its transaction, provided that a relay runs.
fn open_writers(head: &Head) -> Finding {
    let oldest = head.unsequenced.gaps.iter().map(|gap| gap.2).min();
    let age =
        TimeDelta::microseconds(oldest.map_or(0, |since| head.now.timestamp_micros() - since));
    if age < OPEN_WRITER_AGE {
        return finding(
            "open_writers",
            "no transaction has held messages back for long",
            None,
        );
    }
    let text = format!(
        "a transaction enqueued messages {} min ago, and no relay has seen it end",
        age.num_minutes()
    );
    let cure = "start a relay if none runs, and end a session that the check `locks` names. \
         Otherwise find the transaction in \
         information_schema.innodb_trx or with XA RECOVER, and end it. It delays only its own messages";
    finding(
        "open_writers",
        &text,
        Some((Severity::Warning, cure.to_owned())),
    )
}

/// A business table without transactions keeps its rows when their messages are rolled back.
async fn engines(db: &mut Db) -> Result<Finding, StoreError> {
    let query = sql!(
        "select table_name from information_schema.tables where table_schema = database() \
            and lower(engine) in ('myisam', 'aria', 'memory', 'csv', 'archive') \
          order by table_name limit 5"
    );
    let tables: Vec<String> = db.all(query).await?;
    if tables.is_empty() {
        return Ok(finding(
            "engines",
            "every visible table is transactional",
            None,
        ));
    }
    let text = format!(
        "changes to these tables cannot be rolled back: {}",
        tables.join(", ")
    );
    let cure = "run ALTER TABLE … ENGINE = InnoDB for those that change together with a message";
    Ok(finding(
        "engines",
        &text,
        Some((Severity::Warning, cure.to_owned())),
    ))
}

async fn orphans(db: &mut Db) -> Result<Finding, StoreError> {
    let query = sql!(
        "with checked as ( \
             (select seq, destination from outbox_delivery force index (seq) \
               order by seq, destination limit {RECORDS_CHECKED}) \
             union \
             (select seq, destination from outbox_delivery force index (seq) \
               order by seq desc, destination desc limit {RECORDS_CHECKED})) \
         select (select count(*) from checked) - (select count(*) from checked d {message})",
        RECORDS_CHECKED,
        message = runs::at("d.seq")
    );
    let count: i64 = db.one(query).await?;
    let cure =
        "restore the messages from a backup, or run `outbox adopt`, which deletes the records";
    let bad = (count > 0).then(|| (Severity::Error, cure.to_owned()));
    Ok(finding(
        "orphans",
        &format!("{count} delivery records refer to missing messages, of those checked"),
        bad,
    ))
}
