//! The shop on MySQL or MariaDB, in a database of its own that is dropped at the end.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use outbox_consumer::Consumer;
use outbox_core::{Admin, Source, Store};
use outbox_mysql::{ConnectionSettings, MySqlInbox, MySqlStore, Outbox};
use sqlx::mysql::MySqlPoolOptions;
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, MySqlPool};
use tokio_util::sync::CancellationToken;

use super::plan::{Fate, PlannedOrder, customers};
use super::shop::*;
use super::sql;
use crate::config::StoreSettings;
use crate::exit::{Exit, Problem};
use crate::store::OpenStore;

/// The message ID has no unique constraint, so that a duplicate effect would be visible.
const TABLES: &str = "
create table customer (id bigint primary key, orders bigint not null);
create table attempt (id bigint primary key);
create table placed_order (
    id bigint primary key, message_id text not null, customer bigint not null,
    number bigint not null, cents bigint not null);
create table applied (
    position bigint auto_increment primary key, message_id text not null,
    customer bigint not null, number bigint not null, cents bigint not null);
create table balance (customer bigint primary key, cents bigint not null)";

/// Takes the customer's row lock, so that the customer's messages are enqueued in order.
const COUNT_ORDER: &str = "update customer set orders = orders + 1 where id = ?";
const NUMBER: &str = "select orders from customer where id = ?";
const INSERT_ORDER: &str = "insert into placed_order values (?, ?, ?, ?, ?)";
const INSERT_APPLIED: &str = "insert into applied values (null, ?, ?, ?, ?)";
const ADD_TO_BALANCE: &str =
    "insert into balance values (?, ?) on duplicate key update cents = cents + values(cents)";
const INSERT_ATTEMPT: &str = "insert into attempt values (?)";
const INSERT_CUSTOMER: &str = "insert into customer values (?, 0)";
const BALANCES: &str = "select cast(coalesce(sum(cents), 0) as signed) from balance";

/// The URL options that sqlx's pools apply. They would ignore others, such as `ssl-crl`.
const POOL_OPTIONS: [&str; 5] = ["ssl-mode", "ssl-ca", "ssl-cert", "ssl-key", "socket"];

/// Connections of the order service, and of the consumer.
const CONNECTIONS: u32 = 8;

/// A [`Shop`] on MySQL or MariaDB.
pub struct MySqlShop {
    /// The database that the user named. It is used only to create and drop the demo's.
    home: MySqlStore,
    database: String,
    /// The URL of `database`.
    url: String,
    connection: ConnectionSettings,
    outbox: Outbox,
    pool: MySqlPool,
    names: Names,
}

impl MySqlShop {
    /// Returns a shop on the server of `store`. Its database has a new name in each run.
    pub async fn open(store: &StoreSettings, names: Names) -> Result<Self, Problem> {
        let given = outbox_mysql::standard_url(store.url.expose()).unwrap_or_default();
        let given = given.as_str();
        let (base, query) = given.split_once('?').unwrap_or((given, ""));
        let mut options = query.split('&').filter_map(|pair| pair.split('=').next());
        if let Some(other) = options.find(|o| !o.is_empty() && !POOL_OPTIONS.contains(o)) {
            let text = format!(
                "run the demo: it does not support the URL option {other:?}. Hint: use only {}",
                POOL_OPTIONS.join(", ")
            );
            return Err(Problem::new(Exit::Config, text));
        }
        let database = format!("outbox_demo_{:08x}", rand::random::<u32>());
        let server = base.rsplit_once('/').map_or(base, |(server, _)| server);
        let url = format!("{server}/{database}?{query}");
        let mut connection = ConnectionSettings::default();
        connection.allow_non_durable = store.allow_non_durable;
        let shop = Self {
            home: MySqlStore::connect(given).await?,
            pool: pool(&url)?,
            outbox: Outbox::default(),
            database,
            url,
            connection,
            names,
        };
        let create = format!("create database {}", shop.database);
        let created = shop
            .home
            .connection()
            .await?
            .execute(AssertSqlSafe(create))
            .await;
        created.map_err(|error| {
            let text = format!(
                "create the demo's database: {error}. Hint: use a login with ALL PRIVILEGES on \
                 `outbox\\_demo\\_%`.*"
            );
            Problem::new(Exit::Refused, text)
        })?;
        Ok(shop)
    }

    async fn mysql_store(&self) -> Result<MySqlStore, Problem> {
        Ok(MySqlStore::connect_with(&self.url, self.connection.clone()).await?)
    }

    /// Writes one order, without ending its transaction.
    async fn write(&self, order: &PlannedOrder, tx: &mut MySqlConnection) -> Result<(), Problem> {
        let failed = database_problem("place an order");
        let count = sqlx::query(COUNT_ORDER).bind(order.customer);
        count.execute(&mut *tx).await.map_err(&failed)?;
        let number: i64 = sqlx::query_scalar(NUMBER)
            .bind(order.customer)
            .fetch_one(&mut *tx)
            .await
            .map_err(&failed)?;
        let body = OrderPlaced::new(order, number);
        sqlx::query(INSERT_ORDER)
            .bind(order.id)
            .bind(&body.message_id)
            .bind(order.customer)
            .bind(number)
            .bind(order.cents)
            .execute(&mut *tx)
            .await
            .map_err(&failed)?;
        self.outbox
            .enqueue(
                tx,
                body.message(&self.names.topic, order)
                    .map_err(message_problem)?,
            )
            .await?;
        if order.fate == Fate::CommitWithoutCoupon {
            let mut savepoint = tx.begin().await.map_err(&failed)?;
            let coupon = body.coupon(&self.names.topic).map_err(message_problem)?;
            self.outbox.enqueue(&mut savepoint, coupon).await?;
            savepoint.rollback().await.map_err(&failed)?;
        }
        Ok(())
    }
}

fn pool(url: &str) -> Result<MySqlPool, Problem> {
    MySqlPoolOptions::new()
        .max_connections(CONNECTIONS)
        .acquire_timeout(Duration::from_secs(10))
        .connect_lazy(url)
        .map_err(database_problem("connect to the store"))
}

#[async_trait]
#[outbox_macros::outline]
impl Shop for MySqlShop {
    fn name(&self) -> &'static str {
        "MySQL"
    }

    /// Enough for transactions to commit out of order.
    fn clients(&self) -> usize {
        4
    }

    async fn prepare(&self, orders: &[PlannedOrder]) -> Result<(), Problem> {
        let failed = database_problem("prepare the shop");
        let store = self.mysql_store().await?;
        store.migrate().await?;
        store.check().await?;
        sqlx::raw_sql(TABLES)
            .execute(&self.pool)
            .await
            .map_err(&failed)?;
        let mut tx = self.pool.begin().await.map_err(&failed)?;
        for customer in customers() {
            let insert = sqlx::query(INSERT_CUSTOMER).bind(customer);
            insert.execute(&mut *tx).await.map_err(&failed)?;
        }
        for order in orders {
            let insert = sqlx::query(INSERT_ATTEMPT).bind(order.id);
            insert.execute(&mut *tx).await.map_err(&failed)?;
        }
        tx.commit().await.map_err(&failed)
    }

    async fn place(&self, order: &PlannedOrder) -> Result<(), Problem> {
        let failed = database_problem("place an order");
        let mut tx = self.pool.begin().await.map_err(&failed)?;
        self.write(order, &mut tx).await?;
        match order.fate {
            Fate::Commit | Fate::CommitWithoutCoupon => tx.commit().await.map_err(&failed),
            Fate::Declined => tx.rollback().await.map_err(&failed),
            Fate::Abandoned => Ok(()),
        }
    }

    async fn store(&self) -> Result<OpenStore, Problem> {
        let store = self.mysql_store().await?;
        Ok(OpenStore {
            store: Arc::new(store.clone()),
            admin: Arc::new(store),
        })
    }

    async fn bill(
        &self,
        source: Arc<dyn Source>,
        shutdown: CancellationToken,
    ) -> Result<(), Problem> {
        Consumer::new(source, MySqlInbox::new(pool(&self.url)?))
            .name(&self.names.consumer)
            .batch(256)
            .on(&self.names.topic, |record, mut tx| async move {
                let order = read_order(&record)?;
                sqlx::query(INSERT_APPLIED)
                    .bind(&order.message_id)
                    .bind(order.customer)
                    .bind(order.number)
                    .bind(order.cents)
                    .execute(&mut **tx)
                    .await?;
                let add = sqlx::query(ADD_TO_BALANCE)
                    .bind(order.customer)
                    .bind(order.cents);
                add.execute(&mut **tx).await?;
                Ok(())
            })
            .run(shutdown)
            .await
            .map_err(consumer_problem)
    }

    async fn counts(&self) -> Result<Counts, Problem> {
        let failed = database_problem("count orders and effects");
        let committed = sql::number(&self.pool, sql::COUNT_COMMITTED)
            .await
            .map_err(&failed)?;
        let applied = sql::number(&self.pool, sql::COUNT_APPLIED)
            .await
            .map_err(&failed)?;
        Ok(Counts {
            committed: committed.unsigned_abs(),
            applied: applied.unsigned_abs(),
        })
    }

    async fn books(&self) -> Result<Books, Problem> {
        let failed = database_problem("read the ledger");
        let rolled_back = sql::number(&self.pool, sql::ROLLED_BACK)
            .await
            .map_err(&failed)?;
        Ok(Books {
            committed: sql::entries(&self.pool, sql::COMMITTED)
                .await
                .map_err(&failed)?,
            rolled_back: rolled_back.unsigned_abs(),
            applied: sql::entries(&self.pool, sql::APPLIED)
                .await
                .map_err(&failed)?,
            balance_cents: sql::number(&self.pool, BALANCES).await.map_err(&failed)?,
        })
    }

    async fn clean_up(&self) -> Result<(), Problem> {
        self.pool.close().await;
        let drop = AssertSqlSafe(format!("drop database {}", self.database));
        let dropped = self.home.connection().await?.execute(drop).await;
        dropped.map_err(database_problem("drop the demo's database"))?;
        Ok(())
    }
}
