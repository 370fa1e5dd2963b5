//! Mosquitto from the machine's packages: MQTT 5 and 3.1.1.

use std::process::Command;

use anyhow::Result;

use crate::downloads::{installed, run};
use crate::net::Greeting;
use crate::{FORBIDDEN, LIMITED, PASSWORD, Server, USER};

/// Debian's package.
const PACKAGE: &str = "mosquitto";

/// An MQTT 3.1.1 CONNECT with the first user's login, and the CONNACK that follows even if the
/// password differs.
const GREETING: Greeting = Greeting {
    say: b"\x10\x1c\0\x04MQTT\x04\xc2\0\x3c\0\0\0\x06outbox\0\x06secret",
    hear: b"\x20\x02\0",
};

/// Starts a server that accepts only the two users. It persists acknowledged messages before it
/// reads the next requests.
///
/// # Errors
/// When it cannot be installed or does not start. The error has the end of its log.
pub fn start() -> Result<Server> {
    start_with(PASSWORD, "")
}

/// One server with another password for its users, and further lines of `mosquitto.conf`.
///
/// # Errors
/// As [`start`].
pub fn start_with(password: &str, settings: &str) -> Result<Server> {
    let mut server = Server::empty("mqtt", GREETING)?;
    let (address, folder) = (server.address(), server.folder());
    let settings = format!(
        "listener {} 127.0.0.1\n\
         # As root it would become a user who may not write here.\n\
         user root\n\
         allow_anonymous false\n\
         # Else each answer waits until the one before it has arrived, for 40 ms.\n\
         set_tcp_nodelay true\n\
         password_file passwords\n\
         acl_file rights\n\
         persistence true\n\
         persistence_location ./\n\
         autosave_interval 1\n\
         autosave_on_changes true\n\
         {settings}\n",
        server.port()
    );
    std::fs::write(folder.join("mosquitto.conf"), settings)?;
    write_rights(&server, &[FORBIDDEN])?;
    let passwords = folder.join("passwords");
    std::fs::write(
        &passwords,
        format!("{USER}:{password}\n{LIMITED}:{password}\n"),
    )?;
    let mut hash = Command::new(installed("mosquitto_passwd", PACKAGE)?);
    run(
        hash.arg("-U").arg(&passwords),
        "hash Mosquitto's passwords",
        PACKAGE,
    )?;

    server.url = format!("mqtt://{USER}:{password}@{address}");
    server.limited_url = Some(format!("mqtt://{LIMITED}:{password}@{address}"));
    let mut command = Command::new(installed("mosquitto", PACKAGE)?);
    command.args(["-c", "mosquitto.conf"]);
    server.spawn(command)?;
    Ok(server)
}

/// Denies the limited user writes to exactly these topics.
///
/// # Errors
/// When the server does not read it.
pub fn forbid(server: &Server, topics: &[&str]) -> Result<()> {
    write_rights(server, topics)?;
    // It logs the reload first, but reads no request until the reload is done.
    server.reload("Reloading config")
}

fn write_rights(server: &Server, forbidden: &[&str]) -> Result<()> {
    let mut rights = format!("user {USER}\ntopic readwrite #\nuser {LIMITED}\ntopic readwrite #\n");
    for topic in forbidden {
        rights += &format!("topic deny {topic}\n");
    }
    Ok(std::fs::write(server.folder().join("rights"), rights)?)
}
