//! Keeps requests out of private networks.
//!
//! Otherwise a user who can set a webhook's URL could make the relay call this machine, its
//! network, or the cloud's metadata service (169.254.169.254). Addresses are checked at each
//! connection's DNS lookup, which prevents DNS rebinding.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
#[error(
    "the receiver is on this machine or in a private network. Hint: if that is intended, set \
     allow_private = true in the destination's options, or append ?allow_private=true to its URL"
)]
pub struct Private;

/// Resolves names to public addresses only.
pub struct PublicOnly;

impl Resolve for PublicOnly {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            // The port is that of the URL.
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let mut public = found.filter(|address| is_public(address.ip())).peekable();
            match public.peek() {
                Some(_) => Ok(Box::new(public.collect::<Vec<_>>().into_iter()) as Addrs),
                None => Err(Private.into()),
            }
        })
    }
}

/// Whether an address is public, according to IANA's special-purpose registries and the ranges that
/// clouds reserve.
pub fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => is_public_v4(ip),
        IpAddr::V6(ip) => is_public_v6(ip),
    }
}

fn is_public_v4(ip: Ipv4Addr) -> bool {
    let special = match ip.octets() {
        [0 | 10 | 127 | 224.., ..] => true,
        [100, second, ..] => (64..128).contains(&second),
        [169, 254, ..] | [192, 168, ..] | [198, 18 | 19, ..] => true,
        [172, second, ..] => (16..32).contains(&second),
        [192, 0, 0 | 2, _] | [192, 88, 99, _] | [198, 51, 100, _] | [203, 0, 113, _] => true,
        // Public by their number only. Azure's platform hands out settings and certificates to its
        // machines here,
        [168, 63, 129, 16] => true,
        // and the services of IBM's cloud are at these, for its own machines.
        [161, 26, ..] | [166, 8..=11, ..] => true,
        _ => false,
    };
    !special
}

fn is_public_v6(ip: Ipv6Addr) -> bool {
    match ip.segments() {
        // NAT64 embeds an IPv4 address.
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
            let [a, b] = high.to_be_bytes();
            let [c, d] = low.to_be_bytes();
            is_public_v4(Ipv4Addr::new(a, b, c, d))
        }
        // Tunnels to IPv4 (Teredo, 6to4), tests and examples.
        [0x2001, 0..0x200 | 0xdb8, ..] | [0x2002, ..] | [0x3fff, 0..0x1000, ..] => false,
        // Everything in use on the internet. Loopback, mapped IPv4, link-local and private are
        // outside of it.
        [0x2000..0x4000, ..] => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_and_special_addresses_are_known_in_all_their_forms() {
        for (ip, public) in [
            ("127.0.0.1", false),
            ("0.0.0.0", false),
            ("10.1.2.3", false),
            ("100.100.100.200", false),
            ("100.128.0.1", true),
            ("169.254.169.254", false),
            ("172.15.0.1", true),
            ("172.31.255.255", false),
            ("192.168.1.1", false),
            ("192.0.0.192", false),
            ("198.19.0.1", false),
            ("224.0.0.1", false),
            ("255.255.255.255", false),
            ("168.63.129.16", false),
            ("168.63.129.17", true),
            ("161.26.0.10", false),
            ("166.11.255.255", false),
            ("166.12.0.1", true),
            ("93.184.215.14", true),
            ("::1", false),
            ("::", false),
            ("::ffff:127.0.0.1", false),
            ("::ffff:93.184.215.14", false),
            ("::127.0.0.1", false),
            ("64:ff9b::a9fe:a9fe", false),
            ("64:ff9b::a83f:8110", false),
            ("64:ff9b::5db8:d70e", true),
            ("64:ff9b:1::1", false),
            ("2002:7f00:1::", false),
            ("2001:db8::1", false),
            ("fd00:ec2::254", false),
            ("fd20:ce::254", false),
            ("fe80::1", false),
            ("ff02::1", false),
            ("2606:2800:21f:cb07:6820:80da:af6b:8b2c", true),
        ] {
            assert_eq!(is_public(ip.parse().expect(ip)), public, "{ip}");
        }
    }
}
