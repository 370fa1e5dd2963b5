//! The operator's commands without `--store`, which cover all stores.

use outbox_tests::mysql::{self, Flavor};
use sqlx::AssertSqlSafe;

use super::*;

const DEAD: &str = "insert into outbox_delivery (destination, seq, topic, key, state, attempts, \
     last_error, redelivery, blocks_key, updated_at) select 'orders', seq, topic, key, 'dead', 9, \
     'HTTP 500', 0, 0, 1767225600000000 from outbox_message \
     where seq not in (select seq from outbox_delivery)";

const ID: &str = "11111111-1111-4111-8111-111111111111";
const OTHER_ID: &str = "22222222-2222-4222-8222-222222222222";

async fn execute(place: &Place, store: &str, sql: &str) {
    let pool = existing_pool(&place.path().join(format!("{store}.db"))).await;
    let pool = pool.expect("the store");
    let done = sqlx::raw_sql(AssertSqlSafe(sql)).execute(&pool).await;
    done.expect("executed");
    pool.close().await;
}

/// `eu` has one dead message, `us` two, and `idle` none.
async fn with_dead_messages() -> Place {
    let place = migrated(&["eu", "idle", "us"]);
    send_ids(&place, "eu", &[ID]);
    send_ids(&place, "us", &[ID, OTHER_ID]);
    run(&place, "relay --once").ended_with(0);
    for store in ["eu", "us"] {
        execute(&place, store, DEAD).await;
    }
    place
}

/// Returns the number of messages in `state`, for each store.
fn counts(place: &Place, state: &str) -> Vec<usize> {
    let list = run(place, &format!("dead list --state {state} --json"));
    let lists = column(&list.ended_with(0).json(), "/result/exceptions");
    let count = |list: &Value| list.as_array().expect("a list").len();
    lists
        .as_array()
        .expect("stores")
        .iter()
        .map(count)
        .collect()
}

#[tokio::test]
async fn dead_messages_of_all_stores_are_listed_and_resent_after_one_confirmation() {
    let place = with_dead_messages().await;
    assert_eq!(counts(&place, "dead"), [1, 0, 2]);
    let text = run(&place, "dead groups").ended_with(0).stdout.clone();
    for words in [
        "store: eu\n",
        "store: us\n",
        "HTTP 500",
        "--store us`",
        "3 stores: 3 ok",
    ] {
        assert!(text.contains(words), "no {words:?} in {text}");
    }

    let resend = "dead resend -d orders --all";
    run(&place, resend)
        .ended_with(REFUSED)
        .complained("--store NAME for one store, or --yes");
    let preview = run(&place, &format!("{resend} --dry-run --json"));
    assert_eq!(
        column(&preview.ended_with(0).json(), "/result/messages"),
        json!([1, null, 2])
    );
    run(&place, "relay --once").ended_with(0);
    assert_eq!(counts(&place, "dead"), [1, 0, 2]);

    let resent = run(&place, &format!("{resend} --yes --json"));
    let warning = &resent.ended_with(0).stderr;
    assert!(
        warning.contains(r#"in 2 stores, including "eu", "us""#),
        "{warning}"
    );
    run(&place, "relay --once").ended_with(0);
    assert_eq!(counts(&place, "dead"), [0, 0, 0]);
    assert_eq!(ids(&place).len(), 6);
    run(&place, &format!("{resend} --yes"))
        .ended_with(NOT_FOUND)
        .complained("no message matches");
}

#[tokio::test]
async fn a_discard_leaves_out_what_dies_while_it_asks() {
    let place = with_dead_messages().await;
    let mut asked = place.start_at_a_terminal(&["dead", "discard", "-d", "orders", "--all"]);
    asked.says("in 2 stores (3 in all)? [y/N]");
    for store in ["eu", "idle"] {
        send(&place, store);
        run(&place, &format!("relay --once --store {store}")).ended_with(0);
        execute(&place, store, DEAD).await;
    }
    asked.answer("y");
    run(&place, "relay --once").ended_with(0);
    assert_eq!(counts(&place, "discarded"), [1, 0, 2]);
    assert_eq!(counts(&place, "dead"), [1, 1, 0]);
}

#[tokio::test]
async fn an_id_finds_its_store_and_asks_only_if_several_have_it() {
    let place = with_dead_messages().await;
    let shown = run(&place, &format!("dead show {OTHER_ID} --json"))
        .ended_with(0)
        .json();
    assert_eq!(column(&shown, "/result/id"), json!([null, null, OTHER_ID]));
    let absent = "33333333-3333-4333-8333-333333333333";
    run(&place, &format!("dead show {absent}")).ended_with(NOT_FOUND);

    run(&place, &format!("dead discard -d orders {ID}"))
        .ended_with(REFUSED)
        .complained("several stores have the same ID");
    let discard = run(
        &place,
        &format!("dead discard -d orders {OTHER_ID} {absent} --json"),
    );
    assert_eq!(
        discard.ended_with(NOT_FOUND).json()["unknown"],
        json!([absent])
    );
    run(&place, "relay --once").ended_with(0);
    assert_eq!(counts(&place, "dead"), [1, 0, 1]);

    let patch = r#"[{"op":"add","path":"/payload/fixed","value":1}]"#;
    let edit = run(
        &place,
        &format!("dead edit -d orders {ID} --patch {patch} --yes --json"),
    );
    assert_eq!(
        column(&edit.ended_with(0).json(), "/result/messages"),
        json!([1, null, 1])
    );
}

#[tokio::test]
async fn a_store_that_fails_does_not_stop_the_repair_of_the_others() {
    let place = with_dead_messages().await;
    place.write("outbox.toml", stores(&["absent", "eu", "us"]) + DESTINATION);
    let resend = run(&place, "dead resend -d orders --all --yes --json");
    let report = resend.ended_with(SCHEMA).json();
    assert_eq!(column(&report, "/state"), json!(["error", "ok", "ok"]));
    assert_eq!(column(&report, "/result/messages"), json!([null, 1, 2]));
    // The store that was not read may have it.
    run(&place, "timer show unknown").ended_with(SCHEMA);
}

#[tokio::test]
async fn commands_cover_stores_of_every_kind() {
    let (place, postgres) = (Place::new(), TestDb::new().await);
    let mariadb = mysql::TestDb::new(Flavor::MariaDb).await;
    let (maria, pg) = (mariadb.url(), postgres.url());
    let servers = format!("maria = {{ url = {maria:?}, allow_non_durable = true }}\npg = {pg:?}\n");
    place.write("outbox.toml", stores(&["lite"]) + &servers + DESTINATION);
    let field = |line: &str, pointer: &str| {
        let report = run(&place, &format!("{line} --json")).ended_with(0).json();
        column(&report, &format!("/result/{pointer}"))
    };
    run(&place, "migrate").ended_with(0);

    // More IDs than are searched one by one.
    let all: Vec<_> = (1..=60)
        .map(|n| uuid::Uuid::from_u128(n).to_string())
        .collect();
    let all: Vec<_> = all.iter().map(String::as_str).collect();
    for (store, own) in ["lite", "maria", "pg"].into_iter().zip(all.chunks(20)) {
        send_ids(&place, store, own);
    }
    run(&place, "relay --once").ended_with(0);
    place.write("ids", all[5..50].join("\n"));
    assert_eq!(
        field("resend -d orders --ids ids", "messages"),
        json!([15, 20, 10])
    );
    assert_eq!(
        field("resend -d orders --cancel --yes", "cancelled"),
        json!([15, 20, 10])
    );
    assert_eq!(
        field("resend -d orders --since 1h --dry-run", "messages"),
        json!([20, 20, 20])
    );

    let set = "timer set nightly --topic orders.due --delay 1h";
    run(&place, set).ended_with(REFUSED);
    run(&place, &format!("{set} --yes")).ended_with(0);
    run(&place, "timer cancel nightly --store maria").ended_with(0);
    assert_eq!(field("timer list", "summary/waiting"), json!([1, 0, 1]));
    let cancelled = field("timer cancel nightly --yes", "action");
    assert_eq!(cancelled, json!(["cancelled", null, "cancelled"]));
    run(&place, "timer cancel nightly --yes").ended_with(NOT_FOUND);

    run(&place, "destination pause orders").ended_with(REFUSED);
    run(&place, "destination pause orders --yes").ended_with(0);
    assert_eq!(
        field("destination list", "destinations/0/paused"),
        json!([true, true, true])
    );
    let audit = run(&place, "audit --store maria --json");
    assert_eq!(
        audit.ended_with(0).json()["decisions"][0]["action"],
        "pause"
    );
    let removed = field("destination remove orders --yes --all-stores", "done");
    assert_eq!(removed, json!(["removed", "removed", "removed"]));
}

#[test]
fn adopt_changes_only_the_stores_that_relays_reject() {
    let place = migrated(&["eu"]);
    run(&place, "relay --once").ended_with(0);
    run(&place, "adopt --yes")
        .ended_with(NOT_FOUND)
        .complained("--store NAME");
    for suffix in ["", "-wal"] {
        let file = |name: &str| place.path().join(format!("{name}.db{suffix}"));
        if file("eu").exists() {
            std::fs::copy(file("eu"), file("copy")).expect("copied");
        }
    }
    place.write("outbox.toml", stores(&["copy", "eu"]) + DESTINATION);
    let report = run(&place, "adopt --yes --json").ended_with(0).json();
    assert_eq!(
        column(&report, "/result/adopted"),
        json!([["orders"], null])
    );
    run(&place, "relay --once").ended_with(0);
}

#[tokio::test]
async fn dead_letters_of_all_stores_are_redriven_or_deleted_and_audited() {
    let place = migrated(&["eu", "idle", "us"]);
    run(&place, "relay --once").ended_with(0);
    for store in ["eu", "us"] {
        let pool = existing_pool(&place.path().join(format!("{store}.db"))).await;
        crate::letters::fill(&SqliteInbox::new(pool.expect("the inbox"))).await;
    }
    let field = |line: &str, pointer: &str| {
        let report = run(&place, &format!("{line} --json")).ended_with(0).json();
        column(&report, &format!("/result/{pointer}"))
    };
    let letters = field("dead letters", "letters/0/consumer");
    assert_eq!(letters, json!(["billing", null, "billing"]));
    run(&place, "dead resend -d orders --all --store eu")
        .ended_with(NOT_FOUND)
        .complained("`outbox dead letters --store eu`");
    run(&place, "dead resend -d orders --all --store idle")
        .ended_with(NOT_FOUND)
        .complained("`outbox dead list --store idle`");

    let redrive = "dead redrive --consumer billing --yes";
    run(&place, redrive).ended_with(USAGE);
    let audited = |name: &str| {
        json!(["eu", "idle", "us"].map(|store| {
            let audit = run(&place, &format!("audit --store {store} --json"));
            audit.ended_with(0).json()["decisions"][0][name].take()
        }))
    };
    assert_eq!(audited("action"), json!(["declare", "declare", "declare"]));
    let topics = field(&format!("{redrive} --broker log:./log"), "redriven/0/topic");
    assert_eq!(topics, json!(["orders.placed", null, "orders.placed"]));
    assert_eq!(audited("action"), json!(["redrive", "declare", "redrive"]));

    run(&place, "dead forget --all").ended_with(REFUSED);
    for line in ["dead forget --all --yes", "destination remove orders --yes"] {
        run(&place, line)
            .ended_with(USAGE)
            .complained("--all-stores");
    }
    run(&place, "dead forget --all --yes --store us").ended_with(0);
    assert_eq!(audited("action"), json!(["redrive", "declare", "forget"]));
    assert_eq!(audited("subject")[2], "mailing");
    assert_eq!(
        field("dead letters", "letters/0/consumer"),
        json!(["mailing", null, null])
    );
}

#[tokio::test]
async fn dead_letters_include_the_inbox_that_the_stores_share() {
    let (place, shared) = (Place::new(), TestDb::new().await);
    run(&place, &format!("migrate --inbox --store {}", shared.url())).ended_with(0);
    let destination = DESTINATION.replace("log:./log", "inbox:billing");
    let options = format!("options = {{ database = {:?} }}\n", shared.url());
    place.write(
        "outbox.toml",
        stores(&["eu", "us"]) + &destination + &options,
    );
    run(&place, "migrate").ended_with(0);
    run(&place, "relay --once").ended_with(0);
    let inbox = outbox_postgres::PostgresInbox::new(shared.pool().clone());
    crate::letters::fill(&inbox).await;

    let listed = run(&place, "dead letters --json").ended_with(0).json();
    assert_eq!(
        column(&listed, "/result/letters/0/consumer"),
        json!([null, "billing", null])
    );
    run(&place, "dead letters --store eu")
        .ended_with(0)
        .complained(shared.name());
    run(&place, "dead resend -d orders --all --yes")
        .ended_with(NOT_FOUND)
        .complained(shared.name());
    let forget = run(
        &place,
        "dead forget --consumer mailing --yes --all-stores --json",
    );
    let forgotten = column(&forget.ended_with(0).json(), "/result/forgotten");
    assert_eq!(
        forgotten[1].as_array().map(Vec::len),
        Some(1),
        "{forget:#?}"
    );
    assert!(!forget.stderr.contains("audit"), "{forget:#?}");
}
