//! The order of a key, where transactions are large, slow, many or forgotten.
//!
//! Each payload is `key/number`. A writer commits one number before it begins with the next, so
//! each key must be read in the order of its numbers.

use std::collections::HashMap;

use outbox_core::PageLimit;
use sqlx::PgConnection;

use super::{Reader, connect, enqueue, run, warm_up};
use crate::stage::Stage;

/// Enqueues `count` messages of one key, numbered from `from`, in the transaction of `connection`.
async fn bulk(connection: &mut PgConnection, key: &str, from: usize, count: usize, bytes: usize) {
    let sql = format!(
        "select count(outbox.enqueue_bytes('t', convert_to('{key}/' || n || '/' || repeat('x', {bytes}), \
             'UTF8'), 'text/plain', key => '{key}')) \
         from generate_series({from}, {from} + {count} - 1) n"
    );
    run(connection, &sql).await;
}

fn in_order(reader: &Reader) {
    let mut last: HashMap<String, i64> = HashMap::new();
    for payload in reader.payloads() {
        let mut parts = payload.split('/');
        let (Some(key), Some(number)) = (parts.next(), parts.next()) else {
            continue;
        };
        let number: i64 = number.parse().expect("a number");
        let before = last.insert(key.to_owned(), number).unwrap_or(-1);
        assert!(number > before, "{key}: {number} came after {before}");
    }
}

#[tokio::test]
async fn one_slow_transaction_of_one_key_is_read_from_its_beginning() {
    let stage = Stage::new().await;
    warm_up(&stage).await;
    let mut reader = Reader::new(&stage).await;
    reader.read(100).await;
    let mut writer = connect(&stage).await;
    run(&mut writer, "begin").await;
    for part in 0..30 {
        bulk(&mut writer, "k", part * 100, 100, 1).await;
        // Read until the last seqs have been missing long enough to become a gap.
        let taken = stage
            .number("select last_value from outbox.message_seq")
            .await;
        reader
            .until("the tail is passed", |r| r.last.through >= taken)
            .await;
    }
    run(&mut writer, "commit").await;
    reader.read(3_100).await;
    in_order(&reader);
    reader.no_gap_open().await;
}

#[tokio::test]
async fn forty_bulk_transactions_at_once_are_read_in_order() {
    let stage = Stage::new().await;
    let mut reader = Reader::new(&stage).await;
    let mut writers = Vec::new();
    for _ in 0..40 {
        writers.push(connect(&stage).await);
    }
    for round in 0..3 {
        for writer in &mut writers {
            run(writer, "begin").await;
        }
        for part in 0..3 {
            for (n, writer) in writers.iter_mut().enumerate() {
                bulk(writer, &format!("k{n}"), round * 100 + part * 30, 30, 1).await;
            }
            reader.turn().await;
        }
        for (n, writer) in writers.iter_mut().enumerate() {
            run(writer, "commit").await;
            // Enqueued when the bulk was visible: it must not overtake.
            bulk(writer, &format!("k{n}"), round * 100 + 99, 1, 1).await;
            reader.turn().await;
        }
    }
    reader.read(40 * 3 * 91).await;
    in_order(&reader);
}

#[tokio::test]
async fn late_payloads_larger_than_a_page_hold_back_what_was_enqueued_after_them() {
    let stage = Stage::new().await;
    let mut reader = Reader::new(&stage).await;
    reader.limit = PageLimit {
        rows: 100,
        bytes: 20_000,
    };
    let (mut slow, mut other) = (connect(&stage).await, connect(&stage).await);
    run(&mut slow, "begin").await;
    bulk(&mut slow, "k", 0, 50, 9_000).await;
    bulk(&mut other, "x", 0, 1, 1).await;
    reader.read(1).await;
    run(&mut slow, "commit").await;
    bulk(&mut other, "k", 50, 10, 1).await;
    reader.read(61).await;
    in_order(&reader);
}

/// One transaction enqueues and stays open. Rollbacks of other writers must not reorder their
/// messages.
#[tokio::test]
async fn thousands_of_rollbacks_behind_a_forgotten_transaction_reverse_no_pair() {
    let stage = Stage::new().await;
    let mut reader = Reader::new(&stage).await;
    let mut forgotten = connect(&stage).await;
    run(&mut forgotten, "begin").await;
    bulk(&mut forgotten, "forgotten", 0, 1, 1).await;
    let (mut noise, mut first, mut second) = (
        connect(&stage).await,
        connect(&stage).await,
        connect(&stage).await,
    );
    for pair in 0..100 {
        // Rollbacks alternate with committed messages, so each leaves a gap.
        let scattered = "do $$ begin for n in 1..100 loop \
                begin perform outbox.enqueue('t', '{}'); raise 'no'; exception when others then end; \
                perform outbox.enqueue_bytes('t', 'noise', 'text/plain'); \
            end loop; end $$";
        run(&mut noise, scattered).await;
        let key = format!("k{pair}");
        run(&mut first, "begin").await;
        bulk(&mut first, &key, 0, 1, 1).await;
        bulk(&mut noise, "x", pair, 1, 1).await;
        reader.turn().await;
        run(&mut first, "commit").await;
        bulk(&mut second, &key, 1, 1, 1).await;
        reader.turn().await;
    }
    reader.read(100 * 103).await;
    in_order(&reader);
    run(&mut forgotten, "commit").await;
    reader.read(100 * 103 + 1).await;
    reader.no_gap_open().await;
}

#[tokio::test]
async fn transactions_that_stay_prepared_neither_reorder_nor_delay_other_messages() {
    let stage = Stage::new().await;
    let mut reader = Reader::new(&stage).await;
    let mut writer = connect(&stage).await;
    let name = |n: usize| format!("'{}-{n}'", stage.database.name());
    for n in 0..5 {
        run(&mut writer, "begin").await;
        bulk(&mut writer, &format!("p{n}"), 0, 600, 1).await;
        run(&mut writer, &format!("prepare transaction {}", name(n))).await;
        bulk(&mut writer, "free", n * 10, 10, 1).await;
    }
    reader.read(50).await;
    for n in 0..5 {
        run(&mut writer, &format!("commit prepared {}", name(n))).await;
        bulk(&mut writer, &format!("p{n}"), 600, 1, 1).await;
        reader.turn().await;
    }
    reader.read(50 + 5 * 601).await;
    in_order(&reader);
    run(&mut writer, "begin").await;
    assert!(enqueue(&mut writer, "the last").await > 0);
    run(&mut writer, "commit").await;
    reader.read(51 + 5 * 601).await;
    reader.no_gap_open().await;
}
