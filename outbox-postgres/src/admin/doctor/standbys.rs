//! Whether a failover can roll back messages that were delivered.

use outbox_core::{Finding, Severity, StoreError};
use sqlx::PgConnection;

use super::{bad, ok};
use crate::connect::standbys::{Replication, Standbys};
use crate::schema::admin_db::AdminDb;

const CHECK: &str = "standbys";

pub(super) async fn standbys(
    db: &AdminDb<'_>,
    tx: &mut PgConnection,
) -> Result<Finding, StoreError> {
    let Some(wanted) = db.standbys else {
        return Ok(suggest(&Replication::read(tx, db.statements).await?));
    };
    let replication = match Standbys::check(tx, db.statements).await {
        Err(StoreError::Refused { problem, cure }) => {
            return Ok(bad(Severity::Error, CHECK, problem, cure));
        }
        checked => checked?,
    };
    let connected = replication.connected();
    let text = format!("relays wait for standbys {wanted}; connected: {connected}");
    Ok(match wanted.flushed(&replication) {
        Some(_) => ok(CHECK, text),
        None => bad(
            Severity::Error,
            CHECK,
            format!("{text}. Too few are connected, so no new message is sent"),
            "restore replication, or change store.wait_for_standbys",
        ),
    })
}

fn suggest(replication: &Replication) -> Finding {
    if replication.physical().next().is_none() {
        return ok(CHECK, "no streaming standby is connected");
    }
    let text = format!(
        "the server has standbys ({}), and store.wait_for_standbys is not set: a failover can \
         roll back transactions whose messages were delivered",
        replication.connected()
    );
    let value = match replication.synchronous {
        0 => "ANY 1 (*)",
        _ => "synchronous",
    };
    let hint = format!(
        "set wait_for_standbys = \"{value}\" under [store], and grant pg_read_all_stats to the \
         relay's role"
    );
    bad(Severity::Warning, CHECK, text, hint)
}
