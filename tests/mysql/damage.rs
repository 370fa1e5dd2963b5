//! Tables are rebuilt, emptied or restored by hand. No later message is lost, and no record
//! deleted.

use outbox_core::{Admin, DeliveryState, PageLimit, Session, Severity, Store, StoreError};
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::Flavor;

use crate::conformance::MySqlFixture;

on_each_server! {
    lowered_counter_loses_no_committed_or_open_message,
    lost_runs_or_head_stop_delivery_until_adoption,
    retention_keeps_a_row_that_replaced_another,
    destination_without_its_declaration_resumes_at_its_cursor,
    leader_of_a_destination_that_was_deleted_with_its_routes_passes_no_message,
    lost_gaps_are_found_again,
}

const RECORDS: &str = "select count(*) from outbox_delivery";

/// Delivers ten messages, of which the first is dead.
async fn deliver_ten(f: &MySqlFixture) -> Box<dyn Session> {
    let mut session = lead_all(f, "d").await;
    f.enqueue(messages("old", 10)).await.expect("enqueue");
    let all = read(&mut *session, 10).await;
    let dead = row(&all[0], DeliveryState::Dead);
    settle_rows(&mut *session, &all, vec![dead]).await;
    session
}

async fn errors(f: &MySqlFixture) -> Vec<String> {
    let findings = f.store.doctor().await.expect("doctor").into_iter();
    let ours = findings.filter(|f| ["sequence", "progress", "orphans"].contains(&&*f.check));
    let errors = ours.filter(|finding| finding.severity == Severity::Error);
    errors.map(|finding| finding.check).collect()
}

async fn topics(session: &mut dyn Session, count: usize) -> Vec<String> {
    let all = read(session, count).await;
    settle_rows(session, &all, Vec::new()).await;
    all.iter().map(|m| m.topic.to_string()).collect()
}

async fn lowered_counter_loses_no_committed_or_open_message(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = deliver_ten(&f).await;
    maintain(&f.store, &keep_nothing()).await;
    f.db.run(
        "create table slim like outbox_message; insert into slim select * from outbox_message; \
         drop table outbox_message; rename table slim to outbox_message",
    )
    .await;
    f.enqueue(messages("new", 3)).await.expect("enqueue");
    assert_eq!(errors(&f).await, ["sequence"]);
    assert_eq!(topics(&mut *session, 3).await, ["new"; 3]);

    // The used numbers go to a transaction that commits after a higher one.
    maintain(&f.store, &keep_nothing()).await;
    f.db.run("alter table outbox_message auto_increment = 1")
        .await;
    let open = f.enqueue_open(messages("open", 3)).await.expect("enqueue");
    f.enqueue(messages("higher", 1)).await.expect("enqueue");
    assert_eq!(topics(&mut *session, 1).await, ["higher"]);
    open.commit().await;
    assert_eq!(topics(&mut *session, 3).await, ["open"; 3]);
    assert_eq!(errors(&f).await, [""; 0]);
    assert_eq!(f.db.number(RECORDS).await, 1);
    let repairs = "select count(*) from outbox_audit where action = 'recover'";
    assert_eq!(f.db.number(repairs).await, 2);
}

async fn lost_runs_or_head_stop_delivery_until_adoption(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = deliver_ten(&f).await;
    let reset = "update outbox_head set last_seq = 0, high_n = 0, high_id = null";
    // Only without the runs is it unknown what was delivered.
    for (damage, resent) in [(reset, 0), ("truncate outbox_run", 11)] {
        f.db.run(damage).await;
        f.enqueue(messages("new", 1)).await.expect("enqueue");
        session.page(PageLimit::default()).await.expect_err(damage);
        let stopped = f.store.open(&claim(&f.store, "d", "second").await).await;
        let stopped = stopped.map(drop).expect_err(damage);
        assert!(matches!(stopped, StoreError::Refused { .. }), "{stopped}");
        assert!(stopped.to_string().contains("outbox adopt"), "{stopped}");
        f.store.maintain(&keep_nothing()).await.expect_err(damage);
        assert_eq!(errors(&f).await[0], "sequence");
        assert_eq!(f.db.number(RECORDS).await, 1);

        assert!(f.store.adoption().await.expect("preview").problem.is_some());
        f.store.adopt().await.expect("adopt");
        session = lead(&f.store, "d", "third").await;
        assert_eq!(topics(&mut *session, resent + 1).await[resent], "new");
        nothing_more(&mut *session).await;
        assert_eq!(errors(&f).await, [""; 0]);
    }
}

/// Writers fill a hole, and the old rows around it are loaded again.
async fn retention_keeps_a_row_that_replaced_another(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = deliver_ten(&f).await;
    f.db.run(
        "replace into outbox_message (n, id, topic, created_at, payload) \
         values (5, 'id', 'new', utc_timestamp(6), '')",
    )
    .await;
    for _ in 0..2 {
        maintain(&f.store, &keep_nothing()).await;
    }
    assert_eq!(topics(&mut *session, 1).await, ["new"]);
    assert_eq!(f.db.number("select count(*) from outbox_message").await, 2);
}

async fn destination_without_its_declaration_resumes_at_its_cursor(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    deliver_ten(&f).await;
    f.db.run("set foreign_key_checks = 0; truncate outbox_destination; set foreign_key_checks = 1")
        .await;
    f.enqueue(messages("new", 2)).await.expect("enqueue");
    assert_eq!(errors(&f).await, ["progress"]);
    let mut session = lead_all(&f, "d").await;
    assert_eq!(topics(&mut *session, 2).await, ["new"; 2]);
    assert_eq!(errors(&f).await, [""; 0]);
}

/// Declaring another destination makes the leader read the routes again.
async fn leader_of_a_destination_that_was_deleted_with_its_routes_passes_no_message(
    flavor: Flavor,
) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = deliver_ten(&f).await;
    let truncate = "set foreign_key_checks = 0; truncate outbox_destination; \
                    truncate outbox_route; set foreign_key_checks = 1";
    f.db.run(truncate).await;
    let other = [destination("other", &["other"])];
    f.store.declare(&other).await.expect("declare");
    f.enqueue(messages("new", 2)).await.expect("enqueue");
    let error = session.page(PageLimit::default()).await.expect_err("ends");
    assert!(error.to_string().contains("routes have changed"), "{error}");
    let mut session = lead_all(&f, "d").await;
    assert_eq!(topics(&mut *session, 2).await, ["new"; 2]);
}

/// Many gaps are rows of their own, except beside a relay that does not know that table.
async fn lost_gaps_are_found_again(flavor: Flavor) {
    const GAPS: i64 = 40;
    const IN_HEAD: &str = "select json_length(convert(gaps using ascii)) from outbox_head";
    const IN_TABLE: &str = "select count(*) from outbox_gap";
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    let mut job = f.db.pool().begin().await.expect("begin");
    for _ in 0..GAPS {
        let enqueue = "call outbox_enqueue('job', '1', null)";
        sqlx::Executor::execute(&mut *job, enqueue)
            .await
            .expect("enqueue");
        f.enqueue(messages("t", 1)).await.expect("enqueue");
    }
    read(&mut *session, GAPS as usize).await;
    let older =
        "insert into outbox_relay values ('older', 1, utc_timestamp() + interval 1 day, '')";
    for (change, expected) in [
        ("delete from outbox_relay", (1, GAPS)),
        ("truncate outbox_gap", (1, GAPS)),
        ("update outbox_head set gaps = '[]'", (1, GAPS)),
        (older, (GAPS, 0)),
        ("delete from outbox_relay", (1, GAPS)),
    ] {
        f.db.run(change).await;
        f.enqueue(messages("t", 1)).await.expect("enqueue");
        read(&mut *session, 1).await;
        let found = (f.db.number(IN_HEAD).await, f.db.number(IN_TABLE).await);
        assert_eq!(found, expected, "{change}");
    }
    job.commit().await.expect("commit");
    assert_eq!(topics(&mut *session, GAPS as usize).await, ["job"; 40]);
    assert_eq!(f.db.number(IN_TABLE).await, 0);
}
