//! The ports of a PostgreSQL store.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use outbox_core::{Admin, Finding, InboxAdmin, PreparedStore, Severity};
use outbox_postgres::{ConnectionSettings, PostgresOptions, PostgresStore};

use super::{Backend, IfMissing, OpenStore};
use crate::config::StoreSettings;
use crate::exit::Problem;

/// Checks of the doctor that say what this login could not do.
const RIGHTS: [&str; 3] = ["roles", "relay_settings", "function_rights"];

/// The open stores of this process, by URL and schema. A relay opens its store for delivery, for
/// prepared messages and for inboxes, and `store.connections_max` must bound all of them together.
static OPEN: Mutex<BTreeMap<(String, String), PostgresStore>> = Mutex::new(BTreeMap::new());

pub(super) struct Postgres {
    options: PostgresOptions,
    connection: ConnectionSettings,
}

impl Postgres {
    pub fn new(url: String, settings: &StoreSettings) -> Result<Self, String> {
        let options = PostgresOptions {
            url,
            schema: settings.schema.clone(),
            pooled: settings.pooled,
        };
        let mut connection = ConnectionSettings::default();
        connection.connections_max = settings.connections_max.0;
        connection.direct = settings.direct;
        connection.wait_for_standbys = settings.wait_for_standbys.clone().map(|text| text.0);
        connection.url_file = settings.url.file();
        connection.password_provider = outbox_rds_iam::select(
            settings.password_command.as_deref(),
            settings.rds_iam,
            settings.rds_iam_region.as_deref(),
        )?;
        Ok(Self {
            options,
            connection,
        })
    }

    async fn connect(&self) -> Result<PostgresStore, Problem> {
        let key = (self.options.url.clone(), self.options.schema.clone());
        let open = || OPEN.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(store) = open().get(&key) {
            return Ok(store.clone());
        }
        let store = PostgresStore::connect_with(self.options.clone(), self.connection.clone());
        let store = store.await?;
        Ok(open().entry(key).or_insert(store).clone())
    }
}

#[async_trait]
impl Backend for Postgres {
    async fn open(&self, _: IfMissing) -> Result<OpenStore, Problem> {
        let store = self.connect().await?;
        Ok(OpenStore {
            store: Arc::new(store.clone()),
            admin: Arc::new(store),
        })
    }

    async fn inbox(&self) -> Result<Arc<dyn InboxAdmin>, Problem> {
        Ok(Arc::new(self.connect().await?.inbox()))
    }

    async fn prepared(&self) -> Result<Arc<dyn PreparedStore>, Problem> {
        Ok(Arc::new(self.connect().await?))
    }

    async fn migrate(&self, trust_owner: Option<&str>) -> Result<(u32, Vec<Finding>), Problem> {
        let store = self.connect().await?;
        let schema_version = match trust_owner {
            Some(owner) => store.migrate_trusting(owner).await?,
            None => store.migrate().await?,
        };
        Ok((schema_version, undone(&store).await))
    }

    async fn postgres_connection(&self) -> Result<Option<sqlx::PgConnection>, Problem> {
        let connector = outbox_postgres::Connector::new(&self.options.url)?;
        let connector = connector.with_settings(&self.connection);
        Ok(Some(connector.connect().await?.0))
    }

    async fn postgres(&self) -> Result<Option<PostgresStore>, Problem> {
        self.connect().await.map(Some)
    }

    fn is_server(&self) -> bool {
        true
    }

    fn has_schemas(&self) -> bool {
        true
    }
}

/// What is left for somebody with more rights. The schema is as it should be, so that the doctor failing is no
/// failure of this command.
async fn undone(store: &dyn Admin) -> Vec<Finding> {
    let findings = store.doctor().await.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot check the roles. Hint: run `outbox doctor`");
        Vec::new()
    });
    let undone = findings
        .into_iter()
        .filter(|f| f.severity != Severity::Ok && RIGHTS.contains(&f.check.as_str()));
    undone.collect()
}
