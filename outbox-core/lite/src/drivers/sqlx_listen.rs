//! Wake-up notifications with sqlx 0.8 and 0.9.

use crate::listen::{Listen, Notifications};
use crate::pooler::{is_own_backend, is_pooler_host, STARTUP_SETTINGS};
use crate::Reply;

const LISTEN: &str = "listen outbox_inbox";

/// A probe has a channel of its own, because a pooler leaves its backend listening.
const LISTEN_TO_PROBE: &str = "listen outbox_probe";
const SEND_PROBE: &str = "notify outbox_probe, 'probe'";

/// The limits do not apply to a superuser. The server's own processes lack a user or a database.
const SPARE_CONNECTIONS: &str = "select least(
        case when not r.rolsuper then nullif(r.rolconnlimit, -1) - a.of_role end,
        case when not r.rolsuper then nullif(d.datconnlimit, -1) - a.of_database end,
        current_setting('max_connections')::int8 - a.total
            - current_setting('superuser_reserved_connections')::int8)
   from pg_catalog.pg_roles r, pg_catalog.pg_database d,
        (select count(*) filter (where usename = session_user) as of_role,
                count(*) filter (where datname = current_database()) as of_database, count(*) as total
           from pg_catalog.pg_stat_activity where usename is not null and datname is not null) a
  where r.rolname = session_user and d.datname = current_database()";

macro_rules! version {
    ($core:ident, $postgres:ident) => {
        const _: () = {
            use $core::executor::Executor;
            use $core::row::Row;
            use $core::Error;
            use $postgres::{PgConnectOptions, PgListener, PgPool, PgPoolOptions};

            /// sqlx listens only on a pool's connection, so this one gets a pool of its own.
            async fn connect(options: PgConnectOptions) -> Result<PgListener, Error> {
                let own = PgPoolOptions::new().idle_timeout(None).max_lifetime(None);
                let own = own.connect_lazy_with(options);
                let mut listener = PgListener::connect_with(&own).await?;
                // A closed pool cannot reconnect, and closes the connection when it comes back.
                listener.ignore_pool_close_event(true);
                drop(own.close());
                Ok(listener)
            }

            impl Listen for PgPool {
                fn pool_id(&self) -> usize {
                    self.options() as *const PgPoolOptions as usize
                }

                fn listen(&self) -> Reply<'_, Option<Box<dyn Notifications>>> {
                    let options = self.connect_options();
                    Box::pin(async move {
                        if is_pooler_host(options.get_host()) {
                            return Ok(None);
                        }
                        let mut listener = connect((*options).clone()).await?;
                        let mut settings: Vec<(String, String)> = Vec::new();
                        for row in Executor::fetch_all(&mut listener, STARTUP_SETTINGS).await? {
                            settings.push((row.try_get(0)?, row.try_get(1)?));
                        }
                        if !is_own_backend(&settings, options.get_application_name()) {
                            return Ok(None);
                        }
                        Executor::execute(&mut listener, LISTEN).await?;
                        Ok(Some(Box::new(listener) as Box<dyn Notifications>))
                    })
                }

                fn listen_and_probe(&self) -> Reply<'_, Option<Box<dyn Notifications>>> {
                    let options = self.connect_options();
                    Box::pin(async move {
                        let mut listener = connect((*options).clone()).await?;
                        Executor::execute(&mut listener, LISTEN_TO_PROBE).await?;
                        let mut sender = connect((*options).clone()).await?;
                        Executor::execute(&mut sender, SEND_PROBE).await?;
                        Ok(Some(Box::new(listener) as Box<dyn Notifications>))
                    })
                }
            }

            impl Notifications for PgListener {
                fn receive(&mut self) -> Reply<'_, String> {
                    Box::pin(async move {
                        match self.try_recv().await {
                            Ok(Some(notification)) => Ok(notification.payload().to_owned()),
                            Ok(None) | Err(Error::PoolClosed) => {
                                Err("the server closed the connection".into())
                            }
                            Err(error) => Err(error.into()),
                        }
                    })
                }

                fn ping(&mut self) -> Reply<'_, ()> {
                    // Unlike `select 1`, it shows the connection's purpose in `pg_stat_activity`.
                    let done = Executor::execute(self, LISTEN);
                    Box::pin(async move { Ok(done.await.map(drop)?) })
                }

                fn spare_connections(&mut self) -> Reply<'_, i64> {
                    let row = Executor::fetch_one(self, SPARE_CONNECTIONS);
                    Box::pin(async move { Ok(row.await?.try_get(0)?) })
                }
            }
        };
    };
}

#[cfg(feature = "sqlx08-postgres")]
version!(sqlx08_core, sqlx08_postgres);
#[cfg(feature = "sqlx09-postgres")]
version!(sqlx09_core, sqlx09_postgres);
