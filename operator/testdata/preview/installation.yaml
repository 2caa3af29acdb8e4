# An installation that uses nearly every field, as the start of random edits. The API server would refuse some combinations.
cluster:
  size: small
  replicas: 3
  image: {pullSecrets: [{name: registry}]}
  tolerations: [{key: storage, operator: Exists}]
  topology: {hostAntiAffinity: Required}
  upgrade: {maintenanceWindow: {cron: "0 2 * * *"}}
  persistence: {whenScaled: Retain}
  tls: {issuerRef: {name: peers}}
  storage:
    type: S3
    s3: {bucket: traces, endpoint: "https://s3.example"}
    gcs: {bucket: traces}
    azure: {account: traces, container: traces}
    credentials: {secretRef: {name: s3}}
    tls: {caConfigMapRef: {name: s3-ca}}
    recovery: Automatic
  backup:
    interval: 2h
    retention: 3d
    storage:
      type: S3
      s3: {bucket: copies}
      gcs: {bucket: copies}
      azure: {account: copies, container: copies}
      credentials: {secretRef: {name: copies}}
      role: {arn: "arn:aws:iam::123456789012:role/backup"}
  scanners:
    credentials: {secretRef: {name: s3-read}}
    tolerations: [{key: spot, operator: Exists}]
  retention:
    default: 30d
    maximum: 80d
    thinAfter: 8d
    keep: ["{ span:failed = true }"]
    keepPercent: 10
    erase: ["{ span.password != nil }"]
    archive: {enabled: true, maxAge: 200d, maxTraces: 100, maxBytes: 50M}
  limits:
    redactKeySecretName: redact-key
    savedQueries: &queries [{name: Failures, id: failures, query: "{ span:failed = true }", since: 6h, views: ["*"]}]
    redact: [{attribute: user.email}, {pattern: "pin-[0-9]+"}, {named: card-numbers}]
    prices: [{model: "*", input: 1, output: 2}]
    sampling: {percent: 50, spansPerSecond: 5000}
    samplingStrategies: &strategies [{tracesPerSecond: 2}, {service: web, operation: pay, percent: 50}]
    classification: &classification
      rules: [{name: ping, match: {name: [ping]}, set: {role: health_check}}]
  clientTls: {caSecretRef: {name: ca}, clientCaRef: {name: clients}, issuerRef: {name: clients}}
  auth:
    mode: Header
    tenancy:
      namespaceSelector: {matchLabels: {tracing: "yes"}, matchExpressions: [{key: tier, operator: NotIn, values: [test]}]}
    access:
      mode: Required
      senderNamespaceSelector: {matchLabels: {sends: "yes"}, matchExpressions: [{key: tier, operator: NotIn, values: [test]}]}
      issuers:
        - {name: sso, issuer: "https://sso.example", audiences: [vivace, grafana], caConfigMapRef: {name: sso-ca}, signIn: {clientId: vivace}}
      grants:
        - {name: gateway, roles: [Write], tenants: [shop, stray], resource: {team: edge}}
        - {name: support, roles: [Read], tenants: [shop], hide: [user.id], spans: '{ resource.team = "web" }'}
        - {name: staff, roles: [Read], tenantsFrom: claim.teams, jwt: {issuer: sso, subject: "staff-*", claims: {groups: staff}}}
        - {name: edge, roles: [Write], tenants: ["*"], certificate: {dns: edge.example}}
        - {name: mesh, roles: [Write], tenants: [shop], certificate: {uri: "spiffe://example/mesh"}}
  receivers:
    otlp: {http: {allowedOrigins: ["https://shop.example"]}}
    jaeger: {enabled: true, udp: true, tenant: shop}
    xray: {enabled: true, tenant: shop}
    zipkin: {enabled: true}
  query: {jaeger: {enabled: true}, zipkin: {enabled: true}}
  exposure:
    service: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.0/8]}
    ingress: {enabled: true, host: traces.example, tlsSecretName: traces}
    gateway: {enabled: true, hostnames: [gateway.example], parentRefs: [{name: edge}]}
    route: {enabled: true, otlpGrpcHost: grpc.example, otlpHttpHost: http.example, queryHost: query.example}
    networkPolicy:
      ingestFrom: [{ipBlock: {cidr: 10.1.0.0/16}}, {ipBlock: {cidr: 10.2.0.0/16}}]
      queryFrom: [{ipBlock: {cidr: 10.1.0.0/16}}]
      extraIngress: [{from: [{ipBlock: {cidr: 10.3.0.0/16}}], ports: [{port: 3200}]}]
      extraEgress: [{ports: [{port: 8443}]}]
  grafana:
    api: [{url: "https://grafana.example", tokenSecretRef: {name: grafana}, caConfigMapRef: {name: grafana-ca}}]
  links: [{name: Runbook, url: "https://wiki.example/{service}"}]
  remoteClusters:
    localName: eu
    clusters: [{name: us, url: "https://us.example", localTenant: shop, tokenSecretRef: {name: us}, caConfigMapRef: {name: us-ca}}]
  incidents:
    receivers:
      - name: oncall
        type: Alertmanager
        secretName: oncall
        optIn: true
        bearerTokenSecretRef: {name: oncall}
        tls: {caConfigMapRef: {name: oncall-ca}}
  spanMetrics:
    tenantTargets: ["*"]
    remoteWrite:
      - {name: basic, url: "https://a.example/write", basicAuth: {username: me, passwordSecretRef: {name: metrics}}, tls: {caConfigMapRef: {name: metrics-ca}}}
      - {name: bearer, url: "https://b.example/write", bearerTokenSecretRef: {name: metrics}}
      - {name: amazon, url: "https://c.example/write", sigv4: {region: eu-west-1}}
  config:
    receivers: {log_events: true}
    query: {mcp_enabled: true, mcp_origins: ["https://chat.example"], path_prefix: /tempo}
    span_metrics: {defaults: {span_metrics: {dimension_mappings: [{name: route, source_labels: [http.route]}]}}}
tenant:
  clusterRef: {name: main, namespace: tracing}
  retention: {default: 60d, thinAfter: 16d, keep: ["{ span:failed = true }"], keepPercent: 20, erase: ["{ span.card != nil }"], maxBytes: 1Ti, archive: {enabled: false, maxAge: 100d, maxTraces: 50, maxBytes: 10M}}
  limits:
    savedQueries: *queries
    ingestBytesPerSecond: 50M
    sampling: {percent: 20, spansPerSecond: 1000}
    samplingStrategies: *strategies
    redact: [{attribute: user.name}, {pattern: "key-[0-9]+"}, {named: known-tokens}]
    classification: *classification
  incidents: {receivers: [oncall]}
  spanMetrics:
    remoteWrite:
      - {name: basic, url: "https://a.example/write", basicAuth: {username: me, passwordSecretRef: {name: metrics}}, tls: {caConfigMapRef: {name: metrics-ca}}}
      - {name: bearer, url: "https://b.example/write", bearerTokenSecretRef: {name: metrics}}
  access:
    serviceAccounts: [web, api]
    readers: [{issuer: sso, subject: "shop-*", claims: {groups: shop}}]
    grants:
      - {name: web, roles: [Read, Write], spans: '{ resource.team = "web" }', hide: [user.id], resource: {team: web}}
      - {name: ops, roles: [Read], remoteClusters: [us], jwt: {issuer: sso, subject: "ops-*", claims: {groups: ops}}}
