//! `status`, `doctor` and the relay's alerts give one verdict.

use outbox_sqlite::SqliteInbox;
use outbox_tests::postgres::TestDb;
use serde_json::Value;

use crate::broker::Served;
use crate::harness::{Place, wait_for};

/// Waits until `status` reports `state` with `words`, and checks that `doctor` agrees.
#[track_caller]
fn verdict(place: &Place, state: &str, words: &str) -> Value {
    let is_it = |json: &Value| {
        json["state"] == state && json["headline"].as_str().is_some_and(|h| h.contains(words))
    };
    let code = i32::from(matches!(state, "error" | "unknown"));
    wait_for(&format!("{state}: {words}"), || {
        let status = place.run(&["status", "--json"]).ended_with(0).json();
        let doctor = is_it(&status).then(|| place.run(&["doctor", "--json"]))?;
        is_it(&doctor.json()).then(|| doctor.ended_with(code))?;
        Some(status)
    })
}

fn logged(place: &Place, words: &str) {
    wait_for(words, || {
        let log = std::fs::read_to_string(place.path().join("relay.log")).ok()?;
        log.contains(words).then_some(())
    });
}

fn migrated(configuration: &str) -> Place {
    let place = Place::new();
    place.write("outbox.toml", configuration);
    place.run(&["migrate"]).ended_with(0);
    place
}

fn destination(broker: &str) -> String {
    format!("[[destination]]\nname = \"d\"\ntopics = [\"*\"]\nbroker = {broker}\n")
}

#[test]
fn nothing_needs_to_wait_for_a_missing_broker_or_relay_to_show() {
    let brokers = Place::new();
    let served = Served::start(&brokers, &[]);
    let place = migrated(&destination(&format!("\"log://{}\"", served.addr)));
    let relay = place.start_logging(&["relay"], "relay.log");
    wait_for("a leader", || {
        let status = place.run(&["status", "--json"]).json();
        (status["destinations"][0]["lead"]["state"] == "running").then_some(())
    });
    verdict(&place, "ok", "every check passed");
    relay.terminate().ended_with(0);
    verdict(&place, "warning", "no relay is running");
    drop(served);
    verdict(&place, "error", "open the broker of destination \"d\"");
    let text = place.run(&["status", "--wide"]).stdout;
    assert!(text.starts_with("ERROR    broker: "), "{text}");
}

#[test]
fn what_cannot_be_read_is_never_ok() {
    let place = migrated("[[inbox]]\nurl = \"sqlite:absent.db\"\n");
    verdict(&place, "unknown", "absent.db");
    let relay = place.start_logging(&["relay"], "relay.log");
    logged(&place, "unknown: failed to open the inbox");
    relay.terminate().ended_with(0);
    assert!(!place.path().join("absent.db").exists());

    let secret = "{ env = \"NO_SUCH_VARIABLE\" }";
    place.write("outbox.toml", format!("[[inbox]]\nurl = {secret}\n"));
    let doctor = place.run(&["doctor"]).ended_with(0).stdout.clone();
    assert!(doctor.contains("warning  secrets: "), "{doctor}");
    place.write("outbox.toml", destination(secret));
    let status = place
        .run(&["status", "--wide"])
        .ended_with(0)
        .stdout
        .clone();
    assert!(status.contains("NO_SUCH_VARIABLE"), "{status}");
}

#[tokio::test]
async fn inbox_login_that_reads_only_the_progress_causes_a_warning() -> anyhow::Result<()> {
    let database = TestDb::new().await;
    let url = database.login("").await?;
    let place = migrated(&format!("[[inbox]]\nurl = {url:?}\n"));
    place
        .run(&["migrate", "--store", database.url()])
        .ended_with(0);
    verdict(&place, "unknown", "inbox");

    let login = format!("{}_login_0", database.name());
    let grants = format!(
        "grant usage on schema outbox to {login}; grant select on outbox.inbox_consumer to {login}"
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(grants))
        .execute(database.pool())
        .await?;
    let doctor = place.run(&["doctor"]).ended_with(0).stdout.clone();
    assert!(doctor.contains("warning  consumers: "), "{doctor}");
    assert!(!doctor.contains("dead_letters: "), "{doctor}");
    Ok(())
}

#[tokio::test]
async fn a_dead_letter_reaches_status_doctor_and_the_alerts() {
    let place = migrated("");
    let pool = outbox_sqlite::pool(&place.path().join("outbox-data/outbox.db")).await;
    let inbox = SqliteInbox::new(pool.expect("opened"));
    crate::letters::fill(&inbox).await;
    let relay = place.start_logging(&["relay"], "relay.log");
    let text = "consumer \"billing\" has 1 dead letter";
    let status = verdict(&place, "warning", text);
    assert_eq!(status["consumer_failures"][1]["dead_letters"], 1);
    logged(&place, "has 1 dead letter. Hint: run `outbox failures ");
    relay.terminate().ended_with(0);
}

#[tokio::test]
async fn a_destination_that_was_deleted_under_its_relay_is_an_error() {
    let other = destination("\"log:./other\"").replace("\"d\"", "\"other\"");
    let place = migrated(&(destination("\"log:./log\"") + &other));
    let relay = place.start_logging(&["relay", "--lease-ttl", "2s"], "relay.log");
    wait_for("both destinations", || {
        let status = place.run(&["status", "--json"]).json();
        (status["destinations"][1]["lead"]["state"] == "running").then_some(())
    });
    let pool = outbox_sqlite::pool(&place.path().join("outbox-data/outbox.db")).await;
    let delete = sqlx::query("delete from outbox_destination where name = 'd'");
    delete
        .execute(&pool.expect("opened"))
        .await
        .expect("deleted");
    verdict(&place, "error", "\"d\" is in a relay's configuration");
    logged(&place, "but not in the store");
    relay.terminate().ended_with(0);
}

#[test]
fn a_size_limit_deletes_only_delivered_messages() {
    let limit = "[maintenance]\nmax_size = \"1MiB\"\n";
    let configuration = format!("{limit}{}", destination("\"log:./log\""));
    let place = migrated(&format!("{configuration}paused = true\n"));
    let line = format!("{{\"text\":\"{}\"}}\n", "x".repeat(10_000));
    let file = place.write("events.ndjson", line.repeat(300));
    let send = ["send", "--file", &file, "--topic", "events"];
    place.run(&send).ended_with(0);
    let disk = || {
        let json = place.run(&["doctor", "--json"]).json();
        let mut findings = json["findings"].as_array().expect("findings").iter();
        let disk = findings.find(|finding| finding["check"] == "disk");
        disk.expect("a forecast").clone()
    };
    let pending = || place.run(&["status", "--json"]).json()["destinations"][0]["pending"].clone();

    let relay = place.start_logging(&["relay"], "relay.log");
    logged(&place, "above maintenance.max_size");
    assert_eq!(
        (pending(), &disk()["state"]),
        (300.into(), &"warning".into())
    );
    place.run(&["destination", "resume", "d"]).ended_with(0);
    wait_for("delivery", || (pending() == 0).then_some(()));
    relay.terminate().ended_with(0);
    // The first round of maintenance is at the start.
    let relay = place.start_logging(&["relay"], "relay.log");
    wait_for("the size to fit", || {
        (disk()["state"] == "ok").then_some(())
    });
    relay.terminate().ended_with(0);
}

#[test]
fn status_fits_80_columns_and_ends_with_the_next_command() {
    let long = "a".repeat(60);
    let place = migrated(&format!(
        "[[destination]]\nname = {long:?}\ntopics = [\"*\"]\nbroker = \"log:./log\"\npaused = true\n"
    ));
    place.write("one.json", "{}");
    let send = ["send", "--file", "one.json", "--topic", "t"];
    place.run(&send).ended_with(0);
    place.run(&["relay", "--once"]).ended_with(0);
    let text = place.run(&["status"]).ended_with(0).stdout.clone();
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    assert!(
        text.contains("paused; 1 waiting") && !text.contains(" 0 dead"),
        "{text}"
    );
    assert!(text.contains("are not watched"), "{text}");
    assert!(text.contains("\nNext: `outbox relay`"), "{text}");
}

#[test]
fn status_blames_an_invalid_destination_on_the_configuration() {
    let place = migrated("");
    place.write("outbox.toml", destination("\"nowhere://\""));
    let text = place.run(&["status"]).ended_with(0).stdout.clone();
    assert!(text.contains("warning configuration: "), "{text}");
    assert!(!text.contains("secret"), "{text}");
}

#[test]
fn doctor_fails_for_what_keeps_a_relay_from_starting_and_shows_it_last() {
    let log = destination("\"log:./log\"");
    let place = migrated(&log);
    place.run(&["relay", "--once"]).ended_with(0);
    for (configuration, words) in [
        (format!("relay.listen = \"0.0.0.0:0\"\n{log}"), "0.0.0.0"),
        (
            format!("alerts.webhook = \"http://\"\n{log}"),
            "alerts.webhook",
        ),
        (log.replace("\"d\"", "\"renamed\""), "renamed"),
    ] {
        place.write("outbox.toml", configuration);
        assert_ne!(place.run(&["relay"]).code, Some(0), "{words}");
        let text = place.run(&["doctor"]).ended_with(1).stdout.clone();
        let (passed, problem) = text.split_once("ERROR    start: ").expect(&text);
        assert!(
            problem.contains(words) && problem.contains("needs attention now"),
            "{text}"
        );
        assert!(
            passed.contains("checks passed") && !passed.contains("ok  "),
            "{text}"
        );
    }
    place.write(
        "outbox.toml",
        format!("{log}\n[[reconcile]]\ncron = \"0 0 30 2 *\""),
    );
    let text = place.run(&["doctor"]).ended_with(0).stdout.clone();
    assert!(text.contains("warning  schedule: "), "{text}");
}

#[test]
fn unusable_arguments_are_usage_errors() {
    use std::os::unix::ffi::OsStrExt;
    let place = migrated("");
    let mut latin = place.command(&["failures", "--key"]);
    latin.arg(std::ffi::OsStr::from_bytes(b"M\xfcller"));
    place.start_command(latin).output().ended_with(2);
    let ran = place.run(&[
        "topic",
        "create",
        "t",
        "--broker",
        "amqp://app:hunter2@localhost",
    ]);
    ran.ended_with(2).complained("not a URL");
    assert!(!ran.stderr.contains("hunter2"));
}
