//! An upgraded schema equals a new one, which is installed from the files in `migrations/schema`.

use outbox_core::{Admin, Inbox};
use outbox_migrations::{POSTGRES_CONSUMERS, POSTGRES_INBOX, in_schema};
use outbox_postgres::PostgresInbox;
use outbox_tests::postgres::{Server, ServerOptions, TestDb};
use uuid::Uuid;

use super::{By, FIRST_INBOX, install_3d6b46d, run, script_of_974c535, upgrade};
use crate::catalogue::{assert_same, catalogue};
use crate::stage::{connect, migrated};

/// Checksums depend on the schema's name. This one needs quotes everywhere.
const SCHEMA: &str = "My \"Outbox's\"";

/// Roles belong to the cluster, and these tests change them.
async fn own_server() -> Server {
    let server = Server::start(ServerOptions::default()).await;
    server.expect("a server")
}

/// Returns a new database, and the URL of `owner` or of a superuser.
async fn database(server: &Server, owner: Option<&str>) -> (TestDb, String) {
    let database = TestDb::on(server).await.expect("database");
    let Some(owner) = owner else {
        let url = database.url().to_owned();
        return (database, url);
    };
    let grant = format!("grant create on database {} to {owner}", database.name());
    run(database.url(), &grant).await.expect("grant");
    let url = database.url_as(owner);
    (database, url)
}

async fn every_upgrade_equals_a_new_schema(server: &Server, owner: Option<&str>) {
    let (fresh, url) = database(server, owner).await;
    upgrade(&url, SCHEMA, 0, By::Migrate).await;
    let expected = catalogue(&fresh, SCHEMA).await;
    // Whether 3d6b46d created the schema, and the version at which the upgrade starts.
    for (first_release, from) in [(true, 6), (true, 21), (false, 21)] {
        for by in [By::Migrate, By::Script] {
            let (database, url) = database(server, owner).await;
            if first_release {
                install_3d6b46d(&url, SCHEMA).await;
            }
            if from == 21 {
                script_of_974c535(&url, SCHEMA, if first_release { 6 } else { 0 }).await;
            }
            upgrade(&url, SCHEMA, from, by).await;
            let case = format!("created by 3d6b46d: {first_release}, from {from} by {by:?}");
            assert_same(&catalogue(&database, SCHEMA).await, &expected, &case);
        }
    }
}

#[tokio::test]
async fn upgraded_schema_of_a_superuser_equals_a_new_one() {
    every_upgrade_equals_a_new_schema(&own_server().await, None).await;
}

#[tokio::test]
async fn upgraded_schema_of_an_owner_equals_a_new_one() {
    let server = own_server().await;
    let create = "create role app login createrole";
    run(&server.url("postgres"), create).await.expect("role");
    every_upgrade_equals_a_new_schema(&server, Some("app")).await;
}

/// Release 3d6b46d gave functions and the message table to these roles when it could.
#[tokio::test]
async fn upgraded_schema_of_a_member_of_the_owning_roles_equals_a_new_one() {
    let server = own_server().await;
    let create = "create role outbox_owner; create role outbox_maintainer;
                  create role app login createrole in role outbox_owner, outbox_maintainer";
    run(&server.url("postgres"), create).await.expect("roles");
    every_upgrade_equals_a_new_schema(&server, Some("app")).await;
}

#[tokio::test]
async fn superuser_rejects_tables_that_a_login_can_change_as_outbox_maintainer() {
    let server = own_server().await;
    let (_database, url) = database(&server, None).await;
    install_3d6b46d(&url, "outbox").await;
    let store = connect(&url, "outbox").await;
    let older = store.status().await.expect_err("older").to_string();
    assert!(older.ends_with("run `outbox migrate`"), "{older}");
    let create = "create role app login in role outbox_maintainer";
    run(&url, create).await.expect("role");
    let rejected = store.migrate().await.expect_err("untrusted").to_string();
    assert!(
        rejected.contains("belongs to outbox_maintainer"),
        "{rejected}"
    );
    store.migrate_trusting("app").await.expect("trusted");
}

#[tokio::test]
async fn store_in_schema_public_is_upgraded_unless_other_functions_would_be_revoked() {
    let server = own_server().await;
    let create = "create role app login createrole";
    run(&server.url("postgres"), create).await.expect("role");
    for owner in [None, Some("app")] {
        let (database, url) = database(&server, owner).await;
        if owner.is_some() {
            let give = format!("alter database {} owner to app", database.name());
            run(database.url(), &give).await.expect("owner");
        }
        install_3d6b46d(&url, "public").await;
        let own = "create function public.price() returns int return 1";
        run(&url, own).await.expect("function");
        let store = connect(&url, "public").await;
        let rejected = store.migrate().await.expect_err("shared").to_string();
        assert!(
            rejected.contains("--trust-owner pg_database_owner"),
            "{rejected}"
        );
        run(&url, "drop function public.price").await.expect("drop");
        store.migrate().await.expect("migrate");
        store.status().await.expect("status");
        let writer = database.login("outbox_writer").await.expect("login");
        let enqueue = "select public.enqueue('t', '{}', key => 'k')";
        run(&writer, enqueue).await.expect("enqueue");
    }
}

/// The migrations drop columns, and the files do not. That shows which of them have run.
#[tokio::test]
async fn empty_database_gets_the_schema_files_which_equal_the_migrations() {
    let dropped = "select count(*) from pg_attribute where attisdropped";
    let dropped = async |database: &TestDb| {
        let count = sqlx::query_scalar::<_, i64>(dropped).fetch_one(database.pool());
        count.await.expect("count")
    };
    let server = own_server().await;
    let (upgraded, url) = database(&server, None).await;
    script_of_974c535(&url, "outbox", 0).await;
    upgrade(&url, "outbox", 21, By::Migrate).await;
    assert!(dropped(&upgraded).await > 0);
    let expected = catalogue(&upgraded, "outbox").await;
    for by in [By::Migrate, By::Script, By::RepeatableScript] {
        let (new, url) = database(&server, None).await;
        upgrade(&url, "outbox", 0, by).await;
        assert_eq!(dropped(&new).await, 0, "{by:?}");
        let case = format!("by {by:?}: migrations/schema/postgres is outdated");
        assert_same(&catalogue(&new, "outbox").await, &expected, &case);
    }
}

#[tokio::test]
async fn outbox_is_installed_beside_an_inbox_of_each_release() {
    let expected = catalogue(&migrated().await, "outbox").await;
    let (server, current) = (
        own_server().await,
        [POSTGRES_INBOX, POSTGRES_CONSUMERS].concat(),
    );
    for (tables, by) in [
        (FIRST_INBOX, By::Script),
        (&current, By::RepeatableScript),
        (&current, By::Migrate),
    ] {
        let (database, url) = database(&server, None).await;
        let inbox = format!(
            "create schema outbox; {}
             insert into outbox.inbox_dead (consumer, message_id, topic, partition, \"offset\", payload, attempts, error)
             values ('c', gen_random_uuid(), 't', 0, 7, '', 1, 'no')",
            in_schema(tables, "outbox")
        );
        run(&url, &inbox).await.expect("an inbox");
        upgrade(&url, "outbox", 0, by).await;
        assert_same(
            &catalogue(&database, "outbox").await,
            &expected,
            &format!("{by:?}"),
        );
        let letters = "select count(*) from outbox.inbox_dead natural join outbox.inbox_final";
        let letters = sqlx::query_scalar::<_, i64>(letters).fetch_one(database.pool());
        assert_eq!(letters.await.expect("count"), 1, "{by:?}");
    }
}

#[tokio::test]
async fn inbox_only_schema_of_each_release_keeps_its_rows() {
    for tables in [FIRST_INBOX, POSTGRES_INBOX] {
        let (database, id) = (TestDb::new().await, Uuid::now_v7());
        let older = format!(
            "create schema outbox; {}
             insert into outbox.inbox (consumer, message_id) values ('c', '{id}');
             insert into outbox.inbox_dead (consumer, topic, partition, \"offset\", payload, attempts, error)
             values ('c', 't', 0, 7, '', 1, 'no')",
            in_schema(tables, "outbox")
        );
        run(database.url(), &older).await.expect("older");
        let inbox = PostgresInbox::new(database.pool().clone());
        inbox.migrate().await.expect("migrate");
        let mut tx = inbox.begin().await.expect("begin");
        let accepted = inbox.accept_many(&mut tx, "c", &[id, Uuid::now_v7()]).await;
        assert_eq!(accepted.expect("accept"), [false, true]);
        inbox.commit(tx).await.expect("commit");
        let rows = "select (select count(*) from outbox.inbox_dead), (select count(*) from outbox.inbox_pruned)";
        let rows: (i64, i64) = sqlx::query_as(rows)
            .fetch_one(database.pool())
            .await
            .expect("the new table exists");
        assert_eq!(rows, (1, 0));
    }
}
