//! Consumers' progress, as an operator sees it.

mod queue;

use chrono::{TimeDelta, Utc};
use outbox_core::{ConsumerReport, Inbox};
use outbox_postgres::PostgresInbox;
use outbox_sqlite::SqliteInbox;
use outbox_tests::postgres::TestDb;

use crate::harness::{Place, wait_for};

/// Stores a progress report, as a process of `consumer` would.
async fn leave<I: Inbox>(inbox: &I, consumer: &str, waiting: u64) {
    let report = ConsumerReport {
        waits_since: Some(Utc::now() - TimeDelta::hours(3)),
        waiting: Some(waiting),
        applied_per_second: Some(250.0),
        arrived_per_second: Some(50.0),
    };
    let left = inbox.report(consumer, "one", &report).await;
    left.expect("left");
}

#[tokio::test]
async fn status_tells_how_far_consumers_are_wherever_their_inboxes_lie() {
    let place = Place::new();
    let database = TestDb::new().await;
    let billing = PostgresInbox::new(database.pool().clone());
    billing.migrate().await.expect("migrated");
    leave(&billing, "billing", 4_000).await;
    let file = format!(
        "[[inbox]]\nurl = {:?}\nunapplied_after = \"1h\"\n",
        database.url()
    );
    place.write("outbox.toml", file);
    let status = || {
        let status = place.run(&["status", "--json"]);
        (status.code == Some(0)).then(|| status.json())
    };

    let relay = place.start_logging(&["relay"], "relay.log");
    // The file is made by the relay.
    wait_for("the store", status);
    let beside = outbox_sqlite::pool(&place.path().join("outbox-data/outbox.db")).await;
    leave(&SqliteInbox::new(beside.expect("opened")), "mail", 7).await;
    let seen = wait_for("both consumers", || {
        let consumers = status()?["consumers"].clone();
        (consumers.as_array()?.len() == 2).then_some(consumers)
    });
    assert_eq!(seen[0]["consumer"], "billing");
    assert_eq!(
        (&seen[1]["consumer"], &seen[1]["waiting"]),
        (&"mail".into(), &7.into())
    );
    let text = place
        .run(&["status", "--wide"])
        .ended_with(0)
        .stdout
        .clone();
    for words in ["CONSUMER ", "billing ", " 3h ", " 4,000 ", " 20s"] {
        assert!(text.contains(words), "no {words:?} in {text}");
    }
    wait_for("the relay's alert", || {
        let log = std::fs::read_to_string(place.path().join("relay.log")).ok()?;
        let alert = "consumer \"billing\" has not applied a message that was sent 180 min ago";
        log.contains(alert).then_some(())
    });
    relay.terminate().ended_with(0);
}
