//! Dual-stack binding: `[::]` is every address of both families, and of IPv4 alone where this machine has no IPv6.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpListener;

/// Binds an address.
///
/// Errors: those of the address that was written.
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
