//! `outbox timer` and `outbox dedup`.

use outbox_tests::mysql::Flavor;
use serde_json::json;

use super::{Shop, header};

fn set_list_fire_and_cancel(shop: &Shop) {
    let odd = "50%_ '\u{e9}'\n";
    let set = ["timer", "set", odd, "--topic", "t", "--delay", "1h"];
    shop.run(&set).ended_with(0);
    shop.json("timer set 50x --topic t --at 2999-01-01T00:00:00Z");
    shop.json("timer set report --topic t --cron @yearly --time-zone Asia/Tokyo");
    shop.json("timer set now --topic t --delay 1h --payload 1");
    shop.json("timer set now --topic t --delay 0s --payload 2.50 --key k --header a=b=c");
    let shown = shop.json("timer show now");
    assert_eq!(
        (&shown["payload"], &shown["key"]),
        (&json!("2.50"), &json!("k"))
    );

    let names = |line: &str| {
        let listed = shop.json(&format!("timer list {line}"));
        let timers = listed["timers"].as_array().expect("timers").iter();
        json!([
            timers.map(|timer| &timer["name"]).collect::<Vec<_>>(),
            listed["next"]
        ])
    };
    assert_eq!(
        names("--limit 9"),
        json!([["report", "now", odd, "50x"], null])
    );
    assert_eq!(names("--prefix 50%"), json!([[odd], null]));
    assert_eq!(names("--prefix= --limit 2"), json!([[odd, "50x"], "50x"]));
    assert_eq!(names("--after 50x"), json!([["now", "report"], null]));
    assert_eq!(shop.run(&["timer", "list"]).stdout.lines().count(), 7);

    assert_eq!(shop.json("relay --once")["sent"], 1);
    let [record] = &shop.records("t")[..] else {
        panic!("one record");
    };
    assert_eq!(record["value"], "2.50");
    assert_eq!(header(record, "ce_id"), shown["id"].as_str());
    assert_eq!(header(record, "a"), Some("b=c"));
    let next = shop.json("timer show report")["fire_at"].take();
    assert!(
        next.as_str()
            .is_some_and(|at| at.ends_with("-12-31T15:00:00Z")),
        "{next}"
    );

    let late = shop.run(&["timer", "cancel", "now"]);
    late.ended_with(NOT_FOUND).complained("It has fired");
    shop.run(&["timer", "cancel", odd]).ended_with(0);
    assert_eq!(shop.json("status")["timers"]["waiting"], 2);
    let audit = shop.json("audit")["decisions"].take();
    assert_eq!(
        (&audit[0]["action"], &audit[0]["subject"]),
        (&json!("cancel_timer"), &json!("t"))
    );
    assert_eq!(shop.json("dedup show t k"), json!({"holder": null}));
    assert_eq!(shop.json("dedup release t k"), json!({"was_held": false}));
}

const NOT_FOUND: i32 = 8;

#[test]
fn timers_on_sqlite() {
    set_list_fire_and_cancel(&Shop::sqlite());
}

#[tokio::test]
async fn timers_on_postgres() {
    let (shop, _database) = Shop::postgres().await;
    set_list_fire_and_cancel(&shop);
}

#[tokio::test]
async fn timers_on_mariadb() {
    let (shop, _database) = Shop::mysql(Flavor::MariaDb).await;
    set_list_fire_and_cancel(&shop);
}

#[test]
fn bad_input_is_named_and_nothing_is_stored() {
    let shop = Shop::sqlite();
    for (arguments, expected) in [
        (&["--cron", "61 * * * *"][..], "\"61 * * * *\" is invalid"),
        (&["--cron", "0 0 31 4 *"], "none of its months"),
        (
            &["--cron", "@daily", "--time-zone", "Berlin"],
            "\"Berlin\" is not a time zone",
        ),
        (&["--delay", "soon"], "soon"),
        (&["--delay", "40000d"], "delay is"),
        (&["--delay", "1s", "--max-wait", "0s"], "max_wait is"),
        (&["--delay", "1s", "--payload", "{"], "not JSON"),
        (&["--delay", "1s", "--time-zone", "UTC"], "--time-zone"),
        (&["--at", "2999-01-01 09:00"], "with a zone"),
        (&[], "--cron"),
    ] {
        let ran = shop.run(&[&["timer", "set", "n", "--topic", "t"], arguments].concat());
        assert_ne!(ran.complained(expected).code, Some(0));
    }
    assert_eq!(shop.json("timer list")["timers"], json!([]));
}

#[test]
fn timer_that_no_relay_fires_is_a_problem() {
    let shop = Shop::sqlite();
    shop.json("relay --once");
    shop.json("timer set overdue --topic t --at 2001-01-01T00:00:00Z");
    let has_problem = || {
        let problems = shop.json("status")["problems"].to_string();
        problems.contains("for a relay to fire")
    };
    assert!(has_problem());
    shop.json("relay --once");
    assert!(!has_problem());
}
