//! What the tests need from the machine besides Rust and git.
//!
//! PostgreSQL is not in this list: the tests' own `with_postgres` finds or installs it. The rest
//! is installed from the distribution's packages on Debian or Ubuntu as root, and named in one
//! clear sentence anywhere else.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};

/// A program or module that some test uses.
#[derive(Clone, Copy, Debug)]
pub struct Need {
    /// Its name in a suite's `needs`.
    name: &'static str,
    /// What it is for.
    used_by: &'static str,
    /// A command that succeeds when it is there.
    probe: &'static [&'static str],
    /// Debian's packages that bring it, or none if they are too old.
    packages: &'static [&'static str],
}

const NEEDS: [Need; 18] = [
    Need {
        name: "mariadb",
        used_by: "the tests with MariaDB",
        probe: &["sh", "-c", "command -v mariadbd && command -v mariadb"],
        packages: &["mariadb-server-core", "mariadb-client-core"],
    },
    Need {
        name: "chromium",
        used_by: "the tests of the dashboard",
        probe: &["sh", "-c", "command -v chromium"],
        packages: &["chromium", "fonts-dejavu-core"],
    },
    Need {
        name: "dpkg",
        used_by: "the tests of the Debian package",
        probe: &[
            "sh",
            "-c",
            "command -v dpkg-shlibdeps && command -v ps && command -v systemd-analyze",
        ],
        packages: &["dpkg-dev", "binutils", "procps", "systemd"],
    },
    Need {
        name: "diesel",
        used_by: "the Diesel tests of the Rust client",
        probe: &["pkg-config", "--exists", "libpq", "libmariadb"],
        packages: &["pkg-config", "libpq-dev", "libmariadb-dev"],
    },
    Need {
        name: "cc",
        used_by: "the build of SQLite, of the TLS library and of the allocator",
        probe: &["sh", "-c", "cc --version && make --version"],
        packages: &["gcc", "libc6-dev", "make"],
    },
    Need {
        name: "xz",
        used_by: "the data of earlier releases",
        probe: &["sh", "-c", "tar --version && xz --version"],
        packages: &["tar", "xz-utils"],
    },
    Need {
        name: "pgbouncer",
        used_by: "the tests behind PgBouncer",
        probe: &["pgbouncer", "--version"],
        packages: &["pgbouncer"],
    },
    Need {
        name: "python",
        used_by: "the tests in Python 3.15 or newer, with its venv module",
        probe: &[
            "python3",
            "-c",
            "import ensurepip, sys; sys.exit(sys.version_info < (3, 15))",
        ],
        packages: &[],
    },
    Need {
        name: "node",
        used_by: "the tests on Node.js 26 or newer, with npm",
        probe: &[
            "sh",
            "-c",
            "npm --version && node --version | grep -E '^v(2[6-9]|[3-9][0-9])'",
        ],
        packages: &[],
    },
    Need {
        name: "kcat",
        used_by: "the tests with Kafka clients",
        probe: &["kcat", "-V"],
        packages: &["kcat"],
    },
    Need {
        name: "librdkafka",
        used_by: "the build of librdkafka",
        probe: &["sh", "-c", "g++ --version && pkg-config --exists openssl"],
        packages: &["g++", "make", "zlib1g-dev", "pkg-config", "libssl-dev"],
    },
    Need {
        name: "java",
        used_by: "the tests and servers on Java 25 or newer, with Maven",
        probe: &[
            "sh",
            "-c",
            "mvn -version | grep -E 'Java version: (2[5-9]|[3-9][0-9])'",
        ],
        packages: &[],
    },
    Need {
        name: "rabbitmq",
        used_by: "the tests with RabbitMQ",
        probe: &[
            "sh",
            "-c",
            "ls /usr/lib/rabbitmq/lib/*/sbin/rabbitmq-server",
        ],
        packages: &["rabbitmq-server"],
    },
    Need {
        name: "redis",
        used_by: "the tests with Redis",
        probe: &["sh", "-c", "redis-server --version && redis-cli --version"],
        packages: &["redis-server"],
    },
    Need {
        name: "mosquitto",
        used_by: "the tests with MQTT",
        probe: &["sh", "-c", "command -v mosquitto"],
        packages: &["mosquitto"],
    },
    Need {
        name: "go",
        used_by: "the tests and servers in Go 1.27 or newer",
        probe: &[
            "sh",
            "-c",
            "go version | grep -E 'go(1\\.(2[7-9]|[3-9][0-9])|[2-9])'",
        ],
        packages: &[],
    },
    Need {
        name: "ruby",
        used_by: "the tests of the Rails recipe",
        probe: &["ruby", "-e", "require 'active_record'; require 'pg'"],
        packages: &["ruby", "ruby-activerecord", "ruby-pg"],
    },
    Need {
        name: "php",
        used_by: "the tests of the Laravel and Doctrine recipes",
        probe: &[
            "php",
            "-r",
            "require 'Illuminate/Database/autoload.php'; require 'Doctrine/DBAL/autoload.php'; \
             exit(extension_loaded('pdo_pgsql') ? 0 : 1);",
        ],
        packages: &[
            "php-cli",
            "php-pgsql",
            "php-illuminate-database",
            "php-doctrine-dbal",
        ],
    },
];

/// Optional: without it, Cargo builds the bundled source.
const JEMALLOC: Need = Need {
    name: "jemalloc",
    used_by: "a faster build",
    probe: &["pkg-config", "--exists", "jemalloc"],
    packages: &["libjemalloc-dev"],
};

/// What librdkafka needs to be built, with its own tests.
const LIBRDKAFKA: [Need; 2] = [
    Need {
        name: "librdkafka-tools",
        used_by: "librdkafka",
        probe: &["sh", "-c", "c++ --version && make --version && python3 -V"],
        packages: &["g++", "make", "python3"],
    },
    Need {
        name: "librdkafka-headers",
        used_by: "librdkafka",
        probe: &[
            "sh",
            "-c",
            "printf '#include <openssl/ssl.h>\n#include <zlib.h>\n#include <zstd.h>\n' | cc -E -",
        ],
        packages: &["libssl-dev", "zlib1g-dev", "libzstd-dev", "rapidjson-dev"],
    },
];

/// Returns the needs with these names.
pub fn find(names: &[impl AsRef<str>]) -> Result<Vec<Need>> {
    let found = names.iter().map(AsRef::as_ref).map(|name| {
        let need = NEEDS.into_iter().find(|need| need.name == name);
        need.with_context(|| format!("unknown need {name:?}. Hint: see tests/xtask/src/setup.rs"))
    });
    found.collect()
}

/// Installs a C compiler and the needs `names`, where they are missing.
///
/// # Errors
/// When something is missing and cannot be installed. The error lists all of it.
pub fn provide(names: &[impl AsRef<str>]) -> Result<()> {
    provide_all(&[find(&["cc"])?, find(names)?].concat())?;
    if can_install() && !is_there(&JEMALLOC) {
        install(JEMALLOC.packages);
    }
    Ok(())
}

/// Installs what librdkafka's own tests need.
pub fn provide_librdkafka() -> Result<()> {
    provide_all(&LIBRDKAFKA)
}

fn provide_all(needs: &[Need]) -> Result<()> {
    let missing: Vec<Need> = needs.iter().copied().filter(|n| !is_there(n)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let packages: Vec<&str> = missing
        .iter()
        .flat_map(|need| need.packages)
        .copied()
        .collect();
    if can_install() && !packages.is_empty() {
        eprintln!(
            "xtask: install {} (missing for the tests)",
            packages.join(" ")
        );
        install(&packages);
    }
    let missing: Vec<Need> = missing.into_iter().filter(|need| !is_there(need)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    anyhow::bail!("please install {}, then run this again", describe(&missing))
}

fn describe(missing: &[Need]) -> String {
    let what: Vec<String> = missing
        .iter()
        .map(|need| match need.packages {
            [] => format!("{} (for {})", need.name, need.used_by),
            packages => format!("{} (for {})", packages.join(" and "), need.used_by),
        })
        .collect();
    what.join(", ")
}

fn is_there(need: &Need) -> bool {
    let Some((program, arguments)) = need.probe.split_first() else {
        return true;
    };
    // PgBouncer and Go are installed outside the default PATH.
    let path = std::env::var("PATH").unwrap_or_default();
    Command::new(program)
        .args(arguments)
        .env(
            "PATH",
            format!("{path}:/usr/sbin:/usr/local/sbin:/usr/local/go/bin"),
        )
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

fn can_install() -> bool {
    let is_root = Command::new("id")
        .arg("-u")
        .output()
        .is_ok_and(|out| out.stdout == b"0\n");
    is_root && Path::new("/usr/bin/apt-get").exists()
}

/// Prints only on failure. The caller probes again to see whether it worked.
fn install(packages: &[&str]) {
    let apt = |arguments: &[&str]| {
        let output = Command::new("apt-get")
            .args(arguments)
            .env("DEBIAN_FRONTEND", "noninteractive")
            .stdin(Stdio::null())
            .output();
        match output {
            Ok(output) if output.status.success() => true,
            Ok(output) => {
                eprintln!("{}", String::from_utf8_lossy(&output.stderr));
                false
            }
            Err(error) => {
                eprintln!("xtask: failed to run apt-get: {error}");
                false
            }
        }
    };
    let mut arguments = vec!["install", "-y", "-q", "--no-install-recommends"];
    arguments.extend(packages);
    // Fresh images have no package lists, and old lists name packages that are gone.
    if !apt(&arguments) && apt(&["update", "-q"]) {
        apt(&arguments);
    }
}
