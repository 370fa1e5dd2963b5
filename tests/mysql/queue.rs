//! The consumer's queue beside the procedures of migration 4, which know nothing of its lanes.
//! `clients/conformance` tests what it has in common with PostgreSQL's.

use outbox_core::Admin;
use outbox_migrations::Tool;
use outbox_mysql::{MySqlInbox, MySqlStore, Role};
use outbox_tests::mysql::{Flavor, TestDb};
use sqlx::mysql::MySqlRow;
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, Row};

on_each_server! {
    rows_deferred_before_and_after_the_upgrade_are_fetched,
    stores_share_a_lane_until_a_scripts_upgrade_is_completed,
    blocked_keys_are_not_walked_and_one_resent_copy_releases_its_key,
    attempt_that_finds_its_row_locked_does_not_count_as_begun,
    each_role_has_its_part_of_the_queue,
    inbox_alone_has_the_same_roles_and_later_gets_an_outbox,
    fetch_keeps_the_session_and_skips_a_row_that_is_being_applied,
}

pub(crate) struct Login(MySqlConnection);

impl Login {
    pub(crate) async fn new(url: &str) -> Self {
        Self(MySqlConnection::connect(url).await.expect("connect"))
    }

    pub(crate) async fn try_run(&mut self, sql: &str) -> sqlx::Result<Vec<MySqlRow>> {
        self.0.fetch_all(AssertSqlSafe(sql.to_owned())).await
    }

    /// Returns one column of the rows, as text.
    pub(crate) async fn column(&mut self, sql: &str, column: usize) -> Vec<String> {
        let rows = self.try_run(sql).await;
        let rows = rows.unwrap_or_else(|error| panic!("{sql}: {error}"));
        let text = |row: &MySqlRow| row.get_unchecked::<Option<String>, _>(column);
        rows.iter().filter_map(text).collect()
    }

    pub(crate) async fn run(&mut self, sql: &str) {
        self.column(sql, 0).await;
    }

    /// Returns the payloads, sorted.
    async fn fetch(&mut self, rows: u32) -> Vec<String> {
        let call = format!("call outbox_inbox_fetch('c', repeat('a', 32), '', {rows})");
        let mut payloads = self.column(&call, 6).await;
        payloads.sort();
        payloads
    }

    /// Defers as a process of 1.0.0 does. With an error, the message dies and blocks its key.
    pub(crate) async fn defer(&mut self, id: u32, key: &str, error: &str) {
        let reference = reference(id, 0, key);
        self.run(&format!(
            "call outbox_inbox_defer('c', {reference}, 't', 0, {id}, '{key}', '{id}', null, '{{}}', \
             '{{}}', {id}, null, {error}, null, null, 3, 1000, true)"
        ))
        .await;
    }

    /// Returns the sum of the session's status counters whose names match `pattern`.
    pub(crate) async fn counted(&mut self, pattern: &str) -> u64 {
        let query = format!("show session status where variable_name regexp '{pattern}'");
        let counts = self.column(&query, 1);
        let counts = counts.await.into_iter();
        counts.map(|n| n.parse::<u64>().expect("a count")).sum()
    }
}

/// Returns an expression for a reference.
pub(crate) fn reference(id: u32, copy: u32, key: &str) -> String {
    format!("concat('{id:032x}{copy:032x}', left(sha2('{key}', 256), 32))")
}

/// Returns the call that appends a message whose key has one letter and whose id has one digit.
fn append(id: u32, key: &str) -> String {
    let reference = reference(id, 0, key);
    format!(
        "call outbox_inbox_append('c', 'i', 'd', 1, \
         json_array(json_array({reference}, {id}, {id}, null, 0, 1, 1, 2)), '{key}{id}{{}}')"
    )
}

pub(crate) async fn inbox_alone(flavor: Flavor) -> (TestDb, Login) {
    let db = TestDb::new(flavor).await;
    let inbox = MySqlInbox::new(db.pool().clone());
    inbox.migrate().await.expect("migrate");
    let root = Login::new(&db.url()).await;
    (db, root)
}

async fn rows_deferred_before_and_after_the_upgrade_are_fetched(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    db.install_released(4).await;
    let mut root = Login::new(&db.url()).await;
    root.defer(1, "a", "null").await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    store.migrate().await.expect("migrate");
    assert_eq!(root.fetch(9).await, ["1"]);

    root.defer(2, "b", "null").await;
    root.run(&append(3, "b")).await;
    assert_eq!(root.fetch(9).await, ["1", "2", "3"]);
    let warnings = root.column("call outbox_inbox_check('c')", 0).await;
    assert_eq!(warnings, [""; 0]);

    // An older process applies what it deferred.
    root.fetch(0).await;
    let due = root.column("call outbox_inbox_due('c')", 0).await;
    let claim = format!("call outbox_inbox_claim('c', '{}', 0, 0, 0)", due.concat());
    assert!(root.column(&claim, 0).await[0].starts_with("aa "));
    assert_eq!(root.fetch(9).await, ["3"]);
}

/// The script keeps the `outbox_inbox_claim_one` of migration 4, which knows no store's lane.
async fn stores_share_a_lane_until_a_scripts_upgrade_is_completed(flavor: Flavor) {
    const HEADERS: &str = r#"{"outbox-store": "s"}"#;
    let db = TestDb::new(flavor).await;
    db.install_released(4).await;
    db.run(&Tool::Sqlx.mysql_script()).await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    let mut root = Login::new(&db.url()).await;
    for (id, key, is_shared) in [(10, "a", true), (20, "b", false)] {
        let [first, second] = [id, id + 1].map(|id| reference(id, 0, key));
        let (appended, size) = (reference(id + 2, 0, "own lane"), HEADERS.len());
        root.run(&format!(
            "call outbox_inbox_requeue('c', {first}, 't', 0, 0, '{key}', '', null, '{HEADERS}', \
                 '{{}}', 0, null, 'failed', 1000, null, 3, true, true); \
             call outbox_inbox_append('c', 'i', 'd', 1, \
                 json_array(json_array({appended}, 0, 0, null, 0, 2, 0, {size})), '{id}{HEADERS}')"
        ))
        .await;
        let claim = format!("call outbox_inbox_claim('c', {second}, null, 0, 0)");
        assert!(root.column(&claim, 0).await[0].starts_with("s "));
        let in_own_lanes = "select count(*) from outbox_inbox_deferred \
             where lane <> unhex(left(sha2(record_key, 256), 32))";
        assert_eq!(db.number(in_own_lanes).await, if is_shared { 0 } else { 2 });
        let findings = store.doctor().await.expect("doctor");
        assert_eq!(
            findings.iter().any(|f| f.text.contains("kept older")),
            is_shared
        );
        store.migrate().await.expect("migrate");
    }
}

async fn blocked_keys_are_not_walked_and_one_resent_copy_releases_its_key(flavor: Flavor) {
    const KEYS: u64 = 2_000;
    let (db, mut root) = inbox_alone(flavor).await;
    // Deleted index entries now stay, and mislead the optimizer's estimates.
    let mut report = Login::new(&db.url()).await;
    report
        .run("start transaction with consistent snapshot")
        .await;
    root.run(&format!(
        "insert into outbox_inbox_dead (consumer, message_id, topic, record_partition, \
                record_offset, payload, headers, attempts, error, dead_at) \
         select 'c', unhex(left(sha2(n, 256), 32)), 't', 0, n, '', '{{}}', 1, '', now() \
           from json_table(concat('[0', repeat(',0', {KEYS}), ']'), '$[*]' \
                           columns (n for ordinality)) j; \
         insert into outbox_inbox_deferred (consumer, lane, position, message_id, copy, \
                record_partition, record_offset, payload, envelope, created_at, attempts, crashes, \
                alone, blocked) \
         select 'c', message_id, 0, message_id, message_id, 0, 0, '', '', now(), 1, 0, 0, 1 \
           from outbox_inbox_dead"
    ))
    .await;
    root.defer(1, "a", "'invalid'").await;
    root.defer(2, "a", "null").await;
    assert!(root.fetch(9).await.is_empty());
    let before = root.counted("Handler_read").await;
    assert!(root.fetch(9).await.is_empty());
    let reads = root.counted("Handler_read").await - before;
    assert!(reads < KEYS / 4, "an idle fetch read {reads} rows");
    report.run("rollback").await;

    let resent = reference(1, 1, "a");
    root.run(&format!(
        "call outbox_inbox_claim('c', {resent}, null, 0, 0)"
    ))
    .await;
    assert_eq!(root.fetch(9).await, ["2"]);
}

async fn attempt_that_finds_its_row_locked_does_not_count_as_begun(flavor: Flavor) {
    let (db, mut root) = inbox_alone(flavor).await;
    root.run(&append(1, "a")).await;
    let mut fetching = Login::new(&db.url()).await;
    fetching
        .run("start transaction; select 1 from outbox_inbox_deferred for update")
        .await;
    let job = reference(1, 0, "a");
    root.run(&format!("call outbox_inbox_start('c', {job}, 'run', true)"))
        .await;
    let claim = format!("call outbox_inbox_claim('c', {job}, 0, true, 0)");
    assert!(root.column(&claim, 0).await[0].starts_with("w "));
    fetching.run("rollback").await;
    let begun = "select count(*) from outbox_inbox_started";
    assert_eq!(db.number(begun).await, 0);
}

async fn each_role_has_its_part_of_the_queue(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    db.migrated().await.create_roles().await.expect("roles");
    use_each_role(&db).await;
}

async fn inbox_alone_has_the_same_roles_and_later_gets_an_outbox(flavor: Flavor) {
    let db = TestDb::new(flavor).await;
    let store = MySqlStore::connect(&db.url()).await.expect("connect");
    store.migrate_inbox().await.expect("install");
    store.create_inbox_roles().await.expect("roles");
    store.migrate_inbox().await.expect("again");
    use_each_role(&db).await;
    store.migrate().await.expect("add the outbox");
    let queued = "select count(*) from outbox_inbox_deferred";
    assert_eq!(db.number(queued).await, 3);
    let error = store.migrate_inbox().await.expect_err("not alone");
    assert!(error.to_string().contains("has an outbox"), "{error}");
}

async fn use_each_role(db: &TestDb) {
    let login = async |role| Login::new(&db.login(role).await).await;
    let (mut writer, mut reader) = (login(Role::Writer).await, login(Role::Reader).await);
    let (mut relay, mut operator) = (login(Role::Relay).await, login(Role::Operator).await);
    let redrive = "call outbox_inbox_redrive(1, null, null)";
    let release = "call outbox_inbox_release('c', null, null)";

    writer.defer(1, "a", "'invalid'").await;
    assert_eq!(operator.column(redrive, 1).await, ["no_reader"]);
    assert_eq!(relay.column(&append(2, "a"), 2).await, ["a"]);
    assert_eq!(operator.column(redrive, 1).await, ["queued"]);
    operator.run(release).await;
    Login::new(&db.url()).await.defer(3, "b", "null").await;
    assert_eq!(reader.column("call outbox_inbox_queues()", 1).await, ["3"]);
    assert_eq!(writer.fetch(9).await, ["1", "2"], "3 is another login's");

    let fetch = "call outbox_inbox_fetch('c', repeat('b', 32), '', 9)";
    for denied in [
        writer.try_run(&append(4, "a")).await,
        writer.try_run(redrive).await,
        relay.try_run(release).await,
        reader.try_run(fetch).await,
    ] {
        let error = denied.expect_err("denied").to_string();
        assert!(error.contains("denied"), "{error}");
    }
}

async fn fetch_keeps_the_session_and_skips_a_row_that_is_being_applied(flavor: Flavor) {
    let (db, mut root) = inbox_alone(flavor).await;
    root.run("set session group_concat_max_len = 5, session innodb_lock_wait_timeout = 7")
        .await;
    root.run(&append(1, "a")).await;
    root.run(&append(2, "b")).await;
    let (mut handler, first) = (Login::new(&db.url()).await, reference(1, 0, "a"));
    let claim = format!("start transaction; call outbox_inbox_claim('c', {first}, 0, 0, 0)");
    handler.run(&claim).await;
    root.run(&append(3, "a")).await;
    assert_eq!(root.fetch(1).await, ["2"]);

    let invalid = "call outbox_inbox_fetch('c', repeat('a', 32), 'xyz', 1)";
    let error = root.try_run(invalid).await.expect_err("not a lane");
    assert!(error.to_string().contains("32 hex digits"), "{error}");
    let settings = "select concat(@@group_concat_max_len, ' ', @@innodb_lock_wait_timeout)";
    assert_eq!(root.column(settings, 0).await, ["5 7"]);
}
