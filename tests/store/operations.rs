//! The operations library, called directly as a server would call it.

use std::sync::{Arc, Mutex};

use chrono::{DurationRound, TimeDelta, Utc};
use outbox_core::{
    Admin, Broker, DeliveryState, InboxAdmin, Ledger, Message, Pending, RequestAction, Selection,
    Session, Sighting,
};
use outbox_operations::dead::{self, Filter, Messages, edit, trial};
use outbox_operations::letters::{self, Letters, redrive};
use outbox_operations::{
    Error, ErrorKind, Progress, Stage, destination, history, reconcile, resend,
};
use outbox_sqlite::SqliteInbox;
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::{lead_all, read, row, settle_rows};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::sqlite::{SqliteFixture, fixture};

const ORDERS: &str = "orders";

/// A store with one destination, whose session stands in for the relay.
struct World {
    fixture: SqliteFixture,
    admin: Arc<dyn Admin>,
    session: Box<dyn Session>,
}

impl World {
    async fn new() -> Self {
        let fixture = fixture().await;
        Self {
            session: lead_all(&fixture, ORDERS).await,
            admin: fixture.admin(),
            fixture,
        }
    }

    /// Enqueues one message for each `(payload, error)` and dead-letters it with that error.
    async fn dead_letter(&mut self, failures: &[(&'static str, &str)]) -> Vec<Pending> {
        let messages = failures
            .iter()
            .map(|(payload, _)| Message::bytes("orders.placed", *payload));
        self.fixture
            .enqueue(messages.collect())
            .await
            .expect("enqueue");
        let pending = read(&mut *self.session, failures.len()).await;
        let rows = pending.iter().zip(failures).map(|(message, (_, error))| {
            let mut row = row(message, DeliveryState::Dead);
            row.last_error = Some((*error).to_owned());
            row
        });
        settle_rows(&mut *self.session, &pending, rows.collect()).await;
        pending
    }
}

fn all() -> Messages {
    Messages::Matching(Filter::default())
}

#[tokio::test]
async fn a_discard_excludes_messages_dead_lettered_after_its_plan() {
    let mut world = World::new().await;
    let failures = [
        ("1", "order 1 is unknown"),
        ("2", "order 2 is unknown"),
        ("3", "HTTP 500"),
    ];
    world.dead_letter(&failures).await;
    let admin = &*world.admin.clone();
    let grouped = dead::groups(admin, None, &Filter::default()).await;
    let groups = grouped.expect("groups").groups;
    let sizes: Vec<_> = groups.iter().map(|g| (&*g.cause, g.messages)).collect();
    assert_eq!(sizes, [("order … is unknown", 2), ("HTTP 500", 1)]);

    let mut filter = Filter::default();
    filter.group = Some(groups[0].group.clone());
    let group = Messages::Matching(filter);
    let plan = dead::plan(admin, ORDERS, RequestAction::Discard, &group).await;
    let plan = plan.expect("plan");
    assert_eq!(
        json!(plan.preview(admin).await.expect("preview")),
        json!({"destination": ORDERS, "action": "discard", "messages": 2, "dry_run": true})
    );
    world.dead_letter(&[("4", "order 4 is unknown")]).await;
    assert_eq!(plan.execute(admin).await.expect("discard").messages, 2);
}

#[tokio::test]
async fn an_empty_list_of_ids_selects_no_message() {
    let mut world = World::new().await;
    world.dead_letter(&[("1", "no")]).await;
    let (admin, none) = (&*world.admin, Messages::Ids(Vec::new()));
    let plan = dead::plan(admin, ORDERS, RequestAction::Discard, &none).await;
    let error = plan
        .expect("plan")
        .execute(admin)
        .await
        .expect_err("no match");
    assert!(matches!(error, Error::NoMatch { .. }), "{error:?}");
    assert_eq!(error.kind(), ErrorKind::NotFound);
}

#[tokio::test]
async fn an_edit_is_stored_only_on_execute_and_reports_progress() {
    let mut world = World::new().await;
    let dead = world
        .dead_letter(&[(r#"{"cents":-1}"#, "no"), (r#"{"cents":-2}"#, "no")])
        .await;
    let admin = &*world.admin;
    let seen = Mutex::new(Vec::new());
    let progress = |p: Progress| seen.lock().expect("lock").push((p.stage, p.done, p.total));
    let patch = r#"[{"op":"replace","path":"/payload/cents","value":5}]"#;
    let plan = edit::plan(
        admin,
        ORDERS,
        &all(),
        patch.parse().expect("patch"),
        &progress,
    )
    .await;
    let plan = plan.expect("plan");
    assert_eq!(
        json!(plan.preview())["example"]["payload"],
        json!({"cents": 5})
    );
    let edits = async || dead::show(admin, dead[1].id).await.expect("show").edits;
    assert!(edits().await.is_empty());

    let report = plan.execute(admin, &progress).await.expect("edit");
    assert_eq!((report.messages, report.dry_run), (2, false));
    assert_eq!(edits().await[0].payload, json!({"cents": 5}));
    let (check, store) = (Stage::Checking, Stage::Editing);
    let expected = [(check, 1, 2), (check, 2, 2), (store, 1, 2), (store, 2, 2)];
    assert_eq!(*seen.lock().expect("lock"), expected);
}

#[tokio::test]
async fn a_patch_that_fails_for_one_message_names_it_and_edits_none() {
    let mut world = World::new().await;
    let dead = world
        .dead_letter(&[(r#"{"cents":1}"#, "no"), ("{}", "no")])
        .await;
    let admin = &*world.admin;
    let patch = r#"[{"op":"remove","path":"/payload/cents"}]"#.parse();
    let plan = edit::plan(admin, ORDERS, &all(), patch.expect("patch"), &|_| {}).await;
    let error = plan.expect_err("the second message has no cents");
    assert!(
        matches!(error, Error::Uneditable { id, .. } if id == dead[1].id),
        "{error:?}"
    );
    let first = dead::show(admin, dead[0].id).await.expect("show");
    assert!(first.edits.is_empty());
}

#[tokio::test]
async fn a_trial_is_rejected_if_a_resend_was_queued_after_its_plan() {
    let mut world = World::new().await;
    let dead = world.dead_letter(&[("1", "no"), ("2", "no")]).await;
    let admin = &*world.admin;
    let plan = trial::plan(admin, ORDERS, &Filter::default())
        .await
        .expect("plan");
    assert_eq!(
        (plan.preview().trial, plan.preview().messages),
        (dead[0].id, 2)
    );
    let other = resend::plan(admin, ORDERS, Selection::Ids(vec![dead[1].id])).await;
    other
        .expect("plan")
        .execute(admin, None)
        .await
        .expect("resend");
    let tried = plan.execute(admin, &Default::default(), &|_| {}).await;
    let error = tried.expect_err("another resend is queued");
    assert!(
        matches!(error, Error::ResendsQueued { others: 1, .. }),
        "{error:?}"
    );
    assert_eq!(
        resend::cancel(admin, ORDERS)
            .await
            .expect("cancel")
            .cancelled,
        1
    );
}

#[tokio::test]
async fn a_cancelled_rename_resumes_the_destination_under_its_old_name() {
    let world = World::new().await;
    let (admin, stop) = (&*world.admin, CancellationToken::new());
    stop.cancel();
    let renamed = destination::rename(admin, ORDERS, "sales", &stop).await;
    assert_eq!(
        renamed.expect_err("cancelled").kind(),
        ErrorKind::Interrupted
    );
    let listed = destination::list(admin).await.expect("list").destinations;
    assert_eq!((listed[0].name.as_str(), listed[0].paused), (ORDERS, false));
}

/// Compiles only if the operations' futures are `Send`, as an HTTP handler's must be.
#[allow(clippy::manual_async_fn, reason = "the bound is the check")]
fn _operations_are_send(
    admin: &dyn Admin,
    inbox: &dyn InboxAdmin,
    broker: &dyn Broker,
) -> impl Future<Output = Result<(), Error>> + Send {
    async move {
        let filter = Filter::default();
        dead::groups(admin, None, &filter).await?;
        dead::plan(admin, ORDERS, RequestAction::Resend, &all())
            .await?
            .execute(admin)
            .await?;
        let plan = edit::plan(admin, ORDERS, &all(), "[]".parse()?, &|_| {}).await?;
        plan.execute(admin, &|_| {}).await?;
        let plan = trial::plan(admin, ORDERS, &filter).await?;
        plan.execute(admin, &Default::default(), &|_| {}).await?;
        let plan = resend::plan(admin, ORDERS, Selection::Ids(Vec::new())).await?;
        plan.execute_and_wait(admin, None, &|_| {}).await?;
        outbox_operations::status::overview(admin).await?;
        letters::groups(inbox, &Default::default()).await?;
        let plan = redrive::plan(inbox, &Letters::Ids(Vec::new())).await?;
        plan.execute(inbox, broker, &|_| {}).await?;
        Ok(())
    }
}

/// Pruning does not delete ids in order of age, so one from before the window can remain.
#[tokio::test]
async fn what_is_pruned_between_two_pages_may_have_been_applied() {
    let folder = tempfile::tempdir().expect("a folder");
    let pool = outbox_sqlite::pool(folder.path().join("billing.db")).await;
    let pool = pool.expect("opened");
    let inbox = SqliteInbox::new(pool.clone());
    inbox.migrate().await.expect("migrated");
    let run = async |sql| sqlx::raw_sql(sql).execute(&pool).await.expect("run");
    run(
        "insert into outbox_inbox values ('billing', randomblob(16), 0),
                 ('billing', randomblob(16), unixepoch() * 1000)",
    )
    .await;
    let ledgers = reconcile::consumers(Arc::new(inbox), &[]).await;
    let mut ledger = ledgers.expect("one consumer").remove(0);
    ledger.since(Utc::now());
    let first = ledger.page().await.expect("read");
    let [Sighting { arrived_at, .. }] = first[..] else {
        panic!("one of the window: {first:?}")
    };
    run("delete from outbox_inbox where accepted_at > 0").await;
    assert_eq!(ledger.page().await, Ok(Vec::new()));
    assert!(ledger.held_since("orders") > arrived_at);
}

#[tokio::test]
async fn history_keeps_one_merged_sample_a_minute_for_72_hours() {
    let mut world = World::new().await;
    world.dead_letter(&[("1", "no")]).await;
    let (admin, minute) = (&*world.admin, TimeDelta::minutes(1));
    let mut recorder = history::Recorder::default();
    let status = admin.status().await.expect("status");
    let sample = recorder.measure(admin, &status).await.expect("measure");
    let start = Utc::now().duration_trunc(minute).expect("a time") - minute * 10;
    for (seconds, enqueued) in [(-73 * 3_600, 9.0), (0, 2.0), (30, 4.0), (60, 8.0)] {
        let mut sample = sample.clone();
        (sample.at, sample.enqueued) = (start + TimeDelta::seconds(seconds), enqueued);
        recorder.keep(admin, sample).await.expect("keep");
    }
    let stored = history::read(admin, start - TimeDelta::days(9), minute).await;
    let [stored] = &stored.expect("read")[..] else {
        panic!("the old minute is deleted, and the last one is not complete");
    };
    let found = (stored.at, stored.enqueued, stored.destinations[ORDERS].dead);
    assert_eq!(found, (start, 3.0, 1));
}

#[tokio::test]
async fn unchanged_minutes_are_stored_once_an_hour_and_all_read_back() {
    let world = World::new().await;
    let (admin, minute) = (&*world.admin, TimeDelta::minutes(1));
    let mut recorder = history::Recorder::default();
    let status = admin.status().await.expect("status");
    let mut sample = recorder.measure(admin, &status).await.expect("measure");
    let start = Utc::now().duration_trunc(minute).expect("a time") - minute * 200;
    for n in 0..=101 {
        (sample.at, sample.enqueued) = (start + minute * n, f64::from(n / 100));
        recorder.keep(admin, sample.clone()).await.expect("keep");
    }
    let stored = admin.inspect().expect("inspect").samples(start).await;
    let minutes = |at: chrono::DateTime<Utc>| (at - start).num_minutes();
    let stored: Vec<_> = stored.expect("read").iter().map(|s| minutes(s.0)).collect();
    assert_eq!(stored, [0, 1, 60, 100]);
    let all = history::read(admin, start + minute * 5, minute).await;
    let all = all.expect("read").into_iter();
    let all: Vec<_> = all.map(|s| (minutes(s.at), s.enqueued)).collect();
    let expected = (5..=100).map(|n| (i64::from(n), f64::from(n / 100)));
    assert_eq!(all, expected.collect::<Vec<_>>());
}

#[tokio::test]
async fn loss_that_an_ended_relay_has_reported_stays_in_the_verdict() {
    use outbox_core::{AlertKind, AlertOrigin, OpenAlert};
    use outbox_operations::verdict::{judge, observe};
    let world = World::new().await;
    let admin = &*world.admin;
    let reports_loss = async || {
        let status = admin.status().await.map_err(|error| error.to_string());
        let verdict = judge(&observe(admin, status, Vec::new()).await, &[]);
        let mut problems = verdict.problems();
        problems.any(|check| check.finding.text.contains("\"orders\" reported a loss"))
    };
    let (id, origin) = (
        (AlertKind::Losses, Some(ORDERS.to_owned())),
        AlertOrigin::new(None, Some("broker")),
    );
    let loss = [OpenAlert::new(id, origin, "killed".to_owned(), Utc::now())];
    let store = admin.open_alerts().expect("a port");
    store.save_alerts(&loss, &[]).await.expect("saved");
    assert!(reports_loss().await);
    store.save_alerts(&[], &loss).await.expect("resolved");
    assert!(!reports_loss().await);
}

#[tokio::test]
async fn repair_of_a_retrying_message_applies_after_it_has_died() {
    use outbox_operations::repair::{Action, Options};

    let mut world = World::new().await;
    let pending = world.dead_letter(&[("1", "no")]).await;
    let (admin, message) = (&*world.admin.clone(), &pending[0]);
    let retrying = vec![row(message, DeliveryState::Retrying)];
    settle_rows(&mut *world.session, &pending, retrying).await;
    let detail = admin.message(message.id).await.expect("read");
    let detail = detail.expect("the message");
    let plan = dead::repair::plan_one(admin, ORDERS, &detail, Action::Resend).await;
    let dead = vec![row(message, DeliveryState::Dead)];
    settle_rows(&mut *world.session, &pending, dead).await;

    // No relay applies the request, so the repair ends with its timeout.
    let mut options = Options::default();
    options.timeout = std::time::Duration::ZERO;
    let (plan, stop) = (plan.expect("plan"), CancellationToken::new());
    let ended = plan.execute(admin, &options, &stop, &|_| {}).await;
    let is_requested = matches!(ended, Err(Error::RelayIdle { left: 1, .. }));
    assert!(is_requested, "{ended:?}");
}
