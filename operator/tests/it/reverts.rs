//! For every field of both resources: another value, and then the former one, end in a settled cluster.
//!
//! The fields come from the schemas, and are tried on the chart's examples and on [`MORE`]. A field for which no value is admitted
//! fails the test: add a value to [`TEXTS`], or a resource that can have the field to [`MORE`].
//!
//! A value that restarts the nodes is tried with each [`Harm`], as a mistake that is reverted and as the remedy for a change in the
//! world. Meanwhile the operator must reach its goal or say that it is stalled.

use std::collections::BTreeMap;
use std::path::Path;

use crds::TracingCluster;
use crds::cluster::status::OperationKind;
use serde_json::{Value, json};
use vivace_operator::cluster::tenants::Candidate;
use vivace_operator::cluster::{Cluster, Lookups};
use vivace_operator::names;
use vivace_operator::objects::{ClaimTemplate, ObjectInputs, build};
use vivace_operator::plan::{ClusterView, applied_pods, decide};
use vivace_operator::validate::validate;

use crate::fake_cluster::FakeCluster;
use crate::objects::{ADMISSIONS, environment};

const TEXTS: &[&str] = &[
    "wrong",
    "3h",
    "77d",
    "777d",
    "claim.wrong",
    "77Gi",
    "0.6.2",
    "https://wrong.example",
    "wrong.example",
    "/wrong",
    "wrong/wrong",
    "a@wrong.example",
    "0 0 30 2 *",
    "ReadWriteMany",
    "arn:aws:iam::1:role/wrong",
    "01234567-89ab-cdef-0123-456789abcdef",
    "span.wrong",
    "7s",
    "404",
    "10.0.0.0/8",
    "latest",
    "0123456789abcdef",
    "0123456789abcdef0123456789abcdef",
    "{ resource.wrong = 1 }",
    "sha256:0000000000000000000000000000000000000000000000000000000000000000",
];

/// Specs with the sections that no example has.
const MORE: &[&str] = &[
    "{auth: {access: {mode: Observe}}, exposure: {service: {type: LoadBalancer, loadBalancerSourceRanges: [10.1.0.0/16]}}}",
    "{version: 0.6.0, links: [{name: a, url: 'https://a'}], \
     backup: {storage: {type: S3, s3: {bucket: safe}, role: {arn: 'arn:a'}}}}",
    "{storage: {type: GCS, s3: null, gcs: {bucket: traces}}, scanners: {credentials: {mode: WorkloadIdentity}}}",
    "{storage: {type: Azure, s3: null, azure: {account: acme, container: traces}}, scanners: {credentials: {mode: NodeIdentity}}}",
    "{incidents: {receivers: [{name: a, type: Slack, secretName: a}]}}",
    "{remoteClusters: {clusters: [{name: a, url: 'https://a'}]}}",
    "{limits: {samplingStrategies: [{percent: 5}]}}",
    "{limits: {samplingStrategies: [{tracesPerSecond: 5}]}}",
    "{clusterRef: {name: main}, limits: {samplingStrategies: [{percent: 5}]}}",
    "{clusterRef: {name: main}, limits: {samplingStrategies: [{tracesPerSecond: 5}]}}",
    "{backup: {storage: {type: GCS, gcs: {bucket: safe}, credentials: {secretRef: {name: a}}}}}",
    "{backup: {storage: {type: Azure, azure: {account: safe, container: safe}, credentials: {secretRef: {name: a}}}}}",
    "{replicas: 5, tls: {mode: Secret, secretRef: {name: a}}, clientTls: {mode: Secret, secretRef: {name: a}}, \
     spanMetrics: {remoteWrite: [{name: a, url: 'http://a'}]}, scanners: {tlsSecretRef: {name: b}, serviceAccount: {name: a}, \
     credentials: {secretRef: {name: a}, secretKeys: {sessionToken: a}}}}",
    "{clientTls: {mode: CertManager, issuerRef: {name: a}, clientCaRef: {name: a}}, grafana: {api: [{url: 'http://a', tokenSecretRef: {name: a}}]}, \
     auth: {access: {mode: Required, grants: [{name: a, roles: [Write], certificate: {uri: 'spiffe://a'}}]}}}",
    "{auth: {mode: Header, access: {mode: Required, issuers: [{name: a, issuer: 'https://a', audiences: [a]}, \
     {name: wrong, issuer: 'https://b', audiences: [a]}], \
     grants: [{name: a, roles: [Read], tenantsFrom: claim.a, jwt: {issuer: a, claims: {a: a}}}]}}}",
    "{clusterRef: {name: main}, spanMetrics: {remoteWrite: [{name: a, url: 'http://a'}]}, \
     access: {grants: [{name: a, roles: [Read], jwt: {issuer: a, claims: {a: a}}}]}}",
];

/// A field with this ending changes only together with others; the end-to-end suite moves a node into a bucket, and reverts that.
const NEVER_ALONE: &str = "/storage/type";

/// Fields whose former value is refused once another one is in effect, with the reason.
const ONE_WAY: [(&str, &str); 11] = [
    (
        "/spec/limits/redact/",
        "rules of redaction are not removed by leaving them out",
    ),
    ("/spec/auth/access/", "a store is not opened by leaving a section out"),
    ("/spec/auth/mode", "tenants are not merged by leaving a section out"),
    ("/spec/retention/erase", "an erasure is not ended by leaving it out"),
    ("/spec/retention/default", KEEPS_TRACES),
    ("/spec/retention/thinAfter", KEEPS_TRACES),
    ("/spec/retention/keep", KEEPS_TRACES),
    ("/spec/access/grants/", KEEPS_CONDITIONS),
    ("/spec/access/readers/0/subject", KEEPS_CONDITIONS),
    ("/spec/access/readers/0/claims", KEEPS_CONDITIONS),
    ("/spec/auth/tenancy/namespaceSelector/", KEEPS_CONDITIONS),
];
const KEEPS_TRACES: &str = "traces are not deleted by leaving a field out";
const KEEPS_CONDITIONS: &str = "access is not widened by leaving a condition out";

/// A little over the default progress deadline, twice.
const TICKS_MAX: usize = 600;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Harm {
    None,
    NodesDoNotStart,
    NoBucket,
}

#[derive(Debug, PartialEq)]
enum End {
    Settled,
    /// Paused, hibernated, or held back by the spec.
    Held,
    Stalled,
}

/// A cluster and at most one tenant of it, as the API server stores them.
type Resources = (Value, Option<Value>);

fn validated((cluster, tenant): &Resources, fake: &FakeCluster) -> Option<(Cluster, String)> {
    let mut resource: TracingCluster = serde_json::from_value(cluster.clone()).unwrap();
    let status = resource.status.insert(Default::default());
    fake.saved.write(status);
    let candidates = tenant.iter().map(|tenant| Candidate {
        tenant: serde_json::from_value(tenant.clone()).unwrap(),
        namespace_labels: BTreeMap::new(),
    });
    let lookups = Lookups {
        candidates: candidates.collect(),
        ..Lookups::default()
    };
    let cluster = validate(&resource, &lookups, &environment()).ok()?;
    let template = build(&cluster, &ObjectInputs::default())
        .pod_hashes
        .remove(&cluster.groups[0].name);
    Some((cluster, template?))
}

/// Runs the operator until it has nothing left to do, or asks for help.
fn reconcile(resources: &Resources, fake: &mut FakeCluster) -> End {
    // An invalid resource is reported, and nothing is written.
    let Some((mut cluster, mut template)) = validated(resources, fake) else {
        return End::Stalled;
    };
    fake.is_hibernated = cluster.spec.hibernated;
    fake.claim_template = ClaimTemplate::of(&cluster);
    for tick in 0..TICKS_MAX {
        let mut observed = fake.observe();
        observed.is_spec_new = tick == 0;
        let hashes = BTreeMap::from_iter(
            cluster
                .groups
                .iter()
                .map(|group| (group.name.clone(), template.clone())),
        );
        for (group, pods) in observed.saved.groups.iter().filter(|_| !cluster.is_paused()) {
            let set = names::set(&cluster.name, group);
            let seen = observed.sets.get(&set);
            let bytes = seen.and_then(|set| set.template_bytes).unwrap_or(cluster.volume_bytes);
            fake.apply_set(
                &set,
                applied_pods(&cluster, *pods, seen.map(|set| set.replicas)),
                &template,
                bytes,
            );
            fake.grow_claims(&cluster, &observed);
        }
        let decision = decide(&cluster, &observed, &hashes);
        fake.saved = decision.saved;
        if let Some(action) = &decision.action {
            let began = fake.clone_without_log();
            fake.perform(action, &began);
        }
        assert!(fake.violations.is_empty(), "{}", fake.log.join("\n"));
        if let Some(stall) = decision.stalled {
            fake.log.push(stall.message);
            return End::Stalled;
        }
        if fake.saved.progressed_at.is_none()
            && fake.saved.operation.kind == OperationKind::None
            && decision.action.is_none()
        {
            let is_settled = fake
                .divergence(ClusterView::new(&cluster, &observed, &hashes).slots().len(), &template)
                .is_none();
            if is_settled || decision.held.is_some() || cluster.is_paused() || cluster.spec.hibernated {
                return if is_settled { End::Settled } else { End::Held };
            }
        }
        if fake.saved.groups != observed.saved.groups {
            (cluster, template) = validated(resources, fake).unwrap();
        }
        fake.tick();
    }
    // Only a drain has a longer deadline.
    fake.now += jiff::SignedDuration::from_hours(2);
    let hashes = BTreeMap::from_iter(
        cluster
            .groups
            .iter()
            .map(|group| (group.name.clone(), template.clone())),
    );
    let decision = decide(&cluster, &fake.observe(), &hashes);
    assert!(
        decision.stalled.is_some(),
        "a silent wait: {decision:?}{}",
        fake.describe()
    );
    End::Stalled
}

fn harmed(fake: &FakeCluster, template: &str, harm: Harm) -> FakeCluster {
    let mut fake = fake.clone();
    match harm {
        Harm::None => {}
        Harm::NodesDoNotStart => drop(fake.broken_templates.insert(template.to_owned())),
        Harm::NoBucket => {
            fake.bucketless_templates.insert(template.to_owned());
            fake.move_a_shard();
        }
    }
    fake
}

fn heals(former: &Resources, other: &Resources, settled: &FakeCluster) {
    let (before, after) = (
        validated(former, settled).unwrap().1,
        validated(other, settled).map(|valid| valid.1),
    );
    let restarted = after.filter(|after| *after != before);
    let mut is_remedy = false;
    for harm in [Harm::None, Harm::NodesDoNotStart, Harm::NoBucket] {
        if harm != Harm::None && restarted.is_none() {
            return;
        }
        let mut fake = harmed(settled, restarted.as_deref().unwrap_or_default(), harm);
        let end = reconcile(other, &mut fake);
        is_remedy |= harm == Harm::None && end == End::Settled;
        assert_eq!(
            reconcile(former, &mut fake),
            End::Settled,
            "reverted, {harm:?}: {:?}",
            fake.log.last()
        );
        if is_remedy && harm != Harm::None {
            let mut fake = harmed(settled, &before, harm);
            assert_eq!(
                reconcile(other, &mut fake),
                End::Settled,
                "as the remedy, {harm:?}: {:?}",
                fake.log.last()
            );
        }
    }
}

/// The JSON pointer and the schema of every field that has no fields of its own. A list of objects stands for its first item.
fn fields(pointer: String, schema: &Value) -> Vec<(String, &Value)> {
    match schema["properties"].as_object() {
        Some(properties) => Vec::from_iter(
            properties
                .iter()
                .flat_map(|(name, below)| fields(format!("{pointer}/{name}"), below)),
        ),
        None if schema["items"]["properties"].is_object() => fields(format!("{pointer}/0"), &schema["items"]),
        None => vec![(pointer, schema)],
    }
}

fn values(schema: &Value) -> Vec<Value> {
    if let Some(variants) = schema["enum"].as_array() {
        return variants.clone();
    }
    match schema["type"].as_str() {
        Some("boolean") => vec![json!(true), json!(false)],
        Some("integer" | "number") => [7, 5, 1, 12, 30_007].map(Value::from).into(),
        Some("array") => {
            let items = values(&schema["items"]).into_iter();
            Vec::from_iter(items.flat_map(|item| [json!([item]), json!(["zone-a", "zone-b", item])]))
        }
        Some("object") if schema["additionalProperties"].is_object() => Vec::from_iter(
            values(&schema["additionalProperties"])
                .into_iter()
                .map(|value| json!({"cpu": value})),
        ),
        Some("object") => vec![
            json!({"flush": {"tail_age": "7s"}}),
            json!({"priorityClassName": "wrong"}),
            json!({"name": "wrong"}),
        ],
        _ => Vec::from_iter(TEXTS.iter().map(|text| json!(text))),
    }
}

fn with(object: &Value, pointer: &str, value: Value) -> Value {
    let mut object = object.clone();
    let field = pointer.split('/').skip(1).fold(&mut object, |parent, name| match name {
        "0" => {
            if parent.get(0).is_none() {
                *parent = json!([{}]);
            }
            &mut parent[0]
        }
        name => &mut parent[name],
    });
    *field = value;
    object
}

/// Fills in the required fields of the objects that [`with`] has created.
fn completed(mut object: Value, schema: &Value) -> Value {
    match &mut object {
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| *item = completed(item.take(), &schema["items"])),
        Value::Object(fields) => {
            for name in schema["required"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
            {
                let below = &schema["properties"][name];
                let any = || {
                    if below["properties"].is_object() {
                        json!({})
                    } else {
                        values(below).remove(0)
                    }
                };
                fields.entry(name).or_insert_with(any);
            }
            fields
                .iter_mut()
                .for_each(|(name, field)| *field = completed(field.take(), &schema["properties"][name]));
        }
        _ => {}
    }
    object
}

/// The clusters of several nodes, and the tenants.
fn examples() -> [Vec<Value>; 2] {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../charts/vivace/examples");
    let mut paths = Vec::from_iter(std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()));
    paths.sort_by_key(|path| (!path.ends_with("minimal.yaml"), path.clone()));
    let texts = Vec::from_iter(paths.iter().map(|path| std::fs::read_to_string(path).unwrap()));
    let documents = texts.iter().flat_map(|text| text.split("\n---\n"));
    let mut objects: Vec<Value> = documents.map(|text| serde_saphyr::from_str(text).unwrap()).collect();
    for more in MORE {
        let spec: Value = serde_saphyr::from_str(more).unwrap();
        let is_tenant = spec["clusterRef"].is_object();
        let mut object = with(
            &objects[0],
            "/kind",
            json!(if is_tenant { "TracingTenant" } else { "TracingCluster" }),
        );
        if is_tenant {
            object["spec"] = json!({});
        }
        crate::kubernetes::merge(&mut object["spec"], &spec);
        objects.push(object);
    }
    objects.retain(|object| object["spec"]["size"] != "demo");
    objects
        .iter_mut()
        .for_each(|object| object["metadata"]["namespace"] = json!("tracing"));
    ["TracingCluster", "TracingTenant"]
        .map(|kind| Vec::from_iter(objects.iter().filter(|object| object["kind"] == kind).cloned()))
}

fn every_field_heals(kind: usize, resources: impl Fn(Value) -> Resources) {
    let admission = &ADMISSIONS[kind];
    let mut bases = Vec::new();
    for example in &examples()[kind] {
        let (stored, mut fake) = (admission.admit(example.clone(), None).unwrap(), FakeCluster::new(3));
        assert_eq!(
            reconcile(&resources(stored.clone()), &mut fake),
            End::Settled,
            "{stored}"
        );
        // The first generations, which have one replica, are flushed.
        (0..20).for_each(|_| fake.tick());
        bases.push((stored, fake));
    }
    let mut untried = Vec::new();
    for (pointer, schema) in fields("/spec".to_owned(), &admission.schema()["properties"]["spec"]) {
        // The examples that have most of the field's path come first.
        let paths = || pointer.rmatch_indices('/').map(|(end, _)| &pointer[..end]);
        let missing = |base: &Value| {
            std::iter::once(&*pointer)
                .chain(paths())
                .position(|path| base.pointer(path).is_some())
        };
        let mut order = Vec::from_iter(&bases);
        order.sort_by_key(|(base, _)| missing(base));
        let mut is_tried = false;
        for value in values(schema) {
            // Every variant and number is tried, and one text.
            if is_tried && schema["enum"].is_null() && schema["type"] != "integer" {
                break;
            }
            let changed = |(base, _): &&(Value, FakeCluster)| {
                let object = completed(with(base, &pointer, value.clone()), admission.schema());
                admission.admit(object, None).ok()
            };
            let others = order.iter().take(3).filter_map(|base| Some((*base, changed(base)?)));
            let Some(((former, settled), other)) = others.into_iter().find(|((former, _), other)| former != other)
            else {
                continue;
            };
            is_tried = true;
            if admission.admit(other.clone(), Some(former)).is_err() {
                continue;
            }
            println!("{pointer}: {value}");
            match admission.admit(former.clone(), Some(&other)) {
                Ok(_) => heals(&resources(former.clone()), &resources(other), settled),
                Err(refusals) => assert!(
                    ONE_WAY.iter().any(|(field, _)| pointer.starts_with(field)),
                    "{refusals:?}"
                ),
            }
        }
        untried.extend((!is_tried && !pointer.ends_with(NEVER_ALONE)).then_some(pointer));
    }
    assert_eq!(untried, [""; 0]);
}

#[test]
#[ignore = "slow"]
fn every_field_of_a_cluster_can_be_reverted() {
    every_field_heals(0, |cluster| (cluster, None));
}

#[test]
fn every_field_of_a_tenant_can_be_reverted() {
    let cluster = with(
        &examples()[0][0],
        "/spec/auth",
        json!({"mode": "Header", "access": {"mode": "Open"}}),
    );
    let cluster = ADMISSIONS[0].admit(cluster, None).unwrap();
    every_field_heals(1, |tenant| (cluster.clone(), Some(tenant)));
}
