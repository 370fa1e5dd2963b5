//! The limited user's permissions in both kinds of ActiveMQ. A Java plugin reads them from a file.

use anyhow::Result;

use crate::Server;

/// The check of each message, which both servers' plugins call.
pub(crate) const SOURCE: (&str, &str) = ("Rights.java", include_str!("../java/Rights.java"));

/// Denies the limited user writes to exactly these addresses.
///
/// # Errors
/// When the server's folder cannot be written.
pub fn forbid(server: &Server, places: &[&str]) -> Result<()> {
    // The file is never seen half written.
    let (new, old) = (
        server.folder().join("forbidden.new"),
        server.folder().join("forbidden"),
    );
    std::fs::write(&new, places.join("\n"))?;
    Ok(std::fs::rename(new, old)?)
}
