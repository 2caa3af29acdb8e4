//! The UDP receiver: spans in datagrams from Jaeger and X-Ray clients.
//!
//! ```text
//! socket ─► convert ─► queue of 8 MiB ─► batches of 10 ms or 1 MiB ─► Receiver::ingest_converted
//! ```
//! A sender gets no response and never retries, so every loss is counted by its reason, including the kernel's drops.
//! Each datagram is converted separately, so a malformed datagram does not affect others. The queue is drained into
//! storage before the node stops.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use compat::ConvertedRequest;
use model::TenantId;
use tokio::net::UdpSocket;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio_util::sync::CancellationToken;

use super::Receiver;
use access::Sender;
use backend::api_error::ApiError;
use net::admission::{InFlight, Permit};
use telemetry::metrics::DatagramLabels;

/// The requested receive buffer size; the kernel grants at most `net.core.rmem_max`.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;
const QUEUE_BYTES_MAX: u64 = 8 << 20;
/// Memory of a queue entry besides its spans.
const ENTRY_BYTES: usize = 128;
const BATCH_BYTES: usize = 1 << 20;
const BATCH_DELAY: Duration = Duration::from_millis(10);
const KERNEL_DROPS_INTERVAL: Duration = Duration::from_secs(10);

/// A bound UDP socket.
#[derive(Debug)]
pub struct UdpListener {
    socket: UdpSocket,
    address: SocketAddr,
}

impl UdpListener {
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = net::bind_udp(address).await?;
        if let Err(error) = socket2::SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES) {
            tracing::warn!(%address, %error, "cannot enlarge the UDP receive buffer");
        }
        let address = socket.local_addr()?;
        Ok(Self { socket, address })
    }

    /// The address with the port that was bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Datagrams that Linux has dropped for this socket; `None` on other systems.
    async fn kernel_drops(&self) -> Option<u64> {
        let inode = rustix::fs::fstat(&self.socket).ok()?.st_ino.to_string();
        let table = if self.address.is_ipv6() {
            "/proc/net/udp6"
        } else {
            "/proc/net/udp"
        };
        let table = tokio::fs::read_to_string(table).await.ok()?;
        let row = table
            .lines()
            .find(|row| row.split_whitespace().nth(9) == Some(&inode))?;
        row.split_whitespace().next_back()?.parse().ok()
    }
}

/// Receives until `stop` is cancelled and the queue is stored.
pub async fn serve(
    receiver: Arc<Receiver>,
    listener: UdpListener,
    transport: &'static str,
    tenant: TenantId,
    mut convert: impl FnMut(&[u8], usize) -> Result<ConvertedRequest, compat::Error> + Send,
    stop: CancellationToken,
) {
    let sink = &Sink {
        receiver,
        transport,
        sender: Sender {
            tenant,
            resource: None,
            is_salvaging: false,
        },
        queued: InFlight::new(QUEUE_BYTES_MAX),
    };
    // Bounded by the permits that its entries hold.
    let (sender, queue) = unbounded_channel();
    let listener = &listener;
    let read = async move {
        let mut buffer = vec![0; 1 << 16];
        loop {
            match listener.socket.recv(&mut buffer).await {
                Ok(length) => {
                    if let Some(entry) = sink.admit(convert(&buffer[..length], BATCH_BYTES)) {
                        drop(sender.send(entry));
                    }
                }
                Err(error) => {
                    tracing::warn!(transport, %error, "cannot receive a datagram");
                    tokio::time::sleep(BATCH_DELAY).await;
                }
            }
        }
    };
    let count_kernel_drops = async {
        let mut counted = 0;
        loop {
            let drops = listener.kernel_drops().await.unwrap_or(counted);
            sink.count_dropped("kernel", drops.saturating_sub(counted));
            counted = drops;
            tokio::time::sleep(KERNEL_DROPS_INTERVAL).await;
        }
    };
    tokio::join!(
        stop.run_until_cancelled(read),
        stop.run_until_cancelled(count_kernel_drops),
        sink.store(queue)
    );
}

/// The destination of one socket's datagrams.
struct Sink {
    receiver: Arc<Receiver>,
    transport: &'static str,
    sender: Sender,
    queued: Arc<InFlight>,
}

impl Sink {
    fn admit(&self, converted: Result<ConvertedRequest, compat::Error>) -> Option<(ConvertedRequest, Permit)> {
        let mut permit = self.queued.permit();
        match converted {
            Ok(converted) if permit.grow(ENTRY_BYTES + converted.request.len()).is_ok() => {
                return Some((converted, permit));
            }
            Ok(_) => self.count_dropped("queue_full", 1),
            Err(error @ compat::Error::Unsupported(_)) => self.refuse("unsupported", 1, &error.into()),
            Err(error) => self.refuse("malformed", 1, &error.into()),
        }
        None
    }

    async fn store(&self, mut queue: UnboundedReceiver<(ConvertedRequest, Permit)>) {
        while let Some((mut batch, _permit)) = queue.recv().await {
            // A batch larger than the tenant's burst would never be admitted.
            let burst = self.receiver.limits.load().of(self.sender.tenant.as_str()).ingest_burst;
            let batch_bytes = BATCH_BYTES.min(burst.as_usize() / 2);
            if self.queued.held() < batch_bytes as u64 {
                tokio::time::sleep(BATCH_DELAY).await;
            }
            let mut datagrams = 1;
            while batch.request.len() < batch_bytes
                && let Ok((next, _)) = queue.try_recv()
            {
                // Two concatenated OTLP requests are one request with the spans of both.
                batch.request.extend(next.request);
                batch.cut.extend(next.cut);
                batch.skipped.extend(next.skipped);
                datagrams += 1;
            }
            let mut permit = self.receiver.in_flight.permit();
            let stored = self
                .receiver
                .ingest_converted(self.transport, &self.sender, batch, &mut permit);
            if let Err(refusal) = stored.await {
                self.refuse(refusal.kind.label(), datagrams, &refusal);
            }
        }
    }

    fn refuse(&self, reason: &'static str, datagrams: u64, refusal: &ApiError) {
        self.receiver.note_refused(Some(&self.sender.tenant), refusal);
        self.count_dropped(reason, datagrams);
    }

    fn count_dropped(&self, reason: &'static str, datagrams: u64) {
        let transport = self.transport;
        let counters = &self.receiver.metrics.dropped_datagrams;
        counters
            .get_or_create(&DatagramLabels { transport, reason })
            .inc_by(datagrams);
        if datagrams > 0 {
            // `telemetry::RepeatGuard` limits how often the line is written.
            tracing::warn!(transport, reason, datagrams, "datagrams were dropped");
        }
    }
}
