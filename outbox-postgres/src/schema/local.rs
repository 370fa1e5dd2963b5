//! Names the server behind a local address, so that a new pod recognizes a restarted store.
//!
//! A local address carries its machine's name, because `localhost` is another server on each
//! machine. But each pod has a name of its own, and its proxy leads to the same server.

use std::net::IpAddr;
use std::sync::LazyLock;

/// Names this process's loopback network: the running kernel, and the network namespace in it.
/// `None` outside Linux.
static LOOPBACK: LazyLock<Option<String>> = LazyLock::new(|| {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = std::fs::read_link("/proc/self/ns/net").ok()?;
    Some(format!(
        "{} of boot {}",
        namespace.display(),
        boot.get(..8)?
    ))
});

/// Returns another name for `address` if it is local. `server_ip` is where the server accepted the
/// connection.
pub(super) fn behind(address: &str, server_ip: Option<&str>) -> Option<String> {
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    name(address, server_ip, (machine.trim(), LOOPBACK.as_deref()))
}

fn name(
    address: &str,
    server_ip: Option<&str>,
    (machine, loopback): (&str, Option<&str>),
) -> Option<String> {
    let port_and_database = address.strip_prefix(machine)?.strip_prefix(':')?;
    let ip: IpAddr = server_ip?.parse().ok()?;
    let server = if ip.is_loopback() {
        loopback?
    } else {
        server_ip?
    };
    Some(format!("localhost:{port_and_database} to {server}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_agree_on_a_server_behind_their_proxies_and_not_on_their_own() {
        let seen = |pod: &str, ip| name(&format!("{pod}:5432/shop"), ip, (pod, Some(pod)));
        assert!(seen("a", Some("10.0.0.5")).is_some());
        assert_eq!(seen("a", Some("10.0.0.5")), seen("b", Some("10.0.0.5")));
        assert_ne!(seen("a", Some("10.0.0.5")), seen("b", Some("10.0.0.6")));
        assert_ne!(seen("a", Some("127.0.0.1")), seen("b", Some("127.0.0.1")));
        assert_eq!(seen("a", None), None);
        assert_eq!(
            name("db:5432/shop", Some("10.0.0.5"), ("a", Some("a"))),
            None
        );
    }
}
