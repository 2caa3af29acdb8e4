---
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    eks.amazonaws.com/role-arn: arn:aws:iam::123456789012:role/traces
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
      founder: main-eu-west-1a-0
      join:
      - main-eu-west-1a-0.main-peers.tracing.svc:7946
      - main-eu-west-1b-0.main-peers.tracing.svc:7946
      - main-eu-west-1c-0.main-peers.tracing.svc:7946
      tls:
        ca_file: /etc/vivace/tls/ca.crt
        certificate_file: /etc/vivace/tls/tls.crt
        key_file: /etc/vivace/tls/tls.key
        peer_name: peers.main-peers.tracing.svc
    limits:
      defaults:
        ingest_burst: 100MiB
        ingest_rate: 50MiB
        trace_bytes_max: 10MiB
      tenants:
        payments:
          ingest_burst: 100MiB
          ingest_rate: 100MiB
          retention: 30d
    listen:
      admin: "[::]:3300"
      allowed_origins:
      - https://shop.example.com
      - https://*.shop.example.com
      http: "[::]:3200"
      otlp_grpc: "[::]:4317"
      otlp_http: "[::]:4318"
      peer: "[::]:7946"
      tls:
        certificate_file: /etc/vivace/client-tls/tls.crt
        key_file: /etc/vivace/client-tls/tls.key
        plaintext: allow
    log:
      format: json
    node:
      cluster: main
      data_dir: /var/lib/vivace
    storage:
      prefix: traces/main
      read_cache: 25GiB
      s3:
        allow_http: false
        bucket: traces
        kms_key_id: alias/traces
        region: eu-west-1
        virtual_hosted_style: true
      type: S3
    tenancy:
      multitenancy_enabled: true
      tenants_auto: false
    wal:
      quota_bytes: 30GiB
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
  trc-20ae4829aad0dcfb463aece54fbb7827: cGF5bWVudHM=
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
  annotations:
    a: b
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
  loadBalancerClass: service.k8s.aws/nlb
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
  type: LoadBalancer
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
  trafficDistribution: PreferClose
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
    tracing.vivace.dev/pods: "6"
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
  - from:
    - namespaceSelector:
        matchLabels:
          team: a
    ports:
    - port: 4317
      protocol: TCP
    - port: 4318
      protocol: TCP
  - from:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: storage
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: tracing
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: vivace-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: vivace-operator
    - ipBlock:
        cidr: 169.254.7.127/32
    - ipBlock:
        cidr: fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128
    ports:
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
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: storage
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: tracing
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: vivace-system
      podSelector:
        matchLabels:
          app.kubernetes.io/name: vivace-operator
    ports:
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
    tracing.vivace.dev/zone: eu-west-1a
  name: main-eu-west-1a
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
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: storage
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
      tracing.vivace.dev/zone: eu-west-1a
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
        app.kubernetes.io/version: "0.6.0"
        tracing.vivace.dev/cluster: main
        tracing.vivace.dev/zone: eu-west-1a
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: topology.kubernetes.io/zone
                operator: In
                values:
                - eu-west-1a
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: storage
                app.kubernetes.io/instance: main
                app.kubernetes.io/name: tracing
            topologyKey: kubernetes.io/hostname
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
        - name: VIVACE_ZONE
          value: eu-west-1a
        - name: VIVACE_RULES_CHECKED
          value: "true"
        - name: AWS_ROLE_ARN
          value: arn:aws:iam::123456789012:role/traces
        - name: AWS_WEB_IDENTITY_TOKEN_FILE
          value: /var/run/secrets/tracing.vivace.dev/token/token
        - name: AWS_REGION
          value: eu-west-1
        image: registry.example.com/vivace/vivace:0.6.0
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
            memory: 4Gi
          requests:
            cpu: "2"
            memory: 4Gi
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
        - mountPath: /var/run/secrets/tracing.vivace.dev/token
          name: token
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
      - name: token
        projected:
          defaultMode: 288
          sources:
          - serviceAccountToken:
              audience: sts.amazonaws.com
              expirationSeconds: 3600
              path: token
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
        tracing.vivace.dev/zone: eu-west-1a
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 50Gi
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
    tracing.vivace.dev/zone: eu-west-1b
  name: main-eu-west-1b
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
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: storage
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
      tracing.vivace.dev/zone: eu-west-1b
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
        app.kubernetes.io/version: "0.6.0"
        tracing.vivace.dev/cluster: main
        tracing.vivace.dev/zone: eu-west-1b
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: topology.kubernetes.io/zone
                operator: In
                values:
                - eu-west-1b
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: storage
                app.kubernetes.io/instance: main
                app.kubernetes.io/name: tracing
            topologyKey: kubernetes.io/hostname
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
        - name: VIVACE_ZONE
          value: eu-west-1b
        - name: VIVACE_RULES_CHECKED
          value: "true"
        - name: AWS_ROLE_ARN
          value: arn:aws:iam::123456789012:role/traces
        - name: AWS_WEB_IDENTITY_TOKEN_FILE
          value: /var/run/secrets/tracing.vivace.dev/token/token
        - name: AWS_REGION
          value: eu-west-1
        image: registry.example.com/vivace/vivace:0.6.0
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
            memory: 4Gi
          requests:
            cpu: "2"
            memory: 4Gi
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
        - mountPath: /var/run/secrets/tracing.vivace.dev/token
          name: token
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
      - name: token
        projected:
          defaultMode: 288
          sources:
          - serviceAccountToken:
              audience: sts.amazonaws.com
              expirationSeconds: 3600
              path: token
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
        tracing.vivace.dev/zone: eu-west-1b
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 50Gi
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
    tracing.vivace.dev/zone: eu-west-1c
  name: main-eu-west-1c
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
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: storage
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
      tracing.vivace.dev/zone: eu-west-1c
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
        app.kubernetes.io/version: "0.6.0"
        tracing.vivace.dev/cluster: main
        tracing.vivace.dev/zone: eu-west-1c
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: topology.kubernetes.io/zone
                operator: In
                values:
                - eu-west-1c
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app.kubernetes.io/component: storage
                app.kubernetes.io/instance: main
                app.kubernetes.io/name: tracing
            topologyKey: kubernetes.io/hostname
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
        - name: VIVACE_ZONE
          value: eu-west-1c
        - name: VIVACE_RULES_CHECKED
          value: "true"
        - name: AWS_ROLE_ARN
          value: arn:aws:iam::123456789012:role/traces
        - name: AWS_WEB_IDENTITY_TOKEN_FILE
          value: /var/run/secrets/tracing.vivace.dev/token/token
        - name: AWS_REGION
          value: eu-west-1
        image: registry.example.com/vivace/vivace:0.6.0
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
            memory: 4Gi
          requests:
            cpu: "2"
            memory: 4Gi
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
        - mountPath: /var/run/secrets/tracing.vivace.dev/token
          name: token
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
      - name: token
        projected:
          defaultMode: 288
          sources:
          - serviceAccountToken:
              audience: sts.amazonaws.com
              expirationSeconds: 3600
              path: token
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
        tracing.vivace.dev/zone: eu-west-1c
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 50Gi
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  annotations:
    nginx.ingress.kubernetes.io/proxy-body-size: "67108864"
    nginx.org/client-max-body-size: "67108864"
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
  ingressClassName: nginx
  rules:
  - host: traces.example.com
    http:
      paths:
      - backend:
          service:
            name: main
            port:
              name: otlp-http
        path: /v1/traces
        pathType: Prefix
      - backend:
          service:
            name: main
            port:
              name: query
        path: /
        pathType: Prefix
  tls:
  - hosts:
    - traces.example.com
    secretName: traces-tls
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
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
  hostnames:
  - traces.example.com
  parentRefs:
  - name: public
    namespace: gateways
  rules:
  - backendRefs:
    - name: main-ingest
      port: 4318
    matches:
    - path:
        type: PathPrefix
        value: /v1/traces
  - backendRefs:
    - name: main-ingest
      port: 4317
    matches:
    - path:
        type: PathPrefix
        value: /opentelemetry.proto.collector.trace.v1.TraceService
  - backendRefs:
    - name: main-query
      port: 3201
    matches:
    - path:
        type: PathPrefix
        value: /tempopb.StreamingQuerier
  - backendRefs:
    - name: main-query
      port: 3200
    matches:
    - path:
        type: PathPrefix
        value: /
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  labels:
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    release: prometheus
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
  selector:
    matchLabels:
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
  targetLabels:
  - app.kubernetes.io/instance
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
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
  groups:
  - name: tracing-main
    rules:
    - alert: VivaceNodeDown
      annotations:
        description: >-
          kubectl tracing status names the node and shows what the operator is doing
          about it.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacenodedown
        summary: A tracing node does not answer.
      expr: >-
        up{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+",job!="tracing/main-span-metrics",job!="tracing/main-changes"} == 0 or (max(tracing_operator_cluster_pods{cluster_namespace="tracing",cluster_name="main"}) > max(tracing_operator_cluster_ready_pods{cluster_namespace="tracing",cluster_name="main"}) and max(tracing_operator_cluster_pods{cluster_namespace="tracing",cluster_name="main"}) > (count(up{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+",job!="tracing/main-span-metrics",job!="tracing/main-changes"}) or vector(0)))
      for: 5m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: critical
    - alert: VivaceLogFull
      annotations:
        description: "Usually the bucket cannot be written: see condition StorageReady of the TracingCluster."
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacelogfull
        summary: "A node's log is full: spans are refused."
      expr: >-
        vivace_wal_full{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"} > 0
      for: 1m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: critical
    - alert: VivaceBlocksWaiting
      annotations:
        description: >-
          The bucket is slow or unavailable; acknowledged spans are safe, and the log
          fills meanwhile.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivaceblockswaiting
        summary: Blocks wait on a node's disk for the bucket.
      expr: >-
        vivace_spooled_blocks{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"} > 4
      for: 15m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceSpansRefused
      annotations:
        description: "The label reason says why: raise the tenant's limits, or add nodes."
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacespansrefused
        summary: Requests with spans are refused.
      expr: >-
        sum by (reason)
        (rate(vivace_receiver_refused_requests_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[5m])) > 0.02
      for: 10m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceRetentionOverdue
      annotations:
        description: Condition RetentionMet of the TracingCluster has the cause.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivaceretentionoverdue
        summary: Spans are past their retention, and still in the bucket.
      expr: >-
        max(vivace_retention_overdue_seconds{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}) > 0
      for: 2h
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceBudgetWaiting
      annotations:
        description: >-
          Condition BudgetEnforced of the TracingCluster, or of the TracingTenant that
          label tenant names, has the remedy.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacebudgetwaiting
        summary: "A size budget is exceeded and deletes nothing: it is below an hour of spans, or a large deletion is delayed."
      expr: >-
        max by (tenant)
        (vivace_tenant_budget_waiting{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}) > 0 or
        max(vivace_cluster_budget_waiting{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}) > 0
      for: 15m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceHousekeepingFails
      annotations:
        description: The node's log has the bucket's errors.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacehousekeepingfails
        summary: Merging or deleting blocks fails.
      expr: >-
        rate(vivace_housekeeping_runs_failed_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[15m]) > 0 or rate(vivace_compaction_merges_failed_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[15m]) > 0 or (rate(vivace_compaction_merges_failed_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[70m]) > 0 and rate(vivace_compaction_merges_failed_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[70m] offset 70m) > 0)
      for: 30m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceCertificateStale
      annotations:
        description: The page /status of the node says what is wrong with the files.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacecertificatestale
        summary: >-
          A node cannot use its new certificate, and keeps the previous one until that
          expires.
      expr: >-
        max by (pod, setting)
        (vivace_certificates_stale{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}) > 0
      for: 5m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceCertificateExpiring
      annotations:
        description: The page /status of a node names the file and the time.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacecertificateexpiring
        summary: >-
          A CA that the nodes trust, or their certificate for another service, expires
          soon or has expired.
      expr: >-
        max by (setting)
        (vivace_certificates_expiring{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+",setting!~"cluster.tls.*|listen.tls.certificate_file"}) > 0
      for: 1h
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceCatalogCopyOld
      annotations:
        description: >-
          The page /status of the leading node and its log say why the checkpoint cannot
          be written.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacecatalogcopyold
        summary: "The catalog checkpoint in the bucket is stale: a cluster rebuilt from it would lack the later changes."
      expr: >-
        time() -
        max(vivace_catalog_copied_timestamp_seconds{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"} > 0) > 3600 or
        (max(max_over_time(vivace_catalog_copied_timestamp_seconds{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[3600s])) == 0 and max(vivace_blocks{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"} offset 3600s) > 0)
      for: 10m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceSpansUnauthorized
      annotations:
        description: >-
          Label grant says whose token is refused, if any grant knows it; NAME:former is
          one that was replaced. The nodes' log (target access) has tenant and address,
          their page /status/access when a grant was last used. Give that client the token of
          its Secret.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacespansunauthorized
        summary: "Clients send spans without a valid token, and lose them: exporters do not retry such requests."
      expr: >-
        (sum by (grant)
        (rate(vivace_access_requests_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+",outcome="refused"}[5m]))
        > 0) and on ()
        (sum(rate(vivace_receiver_refused_requests_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+",reason=~"unauthenticated|forbidden"}[5m])) > 0) or on () (sum(rate(vivace_receiver_refused_requests_total{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+",reason=~"unauthenticated|forbidden"}[5m])) > 0)
      for: 5m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceAccessStale
      annotations:
        description: The page /status of the node says what is wrong with its settings.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivaceaccessstale
        summary: "A node cannot apply its settings: tokens that were revoked since are still accepted."
      expr: >-
        vivace_access_stale{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"} > 0
      for: 5m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceClusterStalled
      annotations:
        description: Condition Stalled of the TracingCluster says why, and ends with what to do.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivaceclusterstalled
        summary: The operator needs manual intervention.
      expr: >-
        max(tracing_operator_cluster_condition{cluster_namespace="tracing",cluster_name="main",condition="Stalled",status="True"}) > 0
      for: 5m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: critical
    - alert: VivaceClusterNotReady
      annotations:
        description: Condition Ready of the TracingCluster says what is missing.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivaceclusternotready
        summary: A tracing store has not been ready for half an hour.
      expr: >-
        max(tracing_operator_cluster_condition{cluster_namespace="tracing",cluster_name="main",condition="Ready",status!="True",reason!~"Hibernat.*|Paused"}) > 0
      for: 30m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceQuorumLost
      annotations:
        description: Bring nodes back; kubectl tracing ring shows which are missing.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacequorumlost
        summary: "The nodes have no leader: a majority of the voters is down."
      expr: >-
        max(tracing_operator_cluster_condition{cluster_namespace="tracing",cluster_name="main",condition="QuorumHealthy",reason="NoLeader"}) > 0
      for: 2m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: critical
    - alert: VivaceZoneMajority
      annotations:
        description: >-
          Condition ZoneRedundant of the TracingCluster names the zone, and what keeps a
          node from moving.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacezonemajority
        summary: One zone holds a majority of the copies or votes, so its loss would stop writes.
      expr: >-
        max(tracing_operator_cluster_condition{cluster_namespace="tracing",cluster_name="main",condition="ZoneRedundant",status="False",reason!="SingleZone"}) > 0
      for: 30m
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: warning
    - alert: VivaceCertificateEnds
      annotations:
        description: >-
          status.certificates of the TracingCluster names it; spec.tls and spec.clientTls
          name its issuer.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivacecertificateends
        summary: >-
          A certificate of the nodes expires soon and was not renewed; after that, other
          nodes or clients cannot connect.
      expr: >-
        min by (certificate)
        (tracing_operator_certificate_expiry_timestamp_seconds{cluster_namespace="tracing",cluster_name="main"}) - time() < 604800
      for: 1h
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.namespace \"tracing\" }}"
        severity: critical
    - alert: VivaceServiceChanged
      annotations:
        dashboard_url: >-
          https://traces.example.com/?start={{ $labels.since }}{{ with $labels.tenant
          }}&tenant={{ . | urlquery }}{{ end }}{{ with $labels.environment }}&env={{ . |
          urlquery }}{{ end }}
        description: The link leads to the affected traces, each beside a normal one.
        runbook_url: >-
          https://github.com/vivace-tracing/vivace/blob/main/docs/operate/runbook.md#vivaceservicechanged
        summary: "{{ $labels.message }}"
      expr: >-
        max by (tenant, environment, service_namespace, service, kind, since, message)
        (max_over_time(vivace_change{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[100s])) unless min by (tenant, environment, service_namespace, service, kind, since, message) (min_over_time(vivace_change_notified{namespace="tracing",pod=~"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+"}[100s])) == 1
      for: 0s
      labels:
        cluster_name: main
        cluster_namespace: tracing
        namespace: "{{ or $labels.service_namespace \"tracing\" }}"
        severity: warning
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
    tracing.vivace.dev/tenant: payments
  name: trc-20ae4829aad0dcfb463aece54fbb7827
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
      serviceMap:
        datasourceUid: prometheus
      streamingEnabled:
        metrics: false
        search: true
      tracesToLogsV2:
        customQuery: true
        datasourceUid: loki-payments
        filterBySpanID: false
        filterByTraceID: true
        query: |-
          # trace ${__span.traceId}
          {service_name=~`.+`, namespace=~`(${__span.tags["k8s.namespace.name"]:regex:|.*|})?|.${__span.tags["k8s.namespace.name"]:regex:|.*|}*`, k8s_namespace_name=~`(${__span.tags["k8s.namespace.name"]:regex:|.*|})?|.${__span.tags["k8s.namespace.name"]:regex:|.*|}*`, pod=~`(${__span.tags["k8s.pod.name"]:regex:|.*|})?|.${__span.tags["k8s.pod.name"]:regex:|.*|}*`, k8s_pod_name=~`(${__span.tags["k8s.pod.name"]:regex:|.*|})?|.${__span.tags["k8s.pod.name"]:regex:|.*|}*`}
          | label_format has_trace_id=`{{ contains "${__span.traceId}" __line__ }}` | has_trace_id="true" or trace_id="${__span.traceId}"
        spanEndTimeShift: 5m
        spanStartTimeShift: -5m
        tags:
        - key: service.name
          value: service_name
      tracesToMetrics:
        datasourceUid: prometheus
        queries:
        - name: Request rate
          query: sum(rate(traces_spanmetrics_calls_total{$__tags}[5m]))
        - name: Failed requests
          query: >-
            sum(rate(traces_spanmetrics_calls_total{$__tags,status_code="STATUS_CODE_ERROR"}[5m]))
        - name: Latency, 95th percentile
          query: >-
            histogram_quantile(0.95, sum by (le)
            (rate(traces_spanmetrics_latency_bucket{$__tags}[5m])))
        spanEndTimeShift: 5m
        spanStartTimeShift: -5m
        tags:
        - key: service.name
          value: service
        - key: name
          value: span_name
    name: "tracing/main: Payments"
    secureJsonData:
      httpHeaderValue1: ${trc-20ae4829aad0dcfb463aece54fbb7827}
    type: tempo
    url: http://main-query.tracing.svc:3200
  instanceSelector:
    matchLabels:
      dashboards: grafana
  resyncPeriod: 600s
  uid: trc-20ae4829aad0dcfb463aece54fbb7827
  valuesFrom:
  - targetPath: secureJsonData.httpHeaderValue1
    valueFrom:
      secretKeyRef:
        key: trc-20ae4829aad0dcfb463aece54fbb7827
        name: main-grafana
---
apiVersion: grafana.integreatly.org/v1beta1
kind: GrafanaDashboard
metadata:
  annotations:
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
  allowCrossNamespaceImport: true
  folder: Tracing
  instanceSelector:
    matchLabels:
      dashboards: grafana
  json: "{\"editable\":false,\"panels\":[{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"cps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":0},\"id\":1,\"targets\":[{\"expr\":\"sum by (tenant) (rate(vivace_receiver_accepted_spans_total{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"Spans taken, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"Bps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":0},\"id\":2,\"targets\":[{\"expr\":\"sum by (pod) (rate(vivace_receiver_bytes_total{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"OTLP bytes taken, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"reqps\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":8},\"id\":3,\"targets\":[{\"expr\":\"sum by (reason) (rate(vivace_receiver_refused_requests_total{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"Requests refused, by reason\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":8},\"id\":4,\"targets\":[{\"expr\":\"histogram_quantile(0.99, sum by (le, route) (rate(vivace_request_duration_seconds_bucket{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\",route=~\\\"/v1/traces|.*TraceService/Export|/api/v[12]/spans|.*SpanService/Report|/api/traces|.*/PostSpans|/TraceSegments\\\"}[$__rate_interval])))\",\"refId\":\"A\"}],\"title\":\"Time to acknowledge, 99th percentile\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":16},\"id\":5,\"targets\":[{\"expr\":\"histogram_quantile(0.95, sum by (le, route) (rate(vivace_request_duration_seconds_bucket{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\",route=~\\\"/api/.*|/tempopb.StreamingQuerier/.*|/jaeger/|/zipkin/\\\",route!~\\\"/v1/traces|.*TraceService/Export|/api/v[12]/spans|.*SpanService/Report|/api/traces|.*/PostSpans|/TraceSegments|/api/(echo|openapi.json|sign-in.*|status/.*)\\\"}[$__rate_interval])))\",\"refId\":\"A\"}],\"title\":\"Time to answer, 95th percentile\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":16},\"id\":6,\"targets\":[{\"expr\":\"sum by (pod) (vivace_live_spans{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Live spans, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":24},\"id\":7,\"targets\":[{\"expr\":\"sum by (pod) (vivace_live_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Live bytes, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":24},\"id\":8,\"targets\":[{\"expr\":\"sum by (pod) (vivace_spooled_blocks{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Blocks that wait for the bucket\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":32},\"id\":9,\"targets\":[{\"expr\":\"sum by (pod) (vivace_compaction_outstanding_blocks{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Blocks that could be merged\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"ops\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":32},\"id\":10,\"targets\":[{\"expr\":\"sum by (pod) (rate(vivace_objects_deleted_total{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"Objects deleted by retention\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":40},\"id\":11,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_stored_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Stored bytes, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":40},\"id\":12,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_stored_spans{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Stored spans, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":48},\"id\":13,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_daily_growth_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Growth a day, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":48},\"id\":14,\"targets\":[{\"expr\":\"max by (tenant) (vivace_tenant_plateau_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Size at which a tenant levels off\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"s\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":56},\"id\":15,\"targets\":[{\"expr\":\"time() - max by (tenant) (vivace_tenant_oldest_span_timestamp_seconds{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"Age of the oldest span, by tenant\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":56},\"id\":16,\"targets\":[{\"expr\":\"max by (__name__) ({__name__=~\\\"vivace_cluster_bucket_bytes|vivace_cluster_stored_bytes|vivace_cluster_budget_bytes\\\",namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\"})\",\"refId\":\"A\"}],\"title\":\"The bucket, its stored part and its budget\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"short\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":0,\"y\":64},\"id\":17,\"targets\":[{\"expr\":\"sum by (pod) (rate(container_cpu_usage_seconds_total{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\",container=\\\"node\\\"}[$__rate_interval]))\",\"refId\":\"A\"}],\"title\":\"CPU, by node\",\"type\":\"timeseries\"},{\"datasource\":{\"type\":\"prometheus\",\"uid\":\"${datasource}\"},\"fieldConfig\":{\"defaults\":{\"min\":0,\"unit\":\"bytes\"},\"overrides\":[]},\"gridPos\":{\"h\":8,\"w\":12,\"x\":12,\"y\":64},\"id\":18,\"targets\":[{\"expr\":\"sum by (pod) (container_memory_working_set_bytes{namespace=\\\"tracing\\\",pod=~\\\"(main-eu-west-1a|main-eu-west-1b|main-eu-west-1c)-[0-9]+\\\",container=\\\"node\\\"})\",\"refId\":\"A\"}],\"title\":\"Memory, by node\",\"type\":\"timeseries\"}],\"refresh\":\"30s\",\"schemaVersion\":39,\"tags\":[\"vivace\",\"tracing\"],\"templating\":{\"list\":[{\"label\":\"Metrics\",\"name\":\"datasource\",\"query\":\"prometheus\",\"type\":\"datasource\"}]},\"time\":{\"from\":\"now-1h\",\"to\":\"now\"},\"title\":\"Vivace tracing/main\",\"uid\":\"trc-53931d6383fe661ef07452f3578487a5\"}"
  resyncPeriod: 600s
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
  name: main-peer-tls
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
  duration: 7776000s
  issuerRef:
    group: cert-manager.io
    kind: ClusterIssuer
    name: ca
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
    size: 256
  renewBefore: 2592000s
  secretName: main-peer-tls
  secretTemplate:
    labels:
      app.kubernetes.io/instance: main
      app.kubernetes.io/managed-by: tracing-operator
      app.kubernetes.io/name: tracing
      app.kubernetes.io/part-of: tracing
      tracing.vivace.dev/cluster: main
  usages:
  - server auth
  - client auth
---
# ignored: []
# missing: []
