//! Names the address of a database so that two processes with the same route agree on it.

use crate::config::{Config, Host};

/// Returns `host:port/database`. Loopback addresses and sockets get this machine's name, because
/// `localhost` is a different server on another machine. The hosts of a list are sorted.
pub(crate) fn of(config: &Config) -> String {
    let machine = rustix::system::uname();
    on_machine(config, &machine.nodename().to_string_lossy())
}

fn on_machine(config: &Config, machine: &str) -> String {
    let server = |host: &Host| {
        let name = match host.target() {
            directory if host.is_socket() => format!("{machine}:{directory}"),
            name if is_loopback(&name) => machine.to_owned(),
            name => name.trim_end_matches('.').to_ascii_lowercase(),
        };
        format!("{name}:{}", host.port)
    };
    let mut servers: Vec<_> = config.hosts.iter().map(server).collect();
    servers.sort();
    servers.dedup();
    // A pooler may route each database name to a different server.
    format!("{}/{}", servers.join(","), config.database)
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_way_has_one_name_and_another_machines_localhost_another() {
        let place = |url: &str, machine| {
            let config = crate::syntax::parse(url).and_then(Config::new);
            on_machine(&config.expect("a url"), machine)
        };
        for local in [
            "postgres://a@localhost/shop",
            "postgres://b:secret@127.0.0.1:5432/shop?sslmode=disable",
            "postgres://b@[::1]/shop",
        ] {
            assert_eq!(place(local, "relay-1"), "relay-1:5432/shop", "{local}");
        }
        assert_eq!(
            place("postgres://a@DB.Example.com.:6432/shop", "relay-1"),
            "db.example.com:6432/shop"
        );
        assert_eq!(
            place("postgres://a@h/shop?host=/run/postgresql", "relay-1"),
            "relay-1:/run/postgresql:5432/shop"
        );
    }
}
