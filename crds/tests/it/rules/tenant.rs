//! The cases for the rules of a `TracingTenant`.

use super::{Case, changed, created};

pub(super) const TENANT: &[Case] = &[
    created(
        "spec.limits.samplingStrategies[0].percent: set one of",
        "{clusterRef: {name: main}, limits: {samplingStrategies: [{tracesPerSecond: 0.5}, {service: a, percent: 5}]}}",
        "{clusterRef: {name: main}, limits: {samplingStrategies: [{service: a}]}}",
    ),
    changed(
        "spec.limits.redact: omitting the rules",
        "{clusterRef: {name: main}, limits: {redact: [{attribute: password}]}}",
        "{clusterRef: {name: main}, limits: {redact: []}}",
        "{clusterRef: {name: main}, limits: {}}",
    ),
    changed(
        "spec.retention.erase: omitting the rules",
        "{clusterRef: {name: main}, retention: {erase: [x]}}",
        "{clusterRef: {name: main}, retention: {erase: []}}",
        "{clusterRef: {name: main}}",
    ),
    changed(
        "spec.retention.keep: omitting the rules",
        "{clusterRef: {name: main}, retention: {keep: [x], keepPercent: 1}}",
        "{clusterRef: {name: main}, retention: {keep: [], keepPercent: 1}}",
        "{clusterRef: {name: main}, retention: {keepPercent: 1}}",
    ),
    changed(
        "spec.retention.keepPercent: omitting it",
        "{clusterRef: {name: main}, retention: {keep: [x], keepPercent: 1}}",
        "{clusterRef: {name: main}, retention: {keep: [x], keepPercent: 0}}",
        "{clusterRef: {name: main}, retention: {keep: [x]}}",
    ),
    changed(
        "spec.access.grants: omitting the grants",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], spans: x}]}}",
        "{clusterRef: {name: main}, access: {grants: []}}",
        "{clusterRef: {name: main}}",
    ),
    changed(
        "spec.access.grants: a grant would fix fewer",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], resource: {a: b, c: d}}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], resource: {a: b, e: f}}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], resource: {a: b}}]}}",
    ),
    changed(
        "spec.access.grants: a grant's jwt would lose",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: s, claims: {a: b}}}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: '*', claims: {a: b}}}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, claims: {a: b}}}]}}",
    ),
    changed(
        "spec.access.grants: a grant's jwt would lose",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: s, claims: {a: b}}}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write]}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: s, claims: {}}}]}}",
    ),
    changed(
        "spec.retention.default: omitting it could",
        "{clusterRef: {name: main}, retention: {default: 90d}}",
        "{clusterRef: {name: main}, retention: {default: 14d}}",
        "{clusterRef: {name: main}}",
    ),
    changed(
        "spec.retention.thinAfter: omitting it could",
        "{clusterRef: {name: main}, retention: {thinAfter: 9d}}",
        "{clusterRef: {name: main}, retention: {thinAfter: 2d}}",
        "{clusterRef: {name: main}}",
    ),
    changed(
        "spec.access.readers: a reader would lose",
        "{clusterRef: {name: main}, access: {readers: [{issuer: a, subject: s, claims: {b: c}}]}}",
        "{clusterRef: {name: main}, access: {readers: [{issuer: a, subject: s, claims: {b: c}}, {issuer: a, subject: s}]}}",
        "{clusterRef: {name: main}, access: {readers: [{issuer: a, subject: s}]}}",
    ),
    changed(
        "spec.access.readers: a reader would lose",
        "{clusterRef: {name: main}, access: {readers: [{issuer: a, subject: s, claims: {b: c}}, {issuer: a, subject: t}]}}",
        "{clusterRef: {name: main}, access: {readers: [{issuer: a, subject: t}]}}",
        "{clusterRef: {name: main}, access: {readers: [{issuer: a, claims: {b: c}}, {issuer: a, subject: t}]}}",
    ),
    changed(
        "spec.access.grants: a grant would lose",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read], spans: x}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: b, roles: [Read]}]}}",
        "{clusterRef: {name: main}, access: {grants: [{name: a, roles: [Read]}]}}",
    ),
    changed(
        "spec.clusterRef: is fixed",
        "{clusterRef: {name: main}}",
        "{clusterRef: {name: main}, displayName: Payments}",
        "{clusterRef: {name: other}}",
    ),
    changed(
        "spec.tenantId: is fixed",
        "{clusterRef: {name: main}, tenantId: a}",
        "{clusterRef: {name: main}, tenantId: a}",
        "{clusterRef: {name: main}}",
    ),
    created(
        "spec.retention.default: must be at least 1h",
        "{clusterRef: {name: main}, retention: {default: 30d}}",
        "{clusterRef: {name: main}, retention: {default: 30m}}",
    ),
    created(
        "spec.retention.thinAfter: must be at least 1h",
        "{clusterRef: {name: main}, retention: {thinAfter: 48h}}",
        "{clusterRef: {name: main}, retention: {thinAfter: 48m}}",
    ),
];
