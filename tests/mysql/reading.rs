//! Reads stay bounded in a large table, and with large messages.

use outbox_core::{Admin, Inspect, Message, PageLimit, Scan, Store};
use outbox_tests::conformance::Fixture;
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::{Flavor, TestDb};
use sqlx::{Executor, Row};

use crate::conformance::MySqlFixture;

on_each_server! {
    no_statement_scans_the_table_for_each_run,
    large_messages_come_in_bounded_pages,
}

/// Every second number is missing, so each message has a run and a gap of its own.
async fn no_statement_scans_the_table_for_each_run(flavor: Flavor) {
    const ROWS: i64 = 4_096;
    let server = outbox_tests::servers::mysql::start(flavor, &[]).expect("a server");
    let f = MySqlFixture::of(TestDb::on(flavor, server.url()).await).await;
    let mut session = lead_all(&f, "d").await;
    let rows = (1..=ROWS).map(|n| format!("({}, 'id{n}', 't', utc_timestamp(6), '{n}')", n * 2));
    let rows = rows.collect::<Vec<_>>().join(",");
    f.db.run(&format!(
        "insert into outbox_message (n, id, topic, created_at, payload) values {rows}"
    ))
    .await;
    let reads = async || {
        let counters =
            f.db.pool()
                .fetch_all("show global status like 'Handler_read%'")
                .await;
        let counters = counters.expect("status").into_iter();
        counters
            .map(|row| row.get::<String, _>(1).parse::<i64>().expect("a number"))
            .sum::<i64>()
    };
    let before = reads().await;

    let status = f.store.status().await.expect("status");
    assert_eq!(status.destinations[0].pending, ROWS as u64);
    let all = read(&mut *session, ROWS as usize).await;
    assert!(all.iter().all(|m| m.payload == m.seq.to_string()));
    let mut scan = Scan::default();
    (scan.through, scan.rows, scan.limit) = (ROWS, 1_000, 2);
    scan.text = Some("40".to_owned());
    let scanned = f.store.scan(&scan).await.expect("scan");
    assert_eq!(
        (scanned.matches, scanned.lowest),
        (vec![ROWS, ROWS - 1], Some(ROWS - 999))
    );
    let found = f.store.message(all[99].id).await.expect("read");
    assert_eq!(found.expect("a message").seq, 100);
    session.settle(&through(ROWS)).await.expect("settle");
    f.store.maintain(&keep_nothing()).await.expect("maintain");

    let per_message = (reads().await - before) / ROWS;
    assert!(per_message < 100, "{per_message} reads for each message");
    assert_eq!(f.db.number("select count(*) from outbox_message").await, 0);
}

/// The first page asks for all of them, and abandons the rest of its result.
async fn large_messages_come_in_bounded_pages(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    let large = (0..24).map(|n| Message::bytes("t", vec![n; 1 << 20]));
    f.enqueue(large.collect()).await.expect("enqueue");
    let limit = PageLimit {
        rows: 1_000,
        bytes: 3 << 20,
    };
    let mut firsts = Vec::new();
    while firsts.len() < 24 {
        let page = session.page(limit).await.expect("page");
        assert!(page.messages.len() <= 2);
        firsts.extend(page.messages.iter().map(|m| m.payload[0]));
    }
    assert_eq!(firsts, (0..24).collect::<Vec<_>>());
}
