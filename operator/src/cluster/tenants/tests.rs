//! Tests of the limits and verdicts that result from TracingTenants.

use crds::TracingClusterSpec;

use super::*;

fn spec(text: &str) -> TracingClusterSpec {
    crate::test_yaml::parse(&format!("{{storage: {{type: S3}}, {text}}}"))
}

/// Parses a candidate from `namespace/name creation-day spec`; `labels` are those of its namespace.
fn candidate(written: &str, labels: &[(&str, &str)]) -> Candidate {
    let mut words = written.splitn(3, ' ');
    let (namespace, name) = words.next().unwrap().split_once('/').unwrap();
    let day = words.next().unwrap();
    let spec = words.next().unwrap_or("");
    let text = format!(
        "{{apiVersion: x, kind: y, metadata: {{name: {name}, namespace: {namespace}, creationTimestamp: '2026-01-{day}T00:00:00Z'}}, \
         spec: {{clusterRef: {{name: main, namespace: tracing}}, {spec}}}}}"
    );
    Candidate {
        tenant: crate::test_yaml::parse(&text),
        namespace_labels: labels
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect(),
    }
}

fn resolved(cluster: &str, candidates: &[Candidate]) -> Tenants {
    resolved_where(&StoredTenants::NotPolled, cluster, candidates)
}

fn resolved_where(stored: &StoredTenants, cluster: &str, candidates: &[Candidate]) -> Tenants {
    let mut problems = Vec::new();
    let lookups = Lookups {
        candidates: candidates.to_vec(),
        stored_tenants: stored.clone(),
        ..Lookups::default()
    };
    let tenants = resolve("main", "tracing", &spec(cluster), &lookups, &mut problems);
    assert_eq!(problems, Vec::new());
    tenants
}

fn outcome(tenants: &Tenants, name: &str) -> Result<String, Rejection> {
    let verdict = tenants.verdicts.iter().find(|verdict| verdict.name == name).unwrap();
    match &verdict.outcome {
        Ok(effective) => Ok(effective.retention.clone()),
        Err((rejection, message)) => {
            assert!(
                message.contains(':') || message.contains("label"),
                "the message has no remedy: {message}"
            );
            Err(*rejection)
        }
    }
}

const HEADER: &str = "auth: {mode: Header}";

#[test]
fn retention_defaults_to_the_clusters_and_is_capped_at_the_maximum() {
    let tenants = resolved(
        "auth: {mode: Header}, retention: {default: 14d, maximum: 30d}",
        &[
            candidate("tracing/short 01 retention: {default: 3d}", &[]),
            candidate("tracing/silent 01", &[]),
            candidate("tracing/long 01 retention: {default: 60d}", &[]),
        ],
    );
    assert_eq!(outcome(&tenants, "short"), Ok("3d".to_owned()));
    assert_eq!(outcome(&tenants, "silent"), Ok("14d".to_owned()));
    assert_eq!(outcome(&tenants, "long"), Ok("30d".to_owned()));
    let long = tenants.verdicts.iter().find(|verdict| verdict.name == "long").unwrap();
    assert!(long.note.as_ref().unwrap().contains("lowered from 60d to 30d"));
    assert_eq!(tenants.defaults.retention, settings::Period::days(14));
    assert_eq!(tenants.patches["long"].retention, Some(settings::Period::days(30)));
}

#[test]
fn the_older_of_two_tenants_wins_in_any_list_order() {
    let older = candidate("tracing/b 01 tenantId: pay, retention: {default: 2d}", &[]);
    let newer = candidate("tracing/a 02 tenantId: pay, retention: {default: 3d}", &[]);
    for candidates in [[older.clone(), newer.clone()], [newer, older]] {
        let tenants = resolved(HEADER, &candidates);
        assert_eq!(outcome(&tenants, "b"), Ok("2d".to_owned()));
        assert_eq!(outcome(&tenants, "a"), Err(Rejection::Conflict));
        assert_eq!(tenants.patches["pay"].retention, Some(settings::Period::days(2)));
    }
}

#[test]
fn tenants_of_other_namespaces_need_the_namespace_selector() {
    let cluster = "auth: {mode: Header, tenancy: {namespaceSelector: {matchLabels: {tracing: allowed}}}}";
    let tenants = resolved(
        cluster,
        &[
            candidate("team-a/a 01", &[("tracing", "allowed")]),
            candidate("team-b/b 01", &[("tracing", "no")]),
        ],
    );
    assert_eq!(outcome(&tenants, "a"), Ok("14d".to_owned()));
    assert_eq!(outcome(&tenants, "b"), Err(Rejection::NamespaceNotAllowed));
    let tenants = resolved(HEADER, &[candidate("team-a/a 01", &[("tracing", "allowed")])]);
    assert_eq!(outcome(&tenants, "a"), Err(Rejection::NamespaceNotAllowed));
    // A tenant of another cluster is ignored.
    let mut other = candidate("tracing/other 01", &[]);
    other.tenant.spec.cluster_ref.name = "second".to_owned();
    assert_eq!(resolved(HEADER, &[other]).verdicts, Vec::new());
}

#[test]
fn a_rejected_tenant_does_not_reserve_its_id() {
    let cluster = "auth: {mode: Header, access: {mode: Required}, tenancy: {namespaceSelector: {}}}";
    let foreign = candidate("team/a 01 tenantId: pay", &[]);
    let rightful = candidate("tracing/b 02 tenantId: pay, retention: {default: 2d}", &[]);
    let stored = StoredTenants::Known([("pay".to_owned(), None)].into());
    let tenants = resolved_where(&stored, cluster, &[foreign, rightful]);
    assert_eq!(outcome(&tenants, "a"), Err(Rejection::Claimed));
    assert_eq!(outcome(&tenants, "b"), Ok("2d".to_owned()));
    assert_eq!(tenants.patches["pay"].retention, Some(settings::Period::days(2)));
}

#[test]
fn reserved_tenant_ids_are_rejected() {
    let tenants = resolved(HEADER, &[candidate("tracing/a 01 tenantId: __system", &[])]);
    assert_eq!(outcome(&tenants, "a"), Err(Rejection::ReservedId));
    let tenants = resolved(
        "auth: {}",
        &[
            candidate("tracing/a 01", &[]),
            candidate("tracing/b 01 tenantId: single-tenant", &[]),
        ],
    );
    assert_eq!(outcome(&tenants, "a"), Err(Rejection::SingleTenant));
    assert_eq!(outcome(&tenants, "b"), Ok("14d".to_owned()));
}

#[test]
fn a_tenant_deleted_with_its_spans_is_deleted_in_the_way_that_its_nodes_understand() {
    let mut leaving = candidate("tracing/a 01 deletionPolicy: Delete, retention: {default: 30d}", &[]);
    let mut left = candidate("tracing/b 01 retention: {default: 30d}", &[]);
    for candidate in [&mut leaving, &mut left] {
        candidate.tenant.metadata.deletion_timestamp = candidate.tenant.metadata.creation_timestamp.clone();
    }
    let is_deleted = |stored, candidate: &Candidate| {
        let tenants = resolved_where(&stored, HEADER, std::slice::from_ref(candidate));
        !tenants.deletions.is_empty()
    };
    assert!(!is_deleted(StoredTenants::Unknown, &leaving), "it was never accepted");
    leaving.tenant.finalizers_mut().push(crate::names::FINALIZER.to_owned());
    let mut retained = leaving.clone();
    retained.tenant.spec.deletion_policy = TenantDeletionPolicy::Retain;
    assert!(is_deleted(StoredTenants::Unknown, &leaving));
    assert!(!is_deleted(StoredTenants::Unknown, &retained));
    assert!(!is_deleted(StoredTenants::Known(BTreeMap::new()), &leaving));
    let deleted = leaving.tenant.creation_timestamp().unwrap().0;
    let tenants = resolved(HEADER, &[leaving, left]);
    assert!(!tenants.patches.contains_key("b"));
    assert_eq!(tenants.active().count(), 0);
    // Before and during the roll, and after it.
    for (runs_0_7, retention, until) in [
        (false, SHORTEST, None),
        (true, settings::Period::days(30), Some(&deleted)),
    ] {
        let mut limits = LimitSettings {
            tenants: tenants.patches.clone(),
            ..LimitSettings::default()
        };
        tenants.add_deletions(&mut limits, runs_0_7);
        assert_eq!(
            (limits.of("a").retention, limits.delete_tenants.get("a")),
            (retention, until)
        );
    }
}

#[test]
fn the_time_of_a_deletion_follows_in_steps_and_is_never_in_the_future() {
    let at = |time: &str| format!("2027-01-09T{time}Z").parse::<Timestamp>().unwrap();
    for (now, expected) in [
        ("11:00:00", "12:00:07"),
        ("12:15:06", "12:00:07"),
        ("12:15:07", "12:15:07"),
        ("19:59:00", "19:45:07"),
    ] {
        assert_eq!(deletion_time(at("12:00:07"), at(now)), at(expected), "{now}");
    }
}

#[test]
fn limits_are_converted_to_node_settings() {
    let tenants = resolved(
        "auth: {mode: Header}, limits: {ingestBytesPerSecond: 50Mi, maxSearchRange: 30d, queryConcurrency: 7}",
        &[candidate(
            "tracing/a 01 limits: {ingestBytesPerSecond: 100Mi, maxTraceBytes: 5M, maxLiveTraces: 9}",
            &[],
        )],
    );
    assert_eq!(tenants.defaults.ingest_rate, Some(ByteSize::mib(50)));
    assert_eq!(tenants.defaults.trace_bytes_max, ByteSize::mib(10));
    let limits = tenants.defaults.patched(&tenants.patches["a"]);
    assert_eq!(limits.ingest_rate, Some(ByteSize::mib(100)));
    // A burst below the rate would refuse traffic that the rate allows.
    assert_eq!(limits.ingest_burst, ByteSize::mib(100));
    assert_eq!(limits.trace_bytes_max, ByteSize::mb(5));
    assert_eq!((limits.live_traces_max, limits.queries_concurrent_max), (9, 7));
    assert_eq!(limits.search_range_max, settings::Period::days(30));
}

#[test]
fn an_invalid_rule_deletes_nothing_and_keeps_the_tenants_other_settings() {
    let wrong = candidate(
        "tracing/wrong 01 retention: {default: 400d, keep: ['{ status = }'], erase: ['{', '{ .a = 1 }']}",
        &[],
    );
    let problem = retention_rules::problem(&wrong.tenant.spec.retention).unwrap();
    assert!(
        problem.starts_with("spec.retention.keep[0]: parse error at line 1"),
        "{problem}"
    );
    let tenants = resolved(
        "auth: {mode: Header}, retention: {thinAfter: 2d, keep: ['{ status = error }'], keepPercent: 1, erase: ['{ .b = 1 }']}",
        &[wrong, candidate("tracing/own 01 retention: {keep: []}", &[])],
    );
    let [wrong, own] = ["wrong", "own"].map(|tenant| tenants.defaults.patched(&tenants.patches[tenant]));
    assert_eq!(
        (wrong.thins_after(), wrong.retention),
        (None, settings::Period::days(400))
    );
    assert_eq!(wrong.erase, ["{ .a = 1 }"]);
    assert_eq!(
        (own.thins_after(), own.keep.len(), own.sample_percent()),
        (Some(settings::Period::days(2)), 0, 1.0)
    );
}

#[test]
fn own_and_inherited_limits_are_clamped_to_the_ceilings() {
    let tenants = resolved(
        "auth: {mode: Header}, limits: {maximum: {ingestBytesPerSecond: 5Mi}}, retention: {maxBytesPerTenant: 9Gi}",
        &[
            candidate(
                "tracing/a 01 limits: {ingestBytesPerSecond: 100Gi}, retention: {maxBytes: 1Ti}",
                &[],
            ),
            candidate(
                "tracing/b 01 limits: {ingestBytesPerSecond: 1Mi}, retention: {maxBytes: 1Gi}",
                &[],
            ),
            candidate("tracing/c 01", &[]),
        ],
    );
    for (verdict, (rate, size, is_cut)) in tenants.verdicts.iter().zip([(5, 9, true), (1, 1, false), (5, 9, true)]) {
        let limits = tenants.defaults.patched(&tenants.patches[&verdict.name]);
        assert_eq!(
            (limits.ingest_rate, limits.ingest_burst),
            (Some(ByteSize::mib(rate)), ByteSize::mib(64))
        );
        assert_eq!(
            (limits.retention_bytes_max, verdict.note.is_some()),
            (Some(ByteSize::gib(size)), is_cut)
        );
    }
}

#[test]
fn every_field_of_a_classification_reaches_the_settings_and_a_bad_rule_is_named() {
    let rule = "{name: a, match: {service: [a], scope: [b], name: [c], kind: server, attributes: {d: ['1']}, event: [e], error: [f]}, \
                set: {role: health_check, failed: false, operationAttribute: g, peerAttribute: h, peerType: queue}}";
    let section = format!(
        "{{rules: [{rule}], healthChecks: [i], notHealthChecks: [j], failureCodes: ['429'], successCodes: ['501']}}"
    );
    let rendered = classification(&crate::test_yaml::parse(&section)).unwrap();
    let expected = serde_json::json!({
        "rules": [{
            "name": "a",
            "match": {
                "service": ["a"], "scope": ["b"], "name": ["c"], "kind": "server", "attributes": {"d": ["1"]},
                "event": ["e"], "error": ["f"],
            },
            "set": {"role": "health_check", "failed": false, "operation_attribute": "g", "peer_attribute": "h", "peer_type": "queue"},
        }],
        "health_checks": ["i"], "not_health_checks": ["j"], "failure_codes": ["429"], "success_codes": ["501"],
    });
    assert_eq!(serde_json::json!(rendered), expected);

    let twice = classification(&crate::test_yaml::parse(&format!("{{rules: [{rule}, {rule}]}}")));
    assert_eq!(twice.unwrap_err(), "rules[1].name: is the name of an earlier rule");
}
