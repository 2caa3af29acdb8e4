//! Tests the queue's contents after given rounds.

use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::round::Member;
use crate::suspects::GROUPS_MAX;

const MINUTE_MS: u64 = 60_000;

fn batch(at_ms: u64, is_first: bool, bytes: usize) -> WriteBatch {
    WriteBatch {
        stream: StreamKey { tenant: None, lane: 0 },
        version: Version::V1,
        body: Bytes::from(vec![0; bytes]),
        samples: 1,
        at_ms,
        is_first,
        members: Arc::from([]),
        group: None,
        tries_v1: false,
    }
}

fn now(unix_ms: u64) -> Now {
    Now {
        monotonic: Duration::from_millis(unix_ms),
        unix_ms,
    }
}

fn waiting(queue: &Queue) -> Vec<(u64, bool)> {
    let streams = queue.streams.values().flat_map(|stream| &stream.waiting);
    streams.map(|batch| (batch.at_ms, batch.is_first)).collect()
}

#[test]
fn the_queue_is_bounded_and_drops_old_rounds_first() {
    let mut queue = Queue::new(Version::V1);
    let one = batch(0, false, 1_000).bytes();
    queue.bytes_max = 10 * one;
    queue.push(vec![batch(1, true, 1_000)], now(1));
    for at_ms in 1..=40 {
        queue.push(vec![batch(at_ms, false, 1_000)], now(at_ms));
        assert!(queue.bytes <= queue.bytes_max);
        assert_eq!(queue.bytes, waiting(&queue).len() * one);
    }
    let left = waiting(&queue);
    assert_eq!((left.first(), left.last()), (Some(&(1, true)), Some(&(40, false))));
    assert!(left.len() > 5, "{left:?}");
    assert_eq!(queue.counted().dropped, 41 - left.len());
    // A round larger than the queue's capacity is kept; otherwise nothing would ever be sent.
    queue.push(vec![batch(41, false, 50_000)], now(41));
    assert_eq!(waiting(&queue).last(), Some(&(41, false)));
}

#[test]
fn old_samples_expire_and_first_points_are_kept() {
    let mut queue = Queue::new(Version::V1);
    queue.push(vec![batch(0, true, 1), batch(0, false, 1)], now(0));
    queue.push(vec![batch(55 * MINUTE_MS, false, 1)], now(55 * MINUTE_MS));
    assert_eq!(waiting(&queue).len(), 3);
    queue.push(Vec::new(), now(55 * MINUTE_MS + 1));
    assert_eq!(waiting(&queue), [(0, true), (55 * MINUTE_MS, false)]);
}

#[test]
fn streams_are_served_round_robin_and_keep_their_order() {
    let mut queue = Queue::new(Version::V1);
    let of = |lane: u8, at_ms: u64| WriteBatch {
        stream: StreamKey { tenant: None, lane },
        ..batch(at_ms, false, 1)
    };
    queue.push((0..6).flat_map(|lane| [of(lane, 1), of(lane, 2)]).collect(), now(2));
    let mut taken = Vec::new();
    while let Some(batch) = queue.take(now(2)) {
        taken.push(batch.stream.lane);
    }
    assert_eq!(taken, [0, 1, 2, 3]);
    let failed = Outcome::Retry {
        after: None,
        why: "no".to_owned(),
    };
    queue.record_response(&of(1, 0).stream, failed, now(2));
    queue.record_response(&of(2, 0).stream, Outcome::Written, now(2));
    // The failed stream backs off, and the streams that have not sent yet go first.
    let next: Vec<_> = (0..2).map(|_| queue.take(now(2)).unwrap().stream.lane).collect();
    assert_eq!(next, [4, 5]);
    queue.record_response(&of(0, 0).stream, Outcome::Written, now(2));
    let next = queue.take(now(2)).unwrap();
    assert_eq!((next.stream.lane, next.at_ms), (0, 2));
    assert_eq!(queue.lag(now(1_001)), Duration::from_secs(1));
    // The in-flight requests of a stopped sender are requeued.
    queue.resume();
    let count = waiting(&queue).len();
    assert_eq!(count, 10);
}

#[test]
fn a_receiver_that_refuses_everything_is_not_sent_each_metric_alone() {
    let mut queue = Queue::new(Version::V1);
    for round in 0..20 {
        let plan = queue.plan(now(round));
        let groups: BTreeSet<_> = plan.isolated.values().flatten().copied().collect();
        assert!(groups.len() <= GROUPS_MAX);
        let request = |members: Vec<Member>, group| WriteBatch {
            members: members.into(),
            group,
            ..batch(round, false, 1)
        };
        let isolated = groups.into_iter().map(|group| {
            let members = plan.isolated.iter().filter(|(_, of)| **of == Some(group));
            request(members.map(|(member, _)| *member).collect(), Some(group))
        });
        let others = (0..100).map(|first| request((first * 100..first * 100 + 100).collect(), None));
        let requests: Vec<_> = others.chain(isolated).collect();
        assert!(requests.len() <= 100 + GROUPS_MAX);
        queue.push(requests, now(round));
        while let Some(batch) = queue.take(now(round)) {
            queue.record_response(&batch.stream, Outcome::Refused("no".to_owned()), now(round));
        }
    }
}

fn of_tenant(tenant: &str, at_ms: u64) -> WriteBatch {
    WriteBatch {
        stream: StreamKey {
            tenant: Some(TenantId::new(tenant).unwrap()),
            lane: 0,
        },
        ..batch(at_ms, false, 1)
    }
}

#[test]
fn a_tenant_that_is_turned_away_pauses_no_other() {
    let mut queue = Queue::new(Version::V1);
    queue.push(vec![of_tenant("a", 1), of_tenant("b", 1)], now(1));
    let refused = queue.take(now(1)).unwrap();
    queue.record_response(&refused.stream, Outcome::Pause("403".to_owned()), now(1));
    let other = queue.take(now(1)).unwrap();
    assert_eq!(other.stream, of_tenant("b", 1).stream);
    queue.record_response(&other.stream, Outcome::Written, now(1));
    assert_eq!(queue.due_in(now(1)), Some(PAUSE));
    let notice = queue.notice(now(1)).unwrap();
    assert!(notice.contains("tenant a") && notice.contains("403"), "{notice}");
}

#[test]
fn tenants_whose_requests_hang_leave_connections_to_the_others() {
    let mut queue = Queue::new(Version::V1);
    let take_all = |queue: &mut Queue, at_ms| Vec::from_iter(std::iter::from_fn(|| queue.take(now(at_ms))));
    queue.push((0..100).map(|n| of_tenant(&format!("hangs{n}"), 0)).collect(), now(0));
    let mut hanging = Vec::new();
    let mut at_ms = 0;
    while queue.counted().failed < 100 {
        at_ms += 1_000;
        let taken = take_all(&mut queue, at_ms);
        assert!(taken.len() <= 2 * usize::from(CONNECTIONS));
        hanging.extend(taken);
        assert!(hanging.len() <= IN_FLIGHT_MAX);
        if at_ms % 30_000 == 0 {
            assert!(hanging.len() > usize::from(CONNECTIONS));
            for batch in hanging.drain(..) {
                let why = "no answer in time".to_owned();
                queue.record_response(&batch.stream, Outcome::Retry { after: None, why }, now(at_ms));
            }
        }
    }
    at_ms += 10_000;
    assert!(take_all(&mut queue, at_ms).len() >= usize::from(CONNECTIONS));
    queue.push(vec![of_tenant("healthy", at_ms)], now(at_ms));
    assert_eq!(queue.take(now(at_ms)).unwrap().stream, of_tenant("healthy", 0).stream);
}
