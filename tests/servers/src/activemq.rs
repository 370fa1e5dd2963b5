//! ActiveMQ Classic: AMQP 1.0, STOMP and MQTT on one port.

use anyhow::Result;

use crate::artemis::GREETING;
use crate::rights::SOURCE;
use crate::{FORBIDDEN, Jars, LIMITED, PASSWORD, Server, USER, versions};

pub use crate::rights::forbid;

/// Starts a durable server. It creates queues on first use.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    start_with(PASSWORD, "")
}

/// As [`start`], with another password, and `settings` for the broker's URI, each after a `&`.
///
/// # Errors
/// As [`start`].
pub fn start_with(password: &str, settings: &str) -> Result<Server> {
    let mut server = Server::empty("activemq", GREETING)?;
    let address = server.address();
    server.url = format!("amqp1://{USER}:{password}@{address}");
    server.limited_url = Some(format!("amqp1://{LIMITED}:{password}@{address}"));
    forbid(&server, &[FORBIDDEN])?;
    let jars = Jars::fetch("activemq", versions::ACTIVEMQ)?;
    let source = ("ActiveMq.java", include_str!("../java/ActiveMq.java"));
    let classes = jars.compile("activemq-main", &[source, SOURCE])?;
    let mut command = jars.java_with(&classes, "ActiveMq");
    command.env("PASSWORD", password).arg(format!(
        "broker:(auto://{address}?transport.transformer=jms)\
         ?useJmx=false&persistent=true&dataDirectory=data{settings}"
    ));
    server.spawn(command)?;
    Ok(server)
}
