//! The manual's recipe for sqlx, with the migrator behind `sqlx migrate run` and `sqlx::migrate!`.

use commitsend::{Message, Outbox, Timer};
use outbox_migrations::{Tool, mysql, postgres_script};
use outbox_test_servers::mysql::{Flavor, start};
use sqlx::migrate::Migrator;
use sqlx::{Connection, Executor, MySqlConnection, PgConnection};

use crate::support::{Database, Outcome};

const APPLICATION: &str = "create table coupon (label text); insert into coupon values ('10% é')";

/// Runs migration files, and checks the session, the application's table and the outbox.
macro_rules! migrate {
    ($connection:ident, $session:expr, $files:expr) => {{
        let directory = tempfile::tempdir()?;
        for (at, sql) in $files.iter().enumerate() {
            std::fs::write(directory.path().join(format!("{}_step.sql", at + 1)), sql)?;
        }
        let text = sqlx::query_scalar::<_, String>;
        let before = text($session).fetch_one(&mut $connection).await?;
        let migrator = Migrator::new(directory.path()).await?;
        migrator.run(&mut $connection).await?;
        migrator.run(&mut $connection).await?;
        assert_eq!(text($session).fetch_one(&mut $connection).await?, before);
        let label = text("select label from coupon").fetch_one(&mut $connection);
        assert_eq!(label.await?, "10% é");
        let mut tx = $connection.begin().await?;
        let timer = Timer::after("t", Default::default(), Message::bytes("t", ""));
        Outbox::default().set_timer(&mut tx, timer).await?;
        tx.commit().await?;
    }};
}

#[tokio::test]
async fn sqlx_installs_resets_and_upgrades_on_postgres() -> Outcome {
    let session = "select string_agg(name || setting, ' ' order by name) from pg_settings
                    where name not like 'plpgsql.%'";
    let (database, outbox) = (
        Database::empty()?,
        Tool::Sqlx.postgres_script("outbox", None),
    );
    let mut connection = PgConnection::connect(&database.url).await?;
    migrate!(connection, session, [&*outbox, APPLICATION]);
    // A reset of the application's schema leaves ours.
    connection
        .execute("drop schema public cascade; create schema public")
        .await?;
    migrate!(connection, session, [&*outbox, APPLICATION]);

    let (database, older) = (Database::empty()?, postgres_script("outbox", 0, 27, None));
    let mut connection = PgConnection::connect(&database.url).await?;
    migrate!(connection, session, [&*older, APPLICATION, &*outbox]);
    Ok(())
}

#[tokio::test]
async fn sqlx_installs_resets_and_upgrades_on_mysql() -> Outcome {
    let session =
        "select concat_ws(' ', @@sql_mode, @@collation_connection, @@character_set_client,
                                    @@character_set_results, @@autocommit)";
    let (server, outbox) = (start(Flavor::MYSQL, &[])?, Tool::Sqlx.mysql_script());
    let mut connection = MySqlConnection::connect(server.url()).await?;
    let reset = "drop database if exists shop; create database shop; use shop";
    connection.execute(reset).await?;
    migrate!(connection, session, [&*outbox, APPLICATION]);

    connection.execute(reset).await?;
    let steps = mysql()[..3].iter();
    let steps = steps.flat_map(|step| [step.statements(), vec![step.record()]].concat());
    let history = outbox_migrations::MYSQL_SETUP[2].to_owned();
    let older = [history]
        .into_iter()
        .chain(steps)
        .collect::<Vec<_>>()
        .join(";\n");
    migrate!(connection, session, [&*older, APPLICATION, &*outbox]);

    connection.execute(reset).await?;
    connection
        .execute("create table outbox_message (own int)")
        .await?;
    let taken = commitsend::migrate(&mut connection).await;
    crate::support::assert_fails(
        taken,
        "has a table outbox_message that outbox did not create",
    );
    Ok(())
}

#[tokio::test]
async fn first_installation_waits_for_a_concurrent_one() -> Outcome {
    let database = Database::empty()?;
    let pool = sqlx::PgPool::connect(&database.url).await?;
    let mut first = pool.begin().await?;
    commitsend::migrate(&mut first).await?;
    let second = tokio::spawn(commitsend::migrate(pool.acquire().await?));
    let waiting =
        "pg_stat_activity where datname = current_database() and wait_event_type = 'Lock'";
    while database.count(waiting)? == 0 && !second.is_finished() {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    first.commit().await?;
    Ok(second.await??)
}
