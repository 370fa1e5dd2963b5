//! The checks of `outbox doctor`.

use chrono::TimeDelta;
use outbox_core::store_rules::{dead_finding, destinations_finding, finding, unrouted_finding};
use outbox_core::{Finding, Severity, StoreError, delivery_findings};

use crate::admin::operate::served;
use crate::admin::{migrate, status};
use crate::error::{MIGRATE, failed, is_denied, number};
use crate::head::Head;
use crate::identity::Identity;
use crate::pool::Db;
use crate::roles::Role;
use crate::server::Variables;
use crate::sql::sql;
use crate::store::MySqlStore;
use crate::{recovery, runs};

const CONTEXT: &str = "examine the store";

/// A transaction that has enqueued, and is open for longer than this, is reported.
const OPEN_WRITER_AGE: TimeDelta = TimeDelta::minutes(10);

/// Returns every finding, the good ones too.
pub(crate) async fn examine(store: &MySqlStore) -> Result<Vec<Finding>, StoreError> {
    let mut db = store.db(CONTEXT).await?;
    let allowed = store.pool().connector.settings.allow_non_durable;
    let mut findings = Variables::read(&mut db).await?.findings(allowed);
    let schema = async {
        migrate::check_version(&mut db).await?;
        Head::read(&mut db).await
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
    let mut procedures = procedures(db).await?;
    if procedures.severity == Severity::Ok && roles_lost_execute(store).await? {
        let text = "the roles may not call the procedures, as after a restore that replaced them";
        procedures = finding(
            "procedures",
            text,
            Some((Severity::Error, MIGRATE.to_owned())),
        );
    }
    findings.push(procedures);
    let mut db = store.read(CONTEXT).await?;
    let head = Head::read(&mut db).await?;
    let counts = sql!(
        "select (select count(*) from outbox_delivery where state = 'dead'), \
                (select coalesce(sum(messages), 0) from outbox_unrouted)"
    );
    let (dead, unrouted) = db.one(counts).await?;
    findings.push(identity(
        &Identity::read(&mut db, store.pool().place()).await?,
    ));
    findings.push(sequence(&head, recovery::highest_used(&mut db).await?));
    findings.push(open_writers(&head));
    findings.push(engines(&mut db).await?);
    findings.push(orphans(&mut db).await?);
    findings.extend([dead_finding(dead), unrouted_finding(unrouted)]);
    findings.push(destinations_finding(&served(&mut db).await?));
    findings.extend(delivery_findings(&status::status(&mut db).await?));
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
    match db.try_fetch(migrate::PROBE).await {
        Err(error) if is_denied(&error) => Ok(finding(
            CHECK,
            "not checked, because this login may not call them",
            None,
        )),
        // The procedure itself raised these: the server is read-only, or the sequence was reset.
        Err(error) if !matches!(number(&error), Some(1290 | 1644)) => {
            as_finding(CHECK, failed(CONTEXT, error))
        }
        _ => Ok(finding(CHECK, "the procedures exist and run", None)),
    }
}

/// Dropping a procedure drops its grants. Returns `false` if this login cannot read the grants.
async fn roles_lost_execute(store: &MySqlStore) -> Result<bool, StoreError> {
    let query = sql!(
        "select exists (select 1 from mysql.tables_priv where db = database() and user = {role}) \
            and not exists (select 1 from mysql.procs_priv where db = database() and user = {role})",
        role = Role::Writer.name(store.database())
    );
    match store.db(CONTEXT).await?.one(query).await {
        Err(StoreError::Refused { .. }) => Ok(false),
        lost => lost,
    }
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

fn sequence(head: &Head, used: i64) -> Finding {
    let last = head.last_seq;
    if used <= last {
        return finding("sequence", &format!("the sequence is at {last}"), None);
    }
    let text = format!("the sequence is at {last}, below a cursor or a record at {used}");
    let cure = "run a relay: it raises the sequence and delivers the waiting messages";
    finding("sequence", &text, Some((Severity::Error, cure.to_owned())))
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
    let cure = "start a relay if none runs. Otherwise find the transaction in \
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
        "select (select count(*) from outbox_delivery) \
                - (select count(*) from outbox_delivery d {message})",
        message = runs::at("d.seq")
    );
    let count: i64 = db.one(query).await?;
    let cure = "restore the messages from a backup, or delete their rows from outbox_delivery";
    let bad = (count > 0).then(|| (Severity::Error, cure.to_owned()));
    Ok(finding(
        "orphans",
        &format!("{count} delivery records refer to missing messages"),
        bad,
    ))
}
