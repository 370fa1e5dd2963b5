//! An operator finds and repairs what fails in a handler.

use super::*;
use crate::harness::{Ran, wait_for};

impl Shop {
    pub(super) fn run(&self, line: &str) -> Ran {
        self.place.run(&Vec::from_iter(line.split(' ')))
    }

    /// Runs a command that must succeed and print `words`. Returns all that it printed.
    #[track_caller]
    pub(super) fn prints(&self, line: &str, words: &str) -> String {
        let ran = self.run(line);
        let text = format!("{}{}", ran.ended_with(0).stdout, ran.stderr);
        assert!(text.contains(words), "{line}: no {words:?} in {text}");
        text
    }

    /// Returns the actions of the audit log with their counts, oldest first.
    pub(super) fn audited(&self, flags: &str) -> Value {
        let log = self.json(&format!("audit{flags}"), 0);
        let all = log["decisions"].as_array().expect("a list").iter().rev();
        let own = all.filter(|one| one["subject"] == "billing" && one["action"] != "declare");
        own.map(|one| json!([one["action"], one["messages"]]))
            .collect()
    }

    fn failing_id(&self, key: &str) -> String {
        let listed = self.json(&format!("failures --key {key}"), 0);
        let id = listed["groups"][0]["sample"]["id"].as_str();
        id.expect("a failure").to_owned()
    }
}

/// Returns the first command in `text` that starts with `verb`.
pub(super) fn hinted(text: &str, verb: &str) -> String {
    let (_, rest) = text.split_once(&format!("`outbox {verb} ")).expect(text);
    format!("{verb} {}", rest.split('`').next().expect("a command"))
}

async fn hints_lead_from_status_to_the_trace_and_the_repair(flavor: Option<Flavor>) {
    let shop = Shop::new(flavor, None, &["a", "a", "a", "b"]).await;
    let inbox = &shop.store;
    inbox.start_consumer().await;
    inbox.fail(1, LAST_BUT_ONE).await;
    let id = shop.failing_id("a");
    let record = format!(
        "outbox.inbox_record_failure('billing', '{}', 'order.paid', 'Boom\x1b[2J\n\tat bill.py:7')",
        id.replace('-', "")
    );
    inbox.call(&record).await;

    let status = shop.prints("status --wide", "the bank is down");
    assert!(!status.contains("LED BY"), "a pair is one row: {status}");
    let listed = shop.prints(
        &hinted(&status, "failures"),
        "  | Boom\\u{1b}[2J\n  |     at bill.py:7",
    );
    let group = &shop.json("failures --type order.paid", 0)["groups"][0];
    let facts = ["consumer", "state", "messages", "attempts", "behind"].map(|name| &group[name]);
    assert_eq!(json!(facts), json!(["billing", "retrying", 1, 1, 2]));
    assert_eq!(shop.json("failures --type other", 0)["groups"], json!([]));
    shop.prints(
        &format!("show {id}"),
        "destination \"billing\": done (sent)",
    );
    shop.prints(&format!("dead show {id}"), "bill.py:7");
    for command in [
        "list",
        "groups",
        "letters",
        "retry -d billing --dry-run",
        "redrive --all",
    ] {
        let text = shop.prints(&format!("dead {command}"), "1 retrying: the bank is down");
        assert!(!text.contains("none"), "{text}");
    }

    shop.prints(
        &format!("resend -d billing {id} --dry-run"),
        "already queued 1",
    );
    let retry = hinted(&listed, "retry");
    shop.prints(&format!("{retry} --dry-run"), "would retry 1 message");
    assert_eq!(inbox.fetch().await, ["4"]);
    shop.prints(&retry, "queued 1 message");
    assert_eq!(inbox.fetch().await, ["1", "4"]);
    assert_eq!(shop.audited(""), json!([["retry", 1]]));
}

async fn a_discard_or_a_change_of_order_needs_consent(flavor: Option<Flavor>) {
    let shop = Shop::new(flavor, None, &["a", "a", "b", "c"]).await;
    let inbox = &shop.store;
    inbox.start_consumer().await;
    for (n, how) in [(1, LAST_BUT_ONE), (3, DEAD), (4, DEAD_AND_BLOCKING)] {
        inbox.fail(n, how).await;
    }
    shop.prints(
        "dead redrive --all --dry-run",
        "order of a key. 1 message will",
    );
    shop.run("retry billing --all")
        .ended_with(7)
        .complained("order of a key");
    shop.run("discard billing --all")
        .ended_with(7)
        .complained("1 message of the same keys");
    assert!(inbox.fetch().await.is_empty());

    // Its key has waited for it.
    shop.json("retry billing --key c", 0);
    shop.prints("retry billing --state dead --yes", "order of a key");
    let discard = format!("discard billing {}", shop.failing_id("a"));
    shop.prints(&discard, "discarded 1 message");
    assert_eq!(inbox.fetch().await, ["2", "3", "4"]);

    shop.run(&discard)
        .ended_with(8)
        .complained("is done (discarded)");
    shop.run("retry billing --all")
        .ended_with(8)
        .complained("nothing was changed");
    shop.run("retry biling --all")
        .ended_with(8)
        .complained("known ones are \"billing\"");
    assert_eq!(
        shop.audited(""),
        json!([["retry", 1], ["retry", 1], ["discard", 1]])
    );
}

async fn a_pause_is_shown_and_audited_once(flavor: Option<Flavor>) {
    let shop = Shop::new(flavor, None, &["a"]).await;
    shop.prints("pause billing", "consumer \"billing\": paused");
    shop.prints("pause billing", "Nothing was changed");
    let listed = shop.prints("failures", "is paused");
    shop.prints(&hinted(&listed, "resume"), "resumed");
    shop.prints("resume billing", "Nothing was changed");
    assert_eq!(shop.audited(""), json!([["pause", 0], ["resume", 0]]));

    shop.prints("destination resume billing", "Nothing was changed");
    shop.json("destination pause billing", 0);
    shop.prints("resume billing", "destination \"billing\": resumed");
}

async fn a_rerun_queues_only_applied_messages_that_are_not_erased(flavor: Option<Flavor>) {
    let shop = Shop::new(flavor, None, &["a", "a", "erased", "dead"]).await;
    let inbox = &shop.store;
    inbox.start_consumer().await;
    for n in 1..=3 {
        inbox.apply(n).await;
    }
    inbox.fail(4, DEAD).await;
    shop.json("erase --key erased --yes", 0);
    shop.prints(
        "replay -d billing --since 1h --dry-run",
        "`outbox rerun billing",
    );
    shop.prints(
        "rerun billing --since 1h --dry-run",
        "would rerun 2 messages",
    );
    shop.run("rerun billing --since 1h").ended_with(7);
    shop.run("rerun billing --since 1h --type other --yes")
        .ended_with(8);
    let dead = format!("rerun billing {} --yes", shop.failing_id("dead"));
    shop.run(&dead)
        .ended_with(8)
        .complained("`outbox retry billing");
    assert!(inbox.fetch().await.is_empty());

    shop.prints("rerun billing --since 1h --yes", "queued 2 messages");
    assert_eq!(inbox.fetch().await, ["1", "2"]);
    inbox.apply(1).await;
    assert_eq!(inbox.fetch().await, ["2"]);
    assert_eq!(shop.audited(""), json!([["rerun", 2]]));
}

on_each_server!(
    hints_lead_from_status_to_the_trace_and_the_repair,
    a_discard_or_a_change_of_order_needs_consent,
    a_pause_is_shown_and_audited_once,
    a_rerun_queues_only_applied_messages_that_are_not_erased
);

#[tokio::test]
async fn listings_name_the_session_that_blocks_them() {
    let shop = Shop::new(None, None, &["a"]).await;
    let Database::Postgres(database) = &shop.store else {
        unreachable!("no flavor is PostgreSQL")
    };
    let mut tx = database.pool().begin().await.expect("begin");
    let pid = sqlx::query_scalar("select pg_backend_pid()").fetch_one(&mut *tx);
    let pid: i32 = pid.await.expect("a pid");
    let lock = "lock outbox.message, outbox.inbox_deferred, outbox.inbox_dead";
    tx.execute(lock).await.expect("locked");
    let ran = shop.run("failures");
    let text = format!("{}{}", ran.ended_with(5).stdout, ran.stderr);
    assert!(text.contains(&pid.to_string()), "{text}");
    let waiting = ["status", "dead list", "dead letters"].map(|line| {
        let words = Vec::from_iter(line.split(' '));
        let running = shop.place.start_logging(&words, line);
        wait_for("a warning that names the session", || {
            let log = std::fs::read_to_string(shop.place.path().join(line)).ok()?;
            log.find(&format!("pg_terminate_backend({pid})"))
        });
        running
    });
    tx.rollback().await.expect("unlocked");
    for running in waiting {
        running.output().ended_with(0);
    }
}

#[tokio::test]
async fn the_operator_role_is_enough_to_retry_a_dead_message() {
    let shop = Shop::new(None, None, &["a"]).await;
    shop.store.fail(1, DEAD).await;
    let login = format!("ops_{}", uuid::Uuid::now_v7().simple());
    shop.store
        .run(&format!(
            "create role {login} login in role outbox_operator"
        ))
        .await;
    let url = shop
        .store
        .url()
        .replacen("postgres@", &format!("{login}@"), 1);
    shop.json(&format!("retry billing --all --yes --store {url}"), 0);
    assert_eq!(shop.store.fetch().await, ["1"]);
    assert_eq!(shop.json("audit", 0)["decisions"][0]["login"], login);
}
