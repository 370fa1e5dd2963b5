//! Committed rows get seqs in order, whatever other writers do.

use outbox_core::{Admin, PageLimit, Session, Store};
use outbox_tests::condition::until;
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::Flavor;
use sqlx::{AssertSqlSafe, Executor};

use crate::TIMEOUT;
use crate::conformance::MySqlFixture;

on_each_server! {
    open_transaction_outlives_the_grace_and_keeps_its_order,
    stalled_insert_takes_a_new_number,
    sweep_delivers_a_row_that_was_passed,
    truncated_message_table_loses_no_new_message,
    two_sequencers_give_each_row_one_seq,
    round_that_waits_for_a_new_topic_delivers_it,
    retention_deletes_beside_an_open_writer,
}

const GAPS: &str = "select coalesce(json_length(convert(gaps using ascii)), 0) from outbox_head";

async fn gaps_become(f: &MySqlFixture, session: &mut dyn Session, count: i64) {
    let closed = until("the gaps close", TIMEOUT, async || {
        nothing_more(session).await;
        Ok(f.db.number(GAPS).await == count)
    });
    closed.await.expect("in time");
}

/// A plain transaction and a prepared XA transaction stay open. A rollback's gap closes meanwhile.
async fn open_transaction_outlives_the_grace_and_keeps_its_order(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    let open = f.enqueue_open(messages("plain", 2)).await.expect("enqueue");
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    let mut xa = f.db.pool().acquire().await.expect("connect").detach();
    let id = f.db.name();
    let prepare = format!(
        "xa start '{id}'; call outbox_enqueue('xa', '1', 'k'); xa end '{id}'; xa prepare '{id}'"
    );
    xa.execute(AssertSqlSafe(prepare)).await.expect("prepare");
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    f.enqueue_rolled_back(messages("gone", 3))
        .await
        .expect("enqueue");
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    read(&mut *session, 3).await;
    gaps_become(&f, &mut *session, 2).await;
    // It is above every committed row, so it has no gap in the head.
    let last = f.enqueue_open(messages("last", 1)).await.expect("enqueue");
    let reported = until(
        "a page reports the three transactions",
        TIMEOUT,
        async || Ok(session.poll().await? && nothing_more(&mut *session).await.gaps_open == 3),
    );
    reported.await.expect("in time");
    assert!(session.has_gaps() && nothing_more(&mut *session).await.gap_age_max.as_secs() >= 4);
    assert_eq!(status(&f).await.destinations[0].gaps, 2);
    last.commit().await;

    open.commit().await;
    xa.execute(AssertSqlSafe(format!("xa commit '{id}'")))
        .await
        .expect("commit");
    let all = read(&mut *session, 4).await;
    let found: Vec<_> = all.iter().map(|m| (m.seq, &*m.topic)).collect();
    assert_eq!(found, [(4, "plain"), (5, "plain"), (6, "xa"), (7, "last")]);
    assert_eq!(f.db.number(GAPS).await, 0);
}

/// A gap lock holds the insert up after it took its number, which the sequencer passes meanwhile.
async fn stalled_insert_takes_a_new_number(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    let insert = "insert into outbox_message (n, id, topic, created_at, payload) values";
    f.db.run(&format!("{insert} (2, 'a', 'end', utc_timestamp(6), '')"))
        .await;
    read(&mut *session, 1).await;
    let mut blocker = f.db.pool().begin().await.expect("begin");
    let lock = "select n from outbox_message where n > 2 for update";
    blocker.execute(lock).await.expect("lock");
    let pool = f.db.pool().clone();
    let stalled = tokio::spawn(async move {
        let call = "start transaction; call outbox_enqueue('stalled', '1', 'k'); commit";
        pool.execute(call).await
    });
    let waits = until("the insert is slow", TIMEOUT, async || {
        let slow = f.db.sessions(|one| {
            one.is_here
                && one.seconds >= 2
                && one.statement.starts_with("insert into outbox_message")
        });
        Ok(slow.await == 1)
    });
    waits.await.expect("in time");
    // The process list shows an insert before it has its number, so this row must not take one.
    let overtake = format!("{insert} (4, 'b', 'first', utc_timestamp(6), '')");
    blocker
        .execute(AssertSqlSafe(overtake))
        .await
        .expect("insert");
    // The sequencer passes number 3, whose row does not exist.
    f.db.run(
        "update outbox_head set version = version + 1, high_n = 3, sequenced_at = utc_timestamp(6)",
    )
    .await;
    blocker.commit().await.expect("commit");
    stalled.await.expect("no panic").expect("enqueue");
    let all = read(&mut *session, 2).await;
    assert_eq!([&*all[0].topic, &*all[1].topic], ["first", "stalled"]);
    assert_eq!(
        f.db.number("select count(*) from outbox_message where n = 3")
            .await,
        0
    );
}

async fn sweep_delivers_a_row_that_was_passed(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    let insert = |n, topic| {
        format!(
            "insert into outbox_message (n, id, topic, created_at, payload) \
             values ({n}, 'id{n}', '{topic}', '2020-01-01', '')"
        )
    };
    f.db.run(&insert(9, "t")).await;
    read(&mut *session, 1).await;
    gaps_become(&f, &mut *session, 0).await;
    f.db.run(&insert(5, "passed")).await;
    session.settle(&through(1)).await.expect("settle");
    nothing_more(&mut *session).await;
    maintain(&f.store, &keep_nothing()).await;
    assert_eq!(&*read(&mut *session, 1).await[0].topic, "passed");
    maintain(&f.store, &keep_nothing()).await;
    nothing_more(&mut *session).await;
}

/// The numbers start again at 1, and may pass the old ones before a relay polls.
async fn truncated_message_table_loses_no_new_message(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    let mut last = 0;
    for count in [5, 3, 8] {
        f.db.run("truncate outbox_message").await;
        f.enqueue(messages("t", count)).await.expect("enqueue");
        let all = read(&mut *session, count).await;
        assert_eq!(all[0].seq, last + 1);
        last = all[count - 1].seq;
        session.settle(&through(last)).await.expect("settle");
    }
}

async fn two_sequencers_give_each_row_one_seq(flavor: Flavor) {
    const WRITERS: usize = 4;
    const EACH: usize = 50;
    let f = MySqlFixture::new(flavor).await;
    let both = [destination("a", &["*"]), destination("b", &["*"])];
    f.store.declare(&both).await.expect("declare");
    let mut a = lead(&f.store, "a", "first").await;
    let mut b = lead(&*f.another_process().await.0, "b", "second").await;
    let write = async |writer: usize| {
        let mut connection = f.db.pool().acquire().await.expect("connect").detach();
        let step = format!("set auto_increment_increment = {}", writer % 2 * 2 + 1);
        connection.execute(AssertSqlSafe(step)).await.expect("set");
        for n in 0..EACH {
            let call =
                format!("start transaction; call outbox_enqueue('t', '{n}', {writer}); commit");
            connection
                .execute(AssertSqlSafe(call))
                .await
                .expect("enqueue");
        }
    };
    let writers = futures_util::future::join_all((0..WRITERS).map(write));
    let all = WRITERS * EACH;
    let (_, at_a, at_b) = tokio::join!(writers, read(&mut *a, all), read(&mut *b, all));
    assert_eq!(at_a, at_b);
    for writer in 0..WRITERS {
        let own = at_a
            .iter()
            .filter(|m| m.key.as_deref() == Some(&*writer.to_string()));
        assert_eq!(
            payloads(own),
            (0..EACH).map(|n| n.to_string()).collect::<Vec<_>>()
        );
    }
}

/// The round reads the head before the change commits, and gives its seq afterwards.
async fn round_that_waits_for_a_new_topic_delivers_it(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let before = [destination("d", &["old"])];
    f.store.declare(&before).await.expect("declare");
    let mut session = lead(&f.store, "d", "first").await;
    let reaches = async |statement: &str| {
        let waits = until(statement, TIMEOUT, async || {
            let found = (f.db).sessions(|one| one.is_here && one.statement.contains(statement));
            Ok(found.await == 1)
        });
        waits.await.expect("in time");
    };
    let mut blocker = f.db.pool().begin().await.expect("begin");
    let lock = "select id from outbox_route for update";
    blocker.execute(lock).await.expect("lock");
    let after = [destination("d", &["old", "new"])];
    let (declared, page) = tokio::join!(f.store.declare(&after), async {
        reaches("outbox_route").await;
        f.enqueue(messages("new", 1)).await.expect("enqueue");
        let release = async {
            reaches("into found_version").await;
            blocker.commit().await.expect("commit");
        };
        tokio::join!(session.page(PageLimit::default()), release).0
    });
    declared.expect("declare");
    let page = page.expect("page");
    assert_eq!((page.through, page.messages.len()), (1, 1));
}

/// Retention neither waits for the writer's row, nor deletes it, nor keeps empty runs.
async fn retention_deletes_beside_an_open_writer(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 100)).await.expect("enqueue");
    let open = f.enqueue_open(messages("open", 1)).await.expect("enqueue");
    f.enqueue(messages("t", 100)).await.expect("enqueue");
    read(&mut *session, 200).await;
    session.settle(&through(200)).await.expect("settle");
    f.db.run("insert into outbox_strict_key values ('old', '2020-01-01')")
        .await;
    f.store.maintain(&keep_nothing()).await.expect("maintain");
    for table in ["message", "run", "strict_key"] {
        assert_eq!(
            f.db.number(&format!("select count(*) from outbox_{table}"))
                .await,
            0,
            "{table}"
        );
    }
    open.commit().await;
    let late = read(&mut *session, 1).await;
    assert_eq!((late[0].seq, &*late[0].topic), (201, "open"));
}
