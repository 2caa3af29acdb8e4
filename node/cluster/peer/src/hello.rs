//! The handshake of every connection between nodes: caller, callee and cluster.
//!
//! ```text
//! caller    "VIVP" version:u8 kind:u8 cluster:u128 from:u64 to:u64 feature_level:u32 address: length u16, text
//! callee    "VIVP" version:u8 verdict:u8 cluster:u128 node:u64 feature_level:u32
//! ```
//! All numbers are little-endian. After a verdict of 0, HTTP/2 or a framed stream begins, by the connection's kind; after
//! any other verdict the connection is closed.
//!
//! Invariants: nothing beyond the hello is read from a caller that belongs to another cluster, that addresses another
//! node id (as after a restart with an empty disk at the same address), or that is too old for the cluster's feature
//! level or for this program, or whose certificate is for another [`Role`]. At most [`HELLO_BYTES_MAX`] bytes are read.
//!
//! Out of scope: certificates ([`super::tls`]); membership, because the caller may have a newer view of the ring than
//! this node.

use std::io;
use std::sync::Arc;

use admin_protocol::feature_level::{OLDEST_PEER, SCANNERS};
use bytes::{Buf as _, BufMut as _};
use model::NodeId;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const MAGIC: [u8; 4] = *b"VIVP";
const VERSION: u8 = 1;
const ADDRESS_BYTES_MAX: usize = 320;
const HEAD_BYTES: usize = 4 + 1 + 1 + 16 + 8 + 8 + 4 + 2;
const RESPONSE_BYTES: usize = 4 + 1 + 1 + 16 + 8 + 4;
/// Longest hello.
pub(super) const HELLO_BYTES_MAX: usize = HEAD_BYTES + ADDRESS_BYTES_MAX;

/// A connection's purpose. Control traffic has its own connection, so that no large message delays a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionKind {
    /// Everything else.
    Data,
    /// One group's entries, as a framed stream.
    Appends,
    /// Multiplexed control calls, as a framed stream.
    Calls,
    /// Multiplexed writes, as a framed stream.
    Forwards,
    /// A scanner offers its cores, and the callee sends the requests ([`super::scanners`]).
    Scanner,
}

/// The role that a caller's certificate proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Every kind of connection but [`ConnectionKind::Scanner`].
    Node,
    /// A scanner may open only a scanner's connection.
    Scanner,
}

/// The caller's handshake message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    pub kind: ConnectionKind,
    /// 0 from a node with an empty disk that wants to join a cluster.
    pub cluster: u128,
    pub from: NodeId,
    /// 0 accepts any node.
    pub to: NodeId,
    /// The newest feature level the caller's program understands.
    pub feature_level: u32,
    /// Where the caller can be reached.
    pub address: Arc<str>,
}

/// The callee's identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HelloResponder {
    /// 0 while the callee belongs to no cluster.
    pub cluster: u128,
    pub node: NodeId,
    /// The cluster's feature level.
    pub feature_level: u32,
}

/// Why a handshake was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HelloRefusal {
    /// The peer belongs to another cluster; never try again.
    #[error("the node belongs to cluster {cluster:032x}")]
    OtherCluster { cluster: u128 },
    /// Another node has this address now.
    #[error("the address belongs to node {node} now")]
    OtherNode { node: NodeId },
    /// The caller's version does not support the cluster's feature level.
    #[error("the cluster has switched on feature level {level}, which the caller's program does not know: upgrade it")]
    TooOld { level: u32 },
    /// The caller's program is below [`OLDEST_PEER`].
    #[error(
        "the caller's version is too old for a rolling upgrade: stop all nodes, and start them on this version \
         (docs/operate/upgrades.md)"
    )]
    Unsupported,
    /// The peer uses another protocol, or an unsupported version of this one.
    #[error("the other side does not speak the peer protocol")]
    NotUnderstood,
    /// The callee has not joined any cluster yet.
    #[error("the node has not joined a cluster yet")]
    NotJoined,
    /// A scanner has called as a node, or a node as a scanner.
    #[error("the caller's certificate is not for this kind of connection: nodes and scanners have different ones")]
    OtherRole,
    /// A scanner has called a cluster below [`SCANNERS`].
    #[error("the cluster accepts scanners once its upgrade is finalized (docs/operate/upgrades.md)")]
    NotFinalized,
}

impl HelloRefusal {
    fn code(self) -> u8 {
        match self {
            Self::OtherCluster { .. } => 1,
            Self::OtherNode { .. } => 2,
            Self::TooOld { .. } | Self::Unsupported => 3,
            Self::NotUnderstood => 4,
            Self::NotJoined => 5,
            Self::OtherRole => 6,
            Self::NotFinalized => 7,
        }
    }
}

/// Why the handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HelloError {
    #[error("connection broke")]
    Io(#[from] io::Error),
    /// One side refused the handshake.
    #[error("refused: {0}")]
    Refused(#[from] HelloRefusal),
}

impl Hello {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HELLO_BYTES_MAX);
        out.put_slice(&MAGIC);
        out.put_u8(VERSION);
        out.put_u8(match self.kind {
            ConnectionKind::Data => 2,
            ConnectionKind::Appends => 3,
            ConnectionKind::Calls => 4,
            ConnectionKind::Forwards => 5,
            ConnectionKind::Scanner => 6,
        });
        out.put_u128_le(self.cluster);
        out.put_u64_le(self.from.0);
        out.put_u64_le(self.to.0);
        out.put_u32_le(self.feature_level);
        let address = &self.address.as_bytes()[..self.address.len().min(ADDRESS_BYTES_MAX)];
        // At most ADDRESS_BYTES_MAX.
        out.put_u16_le(u16::try_from(address.len()).unwrap_or(u16::MAX));
        out.put_slice(address);
        out
    }

    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Result<Self, HelloError> {
        let mut head = [0; HEAD_BYTES];
        stream.read_exact(&mut head).await?;
        let mut rest = &head[..];
        if rest[..4] != MAGIC || rest[4] != VERSION {
            return Err(HelloRefusal::NotUnderstood.into());
        }
        rest.advance(5);
        let kind = match rest.get_u8() {
            2 => ConnectionKind::Data,
            3 => ConnectionKind::Appends,
            4 => ConnectionKind::Calls,
            5 => ConnectionKind::Forwards,
            6 => ConnectionKind::Scanner,
            _ => return Err(HelloRefusal::NotUnderstood.into()),
        };
        let cluster = rest.get_u128_le();
        let (from, to) = (NodeId(rest.get_u64_le()), NodeId(rest.get_u64_le()));
        let feature_level = rest.get_u32_le();
        let length = usize::from(rest.get_u16_le());
        if length > ADDRESS_BYTES_MAX || from.0 == 0 {
            return Err(HelloRefusal::NotUnderstood.into());
        }
        let mut address = vec![0; length];
        stream.read_exact(&mut address).await?;
        let address = String::from_utf8(address).map_err(|_| HelloRefusal::NotUnderstood)?;
        Ok(Self {
            kind,
            cluster,
            from,
            to,
            feature_level,
            address: address.into(),
        })
    }
}

/// Checks whether the callee `us` accepts the caller, whose `role` is `None` without TLS.
fn check_caller(hello: &Hello, role: Option<Role>, us: HelloResponder) -> Result<(), HelloRefusal> {
    let is_scanner = hello.kind == ConnectionKind::Scanner;
    if role.is_some_and(|role| (role == Role::Scanner) != is_scanner) {
        return Err(HelloRefusal::OtherRole);
    }
    if hello.to.0 != 0 && hello.to != us.node {
        return Err(HelloRefusal::OtherNode { node: us.node });
    }
    match (hello.cluster, us.cluster) {
        // A node without a cluster accepts no caller: it must not be drawn into a cluster that it did not ask to join.
        (_, 0) => return Err(HelloRefusal::NotJoined),
        (0, _) => {}
        (theirs, ours) if theirs != ours => return Err(HelloRefusal::OtherCluster { cluster: ours }),
        _ => {}
    }
    if hello.feature_level < OLDEST_PEER {
        return Err(HelloRefusal::Unsupported);
    }
    if hello.feature_level < us.feature_level {
        return Err(HelloRefusal::TooOld {
            level: us.feature_level,
        });
    }
    if is_scanner && us.feature_level < SCANNERS {
        return Err(HelloRefusal::NotFinalized);
    }
    Ok(())
}

/// The callee's side of the handshake: reads the caller's hello and answers. After a refusal nothing more must be read.
pub(super) async fn answer(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    role: Option<Role>,
    us: HelloResponder,
) -> Result<Hello, HelloError> {
    let hello = Hello::read(stream).await;
    let verdict = match &hello {
        Ok(hello) => check_caller(hello, role, us).err(),
        Err(HelloError::Refused(refusal)) => Some(*refusal),
        Err(HelloError::Io(_)) => return hello,
    };
    let mut out = Vec::with_capacity(RESPONSE_BYTES);
    out.put_slice(&MAGIC);
    out.put_u8(VERSION);
    out.put_u8(verdict.map_or(0, HelloRefusal::code));
    out.put_u128_le(us.cluster);
    out.put_u64_le(us.node.0);
    // A refused caller logs this as the level that it lacks.
    out.put_u32_le(match verdict {
        Some(HelloRefusal::Unsupported) => us.feature_level.max(OLDEST_PEER),
        _ => us.feature_level,
    });
    stream.write_all(&out).await?;
    stream.flush().await?;
    match verdict {
        None => hello,
        Some(refusal) => {
            // A clean shutdown lets the caller read the verdict before the end of the stream.
            let _ = stream.shutdown().await;
            Err(refusal.into())
        }
    }
}

/// The caller's side of the handshake. The response must come from the intended cluster and node.
pub(super) async fn call(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    hello: &Hello,
) -> Result<HelloResponder, HelloError> {
    stream.write_all(&hello.encode()).await?;
    stream.flush().await?;
    let mut answer = [0; RESPONSE_BYTES];
    stream.read_exact(&mut answer).await?;
    let mut rest = &answer[..];
    if rest[..4] != MAGIC || rest[4] != VERSION {
        return Err(HelloRefusal::NotUnderstood.into());
    }
    rest.advance(5);
    let verdict = rest.get_u8();
    let responder = HelloResponder {
        cluster: rest.get_u128_le(),
        node: NodeId(rest.get_u64_le()),
        feature_level: rest.get_u32_le(),
    };
    match verdict {
        0 => {}
        1 => {
            return Err(HelloRefusal::OtherCluster {
                cluster: responder.cluster,
            }
            .into());
        }
        2 => return Err(HelloRefusal::OtherNode { node: responder.node }.into()),
        3 => {
            let level = responder.feature_level;
            return Err(HelloRefusal::TooOld { level }.into());
        }
        5 => return Err(HelloRefusal::NotJoined.into()),
        6 => return Err(HelloRefusal::OtherRole.into()),
        7 => return Err(HelloRefusal::NotFinalized.into()),
        _ => return Err(HelloRefusal::NotUnderstood.into()),
    }
    if hello.to.0 != 0 && hello.to != responder.node {
        return Err(HelloRefusal::OtherNode { node: responder.node }.into());
    }
    if hello.cluster != 0 && hello.cluster != responder.cluster {
        return Err(HelloRefusal::OtherCluster {
            cluster: responder.cluster,
        }
        .into());
    }
    Ok(responder)
}

#[cfg(test)]
mod tests {
    //! Tests the handshake for each kind of caller and callee.

    use super::*;

    fn hello(cluster: u128, to: u64, feature_level: u32) -> Hello {
        Hello {
            kind: ConnectionKind::Data,
            cluster,
            from: NodeId(1),
            to: NodeId(to),
            feature_level,
            address: "node-1:7946".into(),
        }
    }

    const US: HelloResponder = HelloResponder {
        cluster: 7,
        node: NodeId(2),
        feature_level: 5,
    };

    async fn handshake(hello: &Hello, us: HelloResponder) -> (Result<HelloResponder, String>, Result<Hello, String>) {
        let (mut caller, mut responder) = tokio::io::duplex(4096);
        let (called, accepted) = tokio::join!(call(&mut caller, hello), answer(&mut responder, None, us));
        (called.map_err(|e| e.to_string()), accepted.map_err(|e| e.to_string()))
    }

    #[tokio::test]
    async fn the_handshake_identifies_both_sides() {
        for caller in [hello(7, 2, 5), hello(7, 0, 6), hello(0, 0, 5)] {
            let (called, accepted) = handshake(&caller, US).await;
            assert_eq!((called, accepted), (Ok(US), Ok(caller)));
        }
    }

    #[tokio::test]
    async fn a_refused_caller_learns_the_reason() {
        let empty = HelloResponder { cluster: 0, ..US };
        let cases = [
            (hello(8, 2, 5), US, HelloRefusal::OtherCluster { cluster: 7 }),
            (hello(7, 3, 5), US, HelloRefusal::OtherNode { node: NodeId(2) }),
            (hello(7, 2, 4), US, HelloRefusal::TooOld { level: 5 }),
            (hello(0, 0, 5), empty, HelloRefusal::NotJoined),
            (hello(7, 2, 5), empty, HelloRefusal::NotJoined),
        ];
        for (caller, us, refusal) in cases {
            let expected = format!("refused: {refusal}");
            let (called, accepted) = handshake(&caller, us).await;
            assert_eq!((called, accepted), (Err(expected.clone()), Err(expected)));
        }
    }

    #[tokio::test]
    async fn a_cluster_that_was_never_finalized_refuses_a_peer_below_the_oldest_level() {
        let us = HelloResponder { feature_level: 0, ..US };
        assert_eq!(handshake(&hello(7, 2, 4), us).await.0, Ok(us));
        let (called, accepted) = handshake(&hello(7, 2, 3), us).await;
        assert_eq!(called, Err(format!("refused: {}", HelloRefusal::TooOld { level: 4 })));
        assert_eq!(accepted, Err(format!("refused: {}", HelloRefusal::Unsupported)));
    }

    #[test]
    fn a_scanner_may_open_only_its_own_kind_of_connection_and_only_after_the_upgrade() {
        use ConnectionKind::{Appends, Calls, Data, Forwards, Scanner};
        let of = |kind| Hello { kind, ..hello(0, 0, 5) };
        for kind in [Data, Appends, Calls, Forwards] {
            assert_eq!(check_caller(&of(kind), Some(Role::Node), US), Ok(()));
            assert_eq!(
                check_caller(&of(kind), Some(Role::Scanner), US),
                Err(HelloRefusal::OtherRole)
            );
        }
        assert_eq!(check_caller(&of(Scanner), Some(Role::Scanner), US), Ok(()));
        assert_eq!(
            check_caller(&of(Scanner), Some(Role::Node), US),
            Err(HelloRefusal::OtherRole)
        );
        let upgrading = HelloResponder { feature_level: 4, ..US };
        assert_eq!(
            check_caller(&of(Scanner), None, upgrading),
            Err(HelloRefusal::NotFinalized)
        );
    }

    #[tokio::test]
    async fn a_malformed_hello_is_refused_without_further_reads() {
        let longest = Hello {
            address: "x".repeat(ADDRESS_BYTES_MAX).into(),
            ..hello(7, 2, 5)
        };
        assert!(handshake(&longest, US).await.1.is_ok());
        let mut too_long = longest.encode();
        let at = HEAD_BYTES - 2;
        too_long[at..at + 2].copy_from_slice(&(ADDRESS_BYTES_MAX as u16 + 1).to_le_bytes());
        let http = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n0123456789012345678901234567890123".to_vec();
        for malformed in [too_long, http] {
            let (mut caller, mut responder) = tokio::io::duplex(4096);
            caller.write_all(&malformed).await.unwrap();
            let accepted = answer(&mut responder, None, US).await;
            assert!(matches!(
                accepted,
                Err(HelloError::Refused(HelloRefusal::NotUnderstood))
            ));
        }
    }
}
