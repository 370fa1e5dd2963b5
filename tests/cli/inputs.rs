//! Files and values in the forms in which people save and type them.

use std::io::Write;
use std::process::Stdio;

use outbox_tests::postgres::TestDb;
use serde_json::json;

use crate::harness::{Place, Ran, wait_for};
use crate::reconcile::{MESSAGES, delivered, ids};
use crate::send::read;

const CONFIG: i32 = 3;
const INPUT: i32 = 4;
const REFUSED: i32 = 7;

const BROKEN: &str = "{\"n\":1}\n{\"n\":2}\n{\"n\":3,}\n{\"n\":4}\n";
const REPAIRED: &str = "{\"n\":1}\n{\"n\":2}\n{\"n\":3}\n{\"n\":4}\n";

fn utf_16(text: &str) -> Vec<u8> {
    let units = "\u{feff}".encode_utf16().chain(text.encode_utf16());
    units.flat_map(u16::to_le_bytes).collect()
}

/// Encodes text whose characters are all below U+0100.
fn windows_1252(text: &str) -> Vec<u8> {
    text.chars()
        .map(|c| u8::try_from(c).expect("Latin-1"))
        .collect()
}

fn send(place: &Place, file: &str, content: impl AsRef<[u8]>, flags: &[&str]) -> Ran {
    place.write(file, content);
    place.run(&[&["send", "--file", file, "--topic", "t", "--json"], flags].concat())
}

fn pipe(place: &Place, arguments: &[&str], content: &str) -> Ran {
    let mut command = place.command(arguments);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("started");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(content.as_bytes()).expect("written");
    drop(stdin);
    child.wait_with_output().expect("output").into()
}

fn payloads(place: &Place) -> Vec<String> {
    read(
        place,
        "select cast(payload as text) from outbox_message order by seq",
    )
}

#[test]
fn send_enqueues_the_same_messages_from_every_form_of_a_file() {
    let expected = [
        r#"{"sku":"007","city":"Köln"}"#,
        r#"{"sku":"8","city":"a, b"}"#,
    ];
    let (lines, place) = (expected.join("\r\n"), Place::new());
    let csv = "sku,city\n007,Köln\n8,\"a, b\"\n";
    let titled = "Stock;\r\n;\r\nsku;city\r\n007;Köln\r\n;\r\n8;a, b\r\n";
    let forms: [(&str, Vec<u8>, &[&str]); 7] = [
        ("bom.ndjson", format!("\u{feff}{lines}").into(), &[]),
        ("utf16.ndjson", utf_16(&lines), &[]),
        (
            "array.json",
            format!("[\n  {}\n]", expected.join(",\n  ")).into(),
            &[],
        ),
        ("plain.csv", csv.into(), &[]),
        ("unicode.txt", utf_16("sku\tcity\r007\tKöln\r8\ta, b"), &[]),
        (
            "excel.CSV",
            windows_1252(titled),
            &["--encoding", "windows-1252"],
        ),
        (
            "details.csv",
            format!("a,b\nc,d\n{csv}").into(),
            &["--header-line", "3"],
        ),
    ];
    for (file, content, flags) in &forms {
        let ran = send(
            &place,
            file,
            content,
            &[*flags, &["--key-field", "sku"][..]].concat(),
        );
        assert_eq!(ran.ended_with(0).json()["enqueued"], 2, "{file}");
    }
    assert_eq!(payloads(&place), expected.repeat(forms.len()));
    let keys = read(&place, "select key from outbox_message order by seq");
    assert_eq!(keys, ["007", "8"].repeat(forms.len()));
}

#[test]
fn send_names_the_cause_where_it_would_have_to_guess() {
    let place = Place::new();
    for (file, content, cause) in [
        (
            "a.csv",
            windows_1252("sku,city\n7,Köln\n"),
            "--encoding windows-1252",
        ),
        ("a.csv", "7,x\n8,y\n".into(), "expected column names"),
        ("a.csv", "sku,sku\n7,8\n".into(), "two columns are named"),
        ("a.csv", "sku,city\n7,a,b\n8,c\n".into(), "line 2: 3 values"),
        (
            "a.csv",
            "sku,city\n7,\"a\n8,c\n".into(),
            "line 2: a quoted value is not closed",
        ),
        ("a.txt", "connection refused\n".into(), "not valid JSON"),
        (
            "a.txt",
            "// a, b\n{\"a\":1,\"b\":2}\n".into(),
            "remove the comment",
        ),
    ] {
        send(&place, file, content, &[])
            .ended_with(INPUT)
            .complained(cause);
    }
    let nested = "{\"order\":{\"id\":1}}\n";
    send(&place, "a.ndjson", nested, &["--key-field", "order.id"])
        .ended_with(INPUT)
        .complained("/order/id");
    assert_eq!(payloads(&place), [""; 0]);
}

#[test]
fn send_warns_of_rows_that_look_like_units_or_totals() {
    let rows = "sku,weight\n,kg\na,1.5\nb,2\nTotal,3.5\n";
    let ran = send(&Place::new(), "a.csv", rows, &["--dry-run"]);
    ran.ended_with(0)
        .complained("line 2 looks like units")
        .complained("line 5 looks like totals");
}

#[test]
fn repaired_file_is_resumed_however_it_was_saved() {
    let array = format!("[{}]", REPAIRED.trim().replace('\n', ","));
    for (file, content) in [
        ("a.ndjson", REPAIRED.replace('\n', "\r\n").into()),
        (
            "a.ndjson",
            utf_16(&REPAIRED.replace(':', ": ").replace('\n', "\n\n")),
        ),
        ("a.ndjson", array.into()),
        ("copy.ndjson", REPAIRED.into()),
    ] {
        let place = Place::new();
        send(&place, "a.ndjson", BROKEN, &[]).ended_with(INPUT);
        let report = send(&place, file, &content, &[]).ended_with(0).json();
        assert_eq!(
            (&report["skipped"], &report["enqueued"]),
            (&json!(2), &json!(2))
        );
        assert_eq!(
            send(&place, file, &content, &[]).ended_with(0).json()["enqueued"],
            0
        );
        let stored = payloads(&place).join("\n").replace(' ', "");
        assert_eq!(stored, REPAIRED.trim());
    }
}

#[test]
fn every_piped_run_is_new() {
    let place = Place::new();
    let arguments = ["send", "--file", "-", "--topic", "t", "--json"];
    pipe(&place, &arguments, BROKEN)
        .ended_with(INPUT)
        .complained("A pipe is never resumed");
    let file = send(&place, "a.ndjson", REPAIRED, &[]);
    assert_eq!(file.ended_with(0).json()["enqueued"], 4);
    send(&place, "b.ndjson", BROKEN, &[]).ended_with(INPUT);
    for _ in 0..2 {
        let ran = pipe(&place, &arguments, REPAIRED);
        assert_eq!(ran.ended_with(0).json()["enqueued"], 4);
    }
}

#[test]
fn new_file_after_a_stopped_run_is_sent_from_its_beginning() {
    for (file, content) in [
        ("a.ndjson", REPAIRED.replace('1', "9")),
        ("b.ndjson", REPAIRED.replace('2', "9")),
        ("b.ndjson", "{\"n\":1}\n".to_owned()),
    ] {
        let place = Place::new();
        send(&place, "a.ndjson", BROKEN, &[]).ended_with(INPUT);
        send(&place, file, &content, &[])
            .ended_with(0)
            .complained("counts as a new file");
        assert_eq!(payloads(&place)[2..].join("\n"), content.trim());
    }
}

#[test]
fn repair_that_changes_enqueued_records_is_rejected_until_restart() {
    let place = Place::new();
    send(&place, "a.ndjson", BROKEN, &[]).ended_with(INPUT);
    let edited = REPAIRED.replace('2', "9");
    send(&place, "a.ndjson", &edited, &[])
        .ended_with(INPUT)
        .complained("Nothing was enqueued");
    send(&place, "a.ndjson", &edited, &["--restart"]).ended_with(0);
    assert_eq!(payloads(&place)[2..].join("\n"), edited.trim());
}

#[test]
fn ambiguous_delimiter_is_rejected_unless_quotes_or_the_name_decide() {
    let place = Place::new();
    let prices = "Artikel;Preis, EUR\nSchraube;1,50\nMutter;0,75\n";
    for content in [prices, "a, b, c;d\n1, 2, 3;4\n"] {
        send(&place, "a.csv", content, &["--dry-run"])
            .ended_with(INPUT)
            .complained("--delimiter ',' or --delimiter ';'");
    }
    let flag = ["--delimiter", ";"];
    for (file, content, flags, expected) in [
        (
            "a.csv",
            prices,
            &flag[..],
            r#"{"Artikel":"Schraube","Preis, EUR":"1,50"}"#,
        ),
        (
            "a.TSV",
            "a, b\tc\n1, 2\t3\n",
            &[],
            r#"{"a, b":"1, 2","c":"3"}"#,
        ),
        (
            "a.csv",
            "a;\"b, c\"\n1;\"2,5\"\n",
            &[],
            r#"{"a":"1","b, c":"2,5"}"#,
        ),
        (
            "a.csv",
            "a,\"b;c\"\n1,\"2;5\"\n",
            &[],
            r#"{"a":"1","b;c":"2;5"}"#,
        ),
        (
            "a.csv",
            "sep=;\na;b, c\n1;2,5\n",
            &[],
            r#"{"a":"1","b, c":"2,5"}"#,
        ),
    ] {
        let ran = send(&place, file, content, &[flags, &["--dry-run"]].concat());
        assert_eq!(ran.ended_with(0).json()["example"]["payload"], expected);
    }
}

#[test]
fn title_that_could_name_the_only_column_is_skipped_with_a_warning() {
    let (place, tags) = (Place::new(), "tags\nred;green\nblue;black\n");
    for content in [
        tags,
        "tags\nred\nblue;black\nwhite;grey\n",
        "Customer export\nname,email\nAnn,ann@example.com\n",
    ] {
        let ran = send(&place, "a.csv", content, &["--dry-run"]);
        let warning = &ran.ended_with(0).stderr;
        assert!(warning.contains("could name the only column"), "{warning}");
    }
    let (one, two) = (
        r#"{"tags":"red;green"}"#,
        r#"{"red":"blue","green":"black"}"#,
    );
    for (content, flags, expected) in [
        (tags, &["--delimiter", "tab"][..], one),
        (tags, &["--key-field", "tags"], one),
        (tags, &[], two),
        (tags, &["--header-line", "2"], two),
        (tags, &["--key-field", "red"], two),
        ("tags;\nred;green\nblue;black\n", &[], two),
        ("tags\n\nred;green\nblue;black\n", &[], two),
        ("Stock 2026\nred;green\nblue;black\n", &[], two),
        ("Stock\nsku;n\nx;1,5\n", &[], r#"{"sku":"x","n":"1,5"}"#),
    ] {
        let ran = send(&place, "a.csv", content, &[flags, &["--dry-run"]].concat());
        assert_eq!(ran.ended_with(0).json()["example"]["payload"], expected);
    }
}

#[test]
fn quoted_value_keeps_its_line_ends_and_is_resumed_without_them() {
    let place = Place::new();
    let rows = "a,b\r\n\"1\r\n\r\n2\",\"3\n4\r5\"\r\n";
    send(&place, "a.csv", rows, &[]).ended_with(0);
    let saved_again = rows.replace("\r\n", "\n").replace('\r', "\n") + "6,7\n";
    send(&place, "a.csv", saved_again, &[]).ended_with(0);
    assert_eq!(
        payloads(&place),
        [
            r#"{"a":"1\r\n\r\n2","b":"3\n4\r5"}"#,
            r#"{"a":"6","b":"7"}"#
        ]
    );
}

#[test]
fn flag_that_fits_two_columns_needs_the_exact_name() {
    let (place, rows) = (Place::new(), "Order ID,order_id\na,b\n");
    send(
        &place,
        "a.csv",
        rows,
        &["--dry-run", "--key-field", "orderid"],
    )
    .ended_with(INPUT)
    .complained("could mean any of");
    let exact = send(
        &place,
        "a.csv",
        rows,
        &["--dry-run", "--key-field", "order_id"],
    );
    assert_eq!(exact.ended_with(0).json()["example"]["key"], "b");
}

#[test]
fn dry_run_checks_the_whole_file_and_writes_nothing() {
    let place = Place::new();
    send(&place, "a.ndjson", BROKEN, &["--dry-run"])
        .ended_with(INPUT)
        .complained("line 3");
    assert!(!place.path().join("outbox-data").exists());
    send(&place, "a.ndjson", BROKEN, &[]).ended_with(INPUT);
    let report = send(&place, "a.ndjson", REPAIRED, &["--dry-run"])
        .ended_with(0)
        .json();
    assert_eq!(
        (&report["enqueued"], &report["dry_run"]),
        (&json!(2), &json!(true))
    );
    assert_eq!(report["example"]["payload"], "{\"n\":3}");
    assert_eq!(payloads(&place).len(), 2);
    assert_eq!(
        send(&place, "a.ndjson", REPAIRED, &[]).ended_with(0).json()["enqueued"],
        2
    );
}

#[test]
fn numbers_keep_their_spelling_as_keys() {
    let place = Place::new();
    let keys = [
        "7",
        "7.0",
        "98765432109876543210001",
        "98765432109876543210002",
    ];
    let lines = keys.map(|key| format!("{{\"n\":{key}}}\n")).concat();
    send(&place, "a.ndjson", lines, &["--key-field", "n"])
        .ended_with(0)
        .complained("holds the number 7.0");
    assert_eq!(
        read(&place, "select key from outbox_message order by seq"),
        keys
    );
}

#[tokio::test]
async fn id_field_sets_message_ids_and_the_report_names_the_store() {
    let (place, database) = (Place::new(), TestDb::new().await);
    let store = ["--store", database.url()];
    place
        .run(&[&["migrate"], &store[..]].concat())
        .ended_with(0);
    let given = "01890000-0000-7000-8000-00000000000a";
    let flags = [&["--id-field", "ref"], &store[..]].concat();
    let rows = format!("Ref,note\n{given},a\norder-17,b\n");
    send(&place, "a.csv", format!("{rows}order-17,c\n"), &flags)
        .ended_with(INPUT)
        .complained("line 4: an earlier record has the same ID");
    let report = send(&place, "a.csv", rows, &flags).ended_with(0).json();
    let name = report["store"].as_str().expect("a name");
    assert!(
        name.starts_with("postgres") && name.ends_with("(schema outbox)"),
        "{name}"
    );
    let stored = sqlx::query_scalar("select id::text from outbox.message order by seq");
    let stored: Vec<String> = stored.fetch_all(database.pool()).await.expect("read");
    // Python: uuid.uuid5(uuid.NAMESPACE_URL, "outbox:t/order-17")
    assert_eq!(stored, [given, "50d4e1b2-3fad-571c-afec-116a8615253f"]);
}

#[test]
fn reconcile_and_resend_read_ids_from_every_form_of_a_file() {
    let place = delivered("sqlite:./outbox.db");
    let all = ids(&place);
    let table = |header: &str, row: &str| {
        let rows = all.iter().map(|id| row.replace("ID", &id.to_string()));
        rows.fold(header.to_owned(), |text, row| text + &row)
    };
    let note = format!("ID,\"see\n{}\"\n", uuid::Uuid::max());
    let forms: [(&str, Vec<u8>, &[&str]); 8] = [
        ("tie.csv", table("id;price, EUR\n", "ID;1,50\n").into(), &[]),
        (
            "alike.csv",
            table("Event,event\n", &format!("{},ID\n", uuid::Uuid::max())).into(),
            &["--id-column", "event"],
        ),
        ("ids", table("", "ID\r").into(), &[]),
        ("a.CSV", table("id,note\n", &note).into(), &[]),
        (
            "a.csv",
            windows_1252(&table("Empfänger;Beleg\r\n", "Jörg;ID\r\n")),
            &[],
        ),
        (
            "a.txt",
            utf_16(&table("Export\r\n\r\nmessage_id\tat\r\n", "ID\t\\N\r\n")),
            &[],
        ),
        (
            "a.json",
            format!("{}]", table("[", "{\"id\":\"ID\"},").trim_end_matches(',')).into(),
            &[],
        ),
        (
            "b.csv",
            table("id,event\n", &format!("{},ID\n", uuid::Uuid::max())).into(),
            &["--id-column", "event"],
        ),
    ];
    for (file, content, flags) in forms {
        place.write(file, content);
        let flags = [&["--ids", file, "--json"], flags].concat();
        let report = place
            .run(&[&["reconcile"], &flags[..]].concat())
            .ended_with(0)
            .json();
        assert_eq!(report["ledgers"][0]["arrived"], MESSAGES, "{file}");
        assert_eq!(report["verdict"], "ok");
        let resend = place.run(&[&["resend", "-d", "orders", "--dry-run"], &flags[..]].concat());
        assert_eq!(resend.ended_with(0).json()["messages"], MESSAGES, "{file}");
    }
    let other = uuid::Uuid::max();
    for row in [
        format!("ID,{other}\n"),
        format!("{{\"id\":\"ID\",\"event_id\":\"{other}\"}}\n"),
    ] {
        place.write("two", table("", &row));
        place
            .run(&["reconcile", "--ids", "two"])
            .ended_with(0)
            .complained("is read as the message ID");
    }
    let piped = pipe(&place, &["reconcile", "--ids", "-"], &table("", "ID\n"));
    let verdict = "verdict: ok: 0 missing, of 30 committed messages";
    assert!(piped.ended_with(0).stdout.contains(verdict), "{piped:?}");
    place.write("long.json", format!("[\"{}\"]", "a".repeat(5 << 20)));
    place
        .run(&["reconcile", "--ids", "long.json"])
        .ended_with(INPUT)
        .complained("more than 4194304 bytes");
}

#[test]
fn secret_file_is_decoded_exactly_or_rejected() {
    let (place, url) = (Place::new(), "sqlite:köln.db");
    place.write("outbox.toml", "[store]\nurl = { file = \"url\" }\n");
    let check = |content: Vec<u8>| {
        place.write("url", content);
        place.run(&["config", "check", "--json"])
    };
    let line = format!("{url}\r\n \r\n");
    let big_endian = line.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for content in [utf_16(&line), utf_16(url)[2..].to_vec(), big_endian] {
        let report = check(content).ended_with(0).json();
        assert_eq!(report["settings"]["store.url"]["value"], url);
    }
    check(format!("{url} \n").into())
        .ended_with(0)
        .complained("ends with white space");
    for (content, cause) in [
        (windows_1252(url), "save it as UTF-8"),
        (utf_16(url)[..7].to_vec(), "save it as UTF-8"),
        (utf_16("\r\n"), "it is empty"),
    ] {
        let ran = check(content);
        assert!(!ran.stderr.contains("ln.db"), "{ran:?}");
        ran.ended_with(CONFIG).complained(cause);
    }
}

#[test]
fn configuration_and_secrets_are_read_as_editors_save_them() {
    let place = Place::new();
    let file = "[store]\rurl = { file = \"url\" }\r[relay]\rpage_bytes = \"2 MiB\"\r\
                listen = \"localhost:9187\"\r[maintenance]\rschedule = \"0 0 30 2 *\"\r\
                [[destination]]\rname = \"a\"\rtopics = [\"*\"]\rbroker = \"log:./log\"\r\
                start = 2026-03-01T06:00:00+01:00\r";
    place.write("outbox.toml", utf_16(file));
    place.write("url", "\u{feff}sqlite:a.db\r\n");
    let variables = [
        ("OUTBOX_MAINTENANCE_RETENTION", "2 weeks"),
        ("OUTBOX_BROKER_RETENTION_BYTES", "1.5GB"),
        ("OUTBOX_BROKER_EXPIRE", "Yes"),
    ];
    let ran = place.run_with(&variables, &["config", "check", "--json"]);
    let report = ran.ended_with(0).complained("never runs").json();
    for (key, value) in [
        ("store.url", json!("sqlite:a.db")),
        ("relay.page_bytes", json!(2 << 20)),
        ("relay.listen", json!("127.0.0.1:9187")),
        ("maintenance.retention", json!("14d")),
        ("broker.retention_bytes", json!(1_500_000_000)),
        ("broker.expire", json!(true)),
    ] {
        assert_eq!(report["settings"][key]["value"], value, "{key}");
    }
    let start = report["destinations"][0]["start"].to_string();
    assert!(start.contains("2026-03-01T05:00:00Z"), "{start}");
    for (file, hint) in [
        ("[inbox]\nurl = \"sqlite:a.db\"\n", "write [[inbox]]"),
        (
            "[store]\nschema = \u{201c}a b\u{201d}\n",
            "typographic quotes",
        ),
        ("[relay]\npage_bytes = \"big\"\n", "a size such as 8MiB"),
    ] {
        place.write("outbox.toml", file);
        place
            .run(&["config", "check"])
            .ended_with(CONFIG)
            .complained(hint);
    }
}

#[tokio::test]
async fn relay_without_destinations_adds_the_default_only_to_an_empty_store() {
    let (stray, real, database) = (Place::new(), Place::new(), TestDb::new().await);
    let with = |words: &[&'static str]| [words, &["--store", database.url(), "--json"]].concat();
    let names = || {
        let list = real
            .run(&with(&["destination", "list"]))
            .ended_with(0)
            .json();
        let all = list["destinations"].as_array().expect("a list").iter();
        all.map(|d| d["name"].as_str().expect("a name").to_owned())
            .collect::<Vec<_>>()
    };
    let warns = |place: &Place| {
        place
            .run(&with(&["doctor"]))
            .stdout
            .contains("default_destination")
    };
    real.run(&with(&["migrate"])).ended_with(0);
    let file =
        "[[destination]]\nname = \"orders\"\ntopics = [\"orders.*\"]\nbroker = \"log:./log\"\n";
    real.write("outbox.toml", file);
    assert!(warns(&stray) && !warns(&real));

    let relay = stray.start(&with(&["relay"]));
    wait_for("the default destination", || {
        (names() == ["log"]).then_some(())
    });
    relay
        .terminate()
        .ended_with(0)
        .complained("uses the default destination");
    assert!(warns(&real));
    let remove = with(&["destination", "remove", "log", "--yes"]);
    real.run(&remove).ended_with(0);

    let relay = real.start(&with(&["relay"]));
    wait_for("the configured destination", || {
        (names() == ["orders"]).then_some(())
    });
    let refused = stray.run(&with(&["relay"]));
    refused
        .ended_with(REFUSED)
        .complained("no outbox.toml was found");
    stray
        .run(&with(&["config", "check", "--connect"]))
        .ended_with(REFUSED);
    assert_eq!(names(), ["orders"]);
    assert!(!warns(&real));
    relay.terminate().ended_with(0);
}
