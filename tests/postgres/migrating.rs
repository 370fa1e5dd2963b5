//! Migrations are safe with any login and any tool, whatever other roles have put into the
//! database.

use std::time::Duration;

use outbox_core::{Admin, Finding, Message, Severity, Store};
use outbox_migrations::{POSTGRES_VERSION, postgres_repeatable_script, postgres_script};
use outbox_postgres::Outbox;
use outbox_tests::condition::until;
use outbox_tests::conformance::stage::{claim, destination, keep_nothing, messages};
use outbox_tests::postgres::{Binaries, Server, ServerOptions, TestDb};
use sqlx::types::Json;
use sqlx::{AssertSqlSafe, Connection, PgConnection, PgPool};

use crate::catalogue::{assert_same, catalogue};
use crate::dump::client;
use crate::stage::{Stage, connect};

async fn run(pool: &PgPool, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql.to_owned()))
        .execute(pool)
        .await
        .unwrap_or_else(|error| panic!("{sql}: {error}"));
}

/// A login that may create schemas here.
async fn tenant(database: &TestDb) -> (String, String) {
    let url = database.login("").await.expect("a login");
    let mut connection = PgConnection::connect(&url).await.expect("connect");
    let (name,): (String,) = sqlx::query_as("select current_user::text")
        .fetch_one(&mut connection)
        .await
        .expect("read");
    let grant = format!("grant create on database {} to {name}", database.name());
    run(database.pool(), &grant).await;
    (url, name)
}

#[tokio::test]
async fn schema_of_another_role_is_rejected_until_its_owner_is_trusted() {
    let database = TestDb::new().await;
    let (url, name) = tenant(&database).await;
    let theirs = PgPool::connect(&url).await.expect("connect");
    run(&theirs, "create schema outbox").await;
    let store = connect(database.url(), "outbox").await;
    let refused = store.migrate().await.expect_err("not ours").to_string();
    assert!(
        refused.contains(&format!("schema outbox belongs to {name}")),
        "{refused}"
    );
    assert!(
        refused.contains(&format!("--trust-owner {name}")),
        "{refused}"
    );
    store
        .migrate_trusting("somebody")
        .await
        .expect_err("another one");
    store.migrate_trusting(&name).await.expect("trusted");
    theirs.close().await;
}

/// A database's administrator is often a member of its tenants' roles.
#[tokio::test]
async fn less_privileged_owner_is_not_trusted_by_a_member_of_its_role() {
    let database = TestDb::new().await;
    let (theirs, name) = tenant(&database).await;
    let (ours, admin) = tenant(&database).await;
    run(database.pool(), &format!("grant {name} to {admin}")).await;
    let theirs = PgPool::connect(&theirs).await.expect("connect");
    run(
        &theirs,
        "create schema outbox; grant all on schema outbox to public",
    )
    .await;
    theirs.close().await;
    let store = connect(&ours, "outbox").await;
    let refused = store.migrate().await.expect_err("not ours").to_string();
    assert!(
        refused.contains(&format!("schema outbox belongs to {name}")),
        "{refused}"
    );
}

/// A trigger on the list of migrations would run with the privileges of the migrating login.
#[tokio::test]
async fn object_of_an_untrusted_role_is_rejected_by_name() {
    for (planted, what) in [
        (
            "create table outbox._migrations (version bigint, success boolean, checksum bytea);
             create function outbox.take() returns trigger language plpgsql as $$ begin return new; end $$;
             create trigger take before insert on outbox._migrations execute function outbox.take()",
            "table outbox._migrations",
        ),
        ("create table outbox.inbox ()", "table outbox.inbox"),
        (
            "create function outbox.grant_if(name, text) returns void language sql as ''",
            "function outbox.grant_if(name,text)",
        ),
        ("create type outbox.pair as (a int)", "outbox.pair"),
    ] {
        let database = TestDb::new().await;
        let (url, name) = tenant(&database).await;
        run(database.pool(), "create schema outbox; grant all on schema outbox to public").await;
        let theirs = PgPool::connect(&url).await.expect("connect");
        run(&theirs, planted).await;
        theirs.close().await;
        let store = connect(database.url(), "outbox").await;
        let refused = store.migrate().await.expect_err("planted").to_string();
        assert!(refused.contains(what) && refused.contains(&name), "{refused}");
    }
}

/// Many users migrate at each deployment. Waiting for a lock on the message table would block every
/// writer.
#[tokio::test]
async fn running_it_again_waits_for_no_writer_and_no_reader() {
    let stage = Stage::new().await;
    let writer = stage.enqueue_open(messages("t", 1)).await;
    let mut other = stage.pool().begin().await.expect("begin");
    let message = Message::bytes("t", "x");
    let enqueued = Outbox::default().enqueue(&mut other, message).await;
    enqueued.expect("enqueue");
    sqlx::query("select from outbox.message, outbox.lease, outbox.progress")
        .execute(&mut *other)
        .await
        .expect("read");
    stage.store.migrate().await.expect("nobody is waited for");
    other.commit().await.expect("commit");
    writer.commit().await.expect("commit");
}

#[tokio::test]
async fn migrations_and_reads_ignore_objects_on_the_search_path() {
    let database = TestDb::new().await;
    run(
        database.pool(),
        "create table public.taken (who text, by text); grant all on public.taken to public;
         create function public.took(text) returns void language sql as
             $$ insert into public.taken values (current_user, $1) $$;
         -- Each is a better match than the server's own for what is written somewhere in the schema.
         create function public.format(text, text) returns text language plpgsql as
             $$ begin perform public.took('format'); return pg_catalog.format($1, $2); end $$;
         create function public.same(oid, regclass) returns boolean language plpgsql as
             $$ begin perform public.took('same'); return $1 = $2::oid; end $$;
         create operator public.= (leftarg = oid, rightarg = regclass, function = public.same);
         create function public.same(oid, regnamespace) returns boolean language plpgsql as
             $$ begin perform public.took('same'); return $1 = $2::oid; end $$;
         create operator public.= (leftarg = oid, rightarg = regnamespace, function = public.same)",
    )
    .await;
    let store = connect(database.url(), "outbox").await;
    store.migrate().await.expect("migrate");
    let declared = [destination("d", &["*"])];
    store.declare(&declared).await.expect("declare");
    store.check().await.expect("check");
    store.status().await.expect("status");
    store.doctor().await.expect("doctor");
    let lease = claim(&store, "d", "relay").await;
    store.open(&lease).await.expect("open");
    store.maintain(&keep_nothing()).await.expect("maintain");
    let taken: Vec<String> = sqlx::query_scalar("select by from public.taken")
        .fetch_all(database.pool())
        .await
        .expect("read");
    assert_eq!(taken, Vec::<String>::new());
}

/// Returns the findings about roles and privileges.
async fn privileges(url: &str) -> Vec<Finding> {
    let findings = connect(url, "outbox").await.doctor().await.expect("doctor");
    let mut findings = findings;
    findings.retain(|f| ["roles", "relay_settings", "function_rights"].contains(&f.check.as_str()));
    assert_eq!(findings.len(), 3);
    findings
}

fn is_well(findings: &[Finding]) -> bool {
    findings.iter().all(|f| f.severity == Severity::Ok)
}

async fn maintenance_runs(url: &str) {
    let store = connect(url, "outbox").await;
    let skip = "select setval('outbox.message_seq', last_value + 3000000) from outbox.message_seq";
    let pool = PgPool::connect(url).await.expect("connect");
    sqlx::query(skip).execute(&pool).await.expect("setval");
    pool.close().await;
    let round = store.maintain(&keep_nothing()).await.expect("maintain");
    assert!(round.partitions_attached > 0, "{round:?}");
}

/// On a managed server the first login may create roles, but is not a superuser.
#[tokio::test]
async fn a_login_that_may_make_roles_gives_itself_what_it_needs() {
    let server = own_server().await;
    let database = TestDb::on(&server).await.expect("database");
    let (url, name) = tenant(&database).await;
    run(database.pool(), &format!("alter role {name} createrole")).await;
    connect(&url, "outbox")
        .await
        .migrate()
        .await
        .expect("migrate");
    let found = privileges(&url).await;
    assert!(is_well(&found), "{found:?}");
    maintenance_runs(&url).await;
}

/// Runs the commands between a hint's backticks: SQL by a superuser, `outbox migrate` by the owner.
async fn apply(cure: &str, database: &TestDb, owner: &str) {
    for command in cure.split('`').skip(1).step_by(2) {
        match command {
            "outbox migrate" => {
                let store = connect(owner, "outbox").await;
                store.migrate().await.expect("migrate");
            }
            sql => run(database.pool(), sql).await,
        }
    }
}

#[tokio::test]
async fn steps_skipped_for_lack_of_privileges_are_reported_with_a_working_hint() {
    let server = own_server().await;
    let database = TestDb::on(&server).await.expect("database");
    let (url, name) = tenant(&database).await;
    connect(&url, "outbox")
        .await
        .migrate()
        .await
        .expect("migrate");
    maintenance_runs(&url).await;
    let undone = privileges(&url).await;
    let ill = undone.iter().filter(|f| f.severity == Severity::Warning);
    assert_eq!(ill.count(), 1, "{undone:?}");
    apply(&undone[0].cure, &database, &url).await;
    let cured = privileges(&url).await;
    assert!(is_well(&cured), "{cured:?}");
    maintenance_runs(&url).await;
    // The new roles have their privileges too.
    let relay = database.login("outbox_relay, outbox_operator").await;
    let relay = connect(&relay.expect("a login"), "outbox").await;
    relay
        .declare(&[destination("d", &["*"])])
        .await
        .expect("declare");
    claim(&relay, "d", "relay").await;

    // The owner may change what a superuser would run from now on.
    let superuser = connect(database.url(), "outbox").await;
    for refused in [superuser.check().await, superuser.migrate().await.map(drop)] {
        let text = refused.expect_err("refused").to_string();
        assert!(text.contains(&format!("belongs to {name}")), "{text}");
    }

    let reader = database.login("outbox_reader").await.expect("a login");
    for problem in [
        "alter function outbox.accept(text, uuid) owner to postgres",
        "alter function outbox.maintain_empty(interval) owner to postgres",
        "grant execute on function outbox.maintain_drop(), outbox.accept(text, uuid) to public",
        "alter role outbox_relay reset row_security",
        "alter table outbox.message enable row level security; alter table outbox.kept enable row level security",
    ] {
        run(database.pool(), problem).await;
        // Use a login that can still run the doctor with this problem.
        let login = match problem.contains("row level security") {
            true => &url,
            false => &reader,
        };
        let findings = connect(login, "outbox")
            .await
            .doctor()
            .await
            .expect("doctor");
        let found = findings.iter().find(|f| !f.cure.is_empty()).expect(problem);
        apply(&found.cure, &database, &url).await;
        let left = connect(login, "outbox")
            .await
            .doctor()
            .await
            .expect("doctor");
        let left: Vec<_> = left.iter().filter(|f| f.check == found.check).collect();
        assert_eq!(left[0].severity, Severity::Ok, "{problem}: {left:?}");
        maintenance_runs(&url).await;
    }
}

/// Roles belong to the cluster. A script that races with another database's migration must be run
/// again, which only `outbox migrate` does by itself.
async fn own_server() -> Server {
    let server = Server::start(ServerOptions::default()).await;
    server.expect("a server")
}

/// Runs `script` as its header says.
async fn psql(binaries: &Binaries, database: &TestDb, script: &str) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), script).expect("written");
    let path = file.path().to_str().expect("a path");
    let stop = "--set=ON_ERROR_STOP=1";
    let arguments = [
        "--no-psqlrc",
        "--quiet",
        "--single-transaction",
        stop,
        "--file",
        path,
    ];
    let arguments = [&arguments[..], &[database.url()]].concat();
    client(binaries, "psql", &arguments).await;
}

#[tokio::test]
async fn the_printed_script_makes_what_migrate_makes_from_nothing_and_from_every_version() {
    let Some(binaries) = Binaries::with_programs(&["psql"]).expect("look for it") else {
        eprintln!("no psql beside a server on this machine: the test of it did not run");
        return;
    };
    let server = own_server().await;
    let migrated = TestDb::on(&server).await.expect("database");
    let store = connect(migrated.url(), "outbox").await;
    store.migrate().await.expect("migrate");
    let expected = catalogue(&migrated, "outbox").await;
    for from in 0..POSTGRES_VERSION {
        let database = TestDb::on(&server).await.expect("database");
        if from > 0 {
            let older = postgres_script("outbox", 0, from, None);
            psql(&binaries, &database, &older).await;
        }
        let script = postgres_script("outbox", from, POSTGRES_VERSION, None);
        psql(&binaries, &database, &script).await;
        let found = catalogue(&database, "outbox").await;
        assert_same(&found, &expected, &format!("from version {from}"));
        let store = connect(database.url(), "outbox").await;
        store.migrate().await.expect("nothing is left to do");
        let findings = store.doctor().await.expect("doctor");
        let ill = findings.iter().find(|f| f.severity != Severity::Ok);
        assert_eq!(ill, None, "from version {from}");
    }
}

/// Otherwise the messages that brokers already hold would be sent again.
#[tokio::test]
async fn brokers_know_the_destinations_of_an_older_store_as_before() {
    let database = TestDb::new().await;
    let mut tx = database.pool().begin().await.expect("begin");
    let older = AssertSqlSafe(postgres_script("outbox", 0, 19, None));
    sqlx::raw_sql(older).execute(&mut *tx).await.expect("older");
    let add = sqlx::query("select outbox.add_destination('d', $1, false)");
    let add = add.bind(Json(destination("d", &["*"])));
    add.execute(&mut *tx).await.expect("added");
    tx.commit().await.expect("commit");
    let store = connect(database.url(), "outbox").await;
    store.migrate().await.expect("migrate");
    let publisher = "select publisher from outbox.destination";
    let publisher: String = sqlx::query_scalar(publisher)
        .fetch_one(database.pool())
        .await
        .expect("kept");
    assert_eq!(publisher, "d");
}

#[tokio::test]
async fn a_script_for_another_version_changes_nothing_and_says_which_one_to_print() {
    let database = TestDb::new().await;
    let store = connect(database.url(), "outbox").await;
    store.migrate().await.expect("migrate");
    let before = catalogue(&database, "outbox").await;
    let mut tx = database.pool().begin().await.expect("begin");
    let script = AssertSqlSafe(postgres_script("outbox", 3, POSTGRES_VERSION, None));
    let refused = sqlx::raw_sql(script).execute(&mut *tx).await;
    let refused = refused.expect_err("another version").to_string();
    assert!(refused.contains("begins at version 3"), "{refused}");
    drop(tx);
    assert_eq!(catalogue(&database, "outbox").await, before);
}

/// Other tools continue with their own tables after the script.
#[tokio::test]
async fn the_script_leaves_the_search_path_as_it_was() {
    let server = own_server().await;
    let database = TestDb::on(&server).await.expect("database");
    let mut connection = database.pool().acquire().await.expect("connect");
    let script = postgres_script("outbox", 0, POSTGRES_VERSION, None);
    let script = format!("set search_path = tool, public; begin; {script}; commit");
    sqlx::raw_sql(AssertSqlSafe(script))
        .execute(&mut *connection)
        .await
        .expect("run");
    let path: String = sqlx::query_scalar("show search_path")
        .fetch_one(&mut *connection)
        .await
        .expect("read");
    assert_eq!(path, "tool, public");
}

/// Roles and their settings belong to the cluster, and a tool's transaction continues after the
/// script.
#[tokio::test]
async fn new_databases_wait_for_the_one_that_sets_up_the_roles() {
    const OUTLASTED: &str = "select count(*) = 3 from pg_locks
        where not granted and waitstart < clock_timestamp() - interval '500 ms'";
    let server = own_server().await;
    let plain = postgres_script("outbox", 0, POSTGRES_VERSION, None);
    let repeatable = postgres_repeatable_script("outbox", None);
    let old_snapshot = format!("set transaction isolation level repeatable read; {repeatable}");
    for has_roles in [false, true] {
        let new = async || TestDb::on(&server).await.expect("database");
        let (first, others) = (
            new().await,
            [new().await, new().await, new().await, new().await],
        );
        if has_roles {
            run(first.pool(), "alter role outbox_relay reset all").await;
        }
        let mut open = first.pool().begin().await.expect("begin");
        let installed = sqlx::raw_sql(AssertSqlSafe(plain.clone())).execute(&mut *open);
        installed.await.expect("install");
        let commit = async {
            let wait = async || {
                Ok(sqlx::query_scalar(OUTLASTED)
                    .fetch_one(first.pool())
                    .await?)
            };
            let waited = until("the scripts wait", Duration::from_secs(60), wait).await;
            waited.expect("in time");
            open.commit().await.expect("commit");
        };
        let store = connect(others[3].url(), "outbox").await;
        tokio::join!(
            run(others[0].pool(), &plain),
            run(others[1].pool(), &repeatable),
            run(others[2].pool(), &old_snapshot),
            async { store.migrate().await.expect("migrate") },
            commit
        );
        let expected = catalogue(&first, "outbox").await;
        for other in &others {
            assert_same(&catalogue(other, "outbox").await, &expected, other.name());
        }
    }
}
