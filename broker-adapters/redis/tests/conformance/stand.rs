//! A real server, with a user that has limits.

use async_trait::async_trait;
use outbox_broker_kit::conformance::{
    PASSWORD, Process, Proxy, Refusal, Server, Stand, certificates,
};
use outbox_broker_kit::{Adapter, Address, Opened};
use outbox_test_servers::{self as servers, redis as redis_server};
use tempfile::TempDir;

use crate::support::{read, tell};

/// One server.
pub struct RedisStand {
    server: Process,
    url: String,
    proxy: Proxy,
    tls_port: u16,
    certificates: TempDir,
}

#[async_trait]
impl Stand for RedisStand {
    /// The processes of a group read at the same time. `one_process_keeps_the_order` covers one.
    const CONSUMED_IN_ORDER: bool = false;

    async fn start() -> Self {
        let server = tokio::task::spawn_blocking(redis_server::start).await;
        let server = server.expect("no panic").expect("Redis starts");
        let proxy = Proxy::start().await;
        proxy.lead_to(([127, 0, 0, 1], server.port()).into());
        let (certificates, tls_port) = (certificates(), servers::free_port().expect("a port"));
        let folder = certificates.path().display();
        let url = server.url().to_owned();
        for command in [
            format!("ACL SETUSER shop on >{PASSWORD} ~* &* +@all"),
            "CONFIG SET proto-max-bulk-len 2mb".to_owned(),
            format!(
                "CONFIG SET tls-auth-clients no tls-cert-file {folder}/server.pem tls-key-file \
                 {folder}/server.key tls-ca-cert-file {folder}/ca.pem tls-port {tls_port}"
            ),
            // So that it is the same after it was killed.
            "CONFIG REWRITE".to_owned(),
        ] {
            tell(&url, &command).await;
        }
        Self {
            server: Process::new(server),
            url,
            proxy,
            tls_port,
            certificates,
        }
    }

    fn adapter(&self) -> &'static Adapter {
        &outbox_redis::ADAPTER
    }

    fn proxy(&self) -> &Proxy {
        &self.proxy
    }

    fn server(&self) -> &dyn Server {
        &self.server
    }

    fn address(&self, password: &str) -> Address {
        let address = format!("redis://shop:{password}@{}", self.proxy.address());
        address.parse().expect("an address")
    }

    async fn tls_address(&self, host: &str) -> Address {
        let (port, folder) = (self.tls_port, self.certificates.path().display());
        let address = format!("rediss://shop:{PASSWORD}@{host}:{port}?ca={folder}/ca.pem");
        address.parse().expect("an address")
    }

    async fn create(&self, _topic: &str) {}

    fn source_address(&self, topic: &str) -> Address {
        let stream = ("stream".to_owned(), topic.to_owned());
        let address = self.address(PASSWORD).with_options([stream]);
        address.expect("one option")
    }

    async fn read(&self, topic: &str, count: usize) -> Vec<Opened> {
        read(&self.url, topic, count).await
    }

    async fn spoil(&self, topic: &str, refusal: Refusal) {
        assert_eq!(refusal, Refusal::Forbidden, "the others are left out");
        let others = redis_server::all_keys_but(topic);
        tell(&self.url, &format!("ACL SETUSER shop resetkeys {others}")).await;
    }

    async fn mend(&self, _topic: &str, _refusal: Refusal) {
        tell(&self.url, "ACL SETUSER shop resetkeys ~*").await;
    }
}
