//! The ports of a MySQL or MariaDB store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use outbox_core::{Admin, Finding, InboxAdmin, PreparedStore, Severity, StoreError, Visitable};
use outbox_mysql::{ConnectionSettings, Login, MySqlStore, MySqlVisitor, PasswordProvider, Role};
use outbox_postgres_connect as postgres;
use sqlx::{AssertSqlSafe, Connection, Executor, SqlSafeStr};

use super::{Backend, IfMissing, NameQuery, OpenStore, UnsharedStore, names};
use crate::config::StoreSettings;
use crate::exit::{Exit, Problem};
use crate::output::shell_word;

/// The open stores of this process, by URL, so that `store.connections_max` bounds delivery,
/// prepared messages and inboxes together.
static OPEN: Mutex<BTreeMap<String, MySqlStore>> = Mutex::new(BTreeMap::new());

pub(super) fn backend(url: String, settings: &StoreSettings) -> Result<Box<dyn Backend>, String> {
    let mut connection = ConnectionSettings::default();
    connection.connections_max = settings.connections_max.0;
    connection.allow_non_durable = settings.allow_non_durable;
    connection.url_file = settings.url.file();
    let provider = outbox_rds_iam::select(
        settings.password_command.as_deref(),
        settings.rds_iam,
        settings.rds_iam_region.as_deref(),
    )?;
    if let Some(provider) = provider {
        connection.password_provider = Some(Arc::new(Passwords(provider)));
    }
    Ok(Box::new(MySql { url, connection }))
}

/// Returns the SQL that creates the roles of `database` and grants their privileges.
pub fn roles_script(database: &str, status_view: bool) -> Result<String, String> {
    let mut statements = Role::statements(database);
    statements.extend(status_view.then(|| Role::status_view_grant(database)));
    Ok(statements.join(";\n") + ";\n")
}

/// Password commands and RDS IAM tokens work as they do for PostgreSQL.
#[derive(Debug)]
struct Passwords(Arc<dyn postgres::PasswordProvider>);

#[async_trait]
impl PasswordProvider for Passwords {
    async fn password(&self, login: &Login) -> Result<String, String> {
        let login = postgres::Login::new(&login.host, login.port, &login.user, &login.database);
        self.0.password(&login).await
    }

    fn requires_tls(&self) -> bool {
        self.0.requires_tls()
    }
}

struct MySql {
    url: String,
    connection: ConnectionSettings,
}

impl MySql {
    async fn connect_unshared(&self) -> Result<MySqlStore, Problem> {
        Ok(MySqlStore::connect_with(&self.url, self.connection.clone()).await?)
    }

    async fn connect(&self) -> Result<MySqlStore, Problem> {
        let open = || OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(store) = open().get(&self.url) {
            return Ok(store.clone());
        }
        let store = self.connect_unshared().await?;
        Ok(open().entry(self.url.clone()).or_insert(store).clone())
    }
}

#[async_trait]
#[outbox_macros::outline]
impl Backend for MySql {
    async fn open(&self, _: IfMissing) -> Result<OpenStore, Problem> {
        self.connect().await.map(OpenStore::of)
    }

    async fn open_unshared(&self, _: IfMissing) -> Result<UnsharedStore, Problem> {
        let store = self.connect_unshared().await?;
        Ok(UnsharedStore::of(store.inbox(), store))
    }

    fn visitable(&self) -> Result<Arc<dyn Visitable>, Problem> {
        let visitor = MySqlVisitor::new(&self.url, self.connection.clone());
        Ok(Arc::new(visitor?))
    }

    async fn names(&self, query: NameQuery<'_>) -> Result<Vec<Option<String>>, Problem> {
        let store = self.connect_unshared().await?;
        store.close().await;
        let mut db = store.connection().await?;
        // MySQL knows only the first variable, and MariaDB only the second.
        for limit in [
            format!("set max_execution_time = {}", query.timeout.as_millis()),
            format!("set max_statement_time = {}", query.timeout.as_secs_f64()),
        ] {
            db.execute(AssertSqlSafe(limit)).await.ok();
        }
        let read = async {
            db.execute("set session transaction read only").await?;
            // Preparing rejects a second statement. The text protocol returns numbers as text.
            db.prepare(AssertSqlSafe(query.sql).into_sql_str()).await?;
            query.read(db.fetch(AssertSqlSafe(query.sql))).await
        };
        let read = read.await;
        db.close().await.ok();
        read.map_err(names::failed)
    }

    async fn inbox(&self) -> Result<Arc<dyn InboxAdmin>, Problem> {
        Ok(self.connect().await?.inbox())
    }

    async fn prepared(&self) -> Result<Arc<dyn PreparedStore>, Problem> {
        Ok(Arc::new(self.connect().await?))
    }

    async fn migrate(&self, trust_owner: Option<&str>) -> Result<(u32, Vec<Finding>), Problem> {
        if trust_owner.is_some() {
            let text = "migrate: --trust-owner applies only to PostgreSQL. Hint: omit it";
            return Err(Problem::new(Exit::Usage, text));
        }
        let store = self.connect_unshared().await?;
        let migrated = migrate(&store).await;
        store.close().await;
        migrated
    }

    async fn migrate_inbox(&self) -> Result<(u32, Vec<Finding>), Problem> {
        let store = self.connect_unshared().await?;
        let migrated = migrate_inbox(&store).await;
        store.close().await;
        migrated
    }

    async fn create_status_view(&self) -> Result<(), Problem> {
        let store = self.connect_unshared().await?;
        let created = create_status_view(&store).await;
        store.close().await;
        Ok(created?)
    }

    async fn mysql(&self) -> Result<Option<MySqlStore>, Problem> {
        self.connect().await.map(Some)
    }

    fn is_server(&self) -> bool {
        true
    }
}

async fn create_status_view(store: &MySqlStore) -> Result<(), StoreError> {
    store.create_status_view().await?;
    match store.create_roles().await {
        // The migration before it has reported that.
        Err(StoreError::Refused { .. }) => Ok(()),
        granted => granted,
    }
}

async fn migrate(store: &MySqlStore) -> Result<(u32, Vec<Finding>), Problem> {
    let version = store.migrate().await?;
    let alternative = format!(
        ", or have an administrator run the output of `outbox migrate --print --roles {}`",
        shell_word(store.database())
    );
    Ok((version, undone(store.create_roles().await, &alternative)?))
}

async fn migrate_inbox(store: &MySqlStore) -> Result<(u32, Vec<Finding>), Problem> {
    let version = store.migrate_inbox().await?;
    Ok((version, undone(store.create_inbox_roles().await, "")?))
}

/// Turns a login's lack of privileges for the roles into a finding.
fn undone(roles: Result<(), StoreError>, alternative: &str) -> Result<Vec<Finding>, Problem> {
    match roles {
        Ok(()) => Ok(Vec::new()),
        Err(StoreError::Refused { problem, cure }) => Ok(vec![Finding {
            severity: Severity::Warning,
            check: "roles".to_owned(),
            text: format!("create or update the roles that other logins need: {problem}"),
            cure: format!("a single login needs no roles. Otherwise {cure}{alternative}"),
        }]),
        Err(error) => Err(error.into()),
    }
}
