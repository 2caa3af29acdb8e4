---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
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
        shop: {}
    listen:
      admin: "[::]:3300"
      http: "[::]:3200"
      otlp_grpc: "[::]:4317"
      otlp_http: "[::]:4318"
      peer: "[::]:7946"
      tls:
        certificate_file: /etc/vivace/client-tls/tls.crt
        client_ca_file: /etc/vivace/client-ca/clients/ca.crt
        key_file: /etc/vivace/client-tls/tls.key
        plaintext: refuse
    log:
      format: json
    node:
      cluster: main
      data_dir: /var/lib/vivace
    storage:
      prefix: tracing/main
      read_cache: 10GiB
      s3:
        access_key_id_file: /etc/vivace/credentials/access_key_id
        allow_http: false
        bucket: traces
        secret_access_key_file: /etc/vivace/credentials/access_key_secret
        virtual_hosted_style: true
      type: S3
    tenancy:
      multitenancy_enabled: true
    wal:
      quota_bytes: 12287MiB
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
  ca.crt: PEM
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: trc-main-ca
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
  ca.crt: PEM
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
    tracing.vivace.dev/namespace: tracing
  name: trt-shop-ca
  namespace: web
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    kind: TracingTenant
    name: shop
    uid: 66666666-7777-8888-9999-000000000000
---
apiVersion: v1
data:
  trc-450550741b6e5b48b5e2cfa599815c2a: c2hvcA==
kind: Secret
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-grafana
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
  - appProtocol: https
    name: otlp-grpc
    port: 4317
    protocol: TCP
    targetPort: otlp-grpc
  - appProtocol: https
    name: otlp-http
    port: 4318
    protocol: TCP
    targetPort: otlp-http
  - name: query
    port: 3200
    protocol: TCP
    targetPort: http-query
  - appProtocol: https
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
  - appProtocol: https
    name: otlp-grpc
    port: 4317
    protocol: TCP
    targetPort: otlp-grpc
  - appProtocol: https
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
  - appProtocol: https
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
  - appProtocol: https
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
            scheme: HTTPS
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
            scheme: HTTPS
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
            scheme: HTTPS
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
        - mountPath: /etc/vivace/credentials
          name: credentials
          readOnly: true
        - mountPath: /etc/vivace/tls
          name: tls
          readOnly: true
        - mountPath: /etc/vivace/client-tls
          name: client-tls
          readOnly: true
        - mountPath: /etc/vivace/client-ca
          name: client-ca
          readOnly: true
        - mountPath: /etc/vivace/issuer-ca
          name: issuer-ca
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
      - name: credentials
        secret:
          defaultMode: 288
          secretName: s3
      - name: tls
        secret:
          defaultMode: 288
          secretName: main-peer-tls
      - name: client-tls
        secret:
          defaultMode: 288
          secretName: main-client-tls
      - configMap:
          defaultMode: 288
          items:
          - key: ca.crt
            path: clients/ca.crt
          name: clients
        name: client-ca
      - name: issuer-ca
        projected:
          defaultMode: 288
          sources:
          - configMap:
              items:
              - key: bundle.pem
                path: sso.crt
              name: corporate-ca
              optional: true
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
          storage: 20Gi
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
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
  endpoints:
  - interval: 30s
    path: /metrics
    port: query
    relabelings:
    - action: keep
      regex: main-peers
      sourceLabels:
      - __meta_kubernetes_service_name
    scheme: https
    tlsConfig:
      ca:
        configMap:
          key: ca.crt
          name: trc-main-ca
      serverName: main-query.tracing.svc
  selector:
    matchLabels:
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
  targetLabels:
  - app.kubernetes.io/instance
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDatasource
metadata:
  annotations:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
    tracing.vivace.dev/tenant: shop
  name: trc-450550741b6e5b48b5e2cfa599815c2a
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  allowCrossNamespaceImport: false
  datasource:
    access: proxy
    isDefault: false
    jsonData:
      httpHeaderName1: X-Scope-OrgID
      nodeGraph:
        enabled: true
      streamingEnabled:
        metrics: false
        search: false
      tlsAuthWithCACert: true
    name: "tracing/main: shop"
    secureJsonData:
      httpHeaderValue1: ${trc-450550741b6e5b48b5e2cfa599815c2a}
      tlsCACert: PEM
    type: tempo
    url: https://main-query.tracing.svc:3200
  instanceSelector:
    matchLabels:
      dashboards: grafana
  resyncPeriod: 600s
  uid: trc-450550741b6e5b48b5e2cfa599815c2a
  valuesFrom:
  - targetPath: secureJsonData.httpHeaderValue1
    valueFrom:
      secretKeyRef:
        key: trc-450550741b6e5b48b5e2cfa599815c2a
        name: main-grafana
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-client-tls
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  commonName: main
  dnsNames:
  - "*.main-peers.tracing.svc"
  - "*.main-peers.tracing.svc.cluster.local"
  - main
  - main-ingest
  - main-ingest.tracing
  - main-ingest.tracing.svc
  - main-ingest.tracing.svc.cluster.local
  - main-query
  - main-query.tracing
  - main-query.tracing.svc
  - main-query.tracing.svc.cluster.local
  - main.tracing
  - main.tracing.svc
  - main.tracing.svc.cluster.local
  duration: 7776000s
  issuerRef:
    group: cert-manager.io
    kind: Issuer
    name: inside
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
    size: 256
  renewBefore: 2592000s
  secretName: main-client-tls
  secretTemplate:
    labels:
      app.kubernetes.io/instance: main
      app.kubernetes.io/managed-by: tracing-operator
      app.kubernetes.io/name: tracing
      app.kubernetes.io/part-of: tracing
      tracing.vivace.dev/cluster: main
  usages:
  - server auth
---
# ignored: []
# missing: []
