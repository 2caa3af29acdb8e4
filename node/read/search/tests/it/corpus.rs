//! Replays and mutates the corpus of the fuzz targets (`fuzz/corpus`).

use std::collections::HashSet;
use std::sync::Arc;

use catalog::{Command, DeleteReason};
use model::{LogIndex, TenantId};
use query::budget::Budget;
use query::codec::encode;
use search::distributed::remote_plan::RemotePlan;
use search::distributed::scan_request::{FORMAT, ScanRequest};
use search::distributed::scanner_messages::{Greeting, Scan, ScannerRequest, TenantShare, Welcome};
use search::fuzzing;
use search::workers::remote_worker;
use shard::cataloging::catalog_checkpoint::build_checkpoint;
use shard::cataloging::catalog_client::CatalogClient;
use shard::live::command::ShardCommand;

use crate::fixture::{Fixture, append_command, group, span};
use crate::replay::replay;

/// Takes a few tenths of a second per target in a debug build.
const ROUNDS: u32 = 2_000;

/// A fixture with two blocks, the second of which lists a trace of the first as split.
fn two_blocks() -> Fixture {
    let mut fixture = Fixture::new();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        for n in 0..2 {
            fixture.send(&[span(n, 0, 0, 0, 0), span(7, n, 0, 0, 0)]);
            fixture.flush().await;
        }
    });
    fixture
}

#[test]
fn catalog() {
    replay("catalog", fuzzing::catalog, ROUNDS, || {
        let fixture = two_blocks();
        let encode = || fixture.catalog.edit(|catalog| catalog.encode());
        let whole = encode();
        let view = fixture.catalog.view();
        let delete = Command::Delete {
            ids: view.blocks_of(&fixture.tenant).map(|record| record.id).collect(),
            reason: DeleteReason::Retention,
        };
        let now = fixture.catalog.now();
        fixture.catalog.edit(|catalog| catalog.apply(delete, now)).unwrap();
        vec![whole, encode()]
    });
}

#[test]
fn job_lease() {
    use shard::jobs::{JobFailure, JobOutput, JobSpec, LeaseRequest, LeaseResponse};
    replay("job_lease", fuzzing::job_lease, ROUNDS, || {
        let fixture = two_blocks();
        let blocks: Vec<_> = fixture.catalog.view().blocks().map(|record| record.id).collect();
        let (block, traces) = (blocks[0], vec![model::TraceId([1; 16]), model::TraceId([2; 16])]);
        let jobs = [
            JobSpec::Merge { inputs: blocks.clone() },
            JobSpec::Index {
                tenant: fixture.tenant.clone(),
                old: vec![catalog::ObjectId(block)],
                blocks: blocks.clone(),
            },
            JobSpec::Thin {
                block,
                keep: vec!["{ status = error }".to_owned(), "{ }".to_owned()],
                keep_percent: 0.5,
                classification: Some(7),
            },
            JobSpec::Erase {
                block,
                traces: traces.clone().into(),
                erase: Vec::new(),
            },
            JobSpec::Delete {
                objects: vec![catalog::ObjectId(block)],
            },
            JobSpec::Probe {
                blocks: fixture.catalog.edit(|catalog| catalog.clone()),
                traces: traces.clone().into(),
            },
        ];
        let (lease, revision) = (u128::MAX - 7, 9);
        let grants = jobs.map(|job| LeaseRequest::Grant { lease, revision, job });
        let (ids, reason) = (blocks.clone(), DeleteReason::Operator);
        let responses = [
            LeaseResponse::Running,
            LeaseResponse::Refused,
            LeaseResponse::Failed(JobFailure {
                damaged_object: Some("l0/a".to_owned()),
                ..JobFailure::new(shard::Kind::Corrupt, "damaged")
            }),
            LeaseResponse::Done(JobOutput::Obsolete),
            LeaseResponse::Done(JobOutput::Change {
                command: Box::new(Command::Delete { ids, reason }),
                damaged: blocks,
            }),
            LeaseResponse::Done(JobOutput::Held(vec![Ok(vec![]), Err("no".to_owned()), Ok(traces)])),
        ];
        let mut seeds = Vec::new();
        for request in grants.into_iter().chain([LeaseRequest::Renew { lease }]) {
            seeds.push(request.encode());
            assert_eq!(LeaseRequest::decode(&request.encode()), Ok(request));
        }
        for response in responses {
            seeds.push(response.encode());
            assert_eq!(LeaseResponse::decode(&response.encode()), Ok(response));
        }
        seeds
    });
}

#[test]
fn catalog_root() {
    replay("catalog_root", fuzzing::catalog_root, ROUNDS, || {
        let fixture = two_blocks();
        // All blocks are recent, or none is.
        [0, u64::MAX]
            .map(|now| build_checkpoint(7, &fixture.catalog.view(), now).root.encode_plain())
            .to_vec()
    });
}

#[test]
fn catalog_command() {
    replay("catalog_command", fuzzing::catalog_command, ROUNDS, || {
        let fixture = two_blocks();
        let view = fixture.catalog.view();
        let records: Vec<_> = view
            .blocks_of(&fixture.tenant)
            .map(|record| (**record).clone())
            .collect();
        let object = (**view.object(records[0].object).unwrap()).clone();
        let ids: Vec<_> = records.iter().map(|record| record.id).collect();
        let add = Command::AddBlock {
            group: group(),
            from: LogIndex(0),
            to: LogIndex(4),
            object: Some(object.clone()),
            records: records[..1].to_vec(),
        };
        let replace = Command::Replace {
            old: ids.clone(),
            objects: vec![object.clone()],
            records: records[..1].to_vec(),
        };
        let delete = Command::Delete {
            ids,
            reason: DeleteReason::Operator,
        };
        let forget = Command::ForgetObject { object: object.id };
        let announce = Command::Announce { object: object.id };
        let withdraw = Command::Withdraw {
            objects: vec![object.id],
        };
        [add, replace, delete, forget, announce, withdraw]
            .iter()
            .map(Command::encode)
            .collect()
    });
}

#[test]
fn remote_scan() {
    replay("remote_scan", fuzzing::remote_scan, ROUNDS, || {
        let fixture = two_blocks();
        let view = fixture.catalog.view();
        let scans = crate::remote_scans::of_each_kind(&fixture);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .enable_all()
            .build()
            .unwrap();
        let mut seeds = Vec::new();
        for remote_scan in scans {
            let (query, source) = remote_scan.clone();
            seeds.push(ScanRequest::RowGroups(query, source).encode().to_vec());
            let context = fixture.context(Budget::default());
            let response = runtime.block_on(remote_worker::run(
                remote_scan,
                Arc::clone(&view),
                Arc::default(),
                &context,
            ));
            seeds.push(encode(&response.unwrap()));
        }
        seeds
    });
}

#[test]
fn scanner_message() {
    replay("scanner_message", fuzzing::scanner_message, ROUNDS, || {
        let fixture = two_blocks();
        let view = fixture.catalog.view();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let greeting = Greeting {
            format: FORMAT.into(),
            cluster: "shop".to_owned(),
            prefix: "traces".to_owned(),
            members: vec!["shop-0:7946".to_owned(), "shop-1:7946".to_owned()],
        };
        let welcome = Welcome {
            name: "scanner-0".to_owned(),
            cores: 4,
        };
        let mut seeds = vec![encode(&ScannerRequest::Greeting(greeting)), encode(&welcome)];
        let mut scans = crate::remote_scans::of_each_kind(&fixture).to_vec();
        let mut export = scans[0].clone();
        export.0.plan = RemotePlan::Export(None, query::source::TimeRange::ALWAYS);
        scans.push(export);
        for (query, source) in scans {
            let scan = Scan {
                tenant: query.tenant.clone(),
                blocks: view.encode_for_scan(source.groups.iter().map(|(id, _)| *id)).into(),
                scan: ScanRequest::RowGroups(query.clone(), source.clone()).encode(),
                classification: "{}".into(),
                memory: TenantShare {
                    bytes_max: 1 << 30,
                    has_other_tenants: true,
                },
            };
            let context = fixture.context(Budget::default());
            let scanning = remote_worker::run((query, source), Arc::clone(&view), Arc::default(), &context);
            seeds.push(encode(&ScannerRequest::Scan(scan)));
            seeds.push(encode(&runtime.block_on(scanning).unwrap()));
        }
        seeds
    });
}

#[test]
fn live_scan() {
    replay("live_scan", fuzzing::live_scan, ROUNDS, || {
        let mut cluster = crate::live_scans::Cluster::new(1);
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            cluster.send(&[span(1, 0, 0, 0, 2), span(1, 1, 0, 1, 4)]);
            cluster.flush(1).await;
            cluster.send(&[span(1, 2, 1, 2, 1)]);
            cluster.check_every_kind(query::source::TimeRange::ALWAYS, 1).await;
        });
        // For each kind of plan, the request with the longest response.
        let kind = |request: &[u8]| std::mem::discriminant(&crate::live_scans::plan_of(request));
        let (mut pairs, mut kinds) = (Vec::from_iter(cluster.messages.chunks(2)), HashSet::new());
        pairs.sort_by_key(|pair| std::cmp::Reverse(pair[1].len()));
        pairs.retain(|pair| kinds.insert(kind(&pair[0])));
        pairs.concat()
    });
}

#[test]
fn shard_command() {
    replay("shard_command", fuzzing::shard_command, ROUNDS, || {
        let spans = [span(0, 0, 0, 0, 0), span(1, 1, 0, 1, 4)];
        vec![
            append_command(&TenantId::single(), &spans).to_vec(),
            ShardCommand::Flushed { to: LogIndex(9) }.encode().to_vec(),
        ]
    });
}

#[test]
fn shard_snapshot() {
    replay("shard_snapshot", fuzzing::shard_snapshot, ROUNDS, || {
        let mut fixture = Fixture::new();
        for n in 0..3 {
            fixture.send(&[span(n, 0, 0, 0, 0)]);
        }
        let flushed = ShardCommand::Flushed { to: LogIndex(3) }.encode();
        fixture.shard.apply(LogIndex(4), &flushed, None).unwrap();
        vec![fixture.shard.snapshot().1.to_vec()]
    });
}
