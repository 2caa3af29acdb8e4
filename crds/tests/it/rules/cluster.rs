//! The cases for the rules of a `TracingCluster`.

use super::{Case, changed, created};

/// Each spec here is combined with [`super::S3`] unless it has a storage of its own.
pub(super) const CLUSTER: &[Case] = &[
    created(
        "spec.limits.samplingStrategies[0].percent: set one of",
        "{limits: {sampling: {percent: 0.5}, samplingStrategies: [{tracesPerSecond: 1}]}}",
        "{limits: {samplingStrategies: [{tracesPerSecond: 1, percent: 5}]}}",
    ),
    created(
        "spec.backup.storage.s3: s3 goes",
        "{backup: {storage: {type: S3, s3: {bucket: safe}}}}",
        "{backup: {storage: {type: S3}}}",
    ),
    created(
        "spec.backup.storage.gcs: gcs goes",
        "{backup: {storage: {type: S3, s3: {bucket: safe}}}}",
        "{backup: {storage: {type: GCS}}}",
    ),
    created(
        "spec.backup.storage.azure: azure goes",
        "{backup: {storage: {type: S3, s3: {bucket: safe}}}}",
        "{backup: {storage: {type: Azure}}}",
    ),
    created(
        "spec.backup.storage.type: a backup needs",
        "{backup: {storage: {type: S3, s3: {bucket: safe}}}}",
        "{backup: {storage: {type: Filesystem}}}",
    ),
    changed(
        "spec.limits.redact: omitting the rules",
        "{limits: {redact: [{attribute: password}]}}",
        "{limits: {redact: []}}",
        "{}",
    ),
    changed(
        "spec.auth.access.grants: a grant would lose",
        "{auth: {access: {mode: Required, grants: [{name: a, roles: [Read], hide: [x]}]}}}",
        "{auth: {access: {mode: Required, grants: [{name: a, roles: [Read], hide: []}]}}}",
        "{auth: {access: {mode: Required, grants: [{name: a, roles: [Read]}]}}}",
    ),
    changed(
        "spec.retention.erase: omitting the rules",
        "{retention: {erase: [x]}}",
        "{retention: {erase: []}}",
        "{}",
    ),
    changed(
        "spec.retention.keep: omitting the rules",
        "{retention: {thinAfter: 2d, keep: [x], keepPercent: 1}}",
        "{retention: {thinAfter: 2d, keep: [], keepPercent: 1}}",
        "{retention: {thinAfter: 2d, keepPercent: 1}}",
    ),
    changed(
        "spec.retention.keepPercent: omitting it",
        "{retention: {thinAfter: 2d, keep: [x], keepPercent: 1}}",
        "{retention: {thinAfter: 2d, keep: [x], keepPercent: 0}}",
        "{retention: {thinAfter: 2d, keep: [x]}}",
    ),
    changed(
        "spec.auth.access.grants: omitting the grants",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], spans: x}]}}}",
        "{auth: {access: {grants: []}}}",
        "{}",
    ),
    changed(
        "spec.auth.access.grants: a grant would fix fewer",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], resource: {a: b, c: d}}]}}}",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], resource: {a: b, e: f}}]}}}",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], resource: {a: b}}]}}}",
    ),
    changed(
        "spec.auth.access.grants: a grant's jwt would lose",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: s, claims: {a: b}}}]}}}",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: '*', claims: {a: b}}}]}}}",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, claims: {a: b}}}]}}}",
    ),
    changed(
        "spec.auth.access.grants: a grant's jwt would lose",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: s, claims: {a: b}}}]}}}",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write]}]}}}",
        "{auth: {access: {grants: [{name: a, roles: [Read, Write], jwt: {issuer: kubernetes, subject: s, claims: {}}}]}}}",
    ),
    changed(
        "spec.retention.keep: omitting the rules",
        "{retention: {thinAfter: 2d, keep: [x]}}",
        "{}",
        "{auth: {mode: Header, access: {mode: Required}}}",
    ),
    changed(
        "spec.retention.default: omitting it would shorten",
        "{retention: {default: 15d}}",
        "{retention: {default: 14d}}",
        "{retention: {}}",
    ),
    changed(
        "spec.auth: omitting it would merge",
        "{auth: {mode: Header, access: {mode: ProtectReads}}}",
        "{auth: {mode: None}}",
        "{}",
    ),
    changed(
        "spec.auth.tenancy.namespaceSelector: would lose",
        "{auth: {tenancy: {namespaceSelector: {matchLabels: {a: b}}}}}",
        "{auth: {tenancy: {namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: Exists}]}}}}",
        "{auth: {tenancy: {namespaceSelector: {matchLabels: {}}}}}",
    ),
    changed(
        "spec.auth.access.senderNamespaceSelector: would lose",
        "{auth: {access: {senderNamespaceSelector: {matchExpressions: [{key: a, operator: Exists}, {key: kubernetes.io/metadata.name, operator: Exists}]}}}}",
        "{auth: {access: {senderNamespaceSelector: {matchLabels: {a: b}}}}}",
        "{auth: {access: {senderNamespaceSelector: {}}}}",
    ),
    created(
        "spec.replicas: leave replicas out",
        "{autoscaling: {mode: Operator}}",
        "{autoscaling: {mode: Operator}, replicas: 3}",
    ),
    created(
        "spec.replicas: must be at least replicationFactor",
        "{replicas: 1, replicationFactor: 1}",
        "{replicas: 2}",
    ),
    created(
        "spec.replicas: must be at least raft.voters",
        "{replicas: 5, raft: {voters: 5}}",
        "{replicas: 4, raft: {voters: 5}}",
    ),
    created(
        "spec.replicationFactor: must be odd",
        "{replicationFactor: 5, replicas: 5}",
        "{replicationFactor: 4, replicas: 5}",
    ),
    created(
        "spec.replicationFactor: must not be above",
        "{topology: {zones: [a, b, c]}}",
        "{topology: {zones: [a, b]}}",
    ),
    created(
        "spec.autoscaling.minReplicas: must be at least replicationFactor",
        "{autoscaling: {mode: Operator, minReplicas: 3}}",
        "{autoscaling: {mode: Operator, minReplicas: 2}}",
    ),
    changed(
        "spec.topology.zoneKey: is fixed",
        "{}",
        "{topology: {zoneKey: topology.kubernetes.io/zone}}",
        "{topology: {zoneKey: rack}}",
    ),
    changed(
        "spec.topology.zones: cannot change while",
        "{size: demo, storage: {type: Filesystem}}",
        "{size: demo, storage: {type: Filesystem}, topology: {zones: []}}",
        "{size: demo, storage: {type: Filesystem}, topology: {zones: [a]}}",
    ),
    changed(
        "spec.raft.voters: may change by one step",
        "{replicas: 7, raft: {voters: 3}}",
        "{replicas: 7, raft: {voters: 5}}",
        "{replicas: 7, raft: {voters: 7}}",
    ),
    created(
        "spec.storage.type: Filesystem is for a single node",
        "{size: demo, storage: {type: Filesystem}}",
        "{storage: {type: Filesystem}}",
    ),
    created(
        "spec.storage.type: Filesystem is for a single node",
        "{replicas: 1, replicationFactor: 1, storage: {type: Filesystem}}",
        "{replicas: 2, replicationFactor: 1, storage: {type: Filesystem}}",
    ),
    changed(
        "spec.persistence.storageClassName: cannot change while",
        "{size: demo, storage: {type: Filesystem}}",
        "{size: demo, storage: {type: Filesystem}, persistence: {size: 30Gi}}",
        "{size: demo, storage: {type: Filesystem}, persistence: {storageClassName: slow}}",
    ),
    created(
        "spec.exposure.service.loadBalancerSourceRanges: restricts only",
        "{auth: {access: {mode: Required}}, exposure: {service: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8, 'fd00::/8']}}}",
        "{auth: {access: {mode: Required}}, exposure: {service: {type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}}}",
    ),
    created(
        "spec.storage.credentials.secretKeys: the keys of a Secret",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {secretRef: {name: a}, secretKeys: {accessKeyId: ID}}}}",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: NodeIdentity, secretKeys: {accessKeyId: ID}}}}",
    ),
    created(
        "spec.retention.default: must be at least 1h",
        "{retention: {default: 59m60s}}",
        "{retention: {default: 0h59m59s}}",
    ),
    changed(
        "spec.persistence.accessModes: is fixed",
        "{}",
        "{persistence: {accessModes: [ReadWriteOnce]}}",
        "{persistence: {accessModes: [ReadWriteMany]}}",
    ),
    created(
        "spec.serviceAccount.name: name the account",
        "{serviceAccount: {create: false, name: nodes}}",
        "{serviceAccount: {create: false}}",
    ),
    created(
        "spec.raft.voters: must be odd",
        "{raft: {voters: 3}}",
        "{raft: {voters: 2}}",
    ),
    created(
        "spec.persistence.size: must be at least 1Gi",
        "{persistence: {size: 1Gi}}",
        "{persistence: {size: 1023Mi}}",
    ),
    created(
        "spec.persistence.maxSize: must not be below size",
        "{persistence: {size: 20Gi, maxSize: 20Gi}}",
        "{persistence: {size: 20Gi, maxSize: 20G}}",
    ),
    created(
        "spec.autoscaling.maxReplicas: must be at least",
        "{autoscaling: {minReplicas: 12}}",
        "{autoscaling: {minReplicas: 13}}",
    ),
    created(
        "spec.autoscaling.targets: with mode Operator",
        "{autoscaling: {mode: Operator, targets: {cpuUtilization: 50}}}",
        "{autoscaling: {mode: Operator, targets: {}}}",
    ),
    created(
        "spec.storage.s3: s3 goes with type S3",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, s3: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
    ),
    created(
        "spec.storage.gcs: gcs goes with type GCS",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: GCS, credentials: {mode: NodeIdentity}}}",
    ),
    created(
        "spec.storage.azure: azure goes with type Azure",
        "{storage: {type: Azure, azure: {account: traces, container: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: Azure, credentials: {mode: NodeIdentity}}}",
    ),
    created(
        "spec.storage.credentials: set the nodes' credentials",
        "{size: demo, storage: {type: Filesystem}}",
        "{storage: {type: S3, s3: {bucket: traces}}}",
    ),
    created(
        "spec.storage.credentials.secretRef: credentials.mode Static needs",
        "{}",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {}}}",
    ),
    created(
        "spec.storage.credentials.secretRef: a Secret goes with",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: NodeIdentity, secretRef: {name: s3}}}}",
    ),
    created(
        "spec.storage.credentials.roleArn: goes with type S3",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: WorkloadIdentity, roleArn: 'arn:aws:iam::123:role/traces'}}}",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: PodIdentity, roleArn: 'arn:aws:iam::123:role/traces'}}}",
    ),
    created(
        "spec.storage.credentials.roleArn: with S3",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: WorkloadIdentity}}}",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: WorkloadIdentity}}}",
    ),
    created(
        "spec.storage.credentials.azureClientId: goes with type Azure",
        "{storage: {type: Azure, azure: {account: traces, container: traces}, credentials: {mode: NodeIdentity, azureClientId: 01234567-89ab-cdef-0123-456789abcdef}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity, azureClientId: 01234567-89ab-cdef-0123-456789abcdef}}}",
    ),
    created(
        "spec.storage.credentials.azureClientId: with Azure",
        "{storage: {type: Azure, azure: {account: traces, container: traces}, credentials: {mode: WorkloadIdentity, azureClientId: 01234567-89ab-cdef-0123-456789abcdef}}}",
        "{storage: {type: Azure, azure: {account: traces, container: traces}, credentials: {mode: WorkloadIdentity}}}",
    ),
    created(
        "spec.storage.credentials.gcpServiceAccount: goes with type GCS",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: WorkloadIdentity, gcpServiceAccount: traces@p.iam.gserviceaccount.com}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity, gcpServiceAccount: traces@p.iam.gserviceaccount.com}}}",
    ),
    created(
        "spec.storage.credentials.mode: PodIdentity is EKS",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: PodIdentity}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: PodIdentity}}}",
    ),
    created(
        "spec.storage.restoreFrom: names the prefix",
        "{storage: {type: S3, prefix: a, restoreFrom: b, s3: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: S3, prefix: a, restoreFrom: a, s3: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
    ),
    changed(
        "spec.storage.type: is fixed",
        "{size: demo, storage: {type: Filesystem}}",
        "{size: demo, storage: {type: Filesystem}}",
        "{size: demo}",
    ),
    changed(
        "spec.storage.prefix: is fixed",
        "{storage: {type: S3, prefix: a, s3: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: S3, prefix: a, s3: {bucket: traces}, credentials: {mode: PodIdentity}}}",
        "{storage: {type: S3, s3: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
    ),
    changed(
        "spec.storage.s3.bucket: is fixed",
        "{}",
        "{storage: {type: S3, s3: {bucket: traces, region: eu-1}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: S3, s3: {bucket: other}, credentials: {mode: NodeIdentity}}}",
    ),
    changed(
        "spec.storage.gcs.bucket: is fixed",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: WorkloadIdentity}}}",
        "{storage: {type: GCS, gcs: {bucket: other}, credentials: {mode: NodeIdentity}}}",
    ),
    changed(
        "spec.storage.azure.account: is fixed",
        "{storage: {type: Azure, azure: {account: traces, container: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: Azure, azure: {account: traces, container: traces, endpoint: 'http://azurite:10000/traces'}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: Azure, azure: {account: other, container: traces}, credentials: {mode: NodeIdentity}}}",
    ),
    changed(
        "spec.storage.azure.container: is fixed",
        "{storage: {type: Azure, azure: {account: traces, container: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: Azure, azure: {account: traces, container: traces}, credentials: {mode: NodeIdentity}}}",
        "{storage: {type: Azure, azure: {account: traces, container: other}, credentials: {mode: NodeIdentity}}}",
    ),
    created(
        "spec.retention.maximum: must not be below default",
        "{retention: {default: 2w, maximum: 14d}}",
        "{retention: {default: 15d, maximum: 2w}}",
    ),
    created(
        "spec.retention.maximum: must not be below default",
        "{retention: {maximum: 336h}}",
        "{retention: {maximum: 335h}}",
    ),
    created(
        "spec.retention.default: must be at least 1h",
        "{retention: {default: 60m}}",
        "{retention: {default: 14s}}",
    ),
    created(
        "spec.retention.thinAfter: must be at least 1h",
        "{retention: {thinAfter: 60m}}",
        "{retention: {thinAfter: 59m}}",
    ),
    created(
        "spec.tls.issuerRef: goes with tls.mode CertManager",
        "{tls: {mode: CertManager, issuerRef: {name: ca}}}",
        "{tls: {mode: CertManager}}",
    ),
    created(
        "spec.tls.issuerRef: goes with tls.mode CertManager",
        "{tls: {}}",
        "{tls: {issuerRef: {name: ca}}}",
    ),
    created(
        "spec.tls.secretRef: goes with tls.mode Secret",
        "{tls: {mode: Secret, secretRef: {name: tls}}}",
        "{tls: {mode: Secret}}",
    ),
    created(
        "spec.clientTls.issuerRef: goes with clientTls.mode CertManager",
        "{clientTls: {mode: CertManager, issuerRef: {name: ca}}}",
        "{clientTls: {mode: CertManager}}",
    ),
    created(
        "spec.clientTls.secretRef: goes with clientTls.mode Secret",
        "{clientTls: {mode: Secret, secretRef: {name: tls}}}",
        "{clientTls: {secretRef: {name: tls}}}",
    ),
    created(
        "spec.clientTls.caSecretRef: goes only with",
        "{clientTls: {mode: SelfSigned, caSecretRef: {name: ca}}}",
        "{clientTls: {mode: Disabled, caSecretRef: {name: ca}}}",
    ),
    created(
        "spec.clientTls.clientCaRef: clients present certificates only where",
        "{clientTls: {mode: SelfSigned, clientCaRef: {name: clients}}}",
        "{clientTls: {mode: Disabled, clientCaRef: {name: clients}}}",
    ),
    created(
        "spec.clientTls.clientCaRef: auth.access.grants has a certificate",
        "{clientTls: {mode: SelfSigned, clientCaRef: {name: clients}}, auth: {access: {mode: Required, grants: [{name: a, roles: [Write], certificate: {dns: a.example}}]}}}",
        "{clientTls: {mode: SelfSigned}, auth: {access: {mode: Required, grants: [{name: a, roles: [Write], certificate: {dns: a.example}}]}}}",
    ),
    created(
        "spec.clientTls.plaintext: plain text can be refused only where",
        "{clientTls: {plaintext: Refuse}}",
        "{clientTls: {mode: Disabled, plaintext: Refuse}}",
    ),
    created(
        "spec.clientTls.plaintext: Ingress and Gateway connect to the nodes",
        "{clientTls: {mode: SelfSigned}, auth: {access: {mode: Required}}, exposure: {ingress: {enabled: true, host: a}}}",
        "{clientTls: {mode: SelfSigned, plaintext: Refuse}, auth: {access: {mode: Required}}, exposure: {ingress: {enabled: true, host: a}}}",
    ),
    created(
        "spec.clientTls.plaintext: Ingress and Gateway connect to the nodes",
        "{clientTls: {mode: SelfSigned, plaintext: Refuse}, exposure: {gateway: {parentRefs: [{name: a}]}}}",
        "{clientTls: {mode: SelfSigned, plaintext: Refuse}, auth: {access: {mode: Required}}, exposure: {gateway: {enabled: true, parentRefs: [{name: a}]}}}",
    ),
    created(
        "spec.tls.renewBefore: must be shorter",
        "{tls: {duration: 31d}}",
        "{tls: {duration: 30d}}",
    ),
    created(
        "spec.tls.duration: must be shorter",
        "{tls: {caDuration: 91d}}",
        "{tls: {caDuration: 90d}}",
    ),
    created(
        "spec.auth.tenancy.mode: Strict needs",
        "{auth: {mode: Header, access: {mode: Required}, tenancy: {mode: Strict}}}",
        "{auth: {tenancy: {mode: Strict}}}",
    ),
    created(
        "spec.auth.access.grants: write, read, metrics and operator",
        "{auth: {access: {mode: Required, grants: [{name: gateway, roles: [Write]}]}}}",
        "{auth: {access: {mode: Required, grants: [{name: write, roles: [Write]}]}}}",
    ),
    created(
        "spec.auth.access.grants: jwt.issuer has to be",
        "{auth: {access: {mode: Required, issuers: [{name: sso, issuer: 'https://a', audiences: [b]}], grants: [{name: a, roles: [Read], jwt: {issuer: sso}}]}}}",
        "{auth: {access: {mode: Required, grants: [{name: a, roles: [Read], jwt: {issuer: sso}}]}}}",
    ),
    created(
        "spec.auth.access.grants: jwt.issuer has to be",
        "{auth: {access: {mode: Required, grants: [{name: a, roles: [Read], jwt: {issuer: kubernetes, subject: 'system:serviceaccount:a:b'}}]}}}",
        "{auth: {access: {mode: Required, issuers: [{name: sso, issuer: 'https://a', audiences: [b]}], grants: [{name: a, roles: [Read], jwt: {issuer: other}}]}}}",
    ),
    created(
        "spec.auth.access.grants: certificate is one name",
        "{clientTls: {mode: SelfSigned, clientCaRef: {name: clients}}, auth: {access: {mode: Required, grants: [{name: a, roles: [Write], certificate: {uri: 'spiffe://a/b'}}]}}}",
        "{clientTls: {mode: SelfSigned, clientCaRef: {name: clients}}, auth: {access: {mode: Required, grants: [{name: a, roles: [Write], certificate: {}}]}}}",
    ),
    created(
        "spec.auth.access.grants: certificate is one name",
        "{auth: {access: {mode: Required, grants: [{name: a, roles: [Write], jwt: {issuer: kubernetes}}]}}}",
        "{clientTls: {mode: SelfSigned, clientCaRef: {name: clients}}, auth: {access: {mode: Required, grants: [{name: a, roles: [Write], jwt: {issuer: kubernetes}, certificate: {dns: a.example}}]}}}",
    ),
    created(
        "spec.auth.access.grants: tenantsFrom names a claim",
        "{auth: {mode: Header, access: {mode: Required, grants: [{name: a, roles: [Read], tenantsFrom: claim.teams, jwt: {issuer: kubernetes}}]}}}",
        "{auth: {mode: Header, access: {mode: Required, grants: [{name: a, roles: [Read], tenantsFrom: claim.teams}]}}}",
    ),
    created(
        "spec.auth.access.issuers: an issuer is listed twice",
        "{auth: {access: {mode: Required, issuers: [{name: a, issuer: 'https://a', audiences: [b]}, {name: b, issuer: 'https://b', audiences: [b]}]}}}",
        "{auth: {access: {mode: Required, issuers: [{name: a, issuer: 'https://a', audiences: [b]}, {name: b, issuer: 'https://a', audiences: [c]}]}}}",
    ),
    created(
        "spec.auth.access.issuers: tokenHeader names a header",
        "{auth: {access: {mode: Required, issuers: [{name: a, issuer: 'https://a', audiences: [b], tokenHeader: X-ID-Token}]}}}",
        "{auth: {access: {mode: Required, issuers: [{name: a, issuer: 'https://a', audiences: [b], tokenHeader: Authorization}]}}}",
    ),
    created(
        "spec.auth.access.issuers: kubernetes is the name",
        "{auth: {access: {mode: Required, issuers: [{name: sso, issuer: 'https://a', audiences: [b]}]}}}",
        "{auth: {access: {mode: Required, issuers: [{name: kubernetes, issuer: 'https://a', audiences: [b]}]}}}",
    ),
    created(
        "spec.auth.access.grants: tenants go with auth.mode Header",
        "{auth: {mode: Header, access: {mode: Required, grants: [{name: gateway, tenants: ['*'], roles: [Write]}]}}}",
        "{auth: {mode: Header, access: {mode: Required, grants: [{name: gateway, roles: [Write]}]}}}",
    ),
    created(
        "spec.auth.access.grants: tenants go with auth.mode Header",
        "{auth: {access: {mode: Observe}}}",
        "{auth: {access: {mode: Observe, grants: [{name: gateway, tenants: [shop], roles: [Write]}]}}}",
    ),
    created(
        "spec.auth.access.grants: tenants go with auth.mode Header",
        "{auth: {mode: Header, access: {mode: Required, grants: [{name: a, roles: [Read], tenantsFrom: claim.teams, jwt: {issuer: kubernetes}}]}}}",
        "{auth: {access: {mode: Required, grants: [{name: a, roles: [Read], tenantsFrom: claim.teams, jwt: {issuer: kubernetes}}]}}}",
    ),
    changed(
        "spec.auth.access.mode: omitting Required",
        "{auth: {access: {mode: Required}}}",
        "{auth: {access: {mode: Open}}}",
        "{auth: {mode: None}}",
    ),
    changed(
        "spec.auth.access.mode: omitting Required",
        "{auth: {access: {mode: Required}}}",
        "{auth: {access: {mode: ProtectReads}}}",
        "{auth: {access: {grants: []}}}",
    ),
    created(
        "spec.auth.access.mode: must be set with auth.mode Header",
        "{auth: {mode: Header, access: {mode: ProtectReads}}}",
        "{auth: {mode: Header, access: {}}}",
    ),
    changed(
        "spec.auth.access.mode: must be set with auth.mode Header",
        "{auth: {mode: Header, access: {mode: Open}}}",
        "{auth: {mode: None}}",
        "{auth: {mode: Header}}",
    ),
    created(
        "spec.auth.access.mode: must be set if exposure",
        "{exposure: {service: {type: ClusterIP}, ingress: {host: a}}}",
        "{exposure: {ingress: {enabled: true, host: a}}}",
    ),
    created(
        "spec.auth.access.mode: must be set if exposure",
        "{auth: {access: {mode: Required}}, exposure: {route: {enabled: true, queryHost: a.example}}}",
        "{exposure: {route: {enabled: true, queryHost: a.example}}}",
    ),
    created(
        "spec.auth.access.mode: must be set if exposure",
        "{}",
        "{exposure: {gateway: {enabled: true, parentRefs: [{name: a}]}}}",
    ),
    changed(
        "spec.auth.access.mode: must be set if exposure",
        "{}",
        "{auth: {access: {mode: Open}}, exposure: {service: {type: NodePort}}}",
        "{exposure: {service: {type: NodePort}}}",
    ),
    created(
        "spec.receivers.otlp.grpc.enabled: one of grpc and http",
        "{receivers: {otlp: {grpc: {enabled: false}}}}",
        "{receivers: {otlp: {grpc: {enabled: false}, http: {enabled: false}}}}",
    ),
    created(
        "spec.receivers.otlp.http.port: grpc and http need",
        "{receivers: {otlp: {http: {port: 80}}}}",
        "{receivers: {otlp: {http: {port: 4317}}}}",
    ),
    created(
        "spec.exposure.ingress.host: an Ingress needs a host",
        "{auth: {access: {mode: Required}}, exposure: {ingress: {enabled: true, host: traces.example.com}}}",
        "{auth: {access: {mode: Required}}, exposure: {ingress: {enabled: true}}}",
    ),
    created(
        "spec.exposure.gateway.parentRefs: name at least one",
        "{auth: {access: {mode: Required}}, exposure: {gateway: {enabled: true, parentRefs: [{name: public}]}}}",
        "{auth: {access: {mode: Required}}, exposure: {gateway: {enabled: true}}}",
    ),
    created(
        "spec.exposure.route.queryHost: name at least one",
        "{clientTls: {mode: SelfSigned}, auth: {access: {mode: Required}}, exposure: {route: {enabled: true, otlpGrpcHost: a.example}}}",
        "{clientTls: {mode: SelfSigned}, auth: {access: {mode: Required}}, exposure: {route: {enabled: true}}}",
    ),
    created(
        "spec.exposure.route.queryHost: each port needs",
        "{exposure: {route: {queryHost: a.example, otlpHttpHost: b.example, otlpGrpcHost: c.example}}}",
        "{exposure: {route: {queryHost: a.example, otlpHttpHost: b.example, otlpGrpcHost: b.example}}}",
    ),
    created(
        "spec.clientTls.mode: exposure.route passes TLS on",
        "{clientTls: {mode: SelfSigned}, auth: {access: {mode: Required}}, exposure: {route: {enabled: true, queryHost: a.example}}}",
        "{clientTls: {mode: OpenShift}, auth: {access: {mode: Required}}, exposure: {route: {enabled: true, queryHost: a.example}}}",
    ),
    created(
        "spec.scanners.maxReplicas: must be at least",
        "{scanners: {minReplicas: 4}}",
        "{scanners: {minReplicas: 5}}",
    ),
    created(
        "spec.scanners.serviceAccount.name: name the account",
        "{scanners: {serviceAccount: {create: false, name: reader}}}",
        "{scanners: {serviceAccount: {create: false}}}",
    ),
    created(
        "spec.scanners: scanners read blocks",
        "{size: demo, scanners: {}}",
        "{size: demo, storage: {type: Filesystem}, scanners: {}}",
    ),
    created(
        "spec.scanners: nodes and scanners connect",
        "{size: demo, tls: {mode: Disabled}}",
        "{size: demo, tls: {mode: Disabled}, scanners: {}}",
    ),
    created(
        "spec.scanners.tlsSecretRef: goes with",
        "{tls: {mode: Secret, secretRef: {name: nodes}}, scanners: {tlsSecretRef: {name: scanners}}}",
        "{tls: {mode: Secret, secretRef: {name: nodes}}, scanners: {}}",
    ),
    created(
        "spec.scanners.tlsSecretRef: goes with",
        "{scanners: {}}",
        "{scanners: {tlsSecretRef: {name: scanners}}}",
    ),
    created(
        "spec.scanners.tlsSecretRef: must not be",
        "{tls: {mode: Secret, secretRef: {name: nodes}}, scanners: {tlsSecretRef: {name: scanners}}}",
        "{tls: {mode: Secret, secretRef: {name: nodes}}, scanners: {tlsSecretRef: {name: nodes}}}",
    ),
    created(
        "spec.scanners.credentials.secretRef: credentials.mode Static needs",
        "{scanners: {credentials: {secretRef: {name: read}}}}",
        "{scanners: {credentials: {}}}",
    ),
    created(
        "spec.scanners.credentials.secretRef: a Secret goes",
        "{scanners: {credentials: {mode: NodeIdentity}}}",
        "{scanners: {credentials: {mode: NodeIdentity, secretRef: {name: read}}}}",
    ),
    created(
        "spec.scanners.credentials.secretKeys: the keys",
        "{scanners: {credentials: {secretRef: {name: read}, secretKeys: {accessKeyId: id}}}}",
        "{scanners: {credentials: {mode: NodeIdentity, secretKeys: {accessKeyId: id}}}}",
    ),
    created(
        "spec.scanners.credentials.roleArn: goes with",
        "{scanners: {credentials: {mode: WorkloadIdentity, roleArn: 'arn:aws:iam::1:role/read'}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: WorkloadIdentity, roleArn: 'arn:aws:iam::1:role/read'}}}",
    ),
    created(
        "spec.scanners.credentials.azureClientId: goes with",
        "{storage: {type: Azure, azure: {account: acme, container: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: NodeIdentity, azureClientId: 01234567-89ab-cdef-0123-456789abcdef}}}",
        "{scanners: {credentials: {mode: NodeIdentity, azureClientId: 01234567-89ab-cdef-0123-456789abcdef}}}",
    ),
    created(
        "spec.scanners.credentials.gcpServiceAccount: goes with",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: WorkloadIdentity, gcpServiceAccount: a@b}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: NodeIdentity, gcpServiceAccount: a@b}}}",
    ),
    created(
        "spec.scanners.credentials.roleArn: with S3",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: WorkloadIdentity}}}",
        "{scanners: {credentials: {mode: WorkloadIdentity}}}",
    ),
    created(
        "spec.scanners.credentials.azureClientId: with Azure",
        "{storage: {type: Azure, azure: {account: acme, container: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: WorkloadIdentity, azureClientId: 01234567-89ab-cdef-0123-456789abcdef}}}",
        "{storage: {type: Azure, azure: {account: acme, container: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: WorkloadIdentity}}}",
    ),
    created(
        "spec.scanners.credentials.mode: PodIdentity",
        "{scanners: {credentials: {mode: PodIdentity}}}",
        "{storage: {type: GCS, gcs: {bucket: traces}, credentials: {mode: NodeIdentity}}, scanners: {credentials: {mode: PodIdentity}}}",
    ),
];
