//! Moto: Amazon's SQS and SNS at one address. It accepts any credentials, so there is no limited
//! user. A restart loses its data.

use std::process::Command;

use anyhow::Result;

use crate::downloads::python;
use crate::net::Greeting;
use crate::{Server, versions};

const GREETING: Greeting = Greeting {
    say: b"GET /moto-api/ HTTP/1.0\r\nHost: localhost\r\n\r\n",
    hear: b" 200 OK",
};

/// One server.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    let folder = python("moto", versions::MOTO)?;
    let mut server = Server::empty("moto", GREETING)?;
    server.url = format!("http://{}", server.address());
    let mut command = Command::new(folder.join("bin/moto_server"));
    command.args(["-H", "127.0.0.1", "-p", &server.port().to_string()]);
    server.spawn(command)?;
    Ok(server)
}
