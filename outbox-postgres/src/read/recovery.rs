//! Shares one check of the message sequence between sessions that open at the same time.

use outbox_core::StoreError;
use sqlx::PgConnection;

use crate::handle::PostgresStore;
use crate::schema::recovery::{Search, SequenceWatch, failed, recover};
use crate::sharing::{Recovery, Tick};

/// Runs [`recover`] for a session whose opening was requested at `asked`, unless another session
/// has begun and finished it since. Sessions that queue for a connection thus need one search
/// together.
pub(crate) async fn recover_for_session(
    store: &PostgresStore,
    connection: &mut PgConnection,
    incarnation: &str,
    asked: Tick,
) -> Result<SequenceWatch, StoreError> {
    let (began, generation) = (Tick::now(), store.pool().generation());
    let is_here =
        |done: &Recovery| done.incarnation == incarnation && done.generation == generation;
    if let Some(done) = store.sharing().recovery_since(asked).filter(is_here) {
        return Ok(done.watch);
    }
    let watch = recover(connection, store.statements(), Search::Sample).await;
    let watch = watch.map_err(failed)?;
    // Behind a pooler a repair is not committed yet, and may still be rolled back.
    if !watch.repaired {
        store.sharing().recovered(Recovery {
            began,
            incarnation: incarnation.to_owned(),
            generation,
            watch: watch.clone(),
        });
    }
    Ok(watch)
}
