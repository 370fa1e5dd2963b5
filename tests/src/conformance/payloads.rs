//! The store's payload limit.
//!
//! A store's tests implement [`Payloads`] and call
//! [`payloads_conformance!`](crate::payloads_conformance).

use async_trait::async_trait;
use outbox_core::limits::{PAYLOAD_BYTES_CEILING, PAYLOAD_BYTES_MAX};
use outbox_core::{
    AuditFilter, DeliveryState, Edit, Exception, Headers, Message, PageLimit, Pending, RelayReport,
    StoreError,
};
use uuid::Uuid;

use super::Fixture;
use super::stage::*;

/// A limit that every server allows with its default settings.
const LIMIT: usize = PAYLOAD_BYTES_MAX + 1_000;

/// A writer that continues after an error, and a DBA's view of the migration history.
#[async_trait]
pub trait Payloads: Fixture {
    /// Enqueues each message with a call of its own in one transaction, and commits it.
    async fn enqueue_each(&self, messages: Vec<Message>) -> Vec<Result<Uuid, StoreError>>;

    /// Returns whether releases before 1.0 find a breaking migration that they do not know.
    async fn rejects_older_releases(&self) -> bool;
}

/// Makes these cases tests. `$fixture` names an async function that returns a new [`Payloads`].
#[macro_export]
macro_rules! payloads_conformance {
    ($fixture:ident) => {
        $crate::conformance_cases! { $fixture,
            payloads {
                limit_is_checked_stored_and_audited,
                oversize_payload_names_the_limit_and_keeps_the_transaction,
                raising_excludes_older_relays,
                large_messages_are_read_one_at_a_time_after_lowering,
                edits_and_imports_follow_the_limit,
            }
        }
    };
}

fn sized(bytes: usize, fill: u8) -> Message {
    Message::bytes("t", vec![fill; bytes]).key("k")
}

async fn set(f: &dyn Payloads, bytes: usize) {
    f.admin().set_payload_limit(bytes).await.expect("set");
}

fn assert_oversize<T>(result: &Result<T, StoreError>, bytes: usize, limit: usize) {
    let Err(StoreError::Invalid(error)) = result else {
        panic!("not invalid: {:?}", result.as_ref().err());
    };
    let expected = format!("payload is {bytes} bytes long, the limit is {limit}");
    assert_eq!(error.to_string(), expected);
}

/// A size out of range stores nothing.
pub async fn limit_is_checked_stored_and_audited(f: &dyn Payloads) {
    for bytes in [0, PAYLOAD_BYTES_MAX - 1, PAYLOAD_BYTES_CEILING + 1, 1 << 40] {
        let error = f.admin().set_payload_limit(bytes).await.expect_err("range");
        assert!(matches!(error, StoreError::Refused { .. }), "{error}");
        assert!(error.to_string().contains(&format!("{bytes} bytes")));
    }
    let (_, other) = f.another_process().await;
    assert_eq!(other.payload_limit().await.expect("read"), 1 << 20);
    set(f, LIMIT).await;
    assert_eq!(other.payload_limit().await.expect("read"), LIMIT);
    let newest = AuditFilter {
        limit: 9,
        ..AuditFilter::default()
    };
    let audit = other.audit(&newest).await.expect("audit");
    let audit: Vec<_> = audit.iter().map(|d| (&*d.action, &*d.subject)).collect();
    assert_eq!(audit, [("payload_limit", &*format!("{LIMIT} bytes"))]);
}

/// The error comes from the library, before the server could abort the transaction.
pub async fn oversize_payload_names_the_limit_and_keeps_the_transaction(f: &dyn Payloads) {
    let before = f.enqueue_each(vec![sized(LIMIT, 1), sized(1, 2)]).await;
    assert_oversize(&before[0], LIMIT, PAYLOAD_BYTES_MAX);
    set(f, LIMIT).await;
    let after = f.enqueue_each(vec![sized(LIMIT + 1, 3), sized(LIMIT, 4)]);
    assert_oversize(&after.await[0], LIMIT + 1, LIMIT);
    let batch = f.enqueue(vec![sized(1, 5), sized(LIMIT + 1, 6)]).await;
    assert_oversize(&batch, LIMIT + 1, LIMIT);
    let stored = read(&mut *lead_all(f, "d").await, 2).await;
    let stored = stored.iter().map(|m| (m.payload.len(), m.payload[0]));
    assert_eq!(Vec::from_iter(stored), [(1, 2), (LIMIT, 4)]);
}

/// An older relay sends heartbeats, but no report of this release.
pub async fn raising_excludes_older_relays(f: &dyn Payloads) {
    let store = f.store();
    store.beat("older").await.expect("beat");
    let error = f.admin().set_payload_limit(LIMIT).await.expect_err("older");
    assert!(matches!(error, StoreError::Refused { .. }), "{error}");
    assert!(error.to_string().contains(r#"relay "older" is too old"#));
    set(f, PAYLOAD_BYTES_MAX).await;
    assert!(!f.rejects_older_releases().await);

    let report = RelayReport::default();
    store.report("older", &report).await.expect("report");
    set(f, LIMIT).await;
    set(f, PAYLOAD_BYTES_MAX).await;
    f.admin().migrate().await.expect("migrate");
    assert!(f.rejects_older_releases().await);
    store.check().await.expect("this release uses the store");
}

/// Pages, due messages and parked messages count real sizes, even if they have few rows.
pub async fn large_messages_are_read_one_at_a_time_after_lowering(f: &dyn Payloads) {
    let limit = PageLimit {
        bytes: 2 * PAYLOAD_BYTES_MAX,
        ..PageLimit::default()
    };
    set(f, LIMIT).await;
    let messages = vec![sized(LIMIT, 1), sized(LIMIT, 2)];
    f.enqueue(messages.clone()).await.expect("enqueue");
    set(f, PAYLOAD_BYTES_MAX).await;
    assert_oversize(&f.enqueue(messages.clone()).await, LIMIT, PAYLOAD_BYTES_MAX);

    let mut session = lead_all(f, "d").await;
    let mut all = Vec::new();
    for message in &messages {
        let page = read_in(&mut *session, 1, limit).await;
        assert!(page.len() == 1 && page[0].payload == message.payload);
        all.extend(page);
    }
    let retrying = |message: &Pending| Exception {
        next_attempt: Some(now() - chrono::TimeDelta::seconds(100 - message.seq)),
        ..row(message, DeliveryState::Retrying)
    };
    settle_rows(&mut *session, &all, all.iter().map(retrying).collect()).await;
    let due = session.due(now(), limit).await.expect("due").messages;
    assert!(due.len() == 1 && due[0].message.payload == all[0].payload);

    let parked = all.iter().map(|m| row(m, DeliveryState::Parked));
    settle_rows(&mut *session, &all, parked.collect()).await;
    let parked = session.parked(&key("t", "k"), limit).await.expect("parked");
    assert!(parked.more && parked.messages.len() == 1);
    assert!(parked.messages[0].payload == all[0].payload);
}

/// Operators' writes have the same limit as services'.
pub async fn edits_and_imports_follow_the_limit(f: &dyn Payloads) {
    set(f, LIMIT).await;
    let admin = f.admin();
    let imported = admin.import("file", 0, 1, &[sized(LIMIT + 1, 1)]).await;
    assert_oversize(&imported, LIMIT + 1, LIMIT);
    let imported = admin.import("file", 0, 1, &[sized(LIMIT, 1)]).await;
    imported.expect("import");
    let mut session = lead_all(f, "d").await;
    let all = read(&mut *session, 1).await;
    settle_rows(&mut *session, &all, vec![row(&all[0], DeliveryState::Dead)]).await;
    let edit = |bytes| Edit {
        seq: all[0].seq,
        payload: vec![2; bytes].into(),
        headers: Headers::new(),
    };
    assert_oversize(&admin.edit("d", &[edit(LIMIT + 1)]).await, LIMIT + 1, LIMIT);
    assert_eq!(admin.edit("d", &[edit(LIMIT)]).await.expect("edit"), 1);
    let stored = admin.message(all[0].id).await.expect("read");
    assert!(stored.expect("stored").edits[0].payload == edit(LIMIT).payload);
}
