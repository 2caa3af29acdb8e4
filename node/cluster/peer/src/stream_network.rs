//! The byte streams under peer connections: TCP, or a simulated network.
//!
//! The layers above (TLS, hello, frames or HTTP/2) are the same for both.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream, lookup_host};

use super::{Duplex, PING_TIMEOUT};

/// Twice the ring's maximum of nodes.
const RESOLVED_NAMES_MAX: usize = 2_000;

/// Opens byte streams to other nodes and accepts streams from them.
pub trait StreamNetwork: Send + Sync + 'static {
    /// Opens a stream to `address`.
    fn connect(&self, address: Arc<str>) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>>;

    /// Listens for streams on `address`.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn StreamListener>>>;
}

/// A stream and its remote address, if known.
pub type IncomingStream = (Box<dyn Duplex>, Option<SocketAddr>);

/// Accepts streams from peers: a TCP listener, or the simulation's.
pub trait StreamListener: Send + Sync + 'static {
    /// The bound address.
    fn address(&self) -> io::Result<SocketAddr>;

    fn accept(&mut self) -> BoxFuture<'_, io::Result<IncomingStream>>;
}

/// The real network.
#[derive(Debug, Clone, Default)]
pub struct Tcp {
    /// The last addresses of each name. Kubernetes may delete the names of nodes that still have to flush together. An outdated
    /// address does no harm, because the hello names the node that was meant.
    resolved: Arc<Mutex<HashMap<Arc<str>, Vec<SocketAddr>>>>,
}

impl Tcp {
    /// Remembers the addresses that `lookup` has found, or returns the remembered ones if it has failed.
    fn or_last_known(&self, name: &Arc<str>, lookup: io::Result<Vec<SocketAddr>>) -> io::Result<Vec<SocketAddr>> {
        let mut resolved = self.resolved.lock();
        let addresses = lookup.or_else(|error| resolved.get(name).cloned().ok_or(error))?;
        if resolved.len() >= RESOLVED_NAMES_MAX {
            resolved.clear();
        }
        resolved.insert(Arc::clone(name), addresses.clone());
        Ok(addresses)
    }
}

impl StreamNetwork for Tcp {
    fn connect(&self, address: Arc<str>) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let tcp = self.clone();
        async move {
            let lookup = lookup_host(&*address).await.map(Vec::from_iter);
            let addresses = tcp.or_last_known(&address, lookup)?;
            Ok(configured(TcpStream::connect(&addresses[..]).await?))
        }
        .boxed()
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn StreamListener>>> {
        async move { Ok(Box::new(net::bind(address).await?) as Box<dyn StreamListener>) }.boxed()
    }
}

impl StreamListener for TcpListener {
    fn address(&self) -> io::Result<SocketAddr> {
        self.local_addr()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<IncomingStream>> {
        async move {
            let (socket, from) = TcpListener::accept(self).await?;
            Ok((configured(socket), Some(from)))
        }
        .boxed()
    }
}

fn configured(socket: TcpStream) -> Box<dyn Duplex> {
    // Votes and acks are small and latency-sensitive.
    let _ = socket.set_nodelay(true);
    // A framed stream has no pings, so the kernel closes an idle one whose peer has vanished.
    let probes = TcpKeepalive::new().with_time(PING_TIMEOUT);
    let _ = SockRef::from(&socket).set_tcp_keepalive(&probes.with_interval(PING_TIMEOUT / 5));
    Box::new(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_has_left_dns_keeps_its_last_address() {
        let tcp = Tcp::default();
        let name = Arc::from("node-0.nodes:7946");
        let at = |host: u8| vec![SocketAddr::from(([127, 0, 0, host], 7946))];
        let gone = || Err(io::Error::other("no such name"));
        assert!(tcp.or_last_known(&name, gone()).is_err());
        for host in [1, 2] {
            assert_eq!(tcp.or_last_known(&name, Ok(at(host))).unwrap(), at(host));
            assert_eq!(tcp.or_last_known(&name, gone()).unwrap(), at(host));
        }
    }
}
