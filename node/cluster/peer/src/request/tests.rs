//! Tests that every message survives its encoding, and that damaged ones are refused.

use super::*;

fn requests() -> Vec<PeerRequest> {
    vec![
        PeerRequest::Join {
            name: "node-0".into(),
            zone: "a".into(),
            address: "node-0.peers:7946".into(),
            feature_level: 2,
        },
        PeerRequest::Propose(Bytes::from_static(b"command")),
        PeerRequest::Job(Bytes::from_static(b"lease")),
        PeerRequest::RingIndex,
        PeerRequest::Behind,
        PeerRequest::DiskUsage,
        PeerRequest::Erasure,
        PeerRequest::AdminCommand(Bytes::from_static(b"{}")),
        PeerRequest::AdminStatus,
        PeerRequest::Received(vec![TenantId::single()]),
        PeerRequest::Sampling(vec![TenantId::single()]),
        PeerRequest::RemoteScan(Bytes::from_static(b"remote_scan")),
        PeerRequest::ReadCopy(Bytes::from_static(b"ranges")),
        PeerRequest::LiveScan(Bytes::from_static(b"live_scan")),
        PeerRequest::Stop(Bytes::from_static(b"{}")),
        PeerRequest::Copy {
            group: GroupKey {
                shard: ShardId(1),
                generation: Generation(2),
            },
            after: LogIndex(3),
        },
        PeerRequest::Trace(Box::new(TraceQuery {
            view: None,
            tenants: [TenantId::single()].into(),
            consistency: Consistency::Strict,
            trace_id: TraceId([7; 16]),
            window: None,
            sources: TraceSources::Recent,
            bytes_max: 9,
            pick: None,
        })),
        PeerRequest::Tail {
            group: GroupKey {
                shard: ShardId(5),
                generation: Generation(6),
            },
            after: LogIndex(7),
            upto: None,
        },
        PeerRequest::Store {
            group: GroupKey {
                shard: ShardId(3),
                generation: Generation(4),
            },
            frame: Bytes::from_static(b"frame"),
            is_small: false,
        },
        PeerRequest::Store {
            group: GroupKey {
                shard: ShardId(3),
                generation: Generation(4),
            },
            frame: Bytes::from_static(b"frame"),
            is_small: true,
        },
    ]
}

fn responses() -> Vec<PeerResponse> {
    let mut responses = vec![
        PeerResponse::Done,
        PeerResponse::Job(Bytes::new()),
        PeerResponse::Stored(TraceExcess {
            spans: 3,
            full_trace: Some((TraceId([1; 16]), Limit::new("trace_spans_max", 50_000))),
            values: 2,
            crowded_trace: Some((TraceId([2; 16]), Limit::new("trace_bytes_max", 9))),
        }),
        PeerResponse::Stored(TraceExcess {
            spans: 1,
            ..TraceExcess::default()
        }),
        PeerResponse::At(LogIndex(9)),
        PeerResponse::NotLeader {
            leader: Some(NodeId(5)),
            address: Some("node-5:1".into()),
        },
        PeerResponse::NotLeader {
            leader: None,
            address: None,
        },
        PeerResponse::Sealed { epoch: 8 },
        PeerResponse::Behind(vec![(NodeId(3), 2)]),
        PeerResponse::DiskUsage(DiskUsage {
            wal_bytes: 1,
            uploads: 2,
            volume: Volume {
                used_bytes: 3,
                total_bytes: 4,
            },
        }),
        PeerResponse::Erasure(Bytes::new()),
        PeerResponse::Sampling(Bytes::new()),
        PeerResponse::AdminStatus(Bytes::new()),
        PeerResponse::Stop(Bytes::new()),
        PeerResponse::Received(vec![(
            TenantId::single(),
            Received {
                spans: 1,
                bytes: 2,
                spans_per_minute: 3,
                bytes_per_minute: 4,
                ..Received::default()
            },
        )]),
        PeerResponse::Tail {
            entries: vec![TailEntry {
                index: LogIndex(3),
                repeats: vec![0, 2],
                command: Bytes::from_static(b"entry"),
            }],
            reached: LogIndex(3),
            upto: LogIndex(4),
        },
    ];
    // A trailing field has no length prefix, so only the transport detects its truncation. It is left empty here.
    let answer = TraceAnswer {
        is_truncated: true,
        stats: ScanStats {
            missing: vec![Reason::unavailable("a shard")],
            ..ScanStats::default()
        },
        ..TraceAnswer::default()
    };
    responses.push(PeerResponse::Trace(answer));
    responses.extend(Kind::ALL.map(|kind| PeerResponse::Refused(ApiError::new(kind, "because"))));
    responses
}

#[test]
fn messages_round_trip() {
    for request in requests() {
        assert_eq!(PeerRequest::decode(request.encode()), Ok(request));
    }
    for reply in responses() {
        assert_eq!(PeerResponse::decode(reply.encode()), Ok(reply));
    }
}

#[test]
fn truncated_messages_and_unknown_formats_are_refused() {
    for whole in responses().iter().map(PeerResponse::encode) {
        for length in 0..whole.len() {
            assert_eq!(PeerResponse::decode(whole.slice(..length)), Err(Malformed));
        }
    }
    let mut newer = requests()[0].encode().to_vec();
    newer[0] = FORMAT + 1;
    assert_eq!(PeerRequest::decode(newer.into()), Err(Malformed));
    let mut longer = requests()[0].encode().to_vec();
    longer.push(0);
    assert_eq!(PeerRequest::decode(longer.into()), Err(Malformed));
}
