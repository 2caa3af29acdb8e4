//! The byte streams under peer connections: TCP, or a simulated network.
//!
//! The layers above (TLS, hello, frames or HTTP/2) are the same for both.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};

use super::{Duplex, PING_TIMEOUT};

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
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl StreamNetwork for Tcp {
    fn connect(&self, address: Arc<str>) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        async move { Ok(configured(TcpStream::connect(&*address).await?)) }.boxed()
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
