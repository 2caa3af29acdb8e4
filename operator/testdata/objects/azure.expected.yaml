---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    azure.workload.identity/client-id: 01234567-89ab-cdef-0123-456789abcdef
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: v1
data:
  node.yaml: |
    cluster:
      advertise: peers.main-peers.tracing.svc:7946
      founder: main-node-0
      join:
      - main-node-0.main-peers.tracing.svc:7946
      - main-node-1.main-peers.tracing.svc:7946
      - main-node-2.main-peers.tracing.svc:7946
      tls:
        ca_file: /etc/vivace/tls/ca.crt
        certificate_file: /etc/vivace/tls/tls.crt
        key_file: /etc/vivace/tls/tls.key
        peer_name: peers.main-peers.tracing.svc
    limits:
      defaults:
        trace_bytes_max: 10MiB
      tenants:
        a: {}
    listen:
      admin: "[::]:3300"
      http: "[::]:3200"
      otlp_grpc: "[::]:4317"
      otlp_http: "[::]:4318"
      peer: "[::]:7946"
      tls:
        certificate_file: /etc/vivace/client-tls/tls.crt
        key_file: /etc/vivace/client-tls/tls.key
        plaintext: allow
    log:
      level: debug
    node:
      cluster: main
      data_dir: /var/lib/vivace
    storage:
      azure:
        account: traces
        allow_http: false
        client_id: 01234567-89ab-cdef-0123-456789abcdef
        container: traces
      prefix: tracing/main
      read_cache: 15GiB
      type: Azure
    tenancy:
      multitenancy_enabled: true
    wal:
      quota_bytes: 18431MiB
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-config
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: v1
data:
  tracing-main.json: "{\"editable\":false,\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":0},\"id\":1,\"targets\":[{\"expr\":\"sum by (tenant) (rate(vivace_receiver_accepted_spans_total{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"Spans taken, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":0},\"id\":2,\"targets\":[{\"expr\":\"sum by (pod) (rate(vivace_receiver_bytes_total{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"OTLP bytes taken, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":8},\"id\":3,\"targets\":[{\"expr\":\"sum by (reason) (rate(vivace_receiver_refused_requests_total{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"Requests refused, by reason\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":8},\"id\":4,\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, route) (rate(vivace_request_duration_seconds_bucket{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\",route=~\\\"/v1/traces|.*TraceService/Export|/api/v[12]/spans|.*SpanService/Report|/api/traces|.*/PostSpans|/TraceSegments\\\"}[$__rate_interval])))\",\"refId\":\"A\"}],\"title\":\"Time to acknowledge, 99th percentile\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":16},\"id\":5,\"targets\":[{\"expr\":\"histogram_quantile(0.95, sum by (le, route) (rate(vivace_request_duration_seconds_bucket{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\",route=~\\\"/api/.*|/tempopb.StreamingQuerier/.*|/jaeger/|/zipkin/\\\",route!~\\\"/v1/traces|.*TraceService/Export|/api/v[12]/spans|.*SpanService/Report|/api/traces|.*/PostSpans|/TraceSegments|/api/(echo|openapi.json|sign-in.*|status/.*)\\\"}[$__rate_interval])))\",\"refId\":\"A\"}],\"title\":\"Time to answer, 95th percentile\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":16},\"id\":6,\"targets\":[{\"expr\":\"sum by (pod) (vivace_live_spans{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Live spans, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":24},\"id\":7,\"targets\":[{\"expr\":\"sum by (pod) (vivace_live_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Live bytes, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":24},\"id\":8,\"targets\":[{\"expr\":\"sum by (pod) (vivace_spooled_blocks{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Blocks that wait for the bucket\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":32},\"id\":9,\"targets\":[{\"expr\":\"sum by (pod) (vivace_compaction_outstanding_blocks{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Blocks that could be merged\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"ops\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":32},\"id\":10,\"targets\":[{\"expr\":\"sum by (pod) (rate(vivace_objects_deleted_total{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"Objects deleted by retention\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":40},\"id\":11,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_stored_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Stored bytes, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":40},\"id\":12,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_stored_spans{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Stored spans, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":48},\"id\":13,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_daily_growth_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Growth a day, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":48},\"id\":14,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_plateau_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Size at which a tenant levels off\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":56},\"id\":15,\"targets\":[{\"expr\":\"time() - max by (tenant) (vivace_tenant_oldest_span_timestamp_seconds{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Age of the oldest span, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":56},\"id\":16,\"targets\":[{\"expr\":\"max by (__name__) ({__name__=~\\\"vivace_cluster_bucket_bytes|vivace_cluster_stored_bytes|vivace_cluster_budget_bytes\\\",namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"The bucket, its stored part and its budget\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":64},\"id\":17,\"targets\":[{\"expr\":\"sum by (pod) (rate(container_cpu_usage_seconds_total{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\",container=\\\"node\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"CPU, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":64},\"id\":18,\"targets\":[{\"expr\":\"sum by (pod) (container_memory_working_set_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-node)-[0-9]+\\\",container=\\\"node\\\"})\",\"refId\":\"A\"}],\"title\":\"Memory, by node\",\"type\":\"timeseries\"}],\"refresh\":\"30s\",\"schemaVersion\":39,\"tags\":[\"vivace\",\"tracing\"],\"templating\":{\"list\":[{\"label\":\"Metrics\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Vivace tracing/main\",\"uid\":\"trc-53931d6383fe661ef07452f3578487a5\"}"
kind: ConfigMap
metadata:
  annotations:
    grafana_folder: Tracing
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    grafana_dashboard: "1"
    tracing.vivace.dev/cluster: main
    tracing.vivace.dev/namespace: tracing
  name: tracing-main-dashboards
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: v1
data:
  tracing-main.yaml: >-
    YXBpVmVyc2lvbjogMQpkYXRhc291cmNlczoKLSBhY2Nlc3M6IHByb3h5CiAgZWRpdGFibGU6IGZhbHNlCiAgaXNEZWZhdWx0OiBmYWxzZQogIGpzb25EYXRhOgogICAgaHR0cEhlYWRlck5hbWUxOiBYLVNjb3BlLU9yZ0lECiAgICBub2RlR3JhcGg6CiAgICAgIGVuYWJsZWQ6IHRydWUKICAgIHN0cmVhbWluZ0VuYWJsZWQ6CiAgICAgIG1ldHJpY3M6IGZhbHNlCiAgICAgIHNlYXJjaDogdHJ1ZQogIG5hbWU6ICJ0cmFjaW5nL21haW46IGEiCiAgc2VjdXJlSnNvbkRhdGE6CiAgICBodHRwSGVhZGVyVmFsdWUxOiBhCiAgdHlwZTogdGVtcG8KICB1aWQ6IHRyYy0xYjIwNGRiNWMxNTdhNjFhZTBkOThmYTFiZWNkMWY3NwogIHVybDogaHR0cDovL21haW4tcXVlcnkudHJhY2luZy5zdmM6MzIwMApwcnVuZTogdHJ1ZQo=
kind: Secret
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    grafana_datasource: "1"
    tracing.vivace.dev/cluster: main
    tracing.vivace.dev/namespace: tracing
  name: tracing-main-datasources
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
type: Opaque
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  ipFamilyPolicy: PreferDualStack
  ports:
  - appProtocol: kubernetes.io/h2c
    name: otlp-grpc
    port: 4317
    protocol: TCP
    targetPort: otlp-grpc
  - appProtocol: http
    name: otlp-http
    port: 4318
    protocol: TCP
    targetPort: otlp-http
  - name: query
    port: 3200
    protocol: TCP
    targetPort: http-query
  - appProtocol: kubernetes.io/h2c
    name: http-query
    port: 3201
    protocol: TCP
    targetPort: http-query
  selector:
    app.kubernetes.io/component: storage
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: tracing
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-ingest
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  ipFamilyPolicy: PreferDualStack
  ports:
  - appProtocol: kubernetes.io/h2c
    name: otlp-grpc
    port: 4317
    protocol: TCP
    targetPort: otlp-grpc
  - appProtocol: http
    name: otlp-http
    port: 4318
    protocol: TCP
    targetPort: otlp-http
  selector:
    app.kubernetes.io/component: storage
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: tracing
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-query
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  ipFamilyPolicy: PreferDualStack
  ports:
  - name: query
    port: 3200
    protocol: TCP
    targetPort: http-query
  - appProtocol: kubernetes.io/h2c
    name: http-query
    port: 3201
    protocol: TCP
    targetPort: http-query
  selector:
    app.kubernetes.io/component: storage
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: tracing
  type: ClusterIP
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-peers
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  ports:
  - appProtocol: tcp
    name: raft
    port: 7946
    protocol: TCP
    targetPort: raft
  - appProtocol: tcp
    name: http-admin
    port: 3300
    protocol: TCP
    targetPort: http-admin
  - name: query
    port: 3200
    protocol: TCP
    targetPort: http-query
  - appProtocol: kubernetes.io/h2c
    name: http-query
    port: 3201
    protocol: TCP
    targetPort: http-query
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: storage
    app.kubernetes.io/instance: main
    app.kubernetes.io/name: tracing
  type: ClusterIP
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  annotations:
    tracing.vivace.dev/pods: "3"
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: storage
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
  unhealthyPodEvictionPolicy: AlwaysAllow
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  egress:
  - to:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: storage
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: tracing
  - ports:
    - port: 53
      protocol: UDP
    - port: 53
      protocol: TCP
    - port: 5353
      protocol: UDP
    - port: 5353
      protocol: TCP
  - ports:
    - port: 443
      protocol: TCP
  - ports:
    - port: 15008
      protocol: TCP
    - port: 15012
      protocol: TCP
    - port: 4143
      protocol: TCP
  - to:
    - namespaceSelector:
        matchLabels:
          linkerd.io/is-control-plane: "true"
  - ports:
    - port: 80
      protocol: TCP
    - port: 988
      protocol: TCP
    to:
    - ipBlock:
        cidr: 169.254.169.254/32
    - ipBlock:
        cidr: 169.254.170.23/32
    - ipBlock:
        cidr: 169.254.169.252/32
    - ipBlock:
        cidr: fd00:ec2::254/128
    - ipBlock:
        cidr: fd00:ec2::23/128
    - ipBlock:
        cidr: fd20:ce::254/128
  ingress:
  - ports:
    - port: 4317
      protocol: TCP
    - port: 4318
      protocol: TCP
  - ports:
    - port: 3200
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: storage
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: tracing
    ports:
    - port: 7946
      protocol: TCP
    - port: 3300
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: vivace-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: vivace-operator
    ports:
    - port: 3300
      protocol: TCP
  - ports:
    - port: 15008
      protocol: TCP
    - port: 4143
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: storage
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: storage
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
    tracing.vivace.dev/zone: node
  name: main-node
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: storage
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
      tracing.vivace.dev/zone: node
  serviceName: main-peers
  template:
    metadata:
      annotations:
      labels:
        app.kubernetes.io/component: storage
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: tracing-operator
        app.kubernetes.io/name: tracing
        app.kubernetes.io/part-of: tracing
        app.kubernetes.io/version: "0.6.1"
        azure.workload.identity/use: "true"
        tracing.vivace.dev/cluster: main
        tracing.vivace.dev/zone: node
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: storage
                  app.kubernetes.io/instance: main
                  app.kubernetes.io/name: tracing
              topologyKey: kubernetes.io/hostname
            weight: 100
      automountServiceAccountToken: false
      containers:
      - args:
        - serve
        - --config=/etc/vivace/config/node.yaml
        env:
        - name: VIVACE_NODE_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: VIVACE_ADVERTISE
          value: $(VIVACE_NODE_NAME).main-peers.tracing.svc:7946
        - name: VIVACE_RULES_CHECKED
          value: "true"
        image: registry.example.com/vivace/vivace:0.6.1
        imagePullPolicy: IfNotPresent
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /status/version
            port: http-query
            scheme: HTTP
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 3
        name: node
        ports:
        - containerPort: 4317
          name: otlp-grpc
          protocol: TCP
        - containerPort: 4318
          name: otlp-http
          protocol: TCP
        - containerPort: 3200
          name: http-query
          protocol: TCP
        - containerPort: 7946
          name: raft
          protocol: TCP
        - containerPort: 3300
          name: http-admin
          protocol: TCP
        readinessProbe:
          failureThreshold: 2
          httpGet:
            path: /ready
            port: http-query
            scheme: HTTP
          periodSeconds: 5
          successThreshold: 1
          timeoutSeconds: 3
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
        startupProbe:
          failureThreshold: 900
          httpGet:
            path: /status/version
            port: http-query
            scheme: HTTP
          periodSeconds: 2
          successThreshold: 1
          timeoutSeconds: 3
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /var/lib/vivace
          name: data
        - mountPath: /etc/vivace/config
          name: config
          readOnly: true
        - mountPath: /etc/vivace/tls
          name: tls
          readOnly: true
        - mountPath: /etc/vivace/client-tls
          name: client-tls
          readOnly: true
        - mountPath: /etc/vivace/span-metrics
          name: span-metrics
          readOnly: true
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/arch: amd64
        kubernetes.io/os: linux
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: main
      terminationGracePeriodSeconds: 300
      volumes:
      - configMap:
          defaultMode: 288
          name: main-config
        name: config
      - name: tls
        secret:
          defaultMode: 288
          secretName: main-peer-tls
      - name: client-tls
        secret:
          defaultMode: 288
          secretName: main-client-tls
      - name: span-metrics
        secret:
          defaultMode: 288
          optional: true
          secretName: main-span-metrics
  updateStrategy:
    type: OnDelete
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata:
      labels:
        app.kubernetes.io/component: storage
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: tracing-operator
        app.kubernetes.io/name: tracing
        app.kubernetes.io/part-of: tracing
        tracing.vivace.dev/cluster: main
        tracing.vivace.dev/zone: node
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 30Gi
      storageClassName: premium
---
# ignored: []
# missing: ["monitoring.coreos.com/v1/ServiceMonitor"]
