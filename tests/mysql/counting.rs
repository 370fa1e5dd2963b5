//! Without a relay no row has a seq, and each destination's backlog is still counted.

use outbox_core::{Counting, Tally};
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::Flavor;

use crate::conformance::MySqlFixture;

on_each_server! {
    rows_after_a_large_backlog_count_for_their_own_destination,
}

async fn tallies(f: &MySqlFixture) -> [Tally; 2] {
    let reading = f.admin().reading(Counting::Bounded).await.expect("reading");
    ["first", "second"].map(|name| reading.tally(name).expect("a tally").clone())
}

async fn insert(f: &MySqlFixture, topic: &str, rows: usize) {
    f.db.run(&format!(
        "insert into outbox_message (id, topic, created_at, payload) \
         select unhex(replace(uuid(), '-', '')), '{topic}', utc_timestamp(6), '' \
           from json_table(concat('[0', repeat(',0', {rows} - 1), ']'), '$[*]' \
                           columns (n for ordinality)) j"
    ))
    .await;
}

async fn rows_after_a_large_backlog_count_for_their_own_destination(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let declared = [destination("first", &["a"]), destination("second", &["b"])];
    f.admin().declare(&declared).await.expect("declare");
    insert(&f, "a", 11_000).await;
    f.db.run("alter table outbox_message auto_increment = 1000000")
        .await;
    f.enqueue(messages("b", 6)).await.expect("enqueue");
    let [first, second] = tallies(&f).await;
    assert_eq!((first.waiting, second.waiting), (11_000, 6));
    assert!(second.oldest_waiting_seconds.is_some(), "{second:?}");

    insert(&f, "b", 20_000).await;
    let [first, second] = tallies(&f).await;
    assert_eq!(first.waiting, 11_000);
    assert!(second.waiting.abs_diff(20_006) <= 1_000, "{second:?}");
    assert!(!second.waiting_exact, "{second:?}");
}
