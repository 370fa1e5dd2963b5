//! The same repairs reach a consumer wherever its inbox is.

use super::failures::hinted;
use super::*;

/// Delivers a message from each of `stores`, a TOML table's name and its database, to an inbox
/// without an outbox. Their payloads count from 1, and each fails there.
async fn failing_elsewhere(flavor: Option<Flavor>, stores: &[(&str, &Database)]) -> Shop {
    let (place, store) = (Place::new(), Database::new(flavor).await);
    let (url, shop) = (store.url(), Shop { place, store });
    shop.json(&format!("migrate --inbox --store {url}"), 0);
    let mut file = format!(
        "[[destination]]\nname = \"d\"\ntopics = [\"*\"]\nbroker = \"inbox:billing\"\n\
         options = {{ database = {url:?} }}\n[store]\nallow_non_durable = true\n"
    );
    for (table, database) in stores {
        file += &format!("{table}\nurl = {:?}\n", database.url());
    }
    shop.place.write("outbox.toml", file);
    shop.json("migrate", 0);
    for (n, (_, database)) in (1..).zip(stores) {
        database
            .call(&format!("outbox.enqueue('orders', '{n}', 'k')"))
            .await;
    }
    shop.json("relay --once", 0);
    shop.store.start_consumer().await;
    for (n, _) in (1..).zip(stores) {
        shop.store.fail(n, LAST_BUT_ONE).await;
    }
    shop
}

async fn another_database_is_found_by_configuration_or_flag(flavor: Option<Flavor>) {
    let store = Database::new(flavor).await;
    let shop = failing_elsewhere(flavor, &[("", &store)]).await;
    shop.prints("failures d", "the bank is down");
    shop.prints("dead list", "the bank is down");
    shop.json("retry d --all", 0);
    assert_eq!(shop.store.fetch().await, ["1"]);
    assert_eq!(shop.audited(""), json!([["retry", 1]]));

    shop.place.write("outbox.toml", "");
    let blind = shop.json(&format!("failures --store {}", store.url()), 3);
    assert!(blind["errors"].to_string().contains("another database"));
    let listed = shop.prints(
        &format!("failures --store {}", shop.store.url()),
        "the bank is down",
    );
    let discard = hinted(&listed, "retry").replacen("retry", "discard --yes", 1);
    shop.prints(&discard.replace('\'', ""), "not in an audit log");
    assert!(shop.store.fetch().await.is_empty());
}

on_each_server!(another_database_is_found_by_configuration_or_flag);

/// Returns the column `RETRYING` of these rows in the table of all stores.
fn retrying<const N: usize>(shop: &Shop, names: [&str; N]) -> [String; N] {
    let status = shop.prints("status --wide", "STORE");
    names.map(|name| {
        let (_, row) = status.split_once(&format!("\n {name} ")).expect(&status);
        row.split_whitespace().nth(4).expect(&status).to_owned()
    })
}

#[tokio::test]
async fn a_stores_row_counts_its_own_consumers() {
    let shop = Shop::new(None, None, &["a"]).await;
    shop.store.start_consumer().await;
    shop.store.fail(1, LAST_BUT_ONE).await;
    let url = shop.store.url();
    let file = format!(
        "[store]\nallow_non_durable = true\n[stores.eu]\nurl = {url:?}\n\
         [stores.us]\nurl = 'sqlite:us.db'\n"
    );
    shop.place.write("outbox.toml", file);
    shop.json("migrate", 0);
    assert_eq!(retrying(&shop, ["eu", "us"]), ["1", "0"]);
}

#[tokio::test]
async fn a_shared_inbox_is_listed_once_and_repaired_by_store() {
    let (eu, us) = (Database::new(None).await, Database::new(None).await);
    let shop = failing_elsewhere(None, &[("[stores.eu]", &eu), ("[stores.us]", &us)]).await;
    let listed = shop.prints("failures", "2 messages retrying");
    assert_eq!(listed.matches("the bank is down").count(), 1, "{listed}");
    shop.prints("dead list", "the bank is down");
    assert_eq!(
        retrying(&shop, ["eu", "us", "(shared inboxes)"]),
        ["0", "0", "2"]
    );

    let own = shop.prints("failures --store us", "1 message retrying");
    shop.json(&hinted(&own, "retry"), 0);
    assert_eq!(shop.store.fetch().await, ["2"]);
    assert_eq!(shop.audited(" --store us"), json!([["retry", 1]]));

    let sample = &shop.json("failures --store us", 0)["groups"][0]["sample"];
    let id = sample["id"].as_str().expect("an id");
    shop.prints(&format!("show {id}"), "consumer \"billing\": retrying");
    shop.store
        .with_message(2, "inbox_claim", "@reference, 1, false, 1000")
        .await;
    shop.run(&format!("rerun billing {id}")).ended_with(7);
    shop.prints(&format!("rerun billing {id} --yes"), "order of a key");
    // The other store's failure of the same key does not block it.
    assert_eq!(shop.store.fetch().await, ["2"]);

    shop.run("pause billing --store us")
        .ended_with(2)
        .complained("all stores");
    shop.run("discard billing --all --yes").ended_with(2);
    shop.prints(
        "discard billing --all --yes --all-stores",
        "discarded 1 message",
    );
    shop.json("pause billing --yes", 0);
    assert!(shop.store.fetch().await.is_empty());
    assert_eq!(
        shop.audited(" --store eu"),
        json!([["discard", 1], ["pause", 0]])
    );
}

#[tokio::test]
async fn on_sqlite_a_retry_goes_through_the_destinations_broker() {
    let place = Place::new();
    let run = |line: &str| place.run(&Vec::from_iter(line.split(' ')));
    let groups = || run("failures --json").ended_with(0).json()["groups"].clone();
    run("relay --once").ended_with(0);
    assert_eq!(groups(), json!([]));
    let pool = outbox_sqlite::pool(&place.path().join("outbox-data/outbox.db")).await;
    crate::letters::fill(&outbox_sqlite::SqliteInbox::new(pool.expect("opened"))).await;
    assert_eq!(groups()[0]["sample"]["error"], "no such account");

    run("pause billing")
        .ended_with(1)
        .complained("has no queue");
    run("retry billing --all --yes").ended_with(0);
    let found = run("log find --key ada --json").ended_with(0).json();
    assert_eq!(found["records"][0]["value"], "{\"cents\":5}");
    run("discard mailing --all --yes").ended_with(0);
    assert_eq!(groups(), json!([]));

    let own = outbox_sqlite::pool(&place.path().join("billing.db")).await;
    let own = outbox_sqlite::SqliteInbox::new(own.expect("opened"));
    own.migrate().await.expect("migrated");
    crate::letters::fill(&own).await;
    let unrouted = run("retry billing --all --yes --store sqlite:billing.db");
    unrouted.ended_with(2).complained("--broker URL");
}
