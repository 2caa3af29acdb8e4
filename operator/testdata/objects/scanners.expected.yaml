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
      format: json
    node:
      cluster: main
      data_dir: /var/lib/vivace
    scanners:
      certificate_name: main-scanners.tracing.svc
      cores_max: 40
    storage:
      prefix: tracing/main
      read_cache: 10GiB
      s3:
        access_key_id_file: /etc/vivace/credentials/access_key_id
        allow_http: false
        bucket: traces
        region: eu-west-1
        secret_access_key_file: /etc/vivace/credentials/access_key_secret
        virtual_hosted_style: true
      type: S3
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
  ingress:
  - ports:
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
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: scanner
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: tracing
    ports:
    - port: 15008
      protocol: TCP
    - port: 4143
      protocol: TCP
  - from:
    - podSelector:
        matchLabels:
          app.kubernetes.io/component: scanner
          app.kubernetes.io/instance: main
          app.kubernetes.io/name: tracing
    ports:
    - port: 7946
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
        - mountPath: /etc/vivace/credentials
          name: credentials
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
        pool: storage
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
apiVersion: v1
automountServiceAccountToken: false
kind: ServiceAccount
metadata:
  annotations:
    eks.amazonaws.com/role-arn: arn:aws:iam::123456789012:role/traces-read
  labels:
    app.kubernetes.io/component: scanner
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-scanners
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
  scanner.yaml: |
    cluster:
      join:
      - main-node-0.main-peers.tracing.svc:7946
      - main-node-1.main-peers.tracing.svc:7946
      - main-node-2.main-peers.tracing.svc:7946
      tls:
        ca_file: /etc/vivace/tls/ca.crt
        certificate_file: /etc/vivace/tls/tls.crt
        key_file: /etc/vivace/tls/tls.key
        peer_name: peers.main-peers.tracing.svc
    listen:
      http: "[::]:3200"
    log:
      format: json
    node:
      cluster: main
    query:
      threads: 4
    storage:
      prefix: tracing/main
      s3:
        allow_http: false
        bucket: traces
        region: eu-west-1
        virtual_hosted_style: true
      type: S3
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/component: scanner
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-scanners
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  labels:
    app.kubernetes.io/component: scanner
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-scanners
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
  - ports:
    - port: 7946
      protocol: TCP
    to:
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
          kubernetes.io/metadata.name: monitoring
    - ipBlock:
        cidr: 169.254.7.127/32
    - ipBlock:
        cidr: fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128
    ports:
    - port: 3200
      protocol: TCP
    - port: 15008
      protocol: TCP
    - port: 4143
      protocol: TCP
  podSelector:
    matchLabels:
      app.kubernetes.io/component: scanner
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/component: scanner
    app.kubernetes.io/instance: main
    app.kubernetes.io/managed-by: tracing-operator
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
    tracing.vivace.dev/cluster: main
  name: main-scanners
  namespace: tracing
  ownerReferences:
  - apiVersion: tracing.vivace.dev/v1alpha1
    blockOwnerDeletion: true
    controller: true
    kind: TracingCluster
    name: main
    uid: 11111111-2222-3333-4444-555555555555
spec:
  replicas: 2
  revisionHistoryLimit: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: scanner
      app.kubernetes.io/instance: main
      app.kubernetes.io/name: tracing
  strategy:
    rollingUpdate:
      maxSurge: 0
      maxUnavailable: 50%
    type: RollingUpdate
  template:
    metadata:
      annotations:
      labels:
        app.kubernetes.io/component: scanner
        app.kubernetes.io/instance: main
        app.kubernetes.io/managed-by: tracing-operator
        app.kubernetes.io/name: tracing
        app.kubernetes.io/part-of: tracing
        app.kubernetes.io/version: "0.6.1"
        tracing.vivace.dev/cluster: main
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - scanner
        - --config=/etc/vivace/config/scanner.yaml
        env:
        - name: VIVACE_NODE_NAME
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.name
        - name: AWS_ROLE_ARN
          value: arn:aws:iam::123456789012:role/traces-read
        - name: AWS_WEB_IDENTITY_TOKEN_FILE
          value: /var/run/secrets/tracing.vivace.dev/token/token
        - name: AWS_REGION
          value: eu-west-1
        image: registry.example.com/vivace/vivace:0.6.1
        imagePullPolicy: IfNotPresent
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /live
            port: http
            scheme: HTTP
          periodSeconds: 10
          successThreshold: 1
          timeoutSeconds: 3
        name: scanner
        ports:
        - containerPort: 3200
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 5
          httpGet:
            path: /ready
            port: http
            scheme: HTTP
          periodSeconds: 2
          successThreshold: 1
          timeoutSeconds: 3
        resources:
          limits:
            memory: 8Gi
          requests:
            cpu: 3500m
            memory: 8Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
          runAsNonRoot: true
        terminationMessagePolicy: FallbackToLogsOnError
        volumeMounts:
        - mountPath: /etc/vivace/config
          name: config
          readOnly: true
        - mountPath: /etc/vivace/tls
          name: tls
          readOnly: true
        - mountPath: /var/run/secrets/tracing.vivace.dev/token
          name: token
          readOnly: true
      enableServiceLinks: false
      nodeSelector:
        karpenter.sh/capacity-type: spot
        kubernetes.io/arch: amd64
        kubernetes.io/os: linux
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      serviceAccountName: main-scanners
      terminationGracePeriodSeconds: 10
      tolerations:
      - key: spot
        operator: Exists
      volumes:
      - configMap:
          defaultMode: 288
          name: main-scanners
        name: config
      - name: tls
        secret:
          defaultMode: 288
          secretName: main-scanner-tls
      - name: token
        projected:
          defaultMode: 288
          sources:
          - serviceAccountToken:
              audience: sts.amazonaws.com
              expirationSeconds: 3600
              path: token
---
# ignored: []
# missing: []
