//! The simulated network: byte streams with latency, packet loss, partitions and resets.
//!
//! As with TCP, bytes arrive in order or not at all. A lossy or cut link delays them until one side gives up; a
//! process that dies resets its streams, and a machine that loses power sends nothing.
//!
//! Owned by the simulation, which calls [`Net::deliver`] once per tick; machines hold [`Nic`]s.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use peer::Duplex;
use peer::stream_network::{IncomingStream, StreamListener, StreamNetwork};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::entropy::Rng;
use crate::world::World;

/// Bytes in flight in one direction of a stream before its writer blocks.
const WINDOW_BYTES: usize = 1 << 20;
/// Streams that wait to be accepted.
const BACKLOG: usize = 128;
/// A lost packet is sent again after this long.
const RETRANSMIT_MILLIS: (u64, u64) = (150, 900);

/// A machine, by its index in the run's list.
pub(crate) type MachineId = usize;

/// The behaviour of one direction between two machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Link {
    /// Nothing arrives until the link is restored.
    pub(crate) is_cut: bool,
    pub(crate) delay_millis: (u64, u64),
    /// How many of a thousand writes are lost and sent again.
    pub(crate) lost_per_mille: u64,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            is_cut: false,
            delay_millis: (1, 3),
            lost_per_mille: 0,
        }
    }
}

/// One direction of one stream.
#[derive(Debug)]
struct Pipe {
    from: MachineId,
    to: MachineId,
    in_flight: VecDeque<(u64, Bytes)>,
    in_flight_bytes: usize,
    ready: BytesMut,
    /// When the reader sees the end of the stream.
    ends_at: Option<u64>,
    is_at_end: bool,
    is_reset: bool,
    /// The writer lost power: no more bytes arrive, and no end of stream.
    is_silent: bool,
    reader_is_gone: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

struct Dialing {
    from: MachineId,
    to: SocketAddr,
    at: u64,
    done: oneshot::Sender<io::Result<Stream>>,
}

#[derive(Default)]
struct Backlog {
    place: MachineId,
    arrived: VecDeque<Stream>,
    waiting: Option<Waker>,
}

struct State {
    rng: Rng,
    pipes: BTreeMap<u64, Pipe>,
    next_pipe: u64,
    dialing: VecDeque<Dialing>,
    backlogs: BTreeMap<SocketAddr, Backlog>,
    links: BTreeMap<(MachineId, MachineId), Link>,
    /// Each address's machine and whether it has power, regardless of a listening process.
    machines: BTreeMap<SocketAddr, (MachineId, bool)>,
}

/// Clones share the network.
#[derive(Clone)]
pub(crate) struct Net {
    world: Arc<World>,
    state: Arc<Mutex<State>>,
}

impl Net {
    pub(crate) fn new(world: Arc<World>, seed: u64) -> Self {
        let state = State {
            rng: Rng::of(seed, "net"),
            pipes: BTreeMap::new(),
            next_pipe: 1,
            dialing: VecDeque::new(),
            backlogs: BTreeMap::new(),
            links: BTreeMap::new(),
            machines: BTreeMap::new(),
        };
        Self {
            world,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Marks a machine as powered on and returns its network interface.
    pub(crate) fn nic(&self, place: MachineId, address: SocketAddr) -> Nic {
        self.state.lock().machines.insert(address, (place, true));
        Nic {
            net: self.clone(),
            place,
        }
    }

    pub(crate) fn set_link(&self, from: MachineId, to: MachineId, change: impl FnOnce(&mut Link)) {
        change(self.state.lock().links.entry((from, to)).or_default());
    }

    pub(crate) fn heal(&self) {
        self.state.lock().links.clear();
    }

    /// Ends the streams of a machine's process. With `has_power` they are reset; without, they fall
    /// silent.
    pub(crate) fn disconnect(&self, place: MachineId, has_power: bool) {
        let mut state = self.state.lock();
        // Dropping a stream takes the lock, so these are dropped after it is released.
        let mut gone = Vec::new();
        for backlog in state.backlogs.values_mut().filter(|backlog| backlog.place == place) {
            gone.extend(backlog.arrived.drain(..));
        }
        state.backlogs.retain(|_, backlog| backlog.place != place);
        for (of, powered) in state.machines.values_mut() {
            if *of == place {
                *powered = has_power;
            }
        }
        state.dialing.retain(|dialing| dialing.from != place);
        for pipe in state.pipes.values_mut() {
            if pipe.from == place || pipe.to == place {
                if has_power {
                    pipe.is_reset = true;
                    pipe.wake();
                } else {
                    // Bytes already sent may still arrive.
                    pipe.reader_is_gone |= pipe.to == place;
                    pipe.is_silent |= pipe.from == place;
                }
            }
        }
        drop(state);
        drop(gone);
    }

    /// Streams of a machine's former process are reset once a new process runs there.
    pub(crate) fn reset_streams_of(&self, place: MachineId) {
        for pipe in self.state.lock().pipes.values_mut() {
            if pipe.from == place || pipe.to == place {
                pipe.is_reset = true;
                pipe.wake();
            }
        }
    }

    /// Delivers the connections and bytes that are due.
    pub(crate) fn deliver(&self) {
        let now = self.world.now_millis();
        let mut connected = Vec::new();
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let mut dialing = std::mem::take(&mut state.dialing);
        while let Some(call) = dialing.pop_front() {
            if call.done.is_closed() {
                continue;
            }
            match state.connection_result(&call, now) {
                None => state.dialing.push_back(call),
                Some(outcome) => {
                    self.world.count(b'c', call.from as u64, u64::from(outcome.is_ok()));
                    let outcome = outcome.map(|to| {
                        let (near, far) = state.connect(self, call.from, to);
                        if let Some(backlog) = state.backlogs.get_mut(&call.to) {
                            backlog.arrived.push_back(far);
                            backlog.wake();
                        }
                        near
                    });
                    connected.push((call.done, outcome));
                }
            }
        }
        let links = &state.links;
        for (id, pipe) in &mut state.pipes {
            let link = links.get(&(pipe.from, pipe.to)).copied().unwrap_or_default();
            if link.is_cut || pipe.is_reset {
                continue;
            }
            while pipe.in_flight.front().is_some_and(|(at, _)| *at <= now)
                && let Some((_, bytes)) = pipe.in_flight.pop_front()
            {
                self.world.count(b'd', *id, 0);
                pipe.in_flight_bytes -= bytes.len();
                pipe.ready.extend_from_slice(&bytes);
                pipe.wake();
            }
            if pipe.in_flight.is_empty() && pipe.ends_at.is_some_and(|at| at <= now) && !pipe.is_at_end {
                pipe.is_at_end = true;
                pipe.wake();
            }
        }
        let is_over = |pipe: &Pipe| pipe.reader_is_gone && (pipe.ends_at.is_some() || pipe.is_reset || pipe.is_silent);
        state.pipes.retain(|_, pipe| !is_over(pipe));
        drop(guard);
        for (done, outcome) in connected {
            // Outside the lock: if the dialler has given up, the stream is dropped here, which takes the lock.
            let _ = done.send(outcome);
        }
    }
}

impl State {
    /// The result of a connection attempt; `None` while it is pending.
    fn connection_result(&mut self, call: &Dialing, now: u64) -> Option<io::Result<MachineId>> {
        if call.at > now {
            return None;
        }
        let (place, is_powered) = self.machines.get(&call.to).copied()?;
        let is_cut = |from, to| self.links.get(&(from, to)).is_some_and(|link| link.is_cut);
        if !is_powered || is_cut(call.from, place) || is_cut(place, call.from) {
            return None;
        }
        match self.backlogs.get(&call.to) {
            Some(backlog) if backlog.arrived.len() < BACKLOG => Some(Ok(place)),
            _ => Some(Err(io::ErrorKind::ConnectionRefused.into())),
        }
    }

    fn connect(&mut self, net: &Net, from: MachineId, to: MachineId) -> (Stream, Stream) {
        let (forth, back) = (self.next_pipe, self.next_pipe + 1);
        self.next_pipe += 2;
        self.pipes.insert(forth, Pipe::new(from, to));
        self.pipes.insert(back, Pipe::new(to, from));
        let stream = |reads, writes| Stream {
            net: net.clone(),
            reads,
            writes,
        };
        (stream(back, forth), stream(forth, back))
    }

    fn arrival(&mut self, from: MachineId, to: MachineId, now: u64) -> u64 {
        let link = self.links.get(&(from, to)).copied().unwrap_or_default();
        let mut delay = self.rng.between(link.delay_millis.0, link.delay_millis.1);
        if self.rng.per_mille(link.lost_per_mille) {
            delay += self.rng.between(RETRANSMIT_MILLIS.0, RETRANSMIT_MILLIS.1);
        }
        now + delay
    }
}

impl Backlog {
    fn wake(&mut self) {
        if let Some(waker) = self.waiting.take() {
            waker.wake();
        }
    }
}

impl Pipe {
    fn new(from: MachineId, to: MachineId) -> Self {
        Self {
            from,
            to,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            ready: BytesMut::new(),
            ends_at: None,
            is_at_end: false,
            is_reset: false,
            is_silent: false,
            reader_is_gone: false,
            reader: None,
            writer: None,
        }
    }

    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }
}

/// A machine's network interface.
#[derive(Clone)]
pub(crate) struct Nic {
    net: Net,
    place: MachineId,
}

impl StreamNetwork for Nic {
    fn connect(&self, address: Arc<str>) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let (net, from) = (self.net.clone(), self.place);
        async move {
            let to = address.parse().map_err(io::Error::other)?;
            let (done, outcome) = oneshot::channel();
            {
                let mut state = net.state.lock();
                let now = net.world.now_millis();
                let place = state.machines.get(&to).map_or(from, |(place, _)| *place);
                let at = state.arrival(from, place, now) + state.arrival(place, from, now) - now;
                state.dialing.push_back(Dialing { from, to, at, done });
            }
            let stream = outcome.await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
            Ok(Box::new(stream) as Box<dyn Duplex>)
        }
        .boxed()
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn StreamListener>>> {
        let (net, place) = (self.net.clone(), self.place);
        async move {
            let backlog = Backlog {
                place,
                ..Backlog::default()
            };
            net.state.lock().backlogs.insert(address, backlog);
            Ok(Box::new(Listener { net, address }) as Box<dyn StreamListener>)
        }
        .boxed()
    }
}

struct Listener {
    net: Net,
    address: SocketAddr,
}

impl StreamListener for Listener {
    fn address(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<IncomingStream>> {
        futures::future::poll_fn(|context| {
            let mut state = self.net.state.lock();
            let Some(backlog) = state.backlogs.get_mut(&self.address) else {
                return Poll::Ready(Err(io::ErrorKind::NotConnected.into()));
            };
            match backlog.arrived.pop_front() {
                Some(stream) => Poll::Ready(Ok((Box::new(stream) as Box<dyn Duplex>, None))),
                None => {
                    backlog.waiting = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .boxed()
    }
}

/// One end of a stream.
struct Stream {
    net: Net,
    reads: u64,
    writes: u64,
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.net.state.lock();
        let Some(pipe) = state.pipes.get_mut(&self.reads) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        if !pipe.ready.is_empty() {
            let take = pipe.ready.len().min(into.remaining());
            into.put_slice(&pipe.ready[..take]);
            pipe.ready.advance(take);
            if let Some(writer) = pipe.writer.take() {
                writer.wake();
            }
            return Poll::Ready(Ok(()));
        }
        if pipe.is_reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if pipe.is_at_end {
            return Poll::Ready(Ok(()));
        }
        pipe.reader = Some(context.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.net.state.lock();
        let now = self.net.world.now_millis();
        let Some(pipe) = state.pipes.get_mut(&self.writes) else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        if pipe.is_reset || pipe.ends_at.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let room = WINDOW_BYTES.saturating_sub(pipe.in_flight_bytes + pipe.ready.len());
        if room == 0 {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let (from, to) = (pipe.from, pipe.to);
        let last = pipe.in_flight.back().map_or(0, |(at, _)| *at);
        let take = room.min(bytes.len());
        let at = state.arrival(from, to, now).max(last);
        self.net.world.count(b's', self.writes, at);
        if let Some(pipe) = state.pipes.get_mut(&self.writes) {
            pipe.in_flight_bytes += take;
            pipe.in_flight.push_back((at, Bytes::copy_from_slice(&bytes[..take])));
        }
        Poll::Ready(Ok(take))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.end();
        Poll::Ready(Ok(()))
    }
}

impl Stream {
    fn end(&self) {
        let mut state = self.net.state.lock();
        let now = self.net.world.now_millis();
        if let Some(pipe) = state.pipes.get_mut(&self.writes)
            && !pipe.is_silent
        {
            let last = pipe.in_flight.back().map_or(now + 1, |(at, _)| *at);
            pipe.ends_at.get_or_insert(last);
        }
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.end();
        if let Some(pipe) = self.net.state.lock().pipes.get_mut(&self.reads) {
            pipe.reader_is_gone = true;
        }
    }
}
