//! Dual-stack binding: `[::]` listens on IPv4 and IPv6, and falls back to IPv4 if the machine has no IPv6.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpListener;

/// Binds an address.
///
/// Errors: the error for `address` itself, even if the IPv4 fallback failed too.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let error = match TcpListener::bind(address).await {
        Err(error) if address.is_ipv6() && address.ip().is_unspecified() => error,
        bound => return bound,
    };
    if matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied) {
        return Err(error);
    }
    let again = TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await;
    again.map_err(|_| error)
}
