//! Listens, and serves a bounded number of connections for a bounded time.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Router, middleware};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use outbox_core::Admin;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::access::Access;
use crate::app::App;
use crate::guard::{self, Peer};
use crate::site::{Content, Site};
use crate::stores::Many;
use crate::{Options, Services, StartError, Stores, api, assets};

/// Open connections. More could use up the files that a relay in the same process needs.
const CONNECTIONS_MAX: usize = 256;
/// A connection that sends no complete request head for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// After this long a connection finishes its response and closes, so that none holds its slot.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

/// A dashboard that has its port.
pub struct Dashboard {
    listener: TcpListener,
    address: SocketAddr,
    site: Arc<Site>,
}

impl Dashboard {
    /// Checks the options, reads the users file and binds the port.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn bind(
        options: Options,
        admin: Arc<dyn Admin>,
        services: Arc<dyn Services>,
    ) -> Result<Self, StartError> {
        let options = Arc::new(options);
        let app = App::new(options.clone(), admin, services, Arc::default());
        Self::listen(options, Content::One(Arc::new(app))).await
    }

    /// Does the same for many stores. The first page lists them, and each has its own pages and API
    /// under `/stores/NAME/`. No store is opened until a user looks at it or at the list.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn bind_stores(
        options: Options,
        stores: Arc<dyn Stores>,
    ) -> Result<Self, StartError> {
        let options = Arc::new(options);
        let many = Many::new(&options, stores);
        Self::listen(options, Content::Many(Arc::new(many))).await
    }

    async fn listen(options: Arc<Options>, content: Content) -> Result<Self, StartError> {
        options.check()?;
        let listen = options.listen;
        let site = Arc::new(Site {
            access: Access::new(&options)?,
            options,
            content,
        });
        let failed = |error| StartError::Listen(listen, error);
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        Ok(Self {
            address: listener.local_addr().map_err(failed)?,
            listener,
            site,
        })
    }

    /// Returns the address of the first page.
    pub fn url(&self) -> String {
        format!("http://{}{}/", self.address, self.site.options.prefix())
    }

    /// Serves until the future is dropped, which also closes all connections. Jobs end with the
    /// runtime. The requests that they have stored stay queued for the relay.
    pub async fn run(self) -> Infallible {
        let mut background = JoinSet::new();
        background.spawn(self.site.clone().run());

        let (router, mut connections) = (router(&self.site), JoinSet::new());
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            match self.listener.accept().await {
                Ok((stream, peer)) => {
                    let router = router.clone().layer(Extension(Peer(peer.ip())));
                    connections.spawn(serve(stream, router));
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a dashboard connection");
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }
}

fn router(site: &Arc<Site>) -> Router {
    let routes = Router::new().nest("/api/v1", api::routes(site));
    let routes = routes.fallback(assets::serve).with_state(site.clone());
    // In a router of its own, because it changes the path before the routes are matched.
    let guard = middleware::from_fn_with_state(site.clone(), guard::guard);
    Router::new().fallback_service(routes).layer(guard)
}

async fn serve(stream: TcpStream, router: Router) {
    // Only latency depends on it.
    let _ = stream.set_nodelay(true);
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_MAX)
        .max_buf_size(128 * 1024)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    let mut connection = std::pin::pin!(connection);
    // An error here is the client's, which has gone.
    if timeout(CONNECTION_AGE_MAX, &mut connection).await.is_err() {
        connection.as_mut().graceful_shutdown();
        let _ = timeout(IDLE_MAX * 3, connection).await;
    }
}
