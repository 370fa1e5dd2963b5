//! Invalid rows that were inserted without the SQL functions. Each is reported as unreadable, and
//! the other messages are read as usual.

use outbox_core::{
    Admin, DeliveryState, ExceptionFilter, PageLimit, RequestAction, Selection, Session,
};
use outbox_tests::conformance::stage::{destination, lead, messages, read, row, settle_rows};
use sqlx::{AssertSqlSafe, Connection, PgConnection};

use crate::stage::{Stage, connect};

/// Valid JSON that is not valid as headers.
const HEADERS: [&str; 5] = ["[1]", "null", "\"x\"", "{\"a\": 1}", "{\"a\": null}"];

#[tokio::test]
async fn headers_that_are_none_spoil_their_own_message_only() {
    let stage = Stage::new().await;
    let mut session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 1)).await;
    for headers in HEADERS {
        let insert = "insert into outbox.message (id, topic, key, payload, headers) \
             values (gen_random_uuid(), 't', 'k', '', $1::text::jsonb)";
        let inserted = sqlx::query(insert).bind(headers).execute(stage.pool());
        inserted.await.expect("a superuser may");
    }
    stage.enqueue(messages("t", 1)).await;
    let all = read(&mut *session, HEADERS.len() + 2).await;
    let (good, bad): (Vec<_>, Vec<_>) = all.iter().partition(|m| m.unreadable.is_none());
    assert_eq!((good.len(), bad.len()), (2, HEADERS.len()), "{all:?}");
    assert!(bad.iter().all(|m| m.key.as_deref() == Some("k")));

    let dead = bad.iter().map(|m| row(m, DeliveryState::Dead)).collect();
    settle_rows(&mut *session, &all, dead).await;
    operators_find_them(&stage, &mut *session, HEADERS.len()).await;
}

/// A `SQL_ASCII` database accepts any bytes as text.
#[tokio::test]
async fn invalid_text_affects_only_its_own_message() {
    let stage = Stage::new().await;
    let name = format!("{}_ascii", stage.database.name());
    let create = format!(
        "create database {name} template template0 encoding 'SQL_ASCII' lc_collate 'C' lc_ctype 'C'"
    );
    let created = sqlx::query(AssertSqlSafe(create)).execute(stage.pool());
    created.await.expect("create");
    let url = stage.database.url().replace(stage.database.name(), &name);
    let store = connect(&url, "outbox").await;
    store.migrate().await.expect("migrate");
    let declared = store.declare(&[destination("d", &["*"])]).await;
    declared.expect("declare");
    let mut writer = PgConnection::connect(&url).await.expect("connect");
    let insert = "select outbox.enqueue('t', '1', key => 'a'), \
         outbox.enqueue('t', '2', key => E'\\xff'), outbox.enqueue('t', '3', key => 'c')";
    sqlx::raw_sql(insert)
        .execute(&mut writer)
        .await
        .expect("taken");

    let mut session = lead(&store, "d", "first").await;
    let all = read(&mut *session, 3).await;
    let flaws: Vec<_> = all.iter().map(|m| m.unreadable.as_deref()).collect();
    assert_eq!(flaws, [None, Some("its key is not UTF-8"), None]);
    let dead = vec![row(&all[1], DeliveryState::Dead)];
    settle_rows(&mut *session, &all, dead).await;
    resent(&store, &mut *session, 1).await;

    drop((session, store, writer));
    let drop = format!("drop database {name} with (force)");
    let dropped = sqlx::query(AssertSqlSafe(drop)).execute(stage.pool());
    dropped.await.expect("drop");
}

#[tokio::test]
async fn a_row_without_a_time_keeps_no_operator_from_seeing_the_rest() {
    let stage = Stage::new().await;
    let _session = stage.lead_all("d").await;
    stage.enqueue(messages("t", 1)).await;
    for time in ["-infinity", "infinity"] {
        let insert = "insert into outbox.message (id, topic, payload, created_at) \
             values (gen_random_uuid(), 't', '', $1::text::timestamptz)";
        let inserted = sqlx::query(insert).bind(time).execute(stage.pool());
        inserted.await.expect("a superuser may");
    }
    let status = stage.store.status().await.expect("it is told");
    assert_eq!(status.destinations[0].pending, 3, "{status:?}");
}

async fn operators_find_them(stage: &Stage, session: &mut dyn Session, count: usize) {
    let listed = stage.store.exceptions(&ExceptionFilter::default()).await;
    let listed = listed.expect("listed").rows;
    assert_eq!(listed.len(), count);
    let shown = stage.store.message(listed[0].id).await.expect("shown");
    assert_eq!(shown.expect("there").seq, listed[0].seq);
    resent(&stage.store, session, count).await;
}

/// Asserts that the leader can read a request to resend all dead messages.
async fn resent(store: &dyn Admin, session: &mut dyn Session, count: usize) {
    let dead = Selection::Dead {
        since: None,
        until: None,
        expired: false,
    };
    let asked = store.request("d", RequestAction::Resend, &dead).await;
    assert_eq!(asked.expect("asked"), count as u64);
    let requests = session.requests().await.expect("read");
    assert_eq!(requests[0].messages.len(), count);
    let page = session.page(PageLimit::default()).await.expect("a page");
    assert_eq!(page.messages, []);
}
