//! ActiveMQ Artemis: AMQP 1.0, STOMP and MQTT on one port.

use anyhow::Result;

use crate::net::Greeting;
use crate::rights::SOURCE;
use crate::{FORBIDDEN, Jars, LIMITED, PASSWORD, Server, USER, versions};

/// The header of AMQP 1.0 with SASL, which the server repeats.
pub(crate) const GREETING: Greeting = Greeting {
    say: b"AMQP\x03\x01\0\0",
    hear: b"AMQP\x03\x01\0\0",
};

pub use crate::rights::forbid;

/// Starts a durable server. Each address is a queue, which is created on first use.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    let thrice = "<max-delivery-attempts>3</max-delivery-attempts>";
    start_with(PASSWORD, "", thrice)
}

/// The same with another password, and with elements of `broker.xml`: acceptors, and settings of all addresses.
///
/// # Errors
/// As [`start`].
pub fn start_with(password: &str, acceptors: &str, addresses: &str) -> Result<Server> {
    let mut server = Server::empty("artemis", GREETING)?;
    let address = server.address();
    let settings = format!(
        r##"<configuration xmlns="urn:activemq"><core xmlns="urn:activemq:core">
  <!-- Who lost a right must feel it at once. -->
  <security-invalidation-interval>0</security-invalidation-interval>
  <journal-type>NIO</journal-type>
  <max-disk-usage>100</max-disk-usage>
  <journal-directory>data/journal</journal-directory>
  <bindings-directory>data/bindings</bindings-directory>
  <large-messages-directory>data/large</large-messages-directory>
  <paging-directory>data/paging</paging-directory>
  <acceptors>
    <acceptor name="all">tcp://{address}?protocols=AMQP,STOMP,MQTT,CORE;anycastPrefix=/queue/</acceptor>
    {acceptors}
  </acceptors>
  <address-settings><address-setting match="#">
    <dead-letter-address>DLQ</dead-letter-address>
    <default-address-routing-type>ANYCAST</default-address-routing-type>
    <default-queue-routing-type>ANYCAST</default-queue-routing-type>
    {addresses}
  </address-setting></address-settings>
</core></configuration>
"##
    );
    std::fs::write(server.folder().join("broker.xml"), settings)?;
    forbid(&server, &[FORBIDDEN])?;
    let jars = Jars::fetch("artemis", versions::ARTEMIS)?;
    let source = ("Artemis.java", include_str!("../java/Artemis.java"));
    let classes = jars.compile("artemis-main", &[source, SOURCE])?;
    let mut command = jars.java_with(&classes, "Artemis");
    command.env("PASSWORD", password);
    server.spawn(command)?;
    server.url = format!("amqp1://{USER}:{password}@{address}");
    server.limited_url = Some(format!("amqp1://{LIMITED}:{password}@{address}"));
    Ok(server)
}
