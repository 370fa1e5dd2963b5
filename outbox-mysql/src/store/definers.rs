//! Repairs the procedures and the trigger of a dump whose `DEFINER` account this server lacks.

use outbox_core::StoreError;
use outbox_migrations::mysql;

use crate::admin::protect;
use crate::connect::pool::Db;
use crate::error::{NO_DEFINER, failed, is_denied, number};
use crate::sql::{Sql, sql};

/// Procedures without arguments or effects. Another account may have run each one's migration.
const PROBES: [&str; 2] = ["outbox_procedures", "outbox_protected"];

/// Drops our procedures whose account is missing, so that the migrations create them again. Every
/// call of them fails already.
pub(super) async fn drop_orphaned_procedures(db: &mut Db) -> Result<(), StoreError> {
    for probe in PROBES {
        let called = db.try_fetch(Sql::trusted(format!("call {probe}()"))).await;
        if called.err().as_ref().and_then(number) != Some(NO_DEFINER) {
            continue;
        }
        // The probe comes last, so that the next run continues an interrupted one.
        let orphans = sql!(
            "select routine_name from information_schema.routines \
              where routine_schema = database() and definer in ( \
                    select definer from information_schema.routines \
                     where routine_schema = database() and routine_name = {probe}) \
              order by routine_name = {probe}",
            probe
        );
        let ours: Vec<_> = mysql()
            .iter()
            .flat_map(|m| m.creates("procedure"))
            .collect();
        for name in db.all::<String>(orphans).await? {
            if ours.contains(&name.as_str()) {
                db.run(Sql::trusted(format!("drop procedure {name}")))
                    .await?;
            }
        }
    }
    Ok(())
}

/// Creates the trigger of `outbox protect` again if its account is missing, or has no privileges on
/// this database. Such a trigger fails every deletion, including those of retention.
pub(super) async fn renew_orphaned_guard(db: &mut Db) -> Result<(), StoreError> {
    let is_anothers = sql!(
        "select count(*) > 0 from information_schema.triggers \
          where trigger_schema = database() and trigger_name = 'outbox_keep_unsent' \
            and cast(definer as binary) <> cast(current_user() as binary)"
    );
    if !db.one::<bool>(is_anothers).await? {
        return Ok(());
    }
    // Only administrators can list accounts, so this fires the trigger. No message has this number.
    let delete = sql!("delete from outbox_message where n = -1");
    db.begin().await?;
    db.run(sql!("set @outbox_discard_unsent = 1")).await?;
    // Without a row, only this login's own privileges count.
    db.run(delete.clone()).await?;
    db.run(sql!(
        "insert into outbox_message (n, id, topic, created_at, payload) \
         values (-1, random_bytes(16), 'probe', utc_timestamp(6), '')"
    ))
    .await?;
    let deleted = db.try_fetch(delete).await;
    db.run(sql!("rollback")).await?;
    match deleted {
        Ok(_) => Ok(()),
        Err(error) if number(&error) == Some(NO_DEFINER) || is_denied(&error) => {
            protect::apply(db, true).await
        }
        Err(error) => Err(failed("fire the trigger", error)),
    }
}
