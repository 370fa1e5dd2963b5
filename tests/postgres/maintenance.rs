//! Maintenance hides no rows from concurrent readers, and does not repeat work needlessly.

use std::time::Duration;

use outbox_core::{DeliveryState, PageLimit, Store};
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{
    keep_nothing, key, keyed, messages, payloads, read, row, settle_rows,
};
use sqlx::{Postgres, Transaction};

use crate::partitions::{WIDTH, settle_without_gaps};
use crate::stage::Stage;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Empties the first partition, and returns the uncommitted transaction.
async fn empty(stage: &Stage) -> Transaction<'static, Postgres> {
    stage.run("update outbox.keeping set retention = '0'").await;
    let mut tx = stage.pool().begin().await.expect("begin");
    let emptied: (Option<String>, i64) =
        sqlx::query_as("select partition, kept from outbox.maintain_empty('0')")
            .fetch_one(&mut *tx)
            .await
            .expect("empty");
    assert_eq!(emptied, (Some("message_p1".to_owned()), 3));
    tx
}

/// Commits once a reader waits for the partition.
async fn commit_under_a_reader(stage: &Stage, tx: Transaction<'static, Postgres>) {
    let waiting = "select count(*) from pg_locks l join pg_database d on d.oid = l.database
                    where d.datname = current_database() and not l.granted
                      and l.relation = 'outbox.message_p1'::regclass";
    let waits = async || Ok(stage.number(waiting).await > 0);
    let waited = until("a reader waits for the partition", TIMEOUT, waits).await;
    waited.expect("somebody reads");
    tx.commit().await.expect("commit");
}

/// If a key's waiting messages seemed to be deleted, newer ones would overtake them.
#[tokio::test]
async fn messages_that_wait_are_found_while_their_partition_is_emptied() {
    for state in [DeliveryState::Parked, DeliveryState::Retrying] {
        let stage = Stage::new().await;
        let mut session = stage.lead_all("d").await;
        stage.enqueue(keyed("t", "k", 3)).await;
        stage.skip_to(WIDTH).await;
        let all = read(&mut *session, 3).await;
        let rows = all.iter().map(|message| row(message, state)).collect();
        settle_rows(&mut *session, &all, rows).await;
        settle_without_gaps(&mut *session, Vec::new()).await;

        let emptying = empty(&stage).await;
        let (key, limit) = (key("t", "k"), PageLimit::default());
        let reading = async {
            match state {
                DeliveryState::Parked => {
                    let parked = session.parked(&key, limit).await.expect("parked");
                    parked.messages
                }
                _ => {
                    let now = chrono::Utc::now() + TIMEOUT;
                    let due = session.due(now, limit).await.expect("due");
                    due.messages.into_iter().map(|due| due.message).collect()
                }
            }
        };
        let (found, ()) = tokio::join!(reading, commit_under_a_reader(&stage, emptying));
        assert_eq!(payloads(&found), ["0", "1", "2"], "{state:?}");
    }
}

/// The default partition is read as a whole for each partition that is attached, and writers wait
/// for that.
#[tokio::test]
async fn writers_into_the_default_partition_wait_for_one_partition_and_not_for_eight() {
    let stage = Stage::new().await;
    stage.skip_to(8 * WIDTH).await;
    stage.enqueue(messages("t", 5)).await;
    for (round, attached) in [(1, 1), (2, 0)] {
        let done = stage.store.maintain(&keep_nothing()).await;
        let done = done.expect("maintain").partitions_attached;
        assert_eq!(done, attached, "round {round}");
    }
    let ahead = "select max(p.hi) - s.last_value from outbox.partitions() p, outbox.message_seq s
                  group by s.last_value";
    assert!(stage.number(ahead).await > 8 * WIDTH);
}

/// If the attach were rolled back whenever the relay times out, it would block writers in every
/// round.
#[tokio::test]
async fn a_partition_is_attached_though_the_relay_gives_up_meanwhile() {
    let stage = Stage::new().await;
    stage.skip_to(8 * WIDTH).await;
    stage
        .run(
            "create table public.going_on (); grant select on public.going_on to public;
             create function public.take_long() returns event_trigger language plpgsql as $$
             begin
                 while not exists (select from public.going_on) loop perform pg_sleep(0.01); end loop;
             end $$;
             create event trigger long on ddl_command_start when tag in ('ALTER TABLE')
                 execute function public.take_long()",
        )
        .await;
    let store = stage.store.clone();
    let round = tokio::spawn(async move { store.maintain(&keep_nothing()).await });
    let attaching = "select count(*) from pg_stat_activity
                      where datname = current_database() and wait_event = 'PgSleep'";
    let attaches = async || Ok(stage.number(attaching).await > 0);
    let begun = until("a partition is being attached", TIMEOUT, attaches).await;
    begun.expect("house is kept");
    round.abort();
    assert!(round.await.expect_err("given up").is_cancelled());
    stage
        .run("insert into public.going_on default values")
        .await;
    let ahead = "select count(*) from outbox.partitions() where lo > 8000000";
    let attached = async || Ok(stage.number(ahead).await > 0);
    let attached = until("the partition is there", TIMEOUT, attached).await;
    attached.expect("attached");
}
