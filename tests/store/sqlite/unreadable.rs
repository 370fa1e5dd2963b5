//! Invalid rows that were inserted by hand. Each is reported, and the other messages are read.

use outbox_core::{Admin, DeliveryState, ExceptionFilter, RequestAction, Selection};
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::{lead_all, messages, read, row, settle_rows};
use sqlx::AssertSqlSafe;

use super::fixture;

/// Columns `id, topic, key, headers, created_at, expires_at`, and the expected error.
const ROWS: [(&str, &str); 7] = [
    (
        "x'01', 't', 'k', null, 1, null",
        "its id is not 16 bytes long",
    ),
    (
        "zeroblob(16), 't', cast(x'ff' as text), null, 1, null",
        "its key is not UTF-8",
    ),
    (
        "zeroblob(16), cast(x'ff' as text), 'k', null, 1, null",
        "its topic is not UTF-8",
    ),
    (
        "zeroblob(16), 't', 'k', '[1]', 1, null",
        "its headers are not a JSON object of strings",
    ),
    (
        "zeroblob(16), 't', 'k', 'odd', 1, null",
        "its headers are not a JSON object of strings",
    ),
    (
        "zeroblob(16), 't', 'k', null, -9223372036854775808, null",
        "one of its times is out of range",
    ),
    (
        "zeroblob(16), 't', 'k', null, 1, 9223372036854775807",
        "one of its times is out of range",
    ),
];

#[tokio::test]
async fn invalid_row_does_not_affect_other_messages() {
    let f = fixture().await;
    let mut session = lead_all(&f, "d").await;
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    for (values, _) in ROWS {
        let insert = format!(
            "insert into outbox_message (id, topic, key, headers, created_at, expires_at, payload) \
             values ({values}, x'')"
        );
        let inserted = sqlx::query(AssertSqlSafe(insert)).execute(&f.pool).await;
        inserted.expect("SQLite takes it");
    }
    f.enqueue(messages("t", 1)).await.expect("enqueue");
    f.store.status().await.expect("the status is readable");
    let all = read(&mut *session, ROWS.len() + 2).await;
    let flaws: Vec<_> = all.iter().map(|m| m.unreadable.as_deref()).collect();
    let expected = ROWS.map(|(_, flaw)| Some(flaw));
    assert_eq!(flaws[1..=ROWS.len()], expected);
    assert_eq!((flaws[0], flaws[ROWS.len() + 1]), (None, None));

    let bad = &all[1..=ROWS.len()];
    let dead = bad.iter().map(|m| row(m, DeliveryState::Dead)).collect();
    settle_rows(&mut *session, &all, dead).await;
    let listed = f.store.exceptions(&ExceptionFilter::default()).await;
    assert_eq!(listed.expect("listed").rows.len(), ROWS.len());
    let dead = Selection::Dead {
        since: None,
        until: None,
        expired: false,
    };
    let asked = f.store.request("d", RequestAction::Discard, &dead).await;
    assert_eq!(asked.expect("asked"), ROWS.len() as u64);
    let requests = session.requests().await.expect("read");
    assert_eq!(requests[0].messages.len(), ROWS.len());
}
