//! How `outbox erase` reads its files, and shows what it has understood.

use outbox_core::Message;
use serde_json::json;
use uuid::Uuid;

use super::{enqueue, sqlite};
use crate::harness::Place;

#[tokio::test(flavor = "multi_thread")]
async fn keys_match_however_their_file_was_saved() {
    let place = Place::new();
    let keys = ["auth0|7", "m\u{fc}ller", " a, b", "other"];
    let messages = keys.map(|key| Message::bytes("t", "{}").key(key));
    enqueue(&sqlite(&place).await, &messages).await;
    for (content, more) in [
        ("auth0|7 \r\n m\u{fc}ller\r\n\" a, b\"".as_bytes(), &[][..]),
        ("\"auth0|7\"\nm\u{fc}ller;\n\" a, b\"\n".as_bytes(), &[]),
        (
            b"auth0|7\nm\xfcller\n\" a, b\"\n",
            &["--encoding", "windows-1252"],
        ),
        (
            "Requests\nname;Key\nother;auth0|7\nother;m\u{fc}ller\nother;\" a, b\"\n".as_bytes(),
            &["--key-column", "key"],
        ),
    ] {
        let file = place.write("keys.txt", content);
        let ran = place.run(&[&["erase", "--keys", &file, "--dry-run", "--json"], more].concat());
        assert_eq!(ran.ended_with(0).json()["messages"], 3, "{content:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn preview_and_result_show_the_column_a_sample_and_what_matched_nothing() {
    let place = Place::new();
    let messages = ["7", "1001"].map(|key| Message::bytes("t", "{}").key(key));
    enqueue(&sqlite(&place).await, &messages).await;
    let rows = "Requests,\nCustomer ID,customer_id\n1001,7\n1002,007\n1003,\n1004,007\n";
    place.write("a.csv", rows);
    let erase = |more: &str| {
        let line = format!("erase --keys a.csv --key-column customer_id --header user=9 {more}");
        place.run(&line.split(' ').collect::<Vec<_>>())
    };
    let preview = erase("--dry-run");
    let understood = "1 header from the command line: \"user=9\"\n\
         3 keys from a.csv, column \"customer_id\" (line 2): \"7\", \"007\", \"007\"; 1 without a key\n\
         2 matched nothing: \"007\", \"user=9\"\n";
    assert!(preview.stdout.starts_with(understood), "{}", preview.stdout);
    let erased = erase("--yes --json").ended_with(0).json();
    let file = json!({"kind": "keys", "file": "a.csv", "column": "customer_id", "header_line": 2,
        "count": 3, "without_key": 1, "sample": ["7", "007", "007"]});
    assert_eq!(erased["subjects"][1], file);
    let unmatched = json!({"keys": ["007"], "headers": ["user=9"], "ids": []});
    assert_eq!(erased["unmatched"], unmatched);
    let left = place.run(&[
        "erase",
        "--key",
        "7",
        "--key",
        "1001",
        "--dry-run",
        "--json",
    ]);
    assert_eq!(left.ended_with(0).json()["unmatched"]["keys"], json!(["7"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn header_that_was_read_as_a_key_gets_a_hint() {
    let place = Place::new();
    enqueue(&sqlite(&place).await, &[Message::bytes("t", "{}").key("7")]).await;
    place.write("a.csv", "Customer\n7\n8\n");
    let has_hint = |more: &[&str]| {
        let ran = place.run(&[&["erase", "--keys", "a.csv", "--dry-run"], more].concat());
        ran.ended_with(0).stdout.contains("pass it as --key-column")
    };
    assert!(has_hint(&[]));
    assert!(!has_hint(&["--key-column", "Customer"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn file_of_ids_needs_no_valid_time_and_warns_of_other_uuids() {
    let (place, message, other) = (Place::new(), Message::bytes("t", "{}"), Uuid::max());
    let id = message.id;
    enqueue(&sqlite(&place).await, &[message]).await;
    let erase = |content: &str, more: &[&str]| {
        let file = place.write("ids.txt", content);
        place.run(&[&["erase", "--ids", &file, "--dry-run", "--json"], more].concat())
    };
    for content in [
        format!("at,Message ID\n31.01.2026,{id}\n"),
        format!(r#"{{"at": 17, "Message ID": "{id}"}}"#),
    ] {
        let report = erase(&content, &[]).ended_with(0).json();
        assert_eq!(report["messages"], 1, "{content}");
        assert_eq!(report["subjects"][0]["column"], "Message ID");
    }
    for content in [
        format!("customer,id\n{other},{id}\n"),
        format!("{id},{other}\n"),
        format!(r#"{{"id": "{id}", "uuid": "{other}"}}"#),
    ] {
        let ran = erase(&content, &[]);
        assert_eq!(ran.ended_with(0).json()["messages"], 1, "{content}");
        assert!(ran.stderr.contains("hold UUIDs"), "{}", ran.stderr);
    }
    let named = ["--id-column", "id"];
    for (content, more, problem) in [
        (
            format!("id,id\n{other},{id}\n"),
            &named,
            "two columns are named",
        ),
        (
            format!("name,cause,id\nLee, Ann,{other},{id}\n"),
            &named,
            "4 values",
        ),
    ] {
        erase(&content, more).complained(problem);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_without_a_match_cause_a_warning_that_names_the_cause_and_no_key() {
    let place = Place::new();
    enqueue(
        &sqlite(&place).await,
        &[Message::bytes("t", "{}").key("4711")],
    )
    .await;
    let warning = |key: &str| {
        let file = place.write("keys.txt", key);
        let ran = place.run(&["erase", "--keys", &file, "--yes", "--json"]);
        ran.ended_with(0).stderr.clone()
    };
    for (key, cause) in [
        ("4711.0", "7.0 is not 7"),
        ("4.711E+03", "7.0 is not 7"),
        ("{\"key\":4711}", "--key-column"),
    ] {
        let warning = warning(key);
        assert!(
            warning.contains(cause) && !warning.contains(key),
            "{warning}"
        );
    }
    assert_eq!(warning("4711"), "");
}
