//! Drops a connection flood in the kernel, before the TCP handshake.
//!
//! Even a connection that is closed on accept costs a handshake, and an entry in the accept queue
//! that legitimate clients need. So a BPF filter on the listening socket drops the SYNs that the
//! [flood guard](crate::flood) would reject for the rest of its round. This needs no privileges.
//! The sender retries after a second, as when the queue is full. Known addresses are never dropped,
//! because a load balancer would mark the broker as down. The filter exists only on Linux, and the
//! guard does not rely on it.

use std::io;
use std::net::IpAddr;

use socket2::SockRef;

/// The addresses whose new connections are dropped. An IPv6 address represents its
/// [network](crate::slots::network).
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    These(Vec<IpAddr>),
    AllBut(Vec<IpAddr>),
}

#[cfg(not(target_os = "linux"))]
impl Filter {
    pub fn attach(&self, _: SockRef<'_>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn detach(_: SockRef<'_>) {}
}

#[cfg(target_os = "linux")]
impl Filter {
    /// Attaches the filter to a listener, replacing any previous one.
    ///
    /// # Errors
    /// When the filter exceeds `net.core.optmem_max`, or the system forbids filters.
    pub fn attach(&self, listener: SockRef<'_>) -> io::Result<()> {
        listener.attach_filter(&match self {
            Self::These(addresses) => bpf::program(addresses, bpf::DROP, bpf::PASS),
            Self::AllBut(addresses) => bpf::program(addresses, bpf::PASS, bpf::DROP),
        })
    }

    /// Detaches the filter from a listener, or from a connection that inherited it and would keep
    /// it in memory.
    pub fn detach(socket: SockRef<'_>) {
        // This fails harmlessly if no filter is attached.
        let _ = socket.detach_filter();
    }
}

/// Classic BPF, as defined in `linux/filter.h`. Offsets are relative to the TCP header.
#[cfg(target_os = "linux")]
mod bpf {
    use std::net::IpAddr;

    use socket2::SockFilter;

    pub const DROP: u32 = 0;
    pub const PASS: u32 = u32::MAX;

    const LOAD_WORD: u16 = 0x20;
    const LOAD_BYTE: u16 = 0x30;
    const STORE: u16 = 0x02;
    const LOAD_STORED: u16 = 0x60;
    const AND: u16 = 0x54;
    const SKIP: u16 = 0x05;
    const SKIP_BY_EQUALITY: u16 = 0x15;
    const RETURN: u16 = 0x06;

    const FLAGS: u32 = 13;
    const SYN: u32 = 0x02;
    const ACK: u32 = 0x10;
    /// The offset of the IP header: `SKF_NET_OFF`.
    const IP: u32 = -0x10_0000_i32 as u32;
    const SOURCE_V4: u32 = IP + 12;
    const SOURCE_V6: u32 = IP + 8;

    fn op(code: u16, operand: u32) -> SockFilter {
        SockFilter::new(code, 0, 0, operand)
    }

    fn skip_if(value: u32, instructions: u8) -> SockFilter {
        SockFilter::new(SKIP_BY_EQUALITY, instructions, 0, value)
    }

    fn skip_unless(value: u32, instructions: u8) -> SockFilter {
        SockFilter::new(SKIP_BY_EQUALITY, 0, instructions, value)
    }

    /// Builds a program that returns `listed` for a SYN from `addresses`, and `others` for any
    /// other SYN.
    pub fn program(addresses: &[IpAddr], listed: u32, others: u32) -> Vec<SockFilter> {
        let mut v4 = vec![op(LOAD_WORD, SOURCE_V4)];
        let mut v6 = vec![
            op(LOAD_WORD, SOURCE_V6),
            op(STORE, 0),
            op(LOAD_WORD, SOURCE_V6 + 4),
            op(STORE, 1),
        ];
        for address in addresses {
            match address {
                IpAddr::V4(ip) => v4.extend([skip_unless(ip.to_bits(), 1), op(RETURN, listed)]),
                IpAddr::V6(ip) => v6.extend([
                    op(LOAD_STORED, 0),
                    skip_unless((ip.to_bits() >> 96) as u32, 3),
                    op(LOAD_STORED, 1),
                    skip_unless((ip.to_bits() >> 64) as u32, 1),
                    op(RETURN, listed),
                ]),
            }
        }
        v4.push(op(RETURN, others));
        v6.push(op(RETURN, others));
        let head = [
            op(LOAD_BYTE, FLAGS),
            op(AND, SYN | ACK),
            skip_if(SYN, 1),
            op(RETURN, PASS),
            // The IP version.
            op(LOAD_BYTE, IP),
            op(AND, 0xf0),
            skip_if(0x40, 1),
            op(SKIP, v4.len() as u32),
        ];
        head.into_iter().chain(v4).chain(v6).collect()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
    use std::time::Duration;

    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::limits::FLOOD_ADDRESSES_MAX;

    /// A loopback connection succeeds within this time unless its SYN was dropped.
    const AT_ONCE: Duration = Duration::from_millis(200);

    fn ip(last: u8) -> IpAddr {
        Ipv4Addr::new(127, 0, 0, last).into()
    }

    fn connect(from: u8, listener: &TcpListener) -> io::Result<TcpStream> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::new(ip(from), 0).into())?;
        socket.connect_timeout(&listener.local_addr()?.into(), AT_ONCE)?;
        Ok(socket.into())
    }

    #[test]
    fn new_connections_are_dropped_by_their_addresses_and_those_that_are_there_go_on() {
        let listener = TcpListener::bind((ip(1), 0)).expect("a port");
        let gets_in = |from| connect(from, &listener).is_ok();
        let others = (2..FLOOD_ADDRESSES_MAX as u32).map(|n| IpAddr::V4(n.into()));
        let network = "2001:db8::".parse().expect("an address");
        let listed: Vec<IpAddr> = others.chain([network, ip(2)]).collect();

        let filter = Filter::AllBut(listed.clone());
        filter.attach((&listener).into()).expect("attached");
        let mut client = connect(2, &listener).expect("listed");
        let (mut served, _) = listener.accept().expect("accepted");
        assert!(!gets_in(3));

        let filter = Filter::These(listed);
        filter.attach((&listener).into()).expect("replaced");
        assert_eq!([2, 3].map(gets_in), [false, true]);
        filter.attach((&served).into()).expect("as if inherited");
        client.write_all(b"x").expect("sent");
        served.read_exact(&mut [0]).expect("received");

        Filter::detach((&listener).into());
        assert!(gets_in(2));
    }

    #[test]
    fn of_ipv6_both_halves_of_the_network_count() {
        let Ok(listener) = TcpListener::bind("[::1]:0") else {
            // Bypasses the test runner's output capture.
            let _ = writeln!(io::stderr(), "LEFT OUT: filters of IPv6: there is no ::1");
            return;
        };
        let addr = listener.local_addr().expect("an address");
        let gets_in = ["::", "0:1::", "0:0:0:1::", "0.0.0.0"].map(|listed| {
            let filter = Filter::These(vec![listed.parse().expect("an address")]);
            filter.attach((&listener).into()).expect("attached");
            TcpStream::connect_timeout(&addr, AT_ONCE).is_ok()
        });
        assert_eq!(gets_in, [false, true, true, true]);
    }
}
