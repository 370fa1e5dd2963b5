//! The SQL contract: what every other language calls.

use outbox_core::{Headers, InvalidMessage, Message, StoreError, limits};
use outbox_postgres::Outbox;
use sqlx::{Connection, Executor, PgConnection, PgPool, Row};
use uuid::Uuid;

use crate::stage::Stage;

/// `enqueue_bytes` with everything given.
const BYTES: &str = "select outbox.enqueue_bytes($1, $2, $3, $4, $5::jsonb, $6, $7)";

/// The insert that the Rust library uses, with the same arguments.
const OUTGOING: &str = "insert into outbox.outgoing \
    (id, topic, payload, content_type, key, headers, deliver_after, expires_at) \
    values (gen_random_uuid(), $1, $2, $3, $4, $5::jsonb, $6, $7)";

/// Enqueues `message` with SQL, bypassing the library's checks, and returns the server's error.
async fn refusal(pool: &PgPool, message: &Message) -> String {
    let response = refusal_of(pool, BYTES, message).await;
    let outgoing = refusal_of(pool, OUTGOING, message).await;
    assert_eq!(response, outgoing, "both ways in say the same");
    response
}

async fn refusal_of(pool: &PgPool, sql: &'static str, message: &Message) -> String {
    let error = sqlx::query(sql)
        .bind(&message.topic)
        .bind(&message.payload[..])
        .bind(&message.content_type)
        .bind(&message.key)
        .bind(serde_json::json!(message.headers).to_string())
        .bind(message.deliver_after)
        .bind(message.expires_at)
        .execute(pool)
        .await
        .expect_err("it breaks a limit");
    let error = error.into_database_error().expect("the server said so");
    assert_eq!(error.code().as_deref(), Some("22023"), "{error}");
    error.message().to_owned()
}

fn of(bytes: usize) -> String {
    "x".repeat(bytes)
}

/// The SQL functions have the same limits and error texts as `outbox_core::limits`.
#[tokio::test]
async fn the_server_refuses_what_the_library_refuses_in_the_same_words() {
    let stage = Stage::new().await;
    let valid = || Message::bytes("t", "x");
    let headers = |count: usize, bytes: usize| -> Headers {
        (0..count).map(|n| (format!("{n:04}"), of(bytes))).collect()
    };
    let with_headers = |headers| Message { headers, ..valid() };
    let broken = [
        Message::bytes(of(limits::TOPIC_BYTES_MAX + 1), ""),
        Message::bytes("", ""),
        Message::bytes("orders/placed", ""),
        valid().key(of(limits::KEY_BYTES_MAX + 1)),
        valid().key(""),
        Message::bytes("t", of(limits::PAYLOAD_BYTES_MAX + 1)),
        valid().content_type(of(limits::CONTENT_TYPE_BYTES_MAX + 1)),
        valid().content_type(""),
        with_headers(headers(limits::HEADERS_MAX + 1, 1)),
        with_headers(headers(16, limits::HEADERS_BYTES_MAX / 16)),
        valid().header("a b", "x"),
        valid().header("", "x"),
        Message::bytes(".", ""),
        Message::bytes("..", ""),
        // The most headers in the fewest bytes.
        with_headers(
            ('#'..='d')
                .filter(|&name| name != '\\')
                .map(|name| (name.into(), of(0)))
                .collect(),
        ),
    ];
    for message in broken {
        let response = refusal(stage.pool(), &message).await;
        let library = message.validate().expect_err("it breaks a limit");
        match &library {
            InvalidMessage::TopicCharacter { .. } => {
                assert!(response.contains("'/' at byte 6"), "{response}");
            }
            library => assert_eq!(response, library.to_string()),
        }
    }
    let now = chrono::Utc::now();
    let response = refusal(stage.pool(), &valid().deliver_after(now).expires_at(now)).await;
    assert!(response.contains("could never be delivered"), "{response}");
    assert_eq!(stage.number("select count(*) from outbox.message").await, 0);
}

#[tokio::test]
async fn a_message_at_every_limit_is_accepted() {
    let stage = Stage::new().await;
    let headers = (0..limits::HEADERS_MAX)
        .map(|n| (format!("{n:04}"), of(252)))
        .collect();
    let message = Message {
        headers,
        ..Message::bytes(
            of(limits::TOPIC_BYTES_MAX),
            vec![0; limits::PAYLOAD_BYTES_MAX],
        )
        .key(of(limits::KEY_BYTES_MAX))
        .content_type(of(limits::CONTENT_TYPE_BYTES_MAX))
    };
    stage.enqueue(vec![message]).await;
    assert_eq!(stage.number("select count(*) from outbox.message").await, 1);
}

/// `enqueue` has its own copy of the quick check, and headers are first matched as text.
#[tokio::test]
async fn enqueue_rejects_what_only_resembles_a_valid_message() {
    let stage = Stage::new().await;
    for (arguments, problem) in [
        ("null, '1'", "topic is null"),
        ("'', '1'", "topic is empty"),
        ("'..', '1'", "name of a folder"),
        ("repeat('t', 250), '1'", "topic is 250 bytes long"),
        ("'t', null", "payload is null"),
        ("'t', to_jsonb(repeat('x', 1048575))", "1048577 bytes"),
        ("'t', '1', ''", "key is empty"),
        ("'t', '1', repeat('k', 513)", "key is 513 bytes long"),
        ("'t', '1', headers => 'null'", "is a JSON null"),
        ("'t', '1', headers => '[]'", "is a JSON array"),
        (r#"'t', '1', headers => '{"a": 1}'"#, "JSON number"),
        (r#"'t', '1', headers => '{"a": {"b": ""}}'"#, "JSON object"),
        (r#"'t', '1', headers => '{"a\n": ""}'"#, "printable ASCII"),
        (r#"'t', '1', headers => '{"a\": \"": ""}'"#, "printable"),
        (r#"'t', '1', headers => '{"ce_type": 1}'"#, "JSON number"),
        (r#"'t', '1', headers => '{"ce_type": null}'"#, "JSON null"),
        (r#"'t', '1', headers => '["ce_type"]'"#, "is a JSON array"),
        (
            r#"'t', '1', headers => '{"traceparent": []}'"#,
            "JSON array",
        ),
        (
            "'t', '1', headers => jsonb_build_object('ce_type', repeat('t', 16378))",
            "type is 16378 bytes long",
        ),
        ("'.', '1'", "name of a folder"),
        ("'a b', '1'", "' ' at byte 1"),
        ("'té', '1'", "at byte 1"),
        ("'t', '1', deliver_after => '-infinity'", "year 10000"),
        ("'t', '1', expires_at => 'infinity'", "year 10000"),
        ("'t', '1', null, null, now(), '10001-01-01'", "year 10000"),
    ] {
        let call = sqlx::AssertSqlSafe(format!("select outbox.enqueue({arguments})"));
        let error = sqlx::raw_sql(call).execute(stage.pool()).await;
        let error = error.expect_err(arguments).to_string();
        assert!(error.contains(problem), "{arguments}: {error}");
    }
    let valid = r#"select outbox.enqueue('...', '1', repeat('k', 512), '{"\"": "\\"}', now())"#;
    stage.run(valid).await;
    assert_eq!(stage.number("select count(*) from outbox.message").await, 1);
}

/// An INSERT … SELECT checks and locks each of its rows separately.
#[tokio::test]
async fn what_is_inserted_into_outgoing_is_checked_row_by_row() {
    let stage = Stage::new().await;
    stage
        .run("insert into outbox.topic (name, strict) values ('strict', true)")
        .await;
    let rows = |topic: &str| {
        format!(
            "insert into outbox.outgoing (id, topic, key, payload, content_type, headers) \
             select gen_random_uuid(), case n when 3 then '{topic}' else 'strict' end, n::text, \
                    'x', 'application/json', '{{}}' from generate_series(1, 4) n"
        )
    };
    let refused = sqlx::raw_sql(sqlx::AssertSqlSafe(rows("a/b")))
        .execute(stage.pool())
        .await
        .expect_err("the third topic is none");
    assert!(refused.to_string().contains("'/' at byte 1"), "{refused}");
    assert_eq!(stage.number("select count(*) from outbox.message").await, 0);
    let mut tx = stage.pool().begin().await.expect("begin");
    sqlx::raw_sql(sqlx::AssertSqlSafe(rows("lax")))
        .execute(&mut *tx)
        .await
        .expect("insert");
    let locks: i64 = sqlx::query_scalar("select count(*) from outbox.strict_key")
        .fetch_one(&mut *tx)
        .await
        .expect("count");
    assert_eq!(locks, 3, "one for each key of the strict topic");
    tx.commit().await.expect("commit");
    let usual =
        "select count(*) from outbox.message where content_type is null and headers is null";
    assert_eq!(stage.number(usual).await, 4, "what is usual is not written");
}

#[tokio::test]
async fn enqueue_takes_json_and_says_nothing_of_what_is_usual() {
    let stage = Stage::new().await;
    stage
        .run("select outbox.enqueue('orders.placed', '{\"id\": 42}', key => '42')")
        .await;
    let row = sqlx::query(
        "select topic, key, payload, content_type, headers::text, deliver_after, id, created_at \
           from outbox.message",
    )
    .fetch_one(stage.pool())
    .await
    .expect("row");
    assert_eq!(row.get::<&str, _>(0), "orders.placed");
    assert_eq!(row.get::<Option<&str>, _>(1), Some("42"));
    assert_eq!(row.get::<&[u8], _>(2), b"{\"id\": 42}");
    assert_eq!(
        row.get::<Option<&str>, _>(3),
        None,
        "application/json goes without saying"
    );
    assert_eq!(row.get::<Option<&str>, _>(4), None, "so do no headers");
    assert_eq!(row.get::<Option<chrono::DateTime<chrono::Utc>>, _>(5), None);
    let id: Uuid = row.get(6);
    assert_eq!(id.get_version_num(), 7);
    let (seconds, _) = id.get_timestamp().expect("version 7").to_unix();
    let created: chrono::DateTime<chrono::Utc> = row.get(7);
    assert!(created.timestamp().abs_diff(seconds.cast_signed()) <= 1);
}

#[tokio::test]
async fn an_id_that_was_given_is_kept_and_answered() {
    let stage = Stage::new().await;
    let id = Uuid::now_v7();
    let answered: Uuid = sqlx::query_scalar("select outbox.enqueue('t', '1', id => $1)")
        .bind(id)
        .fetch_one(stage.pool())
        .await
        .expect("enqueue");
    assert_eq!(answered, id);
}

#[tokio::test]
async fn enqueue_many_keeps_the_order_and_answers_the_ids() {
    let stage = Stage::new().await;
    let many = "select outbox.enqueue_many(jsonb_agg(jsonb_build_object( \
        'topic', 't', 'payload', n, 'key', 'k', 'headers', jsonb_build_object('n', n::text)) \
        order by n)) from generate_series(1, 500) n";
    let ids: Vec<Uuid> = sqlx::query_scalar(many)
        .fetch_one(stage.pool())
        .await
        .expect("enqueue");
    let stored: Vec<(Uuid, Vec<u8>)> =
        sqlx::query_as("select id, payload from outbox.message order by seq")
            .fetch_all(stage.pool())
            .await
            .expect("rows");
    assert_eq!(stored.len(), 500);
    for (n, ((id, payload), answered)) in stored.into_iter().zip(ids).enumerate() {
        assert_eq!((id, payload), (answered, (n + 1).to_string().into_bytes()));
    }
}

#[tokio::test]
async fn a_batch_with_a_problem_names_its_place_and_writes_nothing() {
    let stage = Stage::new().await;
    for (messages, problem) in [
        (
            r#"[{"topic": "t", "payload": 1}, {"topic": "t", "payload": 1, "kye": "k"}]"#,
            "message 2: unknown field \"kye\"",
        ),
        (
            r#"[{"topic": "t", "payload": 1}, {"topic": "a b", "payload": 1}]"#,
            "message 2: topic \"a b\" has ' ' at byte 1",
        ),
        (r#"[{"topic": "t"}]"#, "message 1: payload is null"),
        (
            r#"[{"topic": "t", "payload": 1}, 7]"#,
            "message 2: is a JSON number: give an object",
        ),
        (
            r#"{"topic": "t"}"#,
            "messages is a JSON object: give a JSON array",
        ),
        (
            r#"[{"topic": "t", "payload": 1, "headers": [1]}]"#,
            "message 1: headers is a JSON array",
        ),
        (
            r#"[{"topic": "t", "payload": 1, "headers": {"n": 1}}]"#,
            "message 1: header \"n\" is a JSON number: give a text",
        ),
        (
            r#"[{"topic": "t", "payload": 1, "expires_at": "infinity"}]"#,
            "message 1: expires_at is infinity",
        ),
    ] {
        let error = sqlx::query("select outbox.enqueue_many($1::jsonb)")
            .bind(messages)
            .execute(stage.pool())
            .await
            .expect_err(problem);
        let response = error.into_database_error().expect("the server said so");
        assert!(
            response.message().starts_with(problem),
            "{response} is not {problem}"
        );
    }
    let uneven = "select outbox.enqueue_many_bytes(array['t', 't'], array[''::bytea])";
    let error = sqlx::query(uneven)
        .execute(stage.pool())
        .await
        .expect_err("uneven");
    assert!(
        error.to_string().contains("2 topics, 1 payloads"),
        "{error}"
    );
    assert_eq!(stage.number("select count(*) from outbox.message").await, 0);
}

async fn connect(stage: &Stage) -> PgConnection {
    let mut connection = PgConnection::connect(stage.database.url())
        .await
        .expect("connect");
    let settings = "set lock_timeout = '100ms'";
    sqlx::query(settings)
        .execute(&mut connection)
        .await
        .expect("set");
    connection
}

/// Enqueues in a transaction of its own.
async fn enqueue_alone(writer: &mut PgConnection, message: Message) -> Result<(), StoreError> {
    let mut tx = writer.begin().await.expect("begin");
    Outbox::default().enqueue(&mut tx, message).await?;
    tx.commit().await.expect("commit");
    Ok(())
}

/// A later writer of the key takes its seq only once the earlier one has committed.
#[tokio::test]
async fn a_strict_topic_orders_the_writers_of_a_key_and_no_others() {
    let stage = Stage::new().await;
    stage
        .run("insert into outbox.topic (name, strict) values ('strict', true), ('lax', false)")
        .await;
    let outbox = Outbox::default();
    let (mut first, mut second) = (connect(&stage).await, connect(&stage).await);
    let mut tx = first.begin().await.expect("begin");
    outbox
        .enqueue(&mut tx, Message::bytes("strict", "1").key("k"))
        .await
        .expect("enqueue");
    outbox
        .enqueue(&mut tx, Message::bytes("lax", "1").key("k"))
        .await
        .expect("enqueue");
    for free in [
        Message::bytes("strict", "2").key("other"),
        Message::bytes("strict", "2"),
        Message::bytes("lax", "2").key("k"),
    ] {
        let enqueued = enqueue_alone(&mut second, free).await;
        enqueued.expect("nothing to wait for");
    }
    let held = enqueue_alone(&mut second, Message::bytes("strict", "2").key("k")).await;
    assert!(
        held.expect_err("it waits")
            .to_string()
            .contains("lock timeout")
    );
    let batch = vec![
        Message::bytes("lax", "x"),
        Message::bytes("strict", "3").key("k"),
    ];
    let mut alone = second.begin().await.expect("begin");
    let held = outbox.enqueue_all(&mut alone, batch).await;
    assert!(
        held.expect_err("it waits")
            .to_string()
            .contains("lock timeout")
    );
    alone.rollback().await.expect("roll back");
    tx.commit().await.expect("commit");
    let enqueued = enqueue_alone(&mut second, Message::bytes("strict", "2").key("k")).await;
    enqueued.expect("free");
}

#[tokio::test]
async fn the_functions_take_no_seq_before_they_hold_a_strict_key() {
    let stage = Stage::new().await;
    stage
        .run("insert into outbox.topic (name, strict) values ('strict', true), ('lax', false)")
        .await;
    let mut holder = stage.pool().begin().await.expect("begin");
    let hold = "select outbox.enqueue(t, '1', 'k') from unnest(array['strict', 'lax']) t";
    holder.execute(hold).await.expect("enqueue");
    let mut writer = connect(&stage).await;
    for mode in [
        "set plan_cache_mode = force_custom_plan",
        "set plan_cache_mode = force_generic_plan",
    ] {
        writer.execute(mode).await.expect("set");
        for call in [
            "select outbox.enqueue($1, '1', $2)",
            "select outbox.enqueue_bytes($1, 'x', null, $2)",
        ] {
            let enqueue =
                |topic, key: Option<&'static str>| sqlx::query(call).bind(topic).bind(key);
            let held = writer.execute(enqueue("strict", Some("k"))).await;
            let held = held.expect_err("it waits").to_string();
            assert!(held.contains("lock timeout"), "{held}");
            for (topic, key) in [("strict", Some("l")), ("strict", None), ("lax", Some("k"))] {
                let free = writer.execute(enqueue(topic, key)).await;
                free.expect("nothing to wait for");
            }
        }
    }
    holder.commit().await.expect("commit");
    assert_eq!(
        stage.number("select count(*) from outbox.message").await,
        14
    );
    assert_eq!(
        stage.number("select max(seq) from outbox.message").await,
        14
    );
}

/// Two batches with the same keys in opposite order: unsorted locks would deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_of_a_strict_topic_do_not_deadlock() {
    let stage = Stage::new().await;
    stage
        .run("insert into outbox.topic (name, strict) values ('strict', true)")
        .await;
    let keyed = |n: usize| Message::bytes("strict", "x").key(n);
    let write = |reverse: bool| {
        let pool = stage.pool().clone();
        tokio::spawn(async move {
            for _ in 0..30 {
                let mut batch: Vec<Message> = (0..50).map(keyed).collect();
                if reverse {
                    batch.reverse();
                }
                let mut tx = pool.begin().await.expect("begin");
                Outbox::default()
                    .enqueue_all(&mut tx, batch)
                    .await
                    .expect("no deadlock");
                tx.commit().await.expect("commit");
            }
        })
    };
    let (a, b) = tokio::join!(write(false), write(true));
    a.expect("writer");
    b.expect("writer");
    assert_eq!(
        stage.number("select count(*) from outbox.message").await,
        3_000
    );
}

/// Writers have no privilege on the tables, so they cannot set xid or seq.
#[tokio::test]
async fn a_login_of_the_writer_role_can_enqueue_and_nothing_else() {
    let stage = Stage::new().await;
    let url = stage.database.login("outbox_writer").await.expect("login");
    let pool = PgPool::connect(&url).await.expect("connect");
    let mut tx = pool.begin().await.expect("begin");
    let outbox = Outbox::default();
    outbox
        .enqueue(&mut tx, Message::bytes("t", "1"))
        .await
        .expect("enqueue");
    let batch = vec![
        Message::bytes("t", "2").header("a", "b"),
        Message::bytes("t", "3").key("k"),
    ];
    assert_eq!(
        outbox
            .enqueue_all(&mut tx, batch)
            .await
            .expect("enqueue")
            .len(),
        2
    );
    tx.commit().await.expect("commit");
    for allowed in [
        "select outbox.enqueue('t', '1')",
        "select outbox.accept('c', gen_random_uuid())",
    ] {
        sqlx::query(allowed).execute(&pool).await.expect(allowed);
    }
    for forbidden in [
        "select * from outbox.message",
        "insert into outbox.message (id, topic, payload) values (gen_random_uuid(), 't', '')",
        "select setval('outbox.message_seq', 1)",
        "select nextval('outbox.message_seq')",
        "select outbox.refuse('x')",
        "update outbox.lease set epoch = 9",
    ] {
        let refused = sqlx::query(forbidden)
            .execute(&pool)
            .await
            .expect_err(forbidden);
        assert!(
            refused.to_string().contains("permission denied"),
            "{forbidden}: {refused}"
        );
    }
}

#[tokio::test]
async fn login_without_a_role_can_call_nothing() {
    let stage = Stage::new().await;
    let url = stage.database.login("").await.expect("login");
    let pool = PgPool::connect(&url).await.expect("connect");
    stage.run("grant usage on schema outbox to public").await;
    for call in [
        "select outbox.enqueue('t', '1')",
        "select outbox.enqueue_bytes('t', '', 'x')",
        "select outbox.enqueue_many('[]')",
        "select outbox.enqueue_many_bytes('{}', '{}')",
        "select outbox.accept('c', gen_random_uuid())",
        "insert into outbox.outgoing (id, topic, payload) values (gen_random_uuid(), 't', '')",
    ] {
        let refused = sqlx::query(call).execute(&pool).await.expect_err(call);
        assert!(
            refused.to_string().contains("permission denied"),
            "{call}: {refused}"
        );
    }
}

/// With an unpinned search path, a caller's function could replace a built-in one.
#[tokio::test]
async fn a_callers_search_path_changes_nothing() {
    let stage = Stage::new().await;
    let url = stage.database.login("outbox_writer").await.expect("login");
    stage
        .run(
            "create schema evil; grant all on schema evil to public; \
        create function evil.octet_length(text) returns int language sql as 'select 1/0'; \
        create function evil.octet_length(bytea) returns int language sql as 'select 1/0'",
        )
        .await;
    let mut connection = PgConnection::connect(&url).await.expect("connect");
    sqlx::query("set search_path = evil, pg_catalog")
        .execute(&mut connection)
        .await
        .expect("set");
    let mut tx = connection.begin().await.expect("begin");
    Outbox::default()
        .enqueue(&mut tx, Message::bytes("t", "1"))
        .await
        .expect("enqueue");
}

#[tokio::test]
async fn call_outside_a_transaction_is_rejected_with_a_hint() {
    let stage = Stage::new().await;
    let mut connection = stage.pool().acquire().await.expect("connect");
    let outbox = Outbox::default();
    let message = || Message::bytes("t", "1");
    for refused in [
        outbox.enqueue(&mut connection, message()).await.map(drop),
        outbox
            .enqueue_all(&mut connection, [message()])
            .await
            .map(drop),
    ] {
        let error = refused.expect_err("no transaction");
        assert!(matches!(error, StoreError::Refused { .. }), "{error}");
        assert!(error.to_string().contains("pool.begin()"), "{error}");
    }
    assert_eq!(stage.number("select count(*) from outbox.message").await, 0);
}

#[tokio::test]
async fn enqueue_after_a_commit_statement_is_rejected() {
    let stage = Stage::new().await;
    let mut tx = stage.pool().begin().await.expect("begin");
    let (outbox, message) = (Outbox::default(), || Message::bytes("t", "1"));
    outbox.enqueue(&mut tx, message()).await.expect("enqueue");
    let commit = sqlx::raw_sql("commit").execute(&mut *tx).await;
    commit.expect("commit");
    let one = outbox.enqueue(&mut tx, message()).await.map(drop);
    let all = outbox.enqueue_all(&mut tx, [message()]).await.map(drop);
    for rejected in [one, all] {
        assert!(matches!(rejected, Err(StoreError::Refused { .. })));
    }
    assert_eq!(stage.number("select count(*) from outbox.message").await, 1);
}

#[tokio::test]
async fn a_transaction_begun_by_a_plain_statement_is_one_too() {
    let stage = Stage::new().await;
    let mut connection = stage.pool().acquire().await.expect("connect");
    let begun = sqlx::raw_sql("begin").execute(&mut *connection).await;
    begun.expect("begin");
    Outbox::default()
        .enqueue(&mut connection, Message::bytes("t", "1"))
        .await
        .expect("enqueue");
    let ended = sqlx::raw_sql("rollback").execute(&mut *connection).await;
    ended.expect("roll back");
    assert_eq!(stage.number("select count(*) from outbox.message").await, 0);
}

#[tokio::test]
async fn an_invalid_message_leaves_the_transaction_usable() {
    let stage = Stage::new().await;
    let mut tx = stage.pool().begin().await.expect("begin");
    let outbox = Outbox::default();
    let invalid = outbox
        .enqueue(&mut tx, Message::bytes("", ""))
        .await
        .expect_err("empty topic");
    assert!(matches!(invalid, StoreError::Invalid(_)), "{invalid}");
    outbox
        .enqueue(&mut tx, Message::bytes("t", ""))
        .await
        .expect("enqueue");
    tx.commit().await.expect("commit");
    assert_eq!(stage.number("select count(*) from outbox.message").await, 1);
}
