//! MySQL from conda-forge, and MariaDB from the machine's packages. `root` has no password.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::downloads::{self, installed, keep, run};
use crate::net::Greeting;
use crate::{Server, versions};

/// The server speaks first, and names its authentication plugin.
const HANDSHAKE: Greeting = Greeting {
    say: b"",
    hear: b"_password",
};

/// Small files and buffers. A later option overrides an earlier one.
const SMALL: [&str; 5] = [
    "--innodb-buffer-pool-size=128M",
    "--loose-innodb-redo-log-capacity=32M",
    "--loose-innodb-log-file-size=32M",
    "--performance-schema=OFF",
    "--loose-innodb-log-writer-threads=OFF",
];

/// A product and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flavor {
    /// MySQL of this version, with a binary log, as is its default.
    MySql(&'static str),
    /// The distribution's MariaDB, without a binary log, as is its default.
    MariaDb,
}

impl Flavor {
    /// The MySQL of most suites.
    pub const MYSQL: Self = Self::MySql(versions::MYSQL);
    /// The oldest MySQL that is tested.
    pub const OLDEST: Self = Self::MySql(versions::MYSQL_OLDEST);
    /// The newest MySQL that is tested.
    pub const NEWEST: Self = Self::MySql(versions::MYSQL_NEWEST);

    /// Returns the path of the command-line client.
    ///
    /// # Errors
    /// When it cannot be installed.
    pub fn client(self) -> Result<PathBuf> {
        match self {
            Self::MySql(version) => Ok(conda(version)?.join("bin/mysql")),
            Self::MariaDb => installed("mariadb", "mariadb-client-core"),
        }
    }

    fn server(self) -> Result<Command> {
        let mut server = Command::new(match self {
            Self::MySql(version) => conda(version)?.join("bin/mysqld"),
            Self::MariaDb => installed("mariadbd", "mariadb-server-core")?,
        });
        server.arg("--no-defaults").args(as_root()).args(SMALL);
        Ok(server)
    }

    /// Returns an initialized data directory, which each server copies.
    fn template(self) -> Result<PathBuf> {
        let (name, mut init) = match self {
            Self::MySql(version) => {
                let mut init = self.server()?;
                init.arg("--initialize-insecure");
                (format!("mysql-{version}-data"), init)
            }
            Self::MariaDb => {
                let mut init =
                    Command::new(installed("mariadb-install-db", "mariadb-server-core")?);
                init.args(["--no-defaults", "--force", "--skip-test-db"]);
                init.arg("--auth-root-authentication-method=normal");
                init.args(as_root()).arg("--innodb-log-file-size=32M");
                ("mariadb-data".to_owned(), init)
            }
        };
        let version = self.server()?.arg("--version").output()?.stdout;
        let kept = keep(&name, &String::from_utf8_lossy(&version), |folder| {
            let data = folder.join("data");
            run(
                init.arg(datadir(&data)),
                "initialize a data directory",
                "install it",
            )?;
            // Each server generates its own UUID.
            let _ = std::fs::remove_file(data.join("auto.cnf"));
            Ok(())
        });
        Ok(kept?.join("data"))
    }
}

/// Starts an empty server with durable settings, and further `options`. Its `server_id` is its port,
/// and its URL names no database.
///
/// # Errors
/// When it cannot be installed or does not start, with the end of its log.
pub fn start(flavor: Flavor, options: &[&str]) -> Result<Server> {
    let mut server = Server::empty("mysql", HANDSHAKE)?;
    let (data, port) = (server.folder().join("data"), server.port());
    let mut copy = Command::new("cp");
    run(
        copy.arg("-R").arg(flavor.template()?).arg(&data),
        "copy a data directory",
        "install cp",
    )?;
    let mut command = flavor.server()?;
    command
        .arg(datadir(&data))
        .arg(format!(
            "--socket={}",
            server.folder().join("socket").display()
        ))
        .arg(format!("--tmpdir={}", server.folder().display()))
        .args([format!("--port={port}"), format!("--server-id={port}")])
        .args([
            "--bind-address=127.0.0.1",
            "--loose-mysqlx=OFF",
            "--sync-binlog=1",
        ])
        .args(["--max-connections=500", "--secure-file-priv="])
        .args(options);
    server.spawn(command)?;
    server.url = format!("mysql://root@{}", server.address());
    Ok(server)
}

fn datadir(data: &Path) -> String {
    format!("--datadir={}", data.display())
}

fn as_root() -> Option<&'static str> {
    rustix::process::geteuid()
        .is_root()
        .then_some("--user=root")
}

fn conda(version: &str) -> Result<PathBuf> {
    downloads::conda("mysql", version, &["mysql-server", "mysql-client"])
}
