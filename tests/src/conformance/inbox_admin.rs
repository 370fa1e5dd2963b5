//! The [`InboxAdmin`] contract. An inbox's tests implement [`InboxFixture`] and call
//! [`inbox_admin_conformance!`](crate::inbox_admin_conformance).

use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use outbox_core::{
    ConsumerReport, DeadLetterFilter, Inbox, InboxAdmin, InboxAdminError, InboxQuery, MessageState,
    Record, TopicPartition,
};
use uuid::Uuid;

/// An inbox in a new, empty database.
#[async_trait]
pub trait InboxFixture: Send + Sync {
    /// The inbox under test.
    type Inbox: Inbox + InboxAdmin;

    /// Returns the inbox. Its tables do not exist before [`InboxFixture::migrate`].
    fn inbox(&self) -> &Self::Inbox;

    /// Creates the inbox's tables.
    async fn migrate(&self);

    /// Moves the time at which each stored id was accepted one day into the past.
    async fn age_by_a_day(&self);

    /// Closes the inbox's connection pool.
    async fn disconnect(&self);
}

/// Makes every case of the suite a test. `$fixture` names an async function in scope that returns
/// a new [`InboxFixture`].
#[macro_export]
macro_rules! inbox_admin_conformance {
    ($fixture:ident) => {
        $crate::conformance_cases! { $fixture,
            inbox_admin {
                dead_letters_are_filtered_and_paged_by_id,
                a_dead_letter_keeps_its_content_until_it_is_removed,
                applied_messages_are_paged_by_id_for_each_consumer,
                prune_deletes_old_ids_with_their_dead_letters_and_is_recorded,
                failures_count_the_dead_letters_that_were_not_applied,
                messages_are_dead_until_they_are_applied,
                standings_list_the_largest_lag_first,
                an_inbox_without_tables_is_missing,
                a_closed_connection_is_an_outage,
            }
        }
    };
}

const HOUR: Duration = Duration::from_secs(3_600);

fn id(n: u8) -> Uuid {
    Uuid::from_u128(n.into())
}

async fn migrated<F: InboxFixture>(fixture: &F) -> &F::Inbox {
    fixture.migrate().await;
    fixture.inbox()
}

/// Dead-letters the message `n`, which is also the record's offset.
async fn dead_letter(inbox: &impl Inbox, consumer: &str, n: u8) {
    let record = Record {
        partition: TopicPartition {
            topic: "orders".into(),
            partition: 3,
        },
        offset: n.into(),
        id: Some(id(n)),
        key: Some("ada".into()),
        payload: vec![0, 255].into(),
        content_type: Some("application/x-order".to_owned()),
        headers: [("trace".to_owned(), "t-1".to_owned())].into(),
        timestamp: Utc::now(),
    };
    let mut tx = inbox.begin().await.expect("begin");
    let kept = inbox.dead_letter(&mut tx, consumer, &record, 12, "no account");
    kept.await.expect("dead-letter");
    inbox.commit(tx).await.expect("commit");
}

async fn apply(inbox: &impl Inbox, consumer: &str, messages: &[u8]) {
    let ids: Vec<Uuid> = messages.iter().copied().map(id).collect();
    let mut tx = inbox.begin().await.expect("begin");
    let accepted = inbox.accept_many(&mut tx, consumer, &ids).await;
    accepted.expect("accept");
    inbox.commit(tx).await.expect("commit");
}

fn every_letter() -> DeadLetterFilter {
    DeadLetterFilter {
        applied_since: true,
        limit: 100,
        ..DeadLetterFilter::default()
    }
}

async fn offsets(admin: &dyn InboxAdmin, filter: DeadLetterFilter) -> Vec<i64> {
    let letters = admin.dead_letters(&filter).await.expect("list");
    letters.iter().map(|letter| letter.offset).collect()
}

/// Calls every method that reads the inbox's tables and returns the errors.
async fn errors(admin: &dyn InboxAdmin) -> [InboxAdminError; 8] {
    let now = Utc::now();
    [
        admin.dead_letters(&every_letter()).await.map(drop),
        admin.dead_letter_content(1).await.map(drop),
        admin.remove_dead_letter(1).await.map(drop),
        admin.prune(HOUR).await.map(drop),
        admin.standings().await.map(drop),
        admin.consumers().await.map(drop),
        admin.applied("a", now, Uuid::nil(), 1).await.map(drop),
        admin.reaches_back("a", now).await.map(drop),
    ]
    .map(|result| result.expect_err("the inbox is unusable"))
}

/// An inbox shows these two states even without a queue.
pub async fn messages_are_dead_until_they_are_applied(fixture: &impl InboxFixture) {
    let inbox = migrated(fixture).await;
    for (consumer, n) in [("billing", 1), ("billing", 2), ("billing", 3), ("stock", 4)] {
        dead_letter(inbox, consumer, n).await;
    }
    apply(inbox, "billing", &[2]).await;
    let all = inbox.overview().await.expect("overview");
    assert_eq!(all.iter().map(|one| one.dead).collect::<Vec<_>>(), [2, 1]);
    let ids = [1, 2, 4].map(id);
    let read = async |query| inbox.messages("billing", query).await.expect("messages");
    assert_eq!(read(InboxQuery::Failing { limit: 9 }).await.len(), 2);
    let mut found = read(InboxQuery::Ids(&ids)).await;
    found.sort_by_key(|one| one.id);
    let states: Vec<_> = found.iter().map(|one| one.state).collect();
    assert_eq!(states, [MessageState::Dead, MessageState::Done]);
    assert_eq!(found[0].event_type.as_deref(), Some("orders"));
    assert!(found[0].retry_may_reorder());
    let after = found[0].letter.expect("a letter");
    assert_eq!(
        read(InboxQuery::Dead { after, limit: 1 }).await[0].id,
        Some(id(3))
    );
}

/// Each consumer is counted alone, and one without dead letters is not listed.
pub async fn failures_count_the_dead_letters_that_were_not_applied(fixture: &impl InboxFixture) {
    let inbox = migrated(fixture).await;
    assert_eq!(inbox.failures().await.expect("failures"), []);
    let letters = [
        ("billing", 1),
        ("billing", 2),
        ("billing", 3),
        ("mailing", 3),
        ("stock", 4),
    ];
    for (consumer, n) in letters {
        dead_letter(inbox, consumer, n).await;
    }
    apply(inbox, "billing", &[3]).await;
    apply(inbox, "stock", &[4]).await;
    let failures = inbox.failures().await.expect("failures");
    let counts = failures
        .iter()
        .map(|f| (&*f.consumer, f.dead_letters, f.deferred));
    assert_eq!(
        counts.collect::<Vec<_>>(),
        [("billing", 2, 0), ("mailing", 1, 0)]
    );
}

/// A letter whose message was applied later is listed only on request.
pub async fn dead_letters_are_filtered_and_paged_by_id(fixture: &impl InboxFixture) {
    let inbox = migrated(fixture).await;
    for (consumer, n) in [("billing", 1), ("mailing", 2), ("billing", 3)] {
        dead_letter(inbox, consumer, n).await;
    }
    // Only `billing` has a dead letter of message 3, and only `mailing` one of message 2.
    apply(inbox, "billing", &[2, 3]).await;
    let with = |change: &dyn Fn(&mut DeadLetterFilter)| {
        let mut filter = every_letter();
        change(&mut filter);
        offsets(inbox, filter)
    };
    assert_eq!(with(&|_| {}).await, [1, 2, 3]);
    assert_eq!(with(&|f| f.applied_since = false).await, [1, 2]);
    assert_eq!(with(&|f| f.consumer = Some("billing".into())).await, [1, 3]);
    assert_eq!(with(&|f| f.limit = 2).await, [1, 2]);
    let second = inbox.dead_letters(&every_letter()).await.expect("list")[1].id;
    assert_eq!(with(&|f| f.after = second).await, [3]);
}

/// The content is what a redrive publishes.
pub async fn a_dead_letter_keeps_its_content_until_it_is_removed(fixture: &impl InboxFixture) {
    let inbox = migrated(fixture).await;
    dead_letter(inbox, "billing", 7).await;
    let letters = inbox.dead_letters(&every_letter()).await.expect("list");
    let letter = &letters[0];
    assert_eq!((letter.message_id, letter.partition), (Some(id(7)), 3));
    assert_eq!((letter.attempts, letter.error.as_str()), (12, "no account"));
    let content = inbox.dead_letter_content(letter.id).await.expect("read");
    let content = content.expect("the letter exists");
    assert_eq!(&content.letter, letter);
    assert_eq!(content.key.as_deref(), Some(&b"ada"[..]));
    assert_eq!(content.payload, [0, 255]);
    assert_eq!(content.content_type.as_deref(), Some("application/x-order"));
    let headers: serde_json::Value = serde_json::from_str(&content.headers).expect("JSON");
    assert_eq!(headers, serde_json::json!({"trace": "t-1"}));

    assert!(inbox.remove_dead_letter(letter.id).await.expect("remove"));
    dead_letter(inbox, "billing", 7).await;
    assert!(!inbox.remove_dead_letter(letter.id).await.expect("remove"));
    let content = inbox.dead_letter_content(letter.id).await.expect("read");
    assert_eq!(content, None);
    assert_eq!(offsets(inbox, every_letter()).await, [7]);
}

/// This is the ledger that `outbox reconcile` reads.
pub async fn applied_messages_are_paged_by_id_for_each_consumer(fixture: &impl InboxFixture) {
    let inbox = migrated(fixture).await;
    apply(inbox, "mailing", &[2]).await;
    apply(inbox, "billing", &[4]).await;
    fixture.age_by_a_day().await;
    apply(inbox, "billing", &[5, 1, 3]).await;
    dead_letter(inbox, "audit", 1).await;
    let consumers = inbox.consumers().await.expect("consumers");
    assert_eq!(consumers, ["audit", "billing", "mailing"]);
    let page = async |since, after, limit| {
        let page = inbox.applied("billing", since, id(after), limit).await;
        let page = page.expect("applied");
        assert!(page.iter().all(|s| s.arrived_at >= Some(since) && !s.dead));
        page.iter().map(|s| s.id).collect::<Vec<_>>()
    };
    assert_eq!(page(DateTime::UNIX_EPOCH, 0, 2).await, [1, 3].map(id));
    assert_eq!(page(DateTime::UNIX_EPOCH, 3, 9).await, [4, 5].map(id));
    assert_eq!(page(Utc::now() - HOUR, 3, 9).await, [id(5)]);
    let among = inbox.applied_among("billing", &[5, 2, 3].map(id)).await;
    let mut among: Vec<_> = among.expect("read").iter().map(|s| s.id).collect();
    among.sort();
    assert_eq!(among, [3, 5].map(id));
    assert!(inbox.has_applied("billing", id(3)).await.expect("read"));
    assert!(!inbox.has_applied("billing", id(2)).await.expect("read"));
}

/// Without the record, a reconciliation would report pruned messages as lost.
pub async fn prune_deletes_old_ids_with_their_dead_letters_and_is_recorded(
    fixture: &impl InboxFixture,
) {
    let inbox = migrated(fixture).await;
    dead_letter(inbox, "billing", 1).await;
    dead_letter(inbox, "billing", 9).await;
    apply(inbox, "billing", &[1, 2]).await;
    fixture.age_by_a_day().await;
    apply(inbox, "billing", &[3]).await;
    let lately = Utc::now() - HOUR;
    assert!(inbox.reaches_back("billing", lately).await.expect("read"));
    assert_eq!(inbox.pruned_up_to("billing").await.expect("read"), None);

    assert_eq!(inbox.prune(HOUR).await.expect("prune"), 2);
    assert!(!inbox.reaches_back("billing", lately).await.expect("read"));
    assert!(inbox.has_applied("billing", id(3)).await.expect("read"));
    assert_eq!(offsets(inbox, every_letter()).await, [9]);
    let up_to = inbox.pruned_up_to("billing").await.expect("read");
    let up_to = up_to.expect("the prune is recorded");
    assert!((lately - TimeDelta::days(1)..lately).contains(&up_to));
    assert_eq!(inbox.pruned_up_to("mailing").await.expect("read"), None);
}

/// The processes of one consumer are summed.
pub async fn standings_list_the_largest_lag_first(fixture: &impl InboxFixture) {
    let inbox = migrated(fixture).await;
    for (consumer, instance, hours) in [("a", "1", 1), ("b", "1", 2), ("b", "2", 3)] {
        let report = ConsumerReport {
            waits_since: Some(Utc::now() - TimeDelta::hours(hours)),
            waiting: Some(10),
            ..ConsumerReport::default()
        };
        let reported = inbox.report(consumer, instance, &report).await;
        reported.expect("report");
    }
    let standings = inbox.standings().await.expect("standings");
    let standings = standings.iter().map(|s| {
        let hours = s.behind_seconds.map(|seconds| (seconds + 60) / 3_600);
        (s.consumer.as_str(), s.waiting, hours)
    });
    let expected = [("b", Some(20), Some(3)), ("a", Some(10), Some(1))];
    assert_eq!(standings.collect::<Vec<_>>(), expected);
    let mut times = inbox.unapplied_enqueue_times().await.expect("times");
    times.sort();
    let hours = times
        .iter()
        .map(|(name, at)| (name.as_str(), (Utc::now() - *at).num_hours()));
    assert_eq!(hours.collect::<Vec<_>>(), [("a", 1), ("b", 3), ("b", 2)]);
}

/// The CLI exits with `schema` for this error.
pub async fn an_inbox_without_tables_is_missing(fixture: &impl InboxFixture) {
    for error in errors(fixture.inbox()).await {
        assert!(matches!(error, InboxAdminError::Missing(_)), "{error:?}");
    }
}

/// The CLI exits with `unreachable` for this error.
pub async fn a_closed_connection_is_an_outage(fixture: &impl InboxFixture) {
    let inbox = migrated(fixture).await;
    fixture.disconnect().await;
    for error in errors(inbox).await {
        assert!(matches!(error, InboxAdminError::Outage(_)), "{error:?}");
    }
}
