//! Every kind of lease message against `testdata/v1/leases.txt`, a message on each line, and what decoding refuses.

use catalog::DeleteReason;

use super::*;

fn requests() -> Vec<LeaseRequest> {
    let (tenant, block) = (TenantId::new("shop").unwrap(), BlockId(1));
    let (blocks, objects) = (vec![BlockId(2), BlockId(3)], vec![ObjectId(BlockId(4))]);
    let traces = [TraceId([5; 16]), TraceId([6; 16])];
    let queries = vec!["{ status = error }".to_owned(), String::new()];
    #[rustfmt::skip]
    let jobs = [
        JobSpec::Merge { inputs: blocks.clone() },
        JobSpec::Index { tenant: tenant.clone(), old: Vec::new(), blocks: blocks.clone() },
        JobSpec::Thin { block, keep: queries.clone(), keep_percent: 0.5, classification: None },
        JobSpec::Thin { block, keep: Vec::new(), keep_percent: 0.0, classification: None },
        JobSpec::Erase { block, traces: traces.into(), erase: queries },
        JobSpec::Erase { block, traces: [].into(), erase: Vec::new() },
        JobSpec::Probe { blocks: Catalog::default(), traces: traces.into() },
        JobSpec::Delete { objects: objects.clone() },
        JobSpec::Settle { inputs: blocks.clone() },
        JobSpec::IndexWords { tenant: tenant.clone(), old: objects.clone(), blocks: blocks.clone() },
        JobSpec::RollUp { tenant, old: objects.clone(), blocks, hours: 24 },
        JobSpec::Repair { objects },
    ];
    let lease = u128::MAX - 7;
    let grants = (0..).zip(jobs);
    let grants = grants.map(|(revision, job)| LeaseRequest::Grant { lease, revision, job });
    grants.chain([LeaseRequest::Renew { lease }]).collect()
}

fn responses() -> Vec<LeaseResponse> {
    let (ids, reason) = (vec![BlockId(1)], DeleteReason::Operator);
    let command = Box::new(Command::Delete { ids, reason });
    let traces = vec![TraceId([5; 16]), TraceId([6; 16])];
    #[rustfmt::skip]
    let outputs = [
        JobOutput::Obsolete,
        JobOutput::Change { command: command.clone(), damaged: Vec::new() },
        JobOutput::Change { command: command.clone(), damaged: vec![BlockId(2)] },
        JobOutput::Thinned { command, split: traces.clone() },
        JobOutput::Held(vec![Ok(Vec::new()), Err("no".to_owned()), Ok(traces)]),
        JobOutput::Repaired(vec![
            MendOutcome::WasIntact,
            MendOutcome::Copied,
            MendOutcome::Failed(Fault::Missing),
            MendOutcome::Failed(Fault::Unreadable("503".to_owned())),
            MendOutcome::Failed(Fault::Damaged),
            MendOutcome::Failed(Fault::Archived),
        ]),
    ];
    let failures = [Kind::Unavailable, Kind::Corrupt, Kind::Fenced, Kind::Internal].map(|kind| JobFailure {
        damaged_object: (kind == Kind::Corrupt).then(|| "l0/a".to_owned()),
        ..JobFailure::new(kind, "failed")
    });
    [LeaseResponse::Running, LeaseResponse::Refused]
        .into_iter()
        .chain(failures.map(LeaseResponse::Failed))
        .chain(outputs.map(LeaseResponse::Done))
        .collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn thinning_by_a_tenants_classification_is_a_kind_that_release_0_6_refuses() {
    let job = JobSpec::Thin {
        block: BlockId(1),
        keep: vec!["{ span:failed = true }".to_owned()],
        keep_percent: 0.0,
        classification: Some(u64::MAX),
    };
    assert!(encode_job(&job).0 > 12);
    let (lease, revision) = (1, 2);
    let request = LeaseRequest::Grant { lease, revision, job };
    assert_eq!(LeaseRequest::decode(&request.encode()), Ok(request));
}

#[test]
fn messages_have_the_bytes_of_format_1() {
    let mut lines = include_str!("../../../testdata/v1/leases.txt").lines();
    for request in requests() {
        assert_eq!(Some(&*hex(&request.encode())), lines.next(), "{request:?}");
        assert_eq!(LeaseRequest::decode(&request.encode()), Ok(request));
    }
    for response in responses() {
        assert_eq!(Some(&*hex(&response.encode())), lines.next(), "{response:?}");
        assert_eq!(LeaseResponse::decode(&response.encode()), Ok(response));
    }
    assert_eq!(lines.next(), None);
}

#[test]
fn a_missing_field_is_not_taken_for_zero() {
    let thin = |fields: &[u8]| {
        let (lease, block) = (
            [&[0x12, 16][..], &[1; 16]].concat(),
            [&[0x22, 16][..], &[2; 16]].concat(),
        );
        LeaseRequest::decode(&[&[FORMAT, 0x08, 4, 0x18, 0][..], &lease, &block, fields].concat()).map(drop)
    };
    let percent = |value: f64| [&[0x31][..], &value.to_le_bytes()].concat();
    assert_eq!(thin(&percent(0.0)), Ok(()));
    assert_eq!(
        thin(&[percent(0.0), vec![0x78, 1]].concat()),
        Ok(()),
        "an unknown field"
    );
    assert_eq!(thin(&[]), Err(DecodeError::Missing("a field of a job")));
    assert_eq!(thin(&percent(f64::NAN)), Err(DecodeError::OutOfRange("percentage")));
}
