//! The procedures that any language calls.

use outbox_core::{Message, StoreError};
use outbox_mysql::Outbox;
use outbox_tests::conformance::stage::*;
use outbox_tests::mysql::Flavor;
use sqlx::{AssertSqlSafe, Executor};

use crate::conformance::MySqlFixture;

on_each_server! {
    limits_are_errors_under_a_lax_sql_mode,
    every_form_of_an_argument_arrives,
    trigger_enqueues_and_keeps_last_insert_id,
    strict_key_makes_its_writers_take_turns,
    rust_enqueue_needs_a_transaction,
}

async fn limits_are_errors_under_a_lax_sql_mode(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut lax = f.db.pool().acquire().await.expect("connect").detach();
    lax.execute("set sql_mode = ''").await.expect("set");
    let with = |at: usize, value: &str| {
        let mut arguments = [
            "'abc'", "'x'", "null", "null", "null", "null", "null", "null",
        ];
        arguments[at] = value;
        format!("call outbox_enqueue_bytes({})", arguments.join(", "))
    };
    let many = |second: &str| {
        format!(r#"call outbox_enqueue_many('[{{"topic": "a", "payload": 1}}, {second}]')"#)
    };
    for (call, problem) in [
        (with(0, "null"), "topic is null"),
        (with(0, "'..'"), "folder"),
        (with(0, "'ab c'"), "at byte 2"),
        (with(0, r"'abc\n'"), "at byte 3"),
        (with(0, "repeat('t', 250)"), "250 bytes long"),
        (with(1, "repeat('p', 1048577)"), "1048577 bytes long"),
        (with(2, "repeat('c', 128)"), "128 bytes long"),
        (with(3, "''"), "key is empty"),
        (with(3, "repeat('k', 513)"), "513 bytes long"),
        (with(3, "x'e4'"), "not UTF-8"),
        (with(3, "x'6100'"), "NUL"),
        (with(4, r#"'{"a": 1}'"#), "values are strings"),
        (with(4, r#"'{"a":"b",}'"#), "JSON object"),
        (with(4, r#"'{"a b": "c"}'"#), "printable ASCII"),
        (
            with(4, "json_object('h', repeat('v', 16384))"),
            "16385 bytes long",
        ),
        (
            with(4, "json_object('h', repeat('v', 200000))"),
            "200001 bytes long, the limit is 16384",
        ),
        (
            with(4, "json_object('ce_type', repeat('v', 16378))"),
            "type is 16378 bytes long",
        ),
        (with(5, "'2030-02-30 00:00:00'"), "deliver_after"),
        (with(6, "'9999-12-31T23:59:59-01:00'"), "year 10000"),
        (with(7, "'nope'"), "not a UUID"),
        (
            "call outbox_enqueue('abc', '{', null)".to_owned(),
            "not JSON",
        ),
        (
            "call outbox_enqueue('abc', x'22e422', null)".to_owned(),
            "UTF-8",
        ),
        (many(r#"{"topic": "a"}"#), "message 2: payload is null"),
        (
            many(r#"{"topic": "a", "payload": 1, "kye": "k"}"#),
            "message 2: expected",
        ),
        (
            "call outbox_accept(repeat('c', 64), uuid())".to_owned(),
            "64 bytes long",
        ),
    ] {
        let error = lax
            .execute(AssertSqlSafe(call.clone()))
            .await
            .expect_err(&call);
        let text = error.to_string();
        assert!(
            text.contains("22023") && text.contains(problem),
            "{call}: {text}"
        );
    }
    assert_eq!(f.db.number("select count(*) from outbox_message").await, 0);
}

async fn every_form_of_an_argument_arrives(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    let id = "0198c9a0-0000-7000-8000-00000000002a";
    f.db.run(&format!(
        r#"call outbox_enqueue('t', '1', 'a'); call outbox_enqueue('t', '2', 'a ');
           call outbox_enqueue_bytes('t', x'00ff', 'x/y', 42, json_object('h', 'ü'),
               '2030-01-01T02:30:00.5+02:30', timestamp '2031-01-01 00:00:00', '{id}');
           call outbox_enqueue_many('[{{"topic": "t", "payload": null, "key": "null"}}]')"#
    ))
    .await;
    let all = read(&mut *session, 4).await;
    let keys: Vec<_> = all
        .iter()
        .map(|m| m.key.as_deref().expect("a key"))
        .collect();
    assert_eq!(keys, ["a", "a ", "42", "null"]);
    assert_eq!(all[0].id.get_version_num(), 7);
    let full = &all[2];
    assert_eq!(
        (full.id.to_string(), &full.payload[..]),
        (id.to_owned(), &[0, 255][..])
    );
    assert_eq!(full.headers.as_ref().expect("headers")["h"], "ü");
    assert_eq!(full.deliver_after, "2030-01-01T00:00:00.5Z".parse().ok());
    assert_eq!(full.expires_at, "2031-01-01T00:00:00Z".parse().ok());
    assert_eq!(all[3].payload, "null");
}

async fn trigger_enqueues_and_keeps_last_insert_id(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let mut session = lead_all(&f, "d").await;
    f.db.run(
        "create table orders (id bigint auto_increment primary key) auto_increment = 500; \
         create trigger placed after insert on orders for each row \
             call outbox_enqueue('orders', json_object('id', new.id), new.id)",
    )
    .await;
    let last = "insert into orders values (null), (null); call outbox_enqueue('other', '1', null); \
         select cast(last_insert_id() as signed)";
    let last = f.db.pool().fetch_one(last).await.expect("insert");
    assert_eq!(sqlx::Row::get::<i64, _>(&last, 0), 500);
    let all = read(&mut *session, 3).await;
    assert_eq!(payloads(&all), [r#"{"id": 500}"#, r#"{"id": 501}"#, "1"]);
}

async fn strict_key_makes_its_writers_take_turns(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    f.db.run("insert into outbox_topic values ('strict', true)")
        .await;
    let mut first = f.db.pool().begin().await.expect("begin");
    Outbox::default()
        .enqueue_all(&mut first, keyed("strict", "k", 2))
        .await
        .expect("enqueue");
    let mut second = f.db.pool().acquire().await.expect("connect").detach();
    let others = "set innodb_lock_wait_timeout = 1; call outbox_enqueue('strict', '1', 'K'); \
         call outbox_enqueue('loose', '1', 'k')";
    second.execute(others).await.expect("no lock is shared");
    let same = "call outbox_enqueue('strict', '1', 'k')";
    let blocked = second.execute(same).await.expect_err("the key is locked");
    assert!(blocked.to_string().contains("1205"), "{blocked}");
    first.commit().await.expect("commit");
    second.execute(same).await.expect("the key is free");
}

async fn rust_enqueue_needs_a_transaction(flavor: Flavor) {
    let f = MySqlFixture::new(flavor).await;
    let (outbox, message) = (Outbox::default(), || Message::bytes("t", ""));
    let mut connection = f.db.pool().acquire().await.expect("connect").detach();
    let outside = outbox.enqueue(&mut connection, message()).await;
    assert!(
        matches!(outside, Err(StoreError::Refused { .. })),
        "{outside:?}"
    );
    let mut tx = f.db.pool().begin().await.expect("begin");
    let ddl = "create table commits_implicitly (n int)";
    tx.execute(ddl).await.expect("create");
    let ended = outbox.enqueue(&mut tx, message()).await;
    assert!(
        matches!(ended, Err(StoreError::Refused { .. })),
        "{ended:?}"
    );
    tx.rollback().await.expect("roll back");
    connection.execute("set autocommit = 0").await.expect("set");
    outbox
        .enqueue(&mut connection, message())
        .await
        .expect("an implicit transaction");
    connection.execute("rollback").await.expect("roll back");
    assert_eq!(f.db.number("select count(*) from outbox_message").await, 0);
}
