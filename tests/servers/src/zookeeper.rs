//! ZooKeeper: one node by itself.

use anyhow::Result;

use crate::{Greeting, Jars, PASSWORD, Server, USER, versions};

/// Only a node that serves has a mode.
const MODE: Greeting = Greeting {
    say: b"srvr",
    hear: b"Mode: ",
};

/// Starts a durable server. It has no list of users: a node belongs to the login that created it.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    let jars = Jars::fetch("zookeeper", versions::ZOOKEEPER)?;
    let mut server = Server::empty("zookeeper", MODE)?;
    server.url = format!("zookeeper://{USER}:{PASSWORD}@{}", server.address());
    let settings = format!(
        "dataDir=data\n\
         clientPort={}\n\
         clientPortAddress=127.0.0.1\n\
         admin.enableServer=false\n\
         4lw.commands.whitelist=srvr\n\
         tickTime=500\n",
        server.port()
    );
    std::fs::write(server.folder().join("zoo.cfg"), settings)?;
    let mut command = jars.java("org.apache.zookeeper.server.quorum.QuorumPeerMain");
    command.arg("zoo.cfg");
    server.spawn(command)?;
    Ok(server)
}
