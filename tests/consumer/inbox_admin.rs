//! The operator's contract of an inbox, on both databases.

mod postgres {
    use async_trait::async_trait;
    use outbox_core::{InboxAdmin, InboxAdminError};
    use outbox_postgres::PostgresInbox;
    use outbox_tests::conformance::inbox_admin::InboxFixture;
    use outbox_tests::postgres::TestDb;
    use sqlx::PgPool;

    struct Fixture {
        database: TestDb,
        inbox: PostgresInbox,
    }

    async fn fixture() -> Fixture {
        let database = TestDb::new().await;
        let inbox = PostgresInbox::new(database.pool().clone());
        Fixture { database, inbox }
    }

    #[async_trait]
    impl InboxFixture for Fixture {
        type Inbox = PostgresInbox;

        fn inbox(&self) -> &PostgresInbox {
            &self.inbox
        }

        async fn migrate(&self) {
            self.inbox.migrate().await.expect("migrate");
        }

        async fn age_by_a_day(&self) {
            let sql = "update outbox.inbox set accepted_at = accepted_at - interval '24 hours'";
            let aged = sqlx::query(sql).execute(self.database.pool()).await;
            aged.expect("update");
        }

        async fn disconnect(&self) {
            self.database.pool().close().await;
        }
    }

    outbox_tests::inbox_admin_conformance!(fixture);

    #[tokio::test]
    async fn a_login_without_privileges_is_denied() {
        let fixture = fixture().await;
        fixture.migrate().await;
        let url = fixture.database.login("").await.expect("login");
        let inbox = PostgresInbox::new(PgPool::connect(&url).await.expect("connect"));
        let admin: &dyn InboxAdmin = &inbox;
        let listed = admin.consumers().await.expect_err("denied");
        assert!(listed.to_string().contains("grant select on"), "{listed}");
        let pruned = admin.prune(std::time::Duration::ZERO).await;
        for error in [listed, pruned.expect_err("denied")] {
            assert!(matches!(error, InboxAdminError::Denied(_)), "{error:?}");
        }
    }
}

mod sqlite {
    use async_trait::async_trait;
    use outbox_sqlite::SqliteInbox;
    use outbox_tests::conformance::inbox_admin::InboxFixture;
    use sqlx::SqlitePool;
    use tempfile::TempDir;

    struct Fixture {
        pool: SqlitePool,
        inbox: SqliteInbox,
        _directory: TempDir,
    }

    async fn fixture() -> Fixture {
        let directory = tempfile::tempdir().expect("directory");
        let pool = outbox_sqlite::pool(directory.path().join("inbox.db")).await;
        let pool = pool.expect("open");
        Fixture {
            inbox: SqliteInbox::new(pool.clone()),
            pool,
            _directory: directory,
        }
    }

    #[async_trait]
    impl InboxFixture for Fixture {
        type Inbox = SqliteInbox;

        fn inbox(&self) -> &SqliteInbox {
            &self.inbox
        }

        async fn migrate(&self) {
            self.inbox.migrate().await.expect("migrate");
        }

        async fn age_by_a_day(&self) {
            let sql = "update outbox_inbox set accepted_at = accepted_at - 86400000";
            sqlx::query(sql).execute(&self.pool).await.expect("update");
        }

        async fn disconnect(&self) {
            self.pool.close().await;
        }
    }

    outbox_tests::inbox_admin_conformance!(fixture);
}
