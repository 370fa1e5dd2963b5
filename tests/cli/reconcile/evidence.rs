//! What excuses an absent message, and what a broker's own report of a loss leads to.

use std::ops::Range;
use std::process::Command;

use outbox_broker_kit::partition;
use outbox_log_broker::{Log, LogOptions, TopicOptions};
use outbox_sqlite::SqliteInbox;
use serde_json::Value;
use uuid::Uuid;

use super::{FAILED, apply, delivered, ids, reconcile};
use crate::broker::Served;
use crate::harness::{Place, wait_for};
use crate::log::in_runtime;

const TOPIC: &str = "orders.placed";

fn configure(place: &Place, broker: &str) {
    let settings = format!(
        "[store]\nurl = \"sqlite:./outbox.db\"\n[[destination]]\nname = \"orders\"\n\
         topics = [\"orders.*\"]\nbroker = {broker:?}\n"
    );
    place.write("outbox.toml", settings);
    place.run(&["migrate"]).ended_with(0);
}

fn send(place: &Place, key: &str, numbers: Range<u32>) {
    let name = format!("{key}-{}.ndjson", numbers.start);
    let lines = numbers.map(|n| format!("{{\"n\":{n},\"key\":{key:?}}}\n"));
    let file = place.write(&name, lines.collect::<String>());
    let send = [
        "send",
        "--file",
        &file,
        "--topic",
        TOPIC,
        "--key-field",
        "key",
    ];
    place.run(&send).ended_with(0);
}

fn deliver(place: &Place, key: &str, numbers: Range<u32>) {
    send(place, key, numbers);
    place.run(&["relay", "--once"]).ended_with(0);
}

/// A store whose topic has these options, and whose keys `a` and `b` are in different partitions.
fn with_topic(options: TopicOptions) -> Place {
    let place = Place::new();
    configure(&place, "log:./log");
    assert_ne!(partition::of_key(b"a", 16), partition::of_key(b"b", 16));
    in_runtime(log(&place).create_topic(TOPIC, options)).expect("created");
    place
}

fn log(place: &Place) -> std::sync::Arc<Log> {
    Log::open(LogOptions::new(place.path().join("log"))).expect("opened")
}

fn trim(place: &Place, key: &str, offset: i64) {
    let partition = partition::of_key(key.as_bytes(), 16);
    in_runtime(log(place).trim(TOPIC, partition, offset)).expect("trimmed");
}

/// Restores the log from a backup that was made before `work`.
fn lose(place: &Place, work: impl FnOnce()) {
    let (log, backup) = (place.path().join("log"), place.path().join("backup"));
    let copied = Command::new("cp").arg("-a").arg(&log).arg(&backup).status();
    assert!(copied.expect("run").success());
    work();
    std::fs::remove_dir_all(&log).expect("removed");
    std::fs::rename(backup, log).expect("restored");
}

/// Returns the verdict with the missing, undecided and pruned messages, and checks the exit status.
fn found(place: &Place, arguments: &[&str]) -> (String, [u64; 3]) {
    found_with(place, arguments, FAILED)
}

/// `unless_ok` is the exit status of the other verdicts.
fn found_with(place: &Place, arguments: &[&str], unless_ok: i32) -> (String, [u64; 3]) {
    let ran = reconcile(place, &[arguments, &["--json"]].concat());
    let report = ran.json();
    ran.ended_with(if report["verdict"] == "ok" {
        0
    } else {
        unless_ok
    });
    let ledger = &report["ledgers"][0];
    assert_eq!(ledger["undecided"], ledger["unknown"], "{report}");
    let counts = [&ledger["missing"], &report["undecided"], &report["pruned"]];
    let verdict = report["verdict"].as_str().expect("a verdict").to_owned();
    (
        verdict,
        counts.map(|count| count.as_u64().expect("a count")),
    )
}

#[test]
fn emptied_partition_excuses_no_loss() {
    let place = with_topic(TopicOptions::default());
    deliver(&place, "a", 0..5);
    deliver(&place, "b", 0..5);
    trim(&place, "b", 5);
    lose(&place, || {
        deliver(&place, "a", 5..8);
        deliver(&place, "b", 5..7);
    });
    assert_eq!(found(&place, &[]), ("failed".into(), [3, 7, 0]));
    // A later record makes the partition look as if it had been pruned past the lost ones.
    deliver(&place, "b", 7..8);
    assert_eq!(found(&place, &[]), ("failed".into(), [3, 7, 0]));

    let resend = ["--resend", "--yes", "--json"];
    let partly = reconcile(&place, &resend).ended_with(FAILED).json();
    assert_eq!(partly["resent"], 3, "{partly}");
    assert_eq!(found(&place, &[]), ("unknown".into(), [0, 7, 0]));
    let wholly = reconcile(&place, &[&resend[..], &["--undecided"]].concat());
    assert_eq!(wholly.ended_with(0).json()["resent"], 7);
    place.run(&["relay", "--once"]).ended_with(0);
    assert_eq!(found(&place, &[]), ("ok".into(), [0, 0, 0]));
}

#[test]
fn partition_that_was_pruned_past_a_message_excuses_it() {
    let by_size = TopicOptions {
        retention_bytes: Some(1 << 30),
        ..TopicOptions::default()
    };
    let place = with_topic(by_size);
    deliver(&place, "a", 0..20);
    deliver(&place, "b", 0..2);
    trim(&place, "a", 18);
    assert_eq!(found_with(&place, &[], 0), ("unknown".into(), [0, 0, 18]));
    let text = reconcile(&place, &[]).stdout.clone();
    assert!(text.contains("broker has pruned 18 messages"), "{text}");
    assert_eq!(found(&place, &["--fail-on-unknown"]).0, "unknown");
}

/// As many records may have been removed for their age, and these messages lost.
#[test]
fn partition_that_was_trimmed_by_hand_excuses_nothing() {
    let place = with_topic(TopicOptions::default());
    deliver(&place, "a", 0..20);
    trim(&place, "a", 18);
    assert_eq!(found(&place, &[]), ("unknown".into(), [0, 18, 0]));
}

#[tokio::test]
async fn only_a_complete_prune_of_an_inbox_excuses_a_message() {
    let place = delivered("sqlite:./outbox.db");
    let pool = outbox_sqlite::pool(place.path().join("billing.db")).await;
    let pool = pool.expect("opens");
    let inbox = SqliteInbox::new(pool.clone());
    inbox.migrate().await.expect("migrated");
    apply(&inbox, &ids(&place)).await;
    let run = async |sql| sqlx::raw_sql(sql).execute(&pool).await.expect("run");
    run("update outbox_inbox set accepted_at = accepted_at + 1 + \
         (select count(*) from outbox_inbox i where i.message_id < outbox_inbox.message_id)")
    .await;
    let arguments = ["--inbox", "sqlite:billing.db", "--late", "1ms"];
    run("delete from outbox_inbox where accepted_at = \
         (select accepted_at from outbox_inbox order by 1 limit 1 offset 9)")
    .await;
    assert_eq!(found(&place, &arguments), ("unknown".into(), [0, 1, 0]));
    run("delete from outbox_inbox where accepted_at < (select up_to from outbox_inbox_pruned)")
        .await;
    assert_eq!(
        found_with(&place, &arguments, 0),
        ("unknown".into(), [0, 0, 10])
    );
}

#[tokio::test]
async fn later_consumer_passes_unless_something_suggests_a_loss() {
    let place = Place::new();
    configure(&place, "log:./log");
    deliver(&place, "a", 0..10);
    let all = ids(&place);
    let from_2023 = Uuid::from_u128(0x018b_0000_0000_7000_8000_0000_0000_0000);
    let pruned = "insert into outbox_inbox_pruned values ('billing', 1)";
    let (hole, backlog) = ([&all[2..5], &all[6..]], [&all[2..], &[from_2023]]);
    for (name, applied, sql, (verdict, exit), [missing, undecided]) in [
        ("later", all[2..].to_vec(), "", ("unknown", 0), [0, 2]),
        ("hole", hole.concat(), "", ("failed", 1), [1, 2]),
        ("emptied", all[8..].to_vec(), "", ("unknown", 1), [0, 8]),
        ("old", all[2..].to_vec(), pruned, ("failed", 1), [2, 0]),
        ("backlog", backlog.concat(), "", ("failed", 1), [2, 0]),
    ] {
        let pool = outbox_sqlite::pool(place.path().join(name)).await;
        let pool = pool.expect("opens");
        let inbox = SqliteInbox::new(pool.clone());
        inbox.migrate().await.expect("migrated");
        apply(&inbox, &applied).await;
        sqlx::raw_sql(sql).execute(&pool).await.expect("run");
        let arguments = ["--inbox", &format!("sqlite:{name}"), "--late", "1ms"];
        let expected = (verdict.into(), [missing, undecided, 0]);
        assert_eq!(found_with(&place, &arguments, exit), expected, "{name}");
        let text = reconcile(&place, &arguments).stdout.clone();
        assert_eq!(text.contains("billing=beginning"), undecided > 0, "{text}");
    }
}

#[tokio::test]
async fn large_inbox_is_read_by_id_and_says_what_it_skipped() {
    let place = Place::new();
    configure(&place, "log:./log");
    // These ids have no time, and are spread over the whole key range.
    let given: Vec<_> = (1..=9_u128).map(|n| Uuid::from_u128(n << 124)).collect();
    let lines = given.iter().map(|id| format!("{{\"id\":\"{id}\"}}\n"));
    let file = place.write("given.ndjson", lines.collect::<String>());
    let send = [
        "send",
        "--file",
        &file,
        "--topic",
        TOPIC,
        "--id-field",
        "id",
    ];
    place.run(&send).ended_with(0);
    deliver(&place, "a", 0..9);
    let pool = outbox_sqlite::pool(place.path().join("billing.db")).await;
    let pool = pool.expect("opens");
    let inbox = SqliteInbox::new(pool.clone());
    inbox.migrate().await.expect("migrated");
    let history = "with recursive n (i) as (select 1 union all select i + 1 from n where i < 21000) \
         insert into outbox_inbox select 'billing', unhex(printf('%s%030x', prefix, i)), 1 \
         from n, (select '00' as prefix union select '0f')";
    let filled = sqlx::raw_sql(history).execute(&pool).await;
    filled.expect("filled");
    let mut applied = ids(&place);
    applied.sort();
    let (in_range, out_of_range) = (Uuid::now_v7(), Uuid::from_u128(0xf << 124));
    // One of each kind is lost.
    apply(
        &inbox,
        &[&applied[1..17], &[in_range, out_of_range]].concat(),
    )
    .await;
    let arguments = ["--inbox", "sqlite:billing.db", "--late", "1ms", "--json"];
    for (more, unexpected) in [(&[][..], 1), (&["--full-scan"], 2)] {
        let ran = reconcile(&place, &[&arguments[..], more].concat());
        let report = ran.ended_with(FAILED).json();
        let counts = ["arrived", "missing", "unexpected"].map(|name| &report["ledgers"][0][name]);
        assert_eq!(
            counts,
            [16, 2, unexpected].map(Value::from).each_ref(),
            "{report}"
        );
        let is_noted = report["notes"].to_string().contains("--full-scan");
        assert_eq!(is_noted, more.is_empty(), "{report}");
    }
}

#[tokio::test]
async fn verdict_does_not_vouch_for_rows_that_were_deleted_unsent() {
    for (deleted, said) in [
        ("11 and 20", "10 seq(s) of this range have no message"),
        ("21 and 30", "10 seq(s) of this range have no message"),
        ("1 and 10", "the outbox retains no messages from before"),
    ] {
        let place = Place::new();
        configure(&place, "log:./log");
        send(&place, "a", 0..30);
        let pool = outbox_sqlite::pool(place.path().join("outbox.db")).await;
        let delete = format!("delete from outbox_message where seq between {deleted}");
        let delete = sqlx::raw_sql(sqlx::AssertSqlSafe(delete));
        delete
            .execute(&pool.expect("opens"))
            .await
            .expect("deleted");
        place.run(&["relay", "--once"]).ended_with(0);
        let text = reconcile(&place, &[]).ended_with(0).stdout.clone();
        assert!(text.contains(said), "{text}");
    }
}

#[test]
fn loss_that_the_broker_reveals_alerts_until_the_named_command_has_repaired_it() {
    let place = Place::new();
    let broker = Served::start(&place, &[]);
    configure(&place, &format!("log://{}", broker.addr));
    send(&place, "a", 0..5);
    let relay = place.start(&["relay"]);
    let arrived = |count: u64| {
        let ran = reconcile(&place, &["--json"]);
        (ran.code == Some(0) && ran.json()["ledgers"][0]["arrived"] == count).then_some(())
    };
    wait_for("five records", || arrived(5));
    let delete = ["topic", "delete", TOPIC, "--broker", &broker.addr];
    place.run(&delete).ended_with(0);
    send(&place, "a", 5..6);
    let status = || place.run(&["status", "--wide"]).stdout.clone();
    let command = wait_for("the alert", || {
        let status = status();
        let (_, rest) = status.split_once("went back from offset 5 to 0")?;
        Some(rest.split('`').nth(1).expect("a command").to_owned())
    });
    let mut command: Vec<_> = command.split_whitespace().skip(1).collect();
    command.extend(["--yes", "--json"]);
    assert_eq!(place.run(&command).ended_with(0).json()["resent"], 5);
    wait_for("six records", || arrived(6));
    wait_for("its end", || {
        (!status().contains("went back")).then_some(())
    });
    relay.terminate().ended_with(0);
}

#[test]
fn missing_ids_of_every_destination_go_to_one_file() {
    let place = Place::new();
    let destination = |name: &str| {
        format!("[[destination]]\nname = {name:?}\ntopics = [\"*\"]\nbroker = \"log:./{name}\"\n")
    };
    let store = "[store]\nurl = \"sqlite:./outbox.db\"\n";
    let settings = [store.to_owned(), destination("log"), destination("other")];
    place.write("outbox.toml", settings.concat());
    place.run(&["migrate"]).ended_with(0);
    deliver(&place, "a", 0..2);
    lose(&place, || deliver(&place, "a", 2..5));
    let file = place.write("missing.csv", "from an earlier run\n");
    let ran = place.run(&["reconcile", "--missing-ids", &file]);
    ran.ended_with(FAILED);
    let written = std::fs::read_to_string(place.path().join(file)).expect("written");
    assert_eq!(written.lines().count(), 3, "{written}");
}
