# Written by crdgen (`just crds`); a test compares it with the types.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
  name: tracingtenants.tracing.vivace.dev
spec:
  group: tracing.vivace.dev
  names:
    categories:
    - tracing
    kind: TracingTenant
    plural: tracingtenants
    shortNames:
    - trt
    singular: tracingtenant
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.tenantId
      name: Tenant
      type: string
    - jsonPath: .status.effective.retention
      name: Retention
      type: string
    - jsonPath: .status.usage.stored
      name: Stored
      type: string
    - jsonPath: .status.usage.growthPerDay
      name: Per Day
      type: string
    - jsonPath: .status.effective.ingestBytesPerSecond
      name: Ingest
      type: string
    - jsonPath: .status.appliedOn
      name: Synced
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: The cause and the remedy, unless the resource is ready
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "One tenant of a TracingCluster: its limits, its retention, its data source in Grafana."
        properties:
          metadata:
            type: object
          spec:
            description: The limits, access and retention of one tenant.
            properties:
              access:
                description: Identities that have access besides the tokens in the tenant's Secrets.
                properties:
                  grants:
                    description: "Grants for teams that share the tenant. Default: none. Change: live."
                    items:
                      description: "A team's grant within a tenant: by a token or a JWT."
                      properties:
                        hide:
                          description: "Keys of the attributes that the role Read does not show; * stands for any text. Default: none. Change: live."
                          items:
                            maxLength: 256
                            minLength: 1
                            type: string
                          maxItems: 64
                          nullable: true
                          type: array
                        jwt:
                          description: "Authenticates clients by a JWT with these claims; no Secret is created. Default: none. Change: live."
                          properties:
                            claims:
                              additionalProperties:
                                maxLength: 256
                                minLength: 1
                                nullable: true
                                type: string
                              description: "Other required claims; each must equal the value or be a list that contains it. Default: any. Change: live."
                              maxProperties: 8
                              nullable: true
                              type: object
                              x-kubernetes-validations:
                              - message: "an entry has no value: set one, or remove the key"
                                rule: self.all(key, type(self[key]) == string)
                            issuer:
                              description: "The issuer: a name in the cluster's auth.access.issuers, or kubernetes for ServiceAccounts, whose tokens need the audience tracing.vivace.dev/NAMESPACE/CLUSTER. Required. Change: live."
                              maxLength: 32
                              minLength: 1
                              type: string
                            subject:
                              description: "The claim sub; a * at the end stands for any characters. Default: any subject. Change: live."
                              maxLength: 256
                              minLength: 1
                              nullable: true
                              pattern: ^[^*]*[*]?$
                              type: string
                          required:
                          - issuer
                          type: object
                          x-kubernetes-validations:
                          - message: "claims or subject has no value: set one, or remove the key"
                            rule: >-
                              size(dyn(self)) == size([has(self.claims), has(self.issuer),
                              has(self.subject)].filter(isSet, isSet))
                        name:
                          description: "Names the Secret with the token: `trt-TENANT-NAME`. Letters and digits, and not read, write or ca. Required. Change: live."
                          maxLength: 32
                          minLength: 1
                          pattern: ^[a-z0-9]+$
                          type: string
                        remoteClusters:
                          description: "The names in the cluster's remoteClusters.clusters that the role Read may query too, or all. Default: none. Change: live."
                          items:
                            maxLength: 63
                            minLength: 1
                            pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                            type: string
                          maxItems: 16
                          type: array
                        resource:
                          additionalProperties:
                            maxLength: 256
                            minLength: 1
                            nullable: true
                            type: string
                          description: "Resource attributes that every span of the role Write gets. With jwt, {claim.NAME} stands for the value of a claim. Default: none. Change: live."
                          maxProperties: 16
                          nullable: true
                          type: object
                          x-kubernetes-validations:
                          - message: "an entry has no value: set one, or remove the key"
                            rule: self.all(key, type(self[key]) == string)
                        roles:
                          description: "Its permissions: any of Read, Write and Save. Required. Change: live."
                          items:
                            description: A permission of a token.
                            enum:
                            - Write
                            - Read
                            - Metrics
                            - Admin
                            - Save
                            type: string
                          maxItems: 3
                          minItems: 1
                          type: array
                        spans:
                          description: "The spans that the role Read shows: a TraceQL filter on resource attributes. With jwt, a literal \"{claim.NAME}\" stands for the values of a claim. Default: all spans. Change: live."
                          maxLength: 4096
                          minLength: 1
                          nullable: true
                          type: string
                      required:
                      - name
                      - roles
                      type: object
                      x-kubernetes-validations:
                      - message: "hide or resource or spans has no value: set one, or remove the key"
                        rule: >-
                          size(dyn(self)) == size([has(self.hide), has(self.jwt), has(self.name),
                          has(self.remoteClusters), has(self.resource), has(self.roles),
                          has(self.spans)].filter(isSet, isSet))
                    maxItems: 32
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  readers:
                    description: "Users who may query its spans, matched by the claims of their single sign-on JWT. Default: none. Change: live."
                    items:
                      description: The claims that a JWT must have.
                      properties:
                        claims:
                          additionalProperties:
                            maxLength: 256
                            minLength: 1
                            nullable: true
                            type: string
                          description: "Other required claims; each must equal the value or be a list that contains it. Default: any. Change: live."
                          maxProperties: 8
                          nullable: true
                          type: object
                          x-kubernetes-validations:
                          - message: "an entry has no value: set one, or remove the key"
                            rule: self.all(key, type(self[key]) == string)
                        issuer:
                          description: "The issuer: a name in the cluster's auth.access.issuers, or kubernetes for ServiceAccounts, whose tokens need the audience tracing.vivace.dev/NAMESPACE/CLUSTER. Required. Change: live."
                          maxLength: 32
                          minLength: 1
                          type: string
                        subject:
                          description: "The claim sub; a * at the end stands for any characters. Default: any subject. Change: live."
                          maxLength: 256
                          minLength: 1
                          nullable: true
                          pattern: ^[^*]*[*]?$
                          type: string
                      required:
                      - issuer
                      type: object
                      x-kubernetes-validations:
                      - message: "claims or subject has no value: set one, or remove the key"
                        rule: >-
                          size(dyn(self)) == size([has(self.claims), has(self.issuer),
                          has(self.subject)].filter(isSet, isSet))
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: atomic
                  serviceAccounts:
                    description: "ServiceAccounts of its own namespace whose pods may send spans, * for all. They present a projected token with the audience tracing.vivace.dev/NAMESPACE/CLUSTER. Default: none. Change: live."
                    items:
                      maxLength: 253
                      minLength: 1
                      pattern: ^([*]|[a-z0-9]([-a-z0-9.]*[a-z0-9])?)$
                      type: string
                    maxItems: 16
                    type: array
                    x-kubernetes-list-type: set
                type: object
              clusterRef:
                description: The cluster. Required.
                properties:
                  name:
                    description: "Name of the TracingCluster. Required. Change: immutable."
                    maxLength: 40
                    minLength: 1
                    type: string
                  namespace:
                    description: "Its namespace. Default: the tenant's own; another one only where the cluster's auth.tenancy.namespaceSelector matches. Change: immutable."
                    maxLength: 63
                    minLength: 1
                    type: string
                required:
                - name
                type: object
              deletionPolicy:
                default: Retain
                description: "Whether the tenant's spans are deleted together with the resource. Default: Retain. Change: live."
                enum:
                - Retain
                - Delete
                type: string
              displayName:
                description: "Display name in Grafana. Default: the tenant id. Change: live."
                maxLength: 128
                minLength: 1
                type: string
              grafana:
                description: Its data source.
                properties:
                  correlations:
                    description: "Data sources that this tenant's spans link to. Default: the cluster's, field by field. Change: live."
                    properties:
                      logsDatasourceUid:
                        description: "Loki, for the logs of a span. Default: Grafana's only one. Change: live."
                        maxLength: 40
                        minLength: 1
                        type: string
                      metricsDatasourceUid:
                        description: "Prometheus, for the metrics of a service. Default: Grafana's only one, while span metrics are generated. Change: live."
                        maxLength: 40
                        minLength: 1
                        type: string
                      profilesDatasourceUid:
                        description: "Pyroscope, for the profile of a span. Default: none. Change: live."
                        maxLength: 40
                        minLength: 1
                        type: string
                      serviceMapDatasourceUid:
                        description: "Prometheus with the service graph. Default: metricsDatasourceUid. Change: live."
                        maxLength: 40
                        minLength: 1
                        type: string
                    type: object
                  enabled:
                    description: "Whether the data source of the whole tenant is created, if the cluster has one per tenant. The data sources of its views do not depend on this field. Default: true, unless a grant has a view of the tenant. Change: live."
                    type: boolean
                  name:
                    description: "Its name in Grafana. The name of the cluster's data source is put in front of it. Default: the display name. Change: live."
                    maxLength: 190
                    minLength: 1
                    type: string
                type: object
              incidents:
                description: Notifications of its incidents.
                properties:
                  receivers:
                    description: "Names of the cluster's receivers that have optIn, and whose tenants allow this one. Default: none. Change: live."
                    items:
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 8
                    type: array
                    x-kubernetes-list-type: set
                type: object
              limits:
                description: This tenant's limits; unset fields default to the cluster's.
                nullable: true
                properties:
                  classification:
                    description: "Corrections of what counts as a request, a call or a failure. Replaces the cluster's overrides. Default: the cluster's. Change: live."
                    properties:
                      failureCodes:
                        description: "Status codes that are always failures, such as \"429\" or NOT_FOUND. Default: none. Change: live."
                        items:
                          maxLength: 32
                          pattern: ^([1-5][0-9][0-9]|[A-Z_]+)$
                          type: string
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                      healthChecks:
                        description: "Operations that are health checks, besides the built-in ones. Default: none. Change: live."
                        items:
                          maxLength: 256
                          minLength: 1
                          type: string
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                      notHealthChecks:
                        description: "Operations that are requests, although they look like health checks. Default: none. Change: live."
                        items:
                          maxLength: 256
                          minLength: 1
                          type: string
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                      rules:
                        description: "For each of a span's role, failure, operation and peer, the first matching rule that sets it decides. Default: none. Change: live."
                        items:
                          description: A rule that corrects the verdicts on the spans that it matches.
                          properties:
                            match:
                              description: "The conditions that a span must meet. In each list, one pattern must match. Required. Change: live."
                              minProperties: 1
                              properties:
                                attributes:
                                  additionalProperties:
                                    items:
                                      maxLength: 1024
                                      type: string
                                    maxItems: 64
                                    type: array
                                  description: "By key: patterns for the value of a span attribute. Default: any. Change: live."
                                  maxProperties: 64
                                  type: object
                                error:
                                  description: "Patterns for the type or a message of an error or exception. Default: any. Change: live."
                                  items:
                                    maxLength: 256
                                    minLength: 1
                                    type: string
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                event:
                                  description: "Patterns for the name of an event. Default: any. Change: live."
                                  items:
                                    maxLength: 256
                                    minLength: 1
                                    type: string
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                group:
                                  description: "Ids of error groups, which the rule marks as expected. Goes only with service and failed: false. Default: any. Change: live."
                                  items:
                                    maxLength: 16
                                    pattern: ^[0-9a-f]{16}$
                                    type: string
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                kind:
                                  description: "The span's kind. Default: any. Change: live."
                                  enum:
                                  - internal
                                  - server
                                  - client
                                  - producer
                                  - consumer
                                  type: string
                                name:
                                  description: "Patterns for the span's name. Default: any. Change: live."
                                  items:
                                    maxLength: 256
                                    minLength: 1
                                    type: string
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                scope:
                                  description: "Patterns for the name of the instrumentation scope. Default: any. Change: live."
                                  items:
                                    maxLength: 256
                                    minLength: 1
                                    type: string
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                                service:
                                  description: "Patterns for service.name. Default: any. Change: live."
                                  items:
                                    maxLength: 256
                                    minLength: 1
                                    type: string
                                  maxItems: 16
                                  minItems: 1
                                  type: array
                                  x-kubernetes-list-type: atomic
                              type: object
                            name:
                              description: "The name by which a span's details and a dry run show the rule. Required. Change: live."
                              maxLength: 256
                              minLength: 1
                              type: string
                            set:
                              description: "The verdicts that the span gets. Required. Change: live."
                              minProperties: 1
                              properties:
                                failed:
                                  description: "Whether the span has failed; false marks its error as expected. Default: unchanged. Change: live."
                                  type: boolean
                                operation:
                                  description: "The name under which the request is counted. Default: unchanged. Change: live."
                                  maxLength: 256
                                  minLength: 1
                                  type: string
                                operationAttribute:
                                  description: "The span attribute that has the operation. Default: unchanged. Change: live."
                                  maxLength: 256
                                  minLength: 1
                                  type: string
                                peer:
                                  description: "The name of the call's host, database or queue. Default: unchanged. Change: live."
                                  maxLength: 256
                                  minLength: 1
                                  type: string
                                peerAttribute:
                                  description: "The span attribute that has the peer. Default: unchanged. Change: live."
                                  maxLength: 256
                                  minLength: 1
                                  type: string
                                peerType:
                                  description: "The type of the peer. Default: unchanged. Change: live."
                                  enum:
                                  - host
                                  - database
                                  - queue
                                  type: string
                                role:
                                  description: "The span's role. Default: unchanged. Change: live."
                                  enum:
                                  - request
                                  - call
                                  - health_check
                                  - detail
                                  - connection
                                  - poll
                                  type: string
                              type: object
                          required:
                          - match
                          - name
                          - set
                          type: object
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                      successCodes:
                        description: "Status codes that are never failures. Default: none. Change: live."
                        items:
                          maxLength: 32
                          pattern: ^([1-5][0-9][0-9]|[A-Z_]+)$
                          type: string
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: atomic
                    type: object
                  ingestBurstBytes:
                    description: "Bytes that may arrive at once above the rate, at each node. Default: the cluster's. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  ingestBytesPerSecond:
                    description: "Decompressed OTLP bytes per second, of which each node accepts an equal part. Default: the cluster's. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  maxLiveTraces:
                    description: "Traces that may be live at once in one shard. Default: the cluster's. Change: live."
                    format: int32
                    maximum: 100000000.0
                    minimum: 1.0
                    type: integer
                  maxSearchRange:
                    description: "Longest range of a search. Default: the cluster's. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  maxTraceBytes:
                    description: "Bytes of one trace. Default: the cluster's. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  queryConcurrency:
                    description: "Queries that run at once on a node. Default: the cluster's. Change: live."
                    format: int32
                    maximum: 10000.0
                    minimum: 1.0
                    type: integer
                  redact:
                    description: "Rules that drop, hash or replace secrets before a span is stored. The cluster's rules apply too. Default: none. Change: live."
                    items:
                      description: One rule of redaction. It has one of attribute, pattern and named.
                      properties:
                        attribute:
                          description: "The key of the attributes whose whole value is redacted, at any depth; * stands for any text. Default: none. Change: live."
                          maxLength: 256
                          minLength: 1
                          type: string
                        name:
                          description: "The rule's label in metrics. Default: its attribute or named, or pattern- and its position. Change: live."
                          maxLength: 256
                          minLength: 1
                          type: string
                        named:
                          description: "A built-in rule. Default: none. Change: live."
                          enum:
                          - header-credentials
                          - url-credentials
                          - attribute-credentials
                          - command-credentials
                          - known-tokens
                          - card-numbers
                          type: string
                        pattern:
                          description: "A regular expression whose matches are redacted in every text. Default: none. Change: live."
                          maxLength: 1024
                          minLength: 1
                          type: string
                        with:
                          description: "drop, hash, or the text that replaces the value. Default: the word redacted in brackets. Change: live."
                          maxLength: 256
                          minLength: 1
                          type: string
                      type: object
                    maxItems: 64
                    nullable: true
                    type: array
                    x-kubernetes-list-type: atomic
                  redactDisabled:
                    description: "The default rules of redaction that are switched off. Replaces the cluster's list. Default: the cluster's. Change: live."
                    items:
                      description: A built-in rule that applies by default.
                      enum:
                      - header-credentials
                      - url-credentials
                      - attribute-credentials
                      - command-credentials
                      - known-tokens
                      type: string
                    maxItems: 5
                    type: array
                    x-kubernetes-list-type: set
                  sampling:
                    description: "Sampling at ingestion. Replaces the cluster's section, and {} keeps every trace. Default: the cluster's. Change: live."
                    nullable: true
                    properties:
                      percent:
                        description: "Percent of the traces that are kept. Default: 100. Change: live."
                        format: double
                        maximum: 100.0
                        minimum: 0.001
                        type: number
                      spansPerSecond:
                        description: "Spans per second that the cluster aims to keep of a tenant. With percent, the lower rate applies. Default: no target. Change: live."
                        format: int64
                        minimum: 1.0
                        type: integer
                    type: object
                  samplingStrategies:
                    description: "Strategies for its SDKs, served by the cluster's receivers.jaeger. Replaces the cluster's list. Default: the cluster's. Change: live."
                    items:
                      description: A strategy for SDKs with Jaeger's remote sampler. The most specific one applies.
                      properties:
                        operation:
                          description: "The name of the root spans that it applies to. Default: all. Change: live."
                          maxLength: 256
                          minLength: 1
                          type: string
                        percent:
                          description: "A fixed percentage of the traces. Default: none. Change: live."
                          format: double
                          maximum: 100.0
                          minimum: 0.0
                          type: number
                        service:
                          description: "The service that it applies to. Default: all. Change: live."
                          maxLength: 256
                          minLength: 1
                          type: string
                        tracesPerSecond:
                          description: "Traces per second that each operation should send; the cluster adapts the rate. Default: none. Change: live."
                          format: double
                          minimum: 0.001
                          type: number
                      type: object
                      x-kubernetes-validations:
                      - fieldPath: .percent
                        message: set one of tracesPerSecond and percent
                        reason: FieldValueInvalid
                        rule: has(self.tracesPerSecond) != has(self.percent)
                    maxItems: 256
                    type: array
                    x-kubernetes-list-type: atomic
                  savedQueries:
                    description: "Saved queries that its readers cannot change. They add to the cluster's. Default: none. Change: live."
                    items:
                      description: A saved query that readers can run, but cannot change.
                      properties:
                        id:
                          description: "The end of its address, /?saved=ID. Default: the name. Change: live."
                          maxLength: 200
                          minLength: 1
                          type: string
                        name:
                          description: "The name under which it is listed. Required. Change: live."
                          maxLength: 200
                          minLength: 1
                          type: string
                        query:
                          description: "A TraceQL search or metrics query. Required. Change: live."
                          maxLength: 4096
                          minLength: 1
                          type: string
                        since:
                          description: "Its time range, which ends now. Default: 1h. Change: live."
                          maxLength: 35
                          minLength: 2
                          pattern: >-
                            ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                          type: string
                        views:
                          description: "The restricted views whose readers also see it, each as the spans filter of its grant, or * for all. Default: only readers without a view. Change: live."
                          items:
                            maxLength: 4096
                            minLength: 1
                            type: string
                          maxItems: 16
                          type: array
                          x-kubernetes-list-type: atomic
                      required:
                      - name
                      - query
                      type: object
                    maxItems: 100
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
                x-kubernetes-validations:
                - message: "redact or sampling has no value: set one, or remove the key"
                  rule: >-
                    size(dyn(self)) == size([has(self.classification), has(self.ingestBurstBytes),
                    has(self.ingestBytesPerSecond), has(self.maxLiveTraces),
                    has(self.maxSearchRange), has(self.maxTraceBytes), has(self.queryConcurrency), has(self.redact),
                    has(self.redactDisabled), has(self.sampling), has(self.samplingStrategies),
                    has(self.savedQueries)].filter(isSet, isSet))
              retention:
                description: How long spans are kept.
                nullable: true
                properties:
                  archive:
                    description: "Lower limits for its archived traces. Default: the cluster's. Change: live."
                    properties:
                      enabled:
                        description: "Whether traces may be archived. Default: false; for a TracingTenant, the cluster's. Change: live."
                        type: boolean
                      maxAge:
                        description: "How long an archived trace is kept. A lower value also applies to the traces that are already archived. Default: 365d for new traces. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                      maxBytes:
                        description: "Size of a tenant's archived traces before compression. Default: 100M. Change: live."
                        maxLength: 18
                        pattern: >-
                          ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                        type: string
                      maxTraces:
                        description: "Archived traces of a tenant. Default: 500. Change: live."
                        format: int32
                        maximum: 2000.0
                        minimum: 1.0
                        type: integer
                    type: object
                  default:
                    description: "How long. Default: the cluster's retention.default; at most its retention.maximum. Change: live."
                    maxLength: 35
                    minLength: 2
                    nullable: true
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  erase:
                    description: "TraceQL searches; a trace that one of them finds is hidden, then removed from bucket and logs, which condition Erased reports. Name the attribute, not the secret. The cluster's queries apply too. Default: none. Change: live."
                    items:
                      maxLength: 4096
                      minLength: 1
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                    x-kubernetes-list-type: atomic
                  keep:
                    description: "TraceQL searches; a trace that one of them finds stays whole after thinAfter. Replaces the cluster's list, but lines that name one trace always add to the other list. Default: the cluster's. Change: live."
                    items:
                      maxLength: 4096
                      minLength: 1
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                    x-kubernetes-list-type: atomic
                  keepPercent:
                    description: "Percent of all other traces that stay after thinAfter. Default: the cluster's. Change: live."
                    format: double
                    maximum: 100.0
                    minimum: 0.0
                    nullable: true
                    type: number
                  maxBytes:
                    description: "Size budget of this tenant: above this size its oldest blocks are deleted, but never the blocks of the last hour. Default: none. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  thinAfter:
                    description: "Age after which only the traces of keep and keepPercent remain; rates and percentiles still count all spans. A value that is not below the retention switches it off. Default: the cluster's. Change: live."
                    maxLength: 35
                    minLength: 2
                    nullable: true
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                type: object
                x-kubernetes-validations:
                - fieldPath: .default
                  message: "must be at least 1h: a wrong unit would delete everything"
                  reason: FieldValueInvalid
                  rule: "!has(self.default) || (int('0' + self.default.find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + self.default.find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + self.default.find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + self.default.find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + self.default.find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + self.default.find('[0-9]+s').find('[0-9]+')) * 1) >= 3600"
                - fieldPath: .thinAfter
                  message: "must be at least 1h: a wrong unit would delete everything"
                  reason: FieldValueInvalid
                  rule: "!has(self.thinAfter) || (int('0' + self.thinAfter.find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + self.thinAfter.find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + self.thinAfter.find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + self.thinAfter.find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + self.thinAfter.find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + self.thinAfter.find('[0-9]+s').find('[0-9]+')) * 1) >= 3600"
                - message: "default or erase or keep or keepPercent or thinAfter has no value: set one, or remove the key"
                  rule: >-
                    size(dyn(self)) == size([has(self.archive), has(self.default), has(self.erase),
                    has(self.keep), has(self.keepPercent), has(self.maxBytes),
                    has(self.thinAfter)].filter(isSet, isSet))
              rollouts:
                description: Applications whose rollouts are judged by their traces.
                properties:
                  workloads:
                    description: "Deployments and Argo Rollouts of the tenant's namespace, * for all. Needs the chart's rbac.rollouts. Default: none. Change: live."
                    items:
                      maxLength: 253
                      pattern: ^([*]|[a-z0-9][-a-z0-9.]*)$
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: set
                type: object
              spanMetrics:
                description: Metrics from its spans.
                properties:
                  dimensions:
                    description: "Attributes that are labels. Default: the cluster's. Change: live."
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 50
                    type: array
                    x-kubernetes-list-type: set
                  enabled:
                    default: Auto
                    description: "Whether the metrics are generated; Auto: as for the cluster. Default: Auto. Change: live."
                    enum:
                    - Auto
                    - Always
                    - Never
                    type: string
                  maxLabelSets:
                    description: "Label sets of each group on a node. Default: the cluster's. Change: live."
                    format: int32
                    maximum: 1000000.0
                    minimum: 1.0
                    type: integer
                  processors:
                    description: "Groups of metrics. Default: the cluster's. Change: live."
                    items:
                      description: A group of metrics, by the name that Tempo's metrics generator has for it.
                      enum:
                      - span-metrics
                      - service-graphs
                      - host-info
                      type: string
                    maxItems: 3
                    type: array
                    x-kubernetes-list-type: set
                  remoteWrite:
                    description: "Receivers instead of the cluster's; their hosts must match its spanMetrics.tenantTargets. Default: the cluster's. Change: live."
                    items:
                      description: A receiver of Prometheus remote write.
                      properties:
                        basicAuth:
                          description: "User name and password. Default: none. Change: live."
                          properties:
                            passwordSecretRef:
                              description: "Key of a Secret with the password. Required. Change: live."
                              properties:
                                key:
                                  default: token
                                  description: "Key in it. Default: token. Change: live."
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                                name:
                                  description: "Name of the Secret. Required. Change: live."
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - name
                              type: object
                            username:
                              description: "User name. Required. Change: live."
                              maxLength: 256
                              minLength: 1
                              pattern: ^[^:]+$
                              type: string
                          required:
                          - passwordSecretRef
                          - username
                          type: object
                        bearerTokenSecretRef:
                          description: "Key of a Secret with a bearer token. Default: none. Change: live."
                          properties:
                            key:
                              default: token
                              description: "Key in it. Default: token. Change: live."
                              maxLength: 253
                              minLength: 1
                              pattern: ^[-._a-zA-Z0-9]+$
                              type: string
                            name:
                              description: "Name of the Secret. Required. Change: live."
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        headerSecretRefs:
                          additionalProperties:
                            description: One key of a Secret in the same namespace.
                            properties:
                              key:
                                default: token
                                description: "Key in it. Default: token. Change: live."
                                maxLength: 253
                                minLength: 1
                                pattern: ^[-._a-zA-Z0-9]+$
                                type: string
                              name:
                                description: "Name of the Secret. Required. Change: live."
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                          description: "Further headers, whose values are in Secrets. Default: X-Scope-OrgID with the tenant, where there are several. Change: live."
                          maxProperties: 16
                          type: object
                        message:
                          default: v1
                          description: "Version of remote write. Default: v1. Change: live."
                          enum:
                          - v1
                          - v2
                          type: string
                        name:
                          description: "Name in metrics and messages. Required. Change: live."
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        sigv4:
                          description: "Signatures for Amazon Managed Service for Prometheus, with the identity of the nodes' ServiceAccount. Default: none. Change: live."
                          properties:
                            region:
                              description: "Region of the workspace. Required. Change: live."
                              maxLength: 63
                              minLength: 1
                              pattern: ^[-a-z0-9]+$
                              type: string
                          required:
                          - region
                          type: object
                        tls:
                          description: "Certificates. Default: the system's root CAs, and no client certificate. Change: live."
                          properties:
                            caConfigMapRef:
                              description: "CAs that are trusted for the receiver's certificate. Default: the system's root CAs. Change: live."
                              properties:
                                key:
                                  default: ca.crt
                                  description: "Key in it. Default: ca.crt. Change: rolling restart."
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[-._a-zA-Z0-9]+$
                                  type: string
                                name:
                                  description: "Name of the ConfigMap. Required. Change: rolling restart."
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - name
                              type: object
                            secretRef:
                              description: "Secret with the client certificate for the receiver: tls.crt and tls.key. Default: none. Change: live."
                              properties:
                                name:
                                  description: Name of the object.
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                              required:
                              - name
                              type: object
                          type: object
                        url:
                          description: "Where samples are posted, with the path: http://prometheus.monitoring.svc:9090/api/v1/write. Required. Change: live."
                          maxLength: 2048
                          minLength: 1
                          pattern: ^https?://
                          type: string
                      required:
                      - name
                      - url
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
              tenantId:
                description: "Id that spans and queries carry in X-Scope-OrgID. Default: the resource's name. Change: immutable."
                maxLength: 64
                minLength: 1
                pattern: ^[a-zA-Z0-9][a-zA-Z0-9._-]{0,63}$
                type: string
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - fieldPath: .clusterRef
              message: "is fixed at creation: create a new TracingTenant"
              reason: FieldValueForbidden
              rule: self.clusterRef == oldSelf.clusterRef
            - fieldPath: .tenantId
              message: "is fixed at creation: create a new TracingTenant"
              reason: FieldValueForbidden
              rule: "(has(self.tenantId) ? self.tenantId : '') == (has(oldSelf.tenantId) ? oldSelf.tenantId : '')"
            - fieldPath: .limits.redact
              message: "omitting the rules would store secrets, and could be a mistake: set redact: [] to remove them"
              reason: FieldValueForbidden
              rule: >-
                (has(self.limits) && has(self.limits.redact)) || !(has(oldSelf.limits) &&
                has(oldSelf.limits.redact) && size(oldSelf.limits.redact) > 0)
            - fieldPath: .retention.erase
              message: "omitting the rules would end their erasure, and could be a mistake: set erase: [] to remove them"
              reason: FieldValueForbidden
              rule: >-
                (has(self.retention) && has(self.retention.erase)) || !(has(oldSelf.retention)
                && has(oldSelf.retention.erase) && size(oldSelf.retention.erase) > 0)
            - fieldPath: .retention.keep
              message: "omitting the rules could delete their traces, and could be a mistake: set keep: [] to remove them"
              reason: FieldValueForbidden
              rule: >-
                (has(self.retention) && has(self.retention.keep)) || !(has(oldSelf.retention)
                && has(oldSelf.retention.keep) && size(oldSelf.retention.keep) > 0 && true)
            - fieldPath: .retention.keepPercent
              message: "omitting it could delete the sampled traces, and could be a mistake: if you intend that, set keepPercent: 0"
              reason: FieldValueForbidden
              rule: >-
                (has(self.retention) && has(self.retention.keepPercent)) ||
                !(has(oldSelf.retention) && has(oldSelf.retention.keepPercent) &&
                double(oldSelf.retention.keepPercent) > 0.0 && true)
            - fieldPath: .access.grants
              message: "omitting the grants would end their views, and could be a mistake: set grants: [] to remove them"
              reason: FieldValueForbidden
              rule: "(has(self.access) && has(self.access.grants)) || !(has(oldSelf.access) && has(oldSelf.access.grants) && oldSelf.access.grants.exists(grant, has(grant.spans) || (has(grant.hide) ? size(grant.hide) : 0) > 0))"
            - fieldPath: .access.grants
              message: "a grant would lose spans or hide, which could be a mistake: set hide: [] to hide nothing, and rename a grant to show all spans"
              reason: FieldValueForbidden
              rule: "!(has(self.access) && has(self.access.grants) && has(oldSelf.access) && has(oldSelf.access.grants)) || (oldSelf.access.grants.all(old, self.access.grants.all(grant, grant.name != old.name || ((has(grant.spans) || !has(old.spans)) && (has(grant.hide) || !has(old.hide) || size(old.hide) == 0)))))"
            - fieldPath: .access.grants
              message: "a grant would fix fewer attributes of resource, which could be a mistake: if you intend that, rename the grant"
              reason: FieldValueForbidden
              rule: "!(has(self.access) && has(self.access.grants) && has(oldSelf.access) && has(oldSelf.access.grants)) || (oldSelf.access.grants.all(old, self.access.grants.all(grant, grant.name != old.name || ((has(grant.resource) ? size(grant.resource) : 0) >= (has(old.resource) ? size(old.resource) : 0)))))"
            - fieldPath: .access.grants
              message: "a grant's jwt would lose its subject or a claim, which could be a mistake: if you intend that, rename the grant"
              reason: FieldValueForbidden
              rule: "!(has(self.access) && has(self.access.grants) && has(oldSelf.access) && has(oldSelf.access.grants)) || (oldSelf.access.grants.all(old, self.access.grants.all(grant, grant.name != old.name || (!has(grant.jwt) || !has(old.jwt) || (has(grant.jwt.subject) ? 1 : 0) + (has(grant.jwt.claims) ? size(grant.jwt.claims) : 0) >= (has(old.jwt.subject) ? 1 : 0) + (has(old.jwt.claims) ? size(old.jwt.claims) : 0)))))"
            - fieldPath: .retention.default
              message: "omitting it could delete more, and could be a mistake: if you intend that, set it to the cluster's value"
              reason: FieldValueForbidden
              rule: >-
                (has(self.retention) && has(self.retention.default)) ||
                !(has(oldSelf.retention) && has(oldSelf.retention.default) && true)
            - fieldPath: .retention.thinAfter
              message: "omitting it could delete more, and could be a mistake: if you intend that, set it to the cluster's value"
              reason: FieldValueForbidden
              rule: >-
                (has(self.retention) && has(self.retention.thinAfter)) ||
                !(has(oldSelf.retention) && has(oldSelf.retention.thinAfter) && true)
            - fieldPath: .access.readers
              message: "a reader would lose its subject or a claim, which could be a mistake: add the new reader first, and remove the old one in a later change"
              reason: FieldValueForbidden
              rule: "!(has(self.access) && has(self.access.readers) && has(oldSelf.access) && has(oldSelf.access.readers)) || (oldSelf.access.readers.all(old, old in self.access.readers || self.access.readers.all(reader, reader in oldSelf.access.readers || reader.issuer != old.issuer || (has(reader.subject) ? 1 : 0) + (has(reader.claims) ? size(reader.claims) : 0) >= (has(old.subject) ? 1 : 0) + (has(old.claims) ? size(old.claims) : 0))))"
            - message: "limits or retention has no value: set one, or remove the key"
              rule: >-
                size(dyn(self)) == size([has(self.access), has(self.clusterRef),
                has(self.deletionPolicy), has(self.displayName), has(self.grafana), has(self.incidents),
                has(self.limits), has(self.retention), has(self.rollouts), has(self.spanMetrics),
                has(self.tenantId)].filter(isSet, isSet))
          status:
            default:
              observedGeneration: -1
            description: The observed state of a tenant.
            properties:
              acceptedAt:
                description: When it was accepted first.
                format: date-time
                type: string
              appliedOn:
                description: "Nodes that have the tenant's settings, out of all nodes: \"6/6\"."
                maxLength: 1024
                type: string
              conditions:
                description: >-
                  Ready, Accepted and Synced, and the conditions of the features that the tenant
                  uses.
                items:
                  description: >-
                    Condition contains details for one aspect of the current state of this API
                    Resource.
                  properties:
                    lastTransitionTime:
                      description: >-
                        lastTransitionTime is the last time the condition transitioned from one status
                        to another. This should be when the underlying condition changed. If that is not
                        known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      description: >-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      maxLength: 1024
                      type: string
                    observedGeneration:
                      description: >-
                        observedGeneration represents the .metadata.generation that the condition was
                        set based upon. For instance, if .metadata.generation is currently 12, but the
                        .status.conditions[x].observedGeneration is 9, the condition is out of date with
                        respect to the current state of the instance.
                      format: int64
                      type: integer
                    reason:
                      description: >-
                        reason contains a programmatic identifier indicating the reason for the
                        condition's last transition. Producers of specific condition types may define expected
                        values and meanings for this field, and whether the values are considered a
                        guaranteed API. The value should be a CamelCase string. This field may not be empty.
                      maxLength: 1024
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      maxLength: 1024
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      maxLength: 1024
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              datasourceUid:
                description: uid of its data source.
                maxLength: 1024
                type: string
              effective:
                description: The effective limits, after the cluster's defaults and bounds.
                properties:
                  ingestBurstBytes:
                    description: Bytes at once above the rate, at each node.
                    maxLength: 1024
                    type: string
                  ingestBytesPerSecond:
                    description: OTLP bytes per second, shared by the nodes.
                    maxLength: 1024
                    type: string
                  maxLiveTraces:
                    description: "Live traces in one shard. Default: 0."
                    format: int64
                    type: integer
                  maxSearchRange:
                    description: Longest range of a search.
                    maxLength: 1024
                    type: string
                  maxTraceBytes:
                    description: Bytes of one trace.
                    maxLength: 1024
                    type: string
                  queryConcurrency:
                    description: "Queries at once on a node. Default: 0."
                    format: int64
                    type: integer
                  retention:
                    description: How long spans are kept.
                    maxLength: 1024
                    type: string
                type: object
              observedGeneration:
                description: Generation of the spec that this status is about.
                format: int64
                type: integer
              redact:
                description: "Its rules of redaction in effect: the last valid ones."
                items:
                  description: One rule of redaction. It has one of attribute, pattern and named.
                  properties:
                    attribute:
                      description: "The key of the attributes whose whole value is redacted, at any depth; * stands for any text. Default: none. Change: live."
                      maxLength: 256
                      minLength: 1
                      type: string
                    name:
                      description: "The rule's label in metrics. Default: its attribute or named, or pattern- and its position. Change: live."
                      maxLength: 256
                      minLength: 1
                      type: string
                    named:
                      description: "A built-in rule. Default: none. Change: live."
                      enum:
                      - header-credentials
                      - url-credentials
                      - attribute-credentials
                      - command-credentials
                      - known-tokens
                      - card-numbers
                      type: string
                    pattern:
                      description: "A regular expression whose matches are redacted in every text. Default: none. Change: live."
                      maxLength: 1024
                      minLength: 1
                      type: string
                    with:
                      description: "drop, hash, or the text that replaces the value. Default: the word redacted in brackets. Change: live."
                      maxLength: 256
                      minLength: 1
                      type: string
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
              rollouts:
                description: Rollouts of applications in their first hour, and failed ones; the worst first.
                items:
                  description: The latest rollout of a workload.
                  properties:
                    checkedAt:
                      description: When the verdict was last requested from a node.
                      format: date-time
                      type: string
                    hash:
                      description: Pod-template hash of the new pods.
                      maxLength: 1024
                      type: string
                    kind:
                      description: Deployment or Rollout.
                      maxLength: 1024
                      type: string
                    message:
                      description: The reason. A cluster lists the rollouts of its tenants without it.
                      maxLength: 1000
                      type: string
                    namespace:
                      description: Namespace of the workload.
                      maxLength: 1024
                      type: string
                    uid:
                      description: uid of the workload.
                      maxLength: 1024
                      type: string
                    verdict:
                      description: "The latest verdict. Default: Inconclusive."
                      enum:
                      - Fail
                      - Inconclusive
                      - Pass
                      type: string
                    workload:
                      description: Name of the workload.
                      maxLength: 1024
                      type: string
                  type: object
                maxItems: 200
                type: array
                x-kubernetes-list-type: atomic
              spanMetrics:
                description: Metrics from its spans, while they are generated.
                properties:
                  labelSets:
                    description: "Label sets on all nodes, to two digits. Default: 0."
                    format: int64
                    type: integer
                  lastWritten:
                    description: Time of the last successful remote write, to ten minutes.
                    format: date-time
                    type: string
                  overflowed:
                    description: "Label sets that are counted together because there are too many, to two digits. Default: 0."
                    format: int64
                    type: integer
                type: object
              tenantId:
                description: Id in effect.
                maxLength: 1024
                type: string
              usage:
                description: The tenant's usage.
                properties:
                  budgetHoldsDays:
                    description: Days of spans that retention.maxBytes holds at this growth.
                    format: double
                    type: number
                  growthBytesPerDay:
                    description: Stored bytes that a day's spans add, before thinning and deletion.
                    format: int64
                    type: integer
                  growthPerDay:
                    description: growthBytesPerDay with a unit, for display.
                    maxLength: 1024
                    type: string
                  ingestBytesPerSecond:
                    description: OTLP bytes per second in the last minute, all nodes together.
                    format: int64
                    type: integer
                  ingestSpansPerSecond:
                    description: Spans per second in the last minute.
                    format: int64
                    type: integer
                  oldestSpan:
                    description: Start of the earliest stored span.
                    format: date-time
                    type: string
                  plateauBytes:
                    description: The size at which retention and budget balance this growth.
                    format: int64
                    type: integer
                  receivedBytes:
                    description: Decompressed OTLP bytes that the nodes have acknowledged, each since its start.
                    format: int64
                    type: integer
                  receivedSpans:
                    description: Spans that the nodes have acknowledged, each since its start.
                    format: int64
                    type: integer
                  sampledOutSpans:
                    description: The part of receivedSpans that sampling at ingestion has dropped.
                    format: int64
                    type: integer
                  samplingPercent:
                    description: >-
                      Percent of the tenant's traces that sampling at ingestion keeps now. A cluster
                      has it only without multitenancy.
                    format: double
                    type: number
                  stored:
                    description: storedBytes with a unit, for display.
                    maxLength: 1024
                    type: string
                  storedBytes:
                    description: Bytes of blocks and indexes in the bucket.
                    format: int64
                    type: integer
                  storedSpans:
                    description: Spans in blocks.
                    format: int64
                    type: integer
                type: object
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - fieldPath: .metadata
          message: "at most 64 characters, or set spec.tenantId: the name is the tenant's id"
          reason: FieldValueInvalid
          rule: has(self.spec.tenantId) || self.metadata.name.size() <= 64
    selectableFields:
    - jsonPath: .spec.clusterRef.name
    served: true
    storage: true
    subresources:
      status: {}
