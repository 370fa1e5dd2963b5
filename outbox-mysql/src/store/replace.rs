//! Replaces a procedure while other sessions call it.
//!
//! MySQL has only `DROP` and `CREATE`. Callers queue behind the drop's metadata lock, and would
//! then find no procedure. The server grants waiting exclusive locks first, in their order. So a
//! third session holds the procedure until both statements wait.
//!
//! With fewer than three direct connections, the migration only warns, and a consumer's call can
//! fail. A script has one connection, so it replaces no procedure that a consumer calls. While it
//! runs, three other calls can fail for a moment with error 1305: an enqueue above 1 MiB, setting a
//! cron timer, and an erasure.

use std::sync::Arc;
use std::time::{Duration, Instant};

use outbox_core::StoreError;

use crate::connect::pool::{Db, Pool};
use crate::connect::process_list::{SESSIONS, Session};
use crate::sql::{Sql, sql};

const CONTEXT: &str = "replace a procedure";

/// A proxy can hide a session from the process list.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Runs a migration's `drop` of the procedure `name` and its `create`, with no call between them.
/// The outer error means that the server did not allow that, and nothing has changed.
pub(super) async fn procedure(
    pool: &Arc<Pool>,
    db: &mut Db,
    name: &str,
    [drop, create]: [&str; 2],
) -> Result<sqlx::Result<()>, StoreError> {
    let trusted = |text: &str| Sql::trusted(text.to_owned());
    if db.one::<bool>(sql!("select 0 /*M! + 1 */")).await? {
        // MariaDB.
        let replace = create.replacen("procedure if not exists", "or replace procedure", 1);
        return Ok(db.try_fetch(Sql::trusted(replace)).await.map(|_| ()));
    }
    let (mut holder, mut creator) = (pool.extra(CONTEXT).await?, pool.extra(CONTEXT).await?);
    holder.begin().await?;
    let hold = sql!("show create procedure {name}", name = trusted(name));
    holder.run(hold).await?;
    let (dropper_id, creator_id) = (db.id(), creator.id());
    let (dropped, _) = tokio::join!(db.try_fetch(trusted(drop)), async {
        until_queued(&mut holder, dropper_id).await;
        // Whether this succeeds shows below.
        tokio::join!(creator.try_fetch(trusted(create)), async {
            until_queued(&mut holder, creator_id).await;
            holder.close().await;
        })
    });
    creator.close().await;
    let exists = sql!(
        "select 1 from information_schema.routines \
          where routine_schema = database() and routine_name = {name}",
        name
    );
    let complete = async {
        dropped?;
        if db.try_fetch(exists).await?.is_empty() {
            db.try_fetch(trusted(create)).await?;
        }
        Ok(())
    };
    Ok(complete.await)
}

/// Returns when the session `id` waits for a metadata lock, or when that cannot be seen.
async fn until_queued(db: &mut Db, id: u64) {
    let began = Instant::now();
    let is_queued = |one: &Session| one.id == id && one.state.ends_with("procedure metadata lock");
    while began.elapsed() < QUEUE_TIMEOUT
        && let Ok(sessions) = db.all::<Session>(SESSIONS).await
        && !sessions.iter().any(is_queued)
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
