//! ElasticMQ: Amazon's SQS with its limits. It takes any credentials, so there is no limited user.

use anyhow::Result;

use crate::net::Greeting;
use crate::{Jars, Server, versions};

const GREETING: Greeting = Greeting {
    say: b"GET /?Action=ListQueues HTTP/1.0\r\nHost: localhost\r\n\r\n",
    hear: b" 200 OK",
};

/// Starts a server with durable queues and messages.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    let mut server = Server::empty("sqs", GREETING)?;
    let port = server.port();
    let settings = format!(
        "include classpath(\"application.conf\")\n\
         node-address {{ protocol = http, host = \"127.0.0.1\", port = {port}, context-path = \"\" }}\n\
         rest-sqs {{ enabled = true, bind-hostname = \"127.0.0.1\", bind-port = {port}, sqs-limits = strict }}\n\
         rest-stats {{ enabled = false }}\n\
         queues-storage {{ enabled = true, path = \"queues.conf\" }}\n\
         # Without the delay of zero a killed server loses its last messages.\n\
         messages-storage {{ enabled = true, uri = \"jdbc:h2:./messages;WRITE_DELAY=0\" }}\n"
    );
    std::fs::write(server.folder().join("elasticmq.conf"), settings)?;
    server.url = format!("http://{}", server.address());
    let jars = Jars::fetch("elasticmq", versions::ELASTICMQ)?;
    let mut command = jars.java("org.elasticmq.server.Main");
    command.env("JDK_JAVA_OPTIONS", "-Dconfig.file=elasticmq.conf");
    server.spawn(command)?;
    Ok(server)
}
