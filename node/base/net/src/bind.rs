//! Dual-stack binding. `[::]` is every address of both families; on a machine without IPv6 it means `0.0.0.0`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, UdpSocket};

/// Binds an address.
///
/// Errors: the error of the configured address, not of the fallback.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    or_ipv4(address, TcpListener::bind(address).await, TcpListener::bind).await
}

/// As [`bind`], for datagrams.
pub async fn bind_udp(address: SocketAddr) -> io::Result<UdpSocket> {
    or_ipv4(address, UdpSocket::bind(address).await, UdpSocket::bind).await
}

/// Falls back to `0.0.0.0` if `[::]` cannot be bound, unless the port is in use or forbidden.
async fn or_ipv4<L>(
    address: SocketAddr,
    bound: io::Result<L>,
    rebind: impl AsyncFnOnce(SocketAddr) -> io::Result<L>,
) -> io::Result<L> {
    let error = match bound {
        Err(error) if address.is_ipv6() && address.ip().is_unspecified() => error,
        bound => return bound,
    };
    if matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied) {
        return Err(error);
    }
    let ipv4 = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), address.port());
    rebind(ipv4).await.map_err(|_| error)
}

#[cfg(test)]
mod tests {
    //! Tests the IPv4 fallback for each bind error.

    use super::*;

    #[tokio::test]
    async fn the_ipv6_wildcard_falls_back_to_ipv4() {
        // Linux's error when IPv6 is switched off: address family not supported.
        let off = || io::Error::from_raw_os_error(97);
        let in_use = || io::Error::from(io::ErrorKind::AddrInUse);
        for (written, refusal, wanted) in [
            ("[::]:3200", off(), Some("0.0.0.0:3200")),
            ("[::]:3200", in_use(), None),
            ("[::1]:3200", off(), None),
            ("0.0.0.0:3200", off(), None),
        ] {
            let bound = or_ipv4(written.parse().unwrap(), Err(refusal), async |address| Ok(address)).await;
            assert_eq!(bound.ok(), wanted.map(|wanted| wanted.parse().unwrap()), "{written}");
        }
    }

    #[tokio::test]
    async fn the_wildcard_address_accepts_ipv4_and_ipv6() {
        let listener = bind("[::]:0".parse().unwrap()).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(tokio::net::TcpStream::connect(("127.0.0.1", port)).await.is_ok());
        if listener.local_addr().unwrap().is_ipv6() {
            assert!(tokio::net::TcpStream::connect(("::1", port)).await.is_ok());
        }
    }
}
