//! The nodes of a cluster.

use crate::Server;

/// The nodes of one cluster, ready together; each may be killed, frozen and started again.
#[derive(Debug)]
pub struct Cluster {
    /// In the order of their start.
    pub nodes: Vec<Server>,
    url: String,
}

impl Cluster {
    pub(crate) fn new(url: String, nodes: Vec<Server>) -> Self {
        Self { nodes, url }
    }

    /// The addresses of all nodes in one URL, with commas between them.
    pub fn url(&self) -> &str {
        &self.url
    }
}

/// Wraps a single server.
impl From<Server> for Cluster {
    fn from(server: Server) -> Self {
        let url = server.url().to_owned();
        Self::new(url, vec![server])
    }
}

/// The nodes' addresses, with commas between them.
pub(crate) fn addresses(nodes: &[Server]) -> String {
    let addresses: Vec<String> = nodes.iter().map(Server::address).collect();
    addresses.join(",")
}
