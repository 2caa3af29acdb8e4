# Written by crdgen (`just crds`); a test compares it with the types.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  labels:
    app.kubernetes.io/name: tracing
    app.kubernetes.io/part-of: tracing
  name: tracingclusters.tracing.vivace.dev
spec:
  group: tracing.vivace.dev
  names:
    categories:
    - tracing
    kind: TracingCluster
    plural: tracingclusters
    shortNames:
    - trc
    singular: tracingcluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Whether the cluster serves, and has applied its spec
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: For display; tools should read the conditions
      jsonPath: .status.phase
      name: Status
      type: string
    - description: Ready pods
      jsonPath: .status.readyReplicas
      name: Nodes
      type: integer
    - jsonPath: .status.version
      name: Version
      type: string
    - description: Existing pods
      jsonPath: .status.replicas
      name: Desired
      priority: 1
      type: integer
    - description: Whether spans are accepted and queries answered
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      priority: 1
      type: string
    - jsonPath: .status.raft.leader
      name: Leader
      priority: 1
      type: string
    - jsonPath: .status.ring.underReplicated
      name: Shards-Degraded
      priority: 1
      type: integer
    - jsonPath: .status.effective.replicationFactor
      name: RF
      priority: 1
      type: integer
    - jsonPath: .spec.storage.type
      name: Storage
      priority: 1
      type: string
    - description: Ready scanners
      jsonPath: .status.scanners.readyReplicas
      name: Scanners
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - description: The cause and the remedy, unless the resource is ready
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Message
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: "A distributed tracing store: OpenTelemetry in, Grafana Tempo's API out."
        properties:
          metadata:
            type: object
          spec:
            description: The desired state of one tracing store.
            properties:
              auth:
                description: Multi-tenancy and access control.
                nullable: true
                properties:
                  access:
                    description: "Access control for writes and queries. Default: reading needs a token, and sending does not. Change: live."
                    nullable: true
                    properties:
                      grants:
                        description: "Grants for clients other than tenants, such as gateways and users. Default: none. Change: live."
                        items:
                          description: "A grant for a client that is not a tenant: by a token, a JWT or a client certificate."
                          properties:
                            certificate:
                              description: "Authenticates clients that present a certificate for this name and no token; no Secret is created. It needs clientTls.clientCaRef. Default: none. Change: live."
                              properties:
                                dns:
                                  description: "A DNS name, gateway.example.com. Default: none. Change: live."
                                  maxLength: 253
                                  minLength: 1
                                  pattern: ^[!-~]+$
                                  type: string
                                uri:
                                  description: "A URI, spiffe://example.com/gateway. Default: none. Change: live."
                                  maxLength: 1024
                                  minLength: 1
                                  pattern: ^[!-~]+$
                                  type: string
                              type: object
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
                              description: "Names the Secret with the token: `trc-CLUSTER-NAME`. Required. Change: live."
                              maxLength: 32
                              minLength: 1
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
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
                              description: "Its permissions. Required. Change: live."
                              items:
                                description: A permission of a token.
                                enum:
                                - Write
                                - Read
                                - Metrics
                                - Admin
                                - Save
                                type: string
                              maxItems: 5
                              minItems: 1
                              type: array
                            spans:
                              description: "The spans that the role Read shows: a TraceQL filter on resource attributes. With jwt, a literal \"{claim.NAME}\" stands for the values of a claim. Default: all spans. Change: live."
                              maxLength: 4096
                              minLength: 1
                              nullable: true
                              type: string
                            tenants:
                              description: "Tenants that the grant covers, \"*\" for all. Required with auth.mode Header, and only then. Change: live."
                              items:
                                maxLength: 64
                                minLength: 1
                                type: string
                              maxItems: 64
                              type: array
                            tenantsFrom:
                              description: "Instead of tenants: the JWT claim that names them as a string or a list, such as claim.teams. Default: none. Change: live."
                              maxLength: 256
                              pattern: ^claim[.].+$
                              type: string
                          required:
                          - name
                          - roles
                          type: object
                          x-kubernetes-validations:
                          - message: "hide or resource or spans has no value: set one, or remove the key"
                            rule: >-
                              size(dyn(self)) == size([has(self.certificate), has(self.hide), has(self.jwt),
                              has(self.name), has(self.remoteClusters), has(self.resource), has(self.roles),
                              has(self.spans), has(self.tenants), has(self.tenantsFrom)].filter(isSet, isSet))
                        maxItems: 64
                        type: array
                        x-kubernetes-list-map-keys:
                        - name
                        x-kubernetes-list-type: map
                      issuers:
                        description: "Trusted issuers of JWTs, for grants and for the readers of TracingTenants. Default: none. Change: live."
                        items:
                          description: An issuer of JWTs, such as a single sign-on provider.
                          properties:
                            audiences:
                              description: "Accepted audiences; the claim aud has to contain one of them. Required. Change: live."
                              items:
                                maxLength: 256
                                minLength: 1
                                type: string
                              maxItems: 8
                              minItems: 1
                              type: array
                            caConfigMapRef:
                              description: "ConfigMap with the certificates of its CA. Default: the root CAs in the image. Change: rolling restart; the ConfigMap's content is reloaded live."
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
                            issuer:
                              description: "The issuer's URL, exactly as in the claim iss. Required. Change: live."
                              maxLength: 512
                              pattern: ^https://[^ ]+$
                              type: string
                            jwksUrl:
                              description: "URL of its JSON Web Key Set. Default: from its discovery document. Change: live."
                              maxLength: 512
                              pattern: ^https://[^ ]+$
                              type: string
                            name:
                              description: "Name by which grants refer to the issuer. Required. Change: live."
                              maxLength: 32
                              minLength: 1
                              pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                              type: string
                            signIn:
                              description: "Lets people sign in to the web UI with this issuer. Default: the UI only takes pasted tokens. Change: live."
                              properties:
                                clientId:
                                  description: "The client's ID at the provider; it is accepted as an audience too. Required. Change: live."
                                  maxLength: 256
                                  minLength: 1
                                  type: string
                                clientSecretName:
                                  description: "Name of a Secret with the client's secret under the key client-secret. Default: a public client. Change: rolling restart."
                                  maxLength: 253
                                  minLength: 1
                                  type: string
                                scopes:
                                  description: "Scopes to request besides openid, such as groups. Default: profile and email. Change: live."
                                  items:
                                    maxLength: 256
                                    minLength: 1
                                    type: string
                                  maxItems: 16
                                  type: array
                                tokenUrl:
                                  description: "The token endpoint, if it is on another host than the issuer. Default: from its discovery document. Change: live."
                                  maxLength: 512
                                  pattern: ^https://[^ ]+$
                                  type: string
                              required:
                              - clientId
                              type: object
                            tokenHeader:
                              description: "Header that carries the token instead of Authorization, such as Grafana's X-ID-Token. Default: none. Change: live."
                              maxLength: 100
                              minLength: 1
                              pattern: ^[-_A-Za-z0-9]+$
                              type: string
                            trustEmails:
                              description: "Whether grants may use the claim email of a token that has no claim email_verified. Set it only if the issuer's users cannot choose their own address. Default: false. Change: live."
                              type: boolean
                          required:
                          - audiences
                          - issuer
                          - name
                          type: object
                        maxItems: 16
                        type: array
                        x-kubernetes-list-map-keys:
                        - name
                        x-kubernetes-list-type: map
                      mode:
                        description: "The policy for requests without a valid token. You must set it if auth.mode is Header, or if the cluster is exposed outside Kubernetes. Default: ProtectReads. Change: live."
                        enum:
                        - Open
                        - Observe
                        - ProtectReads
                        - Required
                        type: string
                      senderNamespaceSelector:
                        description: "Namespaces that get current copies of the Secrets trc-CLUSTER-write and trc-CLUSTER-write-sdk, and of the ConfigMap trc-CLUSTER-ca. Default: none. Change: live."
                        properties:
                          matchExpressions:
                            description: >-
                              matchExpressions is a list of label selector requirements. The requirements are
                              ANDed.
                            items:
                              description: >-
                                A label selector requirement is a selector that contains values, a key, and an
                                operator that relates the key and values.
                              properties:
                                key:
                                  description: key is the label key that the selector applies to.
                                  maxLength: 1024
                                  type: string
                                operator:
                                  description: >-
                                    operator represents a key's relationship to a set of values. Valid operators
                                    are In, NotIn, Exists and DoesNotExist.
                                  maxLength: 1024
                                  type: string
                                values:
                                  description: >-
                                    values is an array of string values. If the operator is In or NotIn, the values
                                    array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                    array must be empty. This array is replaced during a strategic merge patch.
                                  items:
                                    maxLength: 1024
                                    type: string
                                  maxItems: 64
                                  type: array
                              required:
                              - key
                              - operator
                              type: object
                            maxItems: 64
                            nullable: true
                            type: array
                          matchLabels:
                            additionalProperties:
                              maxLength: 1024
                              nullable: true
                              type: string
                            description: >-
                              matchLabels is a map of {key,value} pairs. A single {key,value} in the
                              matchLabels map is equivalent to an element of matchExpressions, whose key field is
                              "key", the operator is "In", and the values array contains only "value". The
                              requirements are ANDed.
                            maxProperties: 64
                            nullable: true
                            type: object
                            x-kubernetes-validations:
                            - message: "an entry has no value: set one, or remove the key"
                              rule: self.all(key, type(self[key]) == string)
                        type: object
                        x-kubernetes-validations:
                        - message: "matchExpressions or matchLabels has no value: set one, or remove the key"
                          rule: >-
                            size(dyn(self)) == size([has(self.matchExpressions),
                            has(self.matchLabels)].filter(isSet, isSet))
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .grants
                      message: "write, read, metrics and operator are names of tokens that every cluster has: choose another"
                      reason: FieldValueInvalid
                      rule: "!has(self.grants) || self.grants.all(grant, !(grant.name in ['write', 'read', 'metrics', 'operator']))"
                    - fieldPath: .grants
                      message: jwt.issuer has to be a name in issuers, or kubernetes for ServiceAccounts
                      reason: FieldValueInvalid
                      rule: "!has(self.grants) || self.grants.all(grant, !has(grant.jwt) || grant.jwt.issuer == 'kubernetes' || (has(self.issuers) && self.issuers.exists(issuer, issuer.name == grant.jwt.issuer)))"
                    - fieldPath: .grants
                      message: certificate is one name, dns or uri, and excludes jwt
                      reason: FieldValueInvalid
                      rule: "!has(self.grants) || self.grants.all(grant, !has(grant.certificate) || (!has(grant.jwt) && has(grant.certificate.dns) != has(grant.certificate.uri)))"
                    - fieldPath: .grants
                      message: tenantsFrom names a claim of jwt, instead of tenants
                      reason: FieldValueInvalid
                      rule: "!has(self.grants) || self.grants.all(grant, !has(grant.tenantsFrom) || (has(grant.jwt) && (!has(grant.tenants) || size(grant.tenants) == 0)))"
                    - fieldPath: .issuers
                      message: "kubernetes is the name of the API server, which is a built-in issuer: choose another"
                      reason: FieldValueInvalid
                      rule: "!has(self.issuers) || self.issuers.all(issuer, issuer.name != 'kubernetes')"
                    - fieldPath: .issuers
                      message: "an issuer is listed twice: put all its audiences into one entry"
                      reason: FieldValueInvalid
                      rule: "!has(self.issuers) || self.issuers.all(issuer, self.issuers.exists_one(other, other.issuer == issuer.issuer))"
                    - fieldPath: .issuers
                      message: >-
                        tokenHeader names a header with a meaning of its own; leave it out for tokens
                        in Authorization
                      reason: FieldValueInvalid
                      rule: "!has(self.issuers) || self.issuers.all(issuer, !has(issuer.tokenHeader) || !(issuer.tokenHeader.lowerAscii() in ['authorization', 'x-scope-orgid', 'content-type']))"
                  mode:
                    default: None
                    description: "How a tenant is recognised. Default: None. Change: rolling restart."
                    enum:
                    - None
                    - Header
                    type: string
                  tenancy:
                    description: Admission of tenants.
                    properties:
                      adopt:
                        description: "TracingTenants of other namespaces that may adopt the existing spans of their tenant: NAMESPACE/NAME, or NAMESPACE/* for all of a namespace. Others are refused unless auth.access.mode is Open. Default: none. Change: live."
                        items:
                          maxLength: 317
                          minLength: 3
                          type: string
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: set
                      maxTenants:
                        default: 1000
                        description: "Maximum number of tenants that are created implicitly by sending spans. Default: 1000. Change: rolling restart."
                        format: int32
                        maximum: 10000.0
                        minimum: 0.0
                        type: integer
                      mode:
                        default: Open
                        description: "Whether a tenant needs a TracingTenant. Default: Open. Change: rolling restart."
                        enum:
                        - Open
                        - Strict
                        type: string
                      namespaceSelector:
                        description: "Namespaces beside the cluster's own that may hold TracingTenants for it. Default: none. Change: live."
                        properties:
                          matchExpressions:
                            description: >-
                              matchExpressions is a list of label selector requirements. The requirements are
                              ANDed.
                            items:
                              description: >-
                                A label selector requirement is a selector that contains values, a key, and an
                                operator that relates the key and values.
                              properties:
                                key:
                                  description: key is the label key that the selector applies to.
                                  maxLength: 1024
                                  type: string
                                operator:
                                  description: >-
                                    operator represents a key's relationship to a set of values. Valid operators
                                    are In, NotIn, Exists and DoesNotExist.
                                  maxLength: 1024
                                  type: string
                                values:
                                  description: >-
                                    values is an array of string values. If the operator is In or NotIn, the values
                                    array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                    array must be empty. This array is replaced during a strategic merge patch.
                                  items:
                                    maxLength: 1024
                                    type: string
                                  maxItems: 64
                                  type: array
                              required:
                              - key
                              - operator
                              type: object
                            maxItems: 64
                            nullable: true
                            type: array
                          matchLabels:
                            additionalProperties:
                              maxLength: 1024
                              nullable: true
                              type: string
                            description: >-
                              matchLabels is a map of {key,value} pairs. A single {key,value} in the
                              matchLabels map is equivalent to an element of matchExpressions, whose key field is
                              "key", the operator is "In", and the values array contains only "value". The
                              requirements are ANDed.
                            maxProperties: 64
                            nullable: true
                            type: object
                            x-kubernetes-validations:
                            - message: "an entry has no value: set one, or remove the key"
                              rule: self.all(key, type(self[key]) == string)
                        type: object
                        x-kubernetes-validations:
                        - message: "matchExpressions or matchLabels has no value: set one, or remove the key"
                          rule: >-
                            size(dyn(self)) == size([has(self.matchExpressions),
                            has(self.matchLabels)].filter(isSet, isSet))
                    type: object
                type: object
                x-kubernetes-validations:
                - fieldPath: .tenancy.mode
                  message: "Strict needs auth.mode Header: without it there is only one tenant"
                  reason: FieldValueForbidden
                  rule: "(has(self.tenancy) && has(self.tenancy.mode) ? self.tenancy.mode : 'Open') != 'Strict' || (has(self.mode) ? self.mode : 'None') == 'Header'"
                - fieldPath: .access.grants
                  message: "tenants go with auth.mode Header: in that mode each grant names its tenants, or \"*\" for all; in other modes it names none"
                  reason: FieldValueInvalid
                  rule: "(has(self.access) && has(self.access.grants) ? self.access.grants : []).all(grant, (has(grant.tenantsFrom) || (has(grant.tenants) && size(grant.tenants) > 0)) == ((has(self.mode) ? self.mode : 'None') == 'Header'))"
                - message: "access has no value: set one, or remove the key"
                  rule: >-
                    size(dyn(self)) == size([has(self.access), has(self.mode),
                    has(self.tenancy)].filter(isSet, isSet))
              autoscaling:
                description: Whether and how the number of nodes follows the load.
                properties:
                  maxReplicas:
                    default: 12
                    description: "Maximum number of nodes. Default: 12. Change: live."
                    format: int32
                    maximum: 200.0
                    minimum: 1.0
                    type: integer
                  minReplicas:
                    default: 3
                    description: "Minimum number of nodes; the replication factor, the voters and the zones are lower bounds too. Default: 3. Change: live."
                    format: int32
                    maximum: 200.0
                    minimum: 1.0
                    type: integer
                  mode:
                    default: Disabled
                    description: "The source of the node count. Default: Disabled. Change: live."
                    enum:
                    - Disabled
                    - Operator
                    - External
                    type: string
                  scaleDown:
                    description: How nodes are removed.
                    properties:
                      cooldown:
                        default: 15m
                        description: "Time between two decisions to remove. Default: 15m. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                      enabled:
                        default: true
                        description: "Whether nodes may be removed. Default: true. Change: live."
                        type: boolean
                      maxStep:
                        default: 1
                        description: "Nodes that may be removed in one decision. Default: 1. Change: live."
                        format: int32
                        maximum: 5.0
                        minimum: 1.0
                        type: integer
                      stabilization:
                        default: 30m
                        description: "How long the load must stay below the target. Default: 30m. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                    type: object
                  scaleUp:
                    description: How nodes are added.
                    properties:
                      cooldown:
                        default: 3m
                        description: "Time between two decisions to add. Default: 3m. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                      maxStep:
                        default: 3
                        description: "Nodes that may be added in one decision. Default: 3. Change: live."
                        format: int32
                        maximum: 20.0
                        minimum: 1.0
                        type: integer
                      stabilization:
                        default: 60s
                        description: "How long the load must stay above the target; rejected spans trigger a scale-up at once. Default: 60s. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                    type: object
                  targets:
                    description: "Target load per node; only with mode Operator. Default: ingestBytesPerSecond 20Mi, cpuUtilization 65, memoryUtilization 75, diskUtilization 70, queryQueueDepth 20; if targets is set, only the signals it names are used. Change: live."
                    properties:
                      cpuUtilization:
                        description: "Per cent of the CPU requested. Default: ignored. Change: live."
                        format: int32
                        maximum: 100.0
                        minimum: 1.0
                        type: integer
                      diskUtilization:
                        description: "Per cent of the log's quota. Default: ignored. Change: live."
                        format: int32
                        maximum: 100.0
                        minimum: 1.0
                        type: integer
                      ingestBytesPerSecond:
                        description: "OTLP bytes per second, decompressed. Default: ignored. Change: live."
                        maxLength: 18
                        pattern: >-
                          ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                        type: string
                      memoryUtilization:
                        description: "Per cent of the memory limit. Default: ignored. Change: live."
                        format: int32
                        maximum: 100.0
                        minimum: 1.0
                        type: integer
                      queryQueueDepth:
                        description: "Queued queries. Default: ignored. Change: live."
                        format: int32
                        maximum: 100000.0
                        minimum: 1.0
                        type: integer
                    type: object
                type: object
                x-kubernetes-validations:
                - fieldPath: .maxReplicas
                  message: must be at least minReplicas
                  reason: FieldValueInvalid
                  rule: "(has(self.maxReplicas) ? self.maxReplicas : 12) >= (has(self.minReplicas) ? self.minReplicas : 3)"
                - fieldPath: .targets
                  message: >-
                    with mode Operator name at least one target, or leave targets out for the
                    defaults
                  reason: FieldValueRequired
                  rule: "!has(self.mode) || self.mode != 'Operator' || !has(self.targets) || has(self.targets.ingestBytesPerSecond) || has(self.targets.cpuUtilization) || has(self.targets.memoryUtilization) || has(self.targets.diskUtilization) || has(self.targets.queryQueueDepth)"
              backup:
                description: "Snapshots in another bucket. Default: none."
                properties:
                  interval:
                    description: "Time between two snapshots. Default: 1h. Change: rolling restart."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  maxAge:
                    description: "Age of the newest snapshot from which condition BackedUp is false and an alert fires. Default: three intervals. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  restore:
                    description: "The snapshot with which this cluster begins: latest, or a name such as snapshot-12. Used only while its own prefix has no cluster. Default: none, it begins empty; with spec.storage.recovery Automatic, the latest if there is one. Change: live."
                    maxLength: 28
                    pattern: ^(latest|snapshot-[0-9]+)$
                    type: string
                  retention:
                    description: "How long a snapshot is kept after the next was made; an erasure takes this much longer. Default: 1d. Change: rolling restart."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  storage:
                    description: The backup's bucket, of any provider. Required.
                    properties:
                      azure:
                        description: Options of Azure Blob Storage; with type Azure and only then.
                        properties:
                          account:
                            description: "Storage account. Required. Change: immutable."
                            maxLength: 24
                            minLength: 3
                            pattern: ^[a-z0-9]+$
                            type: string
                          container:
                            description: "Container. Required. Change: immutable."
                            maxLength: 63
                            minLength: 3
                            pattern: ^[a-z0-9][a-z0-9-]*[a-z0-9]$
                            type: string
                          endpoint:
                            description: "URL of a store that is not Azure's, with the account in its path. Default: Azure's. Change: rolling restart."
                            maxLength: 512
                            pattern: ^https?://
                            type: string
                        required:
                        - account
                        - container
                        type: object
                      credentials:
                        description: "Keys for this bucket. Default: the keys or the identity of spec.storage, which must then have the same type."
                        properties:
                          secretKeys:
                            description: The names of the keys in that Secret, if they are not the usual ones.
                            properties:
                              accessKeyId:
                                description: "The access key id of S3. Default: access_key_id. Change: rolling restart."
                                maxLength: 253
                                pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                                type: string
                              accountKey:
                                description: "The account key of Azure. Default: account_key. Change: rolling restart."
                                maxLength: 253
                                pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                                type: string
                              secretAccessKey:
                                description: "The secret access key of S3. Default: access_key_secret. Change: rolling restart."
                                maxLength: 253
                                pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                                type: string
                              serviceAccountKey:
                                description: "The service account key of GCS. Default: key.json. Change: rolling restart."
                                maxLength: 253
                                pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                                type: string
                              sessionToken:
                                description: "The session token of S3. Default: session_token, if the Secret has that key. Change: rolling restart."
                                maxLength: 253
                                pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                                type: string
                            type: object
                          secretRef:
                            description: "Secret with the keys. S3: access_key_id and access_key_secret, and session_token for temporary keys. GCS: key.json. Azure: account_key. Required. Change: rolling restart; other keys in the same Secret are reloaded live."
                            properties:
                              name:
                                description: Name of the object.
                                maxLength: 253
                                minLength: 1
                                type: string
                            required:
                            - name
                            type: object
                        required:
                        - secretRef
                        type: object
                      gcs:
                        description: Options of Google Cloud Storage; with type GCS and only then.
                        properties:
                          bucket:
                            description: "Name of the bucket. Required. Change: immutable."
                            maxLength: 222
                            minLength: 3
                            pattern: ^[a-z0-9][a-z0-9._-]*[a-z0-9]$
                            type: string
                        required:
                        - bucket
                        type: object
                      prefix:
                        description: "Folder in the bucket that belongs to this backup alone. Default: namespace/name. Change: rolling restart."
                        maxLength: 256
                        minLength: 1
                        pattern: ^[A-Za-z0-9_-][A-Za-z0-9._-]*(/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$
                        type: string
                      role:
                        description: >-
                          An AWS role that the nodes assume for this bucket, using the backup's
                          credentials or their own identity; with type S3 and only then.
                        properties:
                          arn:
                            description: "The role's ARN. Required. Change: rolling restart."
                            maxLength: 2048
                            pattern: "^arn:"
                            type: string
                          externalId:
                            description: "The external id that the role's trust policy demands. Default: none. Change: rolling restart."
                            maxLength: 1224
                            minLength: 2
                            type: string
                        required:
                        - arn
                        type: object
                      s3:
                        description: >-
                          Options of S3; with type S3 and only then. A backup's bucket may change, which
                          begins a new backup.
                        properties:
                          bucket:
                            description: "Name of the bucket. Required. Change: immutable."
                            maxLength: 63
                            minLength: 3
                            pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                            type: string
                          endpoint:
                            description: "URL of a store that is not Amazon's. Default: Amazon's for the region. Change: rolling restart."
                            maxLength: 512
                            pattern: ^https?://[^/]+/?$
                            type: string
                          forcePathStyle:
                            description: "Use URLs of the form endpoint/bucket/key instead of bucket.endpoint/key. Default: true with an endpoint, false without. Change: rolling restart."
                            type: boolean
                          kmsKeyId:
                            description: "KMS key with which the store encrypts objects. Default: the bucket's own setting. Change: rolling restart."
                            maxLength: 2048
                            minLength: 1
                            type: string
                          region:
                            description: "Region. Default: us-east-1, which most other S3-compatible stores accept too. Change: rolling restart."
                            maxLength: 64
                            minLength: 1
                            type: string
                        required:
                        - bucket
                        type: object
                      type:
                        description: "S3, GCS or Azure; the block of that name holds its options. Required. Change: rolling restart."
                        enum:
                        - S3
                        - GCS
                        - Azure
                        - Filesystem
                        type: string
                    required:
                    - type
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .s3
                      message: s3 goes with type S3, and only with it
                      reason: FieldValueInvalid
                      rule: has(self.s3) == (self.type == 'S3')
                    - fieldPath: .gcs
                      message: gcs goes with type GCS, and only with it
                      reason: FieldValueInvalid
                      rule: has(self.gcs) == (self.type == 'GCS')
                    - fieldPath: .azure
                      message: azure goes with type Azure, and only with it
                      reason: FieldValueInvalid
                      rule: has(self.azure) == (self.type == 'Azure')
                    - fieldPath: .type
                      message: "a backup needs a bucket: use S3, GCS or Azure"
                      reason: FieldValueInvalid
                      rule: self.type != 'Filesystem'
                  suspended:
                    default: false
                    description: "Whether snapshots are suspended, for example in a cluster that only restores one. Default: false. Change: rolling restart."
                    type: boolean
                  takeOver:
                    description: "The id of another cluster whose backup this one continues, as condition BackedUp names it. Default: none; a restored cluster continues a backup only in the original's bucket and prefix. Change: rolling restart."
                    maxLength: 32
                    pattern: ^[0-9a-f]{32}$
                    type: string
                  verifyPeriod:
                    description: "How often every object is verified in both buckets. Backup runs replace a damaged copy. Default: 7d. Change: rolling restart."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                required:
                - storage
                type: object
              clientTls:
                description: TLS between clients and nodes.
                properties:
                  caSecretRef:
                    description: "Secret with a CA of your own, as tls.crt and tls.key, with which mode SelfSigned signs. Clients are given its ca.crt, or else tls.crt. Default: a generated CA. Change: live."
                    properties:
                      name:
                        description: Name of the object.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  clientCaRef:
                    description: "ConfigMap with the CAs of client certificates, for auth.access.grants with certificate. Clients are asked for one, but need not have one. Default: none. Change: rolling restart; the ConfigMap's content is reloaded live."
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
                  issuerRef:
                    description: "cert-manager's issuer. Change: live."
                    properties:
                      kind:
                        default: Issuer
                        description: "Issuer, in the same namespace, or ClusterIssuer. Default: Issuer. Change: live."
                        enum:
                        - Issuer
                        - ClusterIssuer
                        type: string
                      name:
                        description: "Name of the issuer. Required. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  mode:
                    default: SelfSigned
                    description: "Source of the certificate that nodes present to clients. The lifetimes in spec.tls apply to it too. Default: SelfSigned. Change: rolling restart."
                    enum:
                    - Disabled
                    - SelfSigned
                    - CertManager
                    - Secret
                    - OpenShift
                    type: string
                  plaintext:
                    default: Allow
                    description: "Whether nodes accept plaintext connections. Set Refuse when every client uses https. Default: Allow. Change: rolling restart."
                    enum:
                    - Allow
                    - Refuse
                    type: string
                  secretRef:
                    description: "Secret with tls.crt, tls.key and ca.crt. Change: rolling restart; the Secret's content is reloaded live."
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
                x-kubernetes-validations:
                - fieldPath: .issuerRef
                  message: goes with clientTls.mode CertManager, and only with it
                  reason: FieldValueRequired
                  rule: "has(self.issuerRef) == ((has(self.mode) ? self.mode : 'SelfSigned') == 'CertManager')"
                - fieldPath: .secretRef
                  message: goes with clientTls.mode Secret, and only with it
                  reason: FieldValueRequired
                  rule: "has(self.secretRef) == ((has(self.mode) ? self.mode : 'SelfSigned') == 'Secret')"
                - fieldPath: .caSecretRef
                  message: goes only with clientTls.mode SelfSigned
                  reason: FieldValueForbidden
                  rule: "!has(self.caSecretRef) || (has(self.mode) ? self.mode : 'SelfSigned') == 'SelfSigned'"
                - fieldPath: .plaintext
                  message: "plain text can be refused only where there is TLS: choose another clientTls.mode"
                  reason: FieldValueForbidden
                  rule: "(has(self.plaintext) ? self.plaintext : 'Allow') != 'Refuse' || (has(self.mode) ? self.mode : 'SelfSigned') != 'Disabled'"
                - fieldPath: .clientCaRef
                  message: "clients present certificates only where there is TLS: choose another clientTls.mode"
                  reason: FieldValueForbidden
                  rule: "!has(self.clientCaRef) || (has(self.mode) ? self.mode : 'SelfSigned') != 'Disabled'"
              commonMetadata:
                description: >-
                  Labels and annotations of every object that the operator creates for this
                  cluster.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: "Annotations. Default: none. Change: rolling restart; live for objects other than pods."
                    maxProperties: 32
                    type: object
                  labels:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: "Labels. Default: none. Change: rolling restart; live for objects other than pods."
                    maxProperties: 32
                    type: object
                type: object
              config:
                description: "Node settings that are merged over the operator's, in the form of the node's settings file. Use it only for settings that have no field; the condition ConfigOverridden reports it. Its redaction rules are added to the rules in limits.redact. Default: nothing. Change: live for limits, else rolling restart."
                type: object
                x-kubernetes-preserve-unknown-fields: true
              deletionPolicy:
                default: Retain
                description: "Which data is deleted together with the resource. Default: Retain. Change: live."
                enum:
                - Retain
                - DeletePVCs
                - DeleteAll
                type: string
              exposure:
                description: Services, Ingress, Gateway API, routes of OpenShift, NetworkPolicy.
                properties:
                  gateway:
                    description: Routes of the Gateway API to queries, OTLP/HTTP and OTLP/gRPC.
                    properties:
                      enabled:
                        default: false
                        description: "Whether the routes are created. Default: false. Change: live."
                        type: boolean
                      hostnames:
                        description: "Host names. Default: the host names of the Gateway's listener. Change: live."
                        items:
                          maxLength: 253
                          minLength: 1
                          type: string
                        maxItems: 16
                        type: array
                        x-kubernetes-list-type: set
                      parentRefs:
                        description: "Gateways to attach to. Default: none. Change: live."
                        items:
                          description: A Gateway, or one of its listeners.
                          properties:
                            name:
                              description: "Name of the Gateway. Required. Change: live."
                              maxLength: 253
                              minLength: 1
                              type: string
                            namespace:
                              description: "Its namespace. Default: the cluster's own. Change: live."
                              maxLength: 63
                              minLength: 1
                              type: string
                            sectionName:
                              description: "One of its listeners. Default: all compatible listeners. Change: live."
                              maxLength: 253
                              minLength: 1
                              type: string
                          required:
                          - name
                          type: object
                        maxItems: 8
                        type: array
                        x-kubernetes-list-type: atomic
                      queries:
                        default: true
                        description: "Whether the query API and the web UI are published too; false publishes only ingestion. Default: true. Change: live."
                        type: boolean
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .parentRefs
                      message: name at least one Gateway to attach to
                      reason: FieldValueRequired
                      rule: "!has(self.enabled) || !self.enabled || (has(self.parentRefs) && size(self.parentRefs) > 0)"
                  ingress:
                    description: An Ingress to queries and OTLP/HTTP.
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Annotations. Default: annotations that raise nginx's body size limit to the nodes' limit. Change: live."
                        maxProperties: 32
                        type: object
                      className:
                        description: "Ingress class. Default: the cluster's default class. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                      enabled:
                        default: false
                        description: "Whether the object is created. Default: false. Change: live."
                        type: boolean
                      host:
                        description: "Host name. The paths are the same as on the node's own ports. Default: none. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                      queries:
                        default: true
                        description: "Whether the query API and the web UI are published too; false publishes only ingestion. Default: true. Change: live."
                        type: boolean
                      tlsSecretName:
                        description: "Secret with the certificate of the host. Default: none, plain HTTP. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .host
                      message: "an Ingress needs a host: without one it would match the requests for all hosts"
                      reason: FieldValueRequired
                      rule: "!has(self.enabled) || !self.enabled || (has(self.host) && self.host != '')"
                  networkPolicy:
                    description: Ingress and egress rules of the nodes.
                    properties:
                      enabled:
                        default: true
                        description: "Whether the object is created. Default: true. Change: live."
                        type: boolean
                      extraEgress:
                        description: "Egress rules in addition to the built-in rules for other nodes, DNS and the object store. For a store behind an in-cluster Service, the ports of its pods are allowed. Default: none. Change: live."
                        items:
                          description: >-
                            NetworkPolicyEgressRule describes a particular set of traffic that is allowed
                            out of pods matched by a NetworkPolicySpec's podSelector. The traffic must match
                            both ports and to. This type is beta-level in 1.8
                          properties:
                            ports:
                              description: >-
                                ports is a list of destination ports for outgoing traffic. Each item in this
                                list is combined using a logical OR. If this field is empty or missing, this rule
                                matches all ports (traffic not restricted by port). If this field is present and
                                contains at least one item, then this rule allows traffic only if the traffic
                                matches at least one port in the list.
                              items:
                                description: NetworkPolicyPort describes a port to allow traffic on
                                properties:
                                  endPort:
                                    description: >-
                                      endPort indicates that the range of ports from port to endPort if set,
                                      inclusive, should be allowed by the policy. This field cannot be defined if the port
                                      field is not defined or if the port field is defined as a named (string) port. The
                                      endPort must be equal or greater than port.
                                    format: int32
                                    maximum: 2147483647.0
                                    minimum: -2147483648.0
                                    type: integer
                                  port:
                                    description: >-
                                      port represents the port on the given protocol. This can either be a numerical
                                      or named port on a pod. If this field is not provided, this matches all port
                                      names and numbers. If present, only traffic on the specified protocol AND port will
                                      be matched.
                                    x-kubernetes-int-or-string: true
                                  protocol:
                                    description: >-
                                      protocol represents the protocol (TCP, UDP, or SCTP) which traffic must match.
                                      If not specified, this field defaults to TCP.
                                    maxLength: 1024
                                    type: string
                                type: object
                              maxItems: 64
                              type: array
                            to:
                              description: >-
                                to is a list of destinations for outgoing traffic of pods selected for this
                                rule. Items in this list are combined using a logical OR operation. If this field is
                                empty or missing, this rule matches all destinations (traffic not restricted by
                                destination). If this field is present and contains at least one item, this rule
                                allows traffic only if the traffic matches at least one item in the to list.
                              items:
                                description: >-
                                  NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain
                                  combinations of fields are allowed
                                properties:
                                  ipBlock:
                                    description: >-
                                      ipBlock defines policy on a particular IPBlock. If this field is set then
                                      neither of the other fields can be.
                                    properties:
                                      cidr:
                                        description: >-
                                          cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24"
                                          or "2001:db8::/64"
                                        maxLength: 1024
                                        type: string
                                      except:
                                        description: >-
                                          except is a slice of CIDRs that should not be included within an IPBlock Valid
                                          examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected
                                          if they are outside the cidr range
                                        items:
                                          maxLength: 1024
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - cidr
                                    type: object
                                  namespaceSelector:
                                    description: >-
                                      namespaceSelector selects namespaces using cluster-scoped labels. This field
                                      follows standard label selector semantics; if present but empty, it selects all
                                      namespaces. If podSelector is also set, then the NetworkPolicyPeer as a whole
                                      selects the pods matching podSelector in the namespaces selected by namespaceSelector.
                                      Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                                    properties:
                                      matchExpressions:
                                        description: >-
                                          matchExpressions is a list of label selector requirements. The requirements are
                                          ANDed.
                                        items:
                                          description: >-
                                            A label selector requirement is a selector that contains values, a key, and an
                                            operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              maxLength: 1024
                                              type: string
                                            operator:
                                              description: >-
                                                operator represents a key's relationship to a set of values. Valid operators
                                                are In, NotIn, Exists and DoesNotExist.
                                              maxLength: 1024
                                              type: string
                                            values:
                                              description: >-
                                                values is an array of string values. If the operator is In or NotIn, the values
                                                array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                maxLength: 1024
                                                type: string
                                              maxItems: 64
                                              type: array
                                          required:
                                          - key
                                          - operator
                                          type: object
                                        maxItems: 64
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          maxLength: 1024
                                          type: string
                                        description: >-
                                          matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                          matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                          "key", the operator is "In", and the values array contains only "value". The
                                          requirements are ANDed.
                                        maxProperties: 64
                                        type: object
                                    type: object
                                  podSelector:
                                    description: >-
                                      podSelector is a label selector which selects pods. This field follows standard
                                      label selector semantics; if present but empty, it selects all pods. If
                                      namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods
                                      matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it
                                      selects the pods matching podSelector in the policy's own namespace.
                                    properties:
                                      matchExpressions:
                                        description: >-
                                          matchExpressions is a list of label selector requirements. The requirements are
                                          ANDed.
                                        items:
                                          description: >-
                                            A label selector requirement is a selector that contains values, a key, and an
                                            operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              maxLength: 1024
                                              type: string
                                            operator:
                                              description: >-
                                                operator represents a key's relationship to a set of values. Valid operators
                                                are In, NotIn, Exists and DoesNotExist.
                                              maxLength: 1024
                                              type: string
                                            values:
                                              description: >-
                                                values is an array of string values. If the operator is In or NotIn, the values
                                                array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                maxLength: 1024
                                                type: string
                                              maxItems: 64
                                              type: array
                                          required:
                                          - key
                                          - operator
                                          type: object
                                        maxItems: 64
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          maxLength: 1024
                                          type: string
                                        description: >-
                                          matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                          matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                          "key", the operator is "In", and the values array contains only "value". The
                                          requirements are ANDed.
                                        maxProperties: 64
                                        type: object
                                    type: object
                                type: object
                              maxItems: 64
                              type: array
                          type: object
                        maxItems: 32
                        type: array
                        x-kubernetes-list-type: atomic
                      extraIngress:
                        description: "Ingress rules in addition to the built-in rules for senders, readers, other nodes and the operator. Default: none. Change: live."
                        items:
                          description: >-
                            NetworkPolicyIngressRule describes a particular set of traffic that is allowed
                            to the pods matched by a NetworkPolicySpec's podSelector. The traffic must match
                            both ports and from.
                          properties:
                            from:
                              description: >-
                                from is a list of sources which should be able to access the pods selected for
                                this rule. Items in this list are combined using a logical OR operation. If this
                                field is empty or missing, this rule matches all sources (traffic not restricted
                                by source). If this field is present and contains at least one item, this rule
                                allows traffic only if the traffic matches at least one item in the from list.
                              items:
                                description: >-
                                  NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain
                                  combinations of fields are allowed
                                properties:
                                  ipBlock:
                                    description: >-
                                      ipBlock defines policy on a particular IPBlock. If this field is set then
                                      neither of the other fields can be.
                                    properties:
                                      cidr:
                                        description: >-
                                          cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24"
                                          or "2001:db8::/64"
                                        maxLength: 1024
                                        type: string
                                      except:
                                        description: >-
                                          except is a slice of CIDRs that should not be included within an IPBlock Valid
                                          examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected
                                          if they are outside the cidr range
                                        items:
                                          maxLength: 1024
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - cidr
                                    type: object
                                  namespaceSelector:
                                    description: >-
                                      namespaceSelector selects namespaces using cluster-scoped labels. This field
                                      follows standard label selector semantics; if present but empty, it selects all
                                      namespaces. If podSelector is also set, then the NetworkPolicyPeer as a whole
                                      selects the pods matching podSelector in the namespaces selected by namespaceSelector.
                                      Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                                    properties:
                                      matchExpressions:
                                        description: >-
                                          matchExpressions is a list of label selector requirements. The requirements are
                                          ANDed.
                                        items:
                                          description: >-
                                            A label selector requirement is a selector that contains values, a key, and an
                                            operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              maxLength: 1024
                                              type: string
                                            operator:
                                              description: >-
                                                operator represents a key's relationship to a set of values. Valid operators
                                                are In, NotIn, Exists and DoesNotExist.
                                              maxLength: 1024
                                              type: string
                                            values:
                                              description: >-
                                                values is an array of string values. If the operator is In or NotIn, the values
                                                array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                maxLength: 1024
                                                type: string
                                              maxItems: 64
                                              type: array
                                          required:
                                          - key
                                          - operator
                                          type: object
                                        maxItems: 64
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          maxLength: 1024
                                          type: string
                                        description: >-
                                          matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                          matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                          "key", the operator is "In", and the values array contains only "value". The
                                          requirements are ANDed.
                                        maxProperties: 64
                                        type: object
                                    type: object
                                  podSelector:
                                    description: >-
                                      podSelector is a label selector which selects pods. This field follows standard
                                      label selector semantics; if present but empty, it selects all pods. If
                                      namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods
                                      matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it
                                      selects the pods matching podSelector in the policy's own namespace.
                                    properties:
                                      matchExpressions:
                                        description: >-
                                          matchExpressions is a list of label selector requirements. The requirements are
                                          ANDed.
                                        items:
                                          description: >-
                                            A label selector requirement is a selector that contains values, a key, and an
                                            operator that relates the key and values.
                                          properties:
                                            key:
                                              description: key is the label key that the selector applies to.
                                              maxLength: 1024
                                              type: string
                                            operator:
                                              description: >-
                                                operator represents a key's relationship to a set of values. Valid operators
                                                are In, NotIn, Exists and DoesNotExist.
                                              maxLength: 1024
                                              type: string
                                            values:
                                              description: >-
                                                values is an array of string values. If the operator is In or NotIn, the values
                                                array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                                array must be empty. This array is replaced during a strategic merge patch.
                                              items:
                                                maxLength: 1024
                                                type: string
                                              maxItems: 64
                                              type: array
                                          required:
                                          - key
                                          - operator
                                          type: object
                                        maxItems: 64
                                        type: array
                                      matchLabels:
                                        additionalProperties:
                                          maxLength: 1024
                                          type: string
                                        description: >-
                                          matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                          matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                          "key", the operator is "In", and the values array contains only "value". The
                                          requirements are ANDed.
                                        maxProperties: 64
                                        type: object
                                    type: object
                                type: object
                              maxItems: 64
                              type: array
                            ports:
                              description: >-
                                ports is a list of ports which should be made accessible on the pods selected
                                for this rule. Each item in this list is combined using a logical OR. If this
                                field is empty or missing, this rule matches all ports (traffic not restricted by
                                port). If this field is present and contains at least one item, then this rule
                                allows traffic only if the traffic matches at least one port in the list.
                              items:
                                description: NetworkPolicyPort describes a port to allow traffic on
                                properties:
                                  endPort:
                                    description: >-
                                      endPort indicates that the range of ports from port to endPort if set,
                                      inclusive, should be allowed by the policy. This field cannot be defined if the port
                                      field is not defined or if the port field is defined as a named (string) port. The
                                      endPort must be equal or greater than port.
                                    format: int32
                                    maximum: 2147483647.0
                                    minimum: -2147483648.0
                                    type: integer
                                  port:
                                    description: >-
                                      port represents the port on the given protocol. This can either be a numerical
                                      or named port on a pod. If this field is not provided, this matches all port
                                      names and numbers. If present, only traffic on the specified protocol AND port will
                                      be matched.
                                    x-kubernetes-int-or-string: true
                                  protocol:
                                    description: >-
                                      protocol represents the protocol (TCP, UDP, or SCTP) which traffic must match.
                                      If not specified, this field defaults to TCP.
                                    maxLength: 1024
                                    type: string
                                type: object
                              maxItems: 64
                              type: array
                          type: object
                        maxItems: 32
                        type: array
                        x-kubernetes-list-type: atomic
                      ingestFrom:
                        description: "Peers that may send spans. Default: all. Change: live."
                        items:
                          description: >-
                            NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain
                            combinations of fields are allowed
                          properties:
                            ipBlock:
                              description: >-
                                ipBlock defines policy on a particular IPBlock. If this field is set then
                                neither of the other fields can be.
                              properties:
                                cidr:
                                  description: >-
                                    cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24"
                                    or "2001:db8::/64"
                                  maxLength: 1024
                                  type: string
                                except:
                                  description: >-
                                    except is a slice of CIDRs that should not be included within an IPBlock Valid
                                    examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected
                                    if they are outside the cidr range
                                  items:
                                    maxLength: 1024
                                    type: string
                                  maxItems: 64
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              description: >-
                                namespaceSelector selects namespaces using cluster-scoped labels. This field
                                follows standard label selector semantics; if present but empty, it selects all
                                namespaces. If podSelector is also set, then the NetworkPolicyPeer as a whole
                                selects the pods matching podSelector in the namespaces selected by namespaceSelector.
                                Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        maxLength: 1024
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        maxLength: 1024
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          maxLength: 1024
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  maxItems: 64
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    maxLength: 1024
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  maxProperties: 64
                                  type: object
                              type: object
                            podSelector:
                              description: >-
                                podSelector is a label selector which selects pods. This field follows standard
                                label selector semantics; if present but empty, it selects all pods. If
                                namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods
                                matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it
                                selects the pods matching podSelector in the policy's own namespace.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        maxLength: 1024
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        maxLength: 1024
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          maxLength: 1024
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  maxItems: 64
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    maxLength: 1024
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  maxProperties: 64
                                  type: object
                              type: object
                          type: object
                        maxItems: 32
                        type: array
                        x-kubernetes-list-type: atomic
                      queryFrom:
                        description: "Peers that may query and read metrics. Default: all. Change: live."
                        items:
                          description: >-
                            NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain
                            combinations of fields are allowed
                          properties:
                            ipBlock:
                              description: >-
                                ipBlock defines policy on a particular IPBlock. If this field is set then
                                neither of the other fields can be.
                              properties:
                                cidr:
                                  description: >-
                                    cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24"
                                    or "2001:db8::/64"
                                  maxLength: 1024
                                  type: string
                                except:
                                  description: >-
                                    except is a slice of CIDRs that should not be included within an IPBlock Valid
                                    examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected
                                    if they are outside the cidr range
                                  items:
                                    maxLength: 1024
                                    type: string
                                  maxItems: 64
                                  type: array
                              required:
                              - cidr
                              type: object
                            namespaceSelector:
                              description: >-
                                namespaceSelector selects namespaces using cluster-scoped labels. This field
                                follows standard label selector semantics; if present but empty, it selects all
                                namespaces. If podSelector is also set, then the NetworkPolicyPeer as a whole
                                selects the pods matching podSelector in the namespaces selected by namespaceSelector.
                                Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        maxLength: 1024
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        maxLength: 1024
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          maxLength: 1024
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  maxItems: 64
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    maxLength: 1024
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  maxProperties: 64
                                  type: object
                              type: object
                            podSelector:
                              description: >-
                                podSelector is a label selector which selects pods. This field follows standard
                                label selector semantics; if present but empty, it selects all pods. If
                                namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods
                                matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it
                                selects the pods matching podSelector in the policy's own namespace.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        maxLength: 1024
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        maxLength: 1024
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          maxLength: 1024
                                          type: string
                                        maxItems: 64
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  maxItems: 64
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    maxLength: 1024
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  maxProperties: 64
                                  type: object
                              type: object
                          type: object
                        maxItems: 32
                        type: array
                        x-kubernetes-list-type: atomic
                    type: object
                  preferSameZone:
                    default: Auto
                    description: "Whether the ingest Service routes a sender to a node in its own zone, while one is ready there. Set Never if most senders are in one zone. Default: Auto. Change: live, for new connections."
                    enum:
                    - Auto
                    - Always
                    - Never
                    type: string
                  route:
                    description: Routes of OpenShift to queries, OTLP/HTTP and OTLP/gRPC.
                    properties:
                      enabled:
                        default: false
                        description: "Whether the routes are created. Default: false. Change: live."
                        type: boolean
                      otlpGrpcHost:
                        description: "Host name for OTLP over gRPC. Default: none, and no route to it. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                      otlpHttpHost:
                        description: "Host name for OTLP over HTTP. Default: none, and no route to it. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                      queryHost:
                        description: "Host name for queries. Default: none, and no route to them. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .queryHost
                      message: "name at least one host: queryHost, otlpHttpHost or otlpGrpcHost"
                      reason: FieldValueRequired
                      rule: "!has(self.enabled) || !self.enabled || has(self.queryHost) || has(self.otlpHttpHost) || has(self.otlpGrpcHost)"
                    - fieldPath: .queryHost
                      message: "each port needs a host name of its own: passthrough routes are distinguished by host name only"
                      reason: FieldValueInvalid
                      rule: "!(has(self.queryHost) && has(self.otlpHttpHost) && self.queryHost == self.otlpHttpHost) && !(has(self.queryHost) && has(self.otlpGrpcHost) && self.queryHost == self.otlpGrpcHost) && !(has(self.otlpHttpHost) && has(self.otlpGrpcHost) && self.otlpHttpHost == self.otlpGrpcHost)"
                  service:
                    description: The Service that clients use, named after the cluster.
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Annotations, usually for the load balancer. Default: none. Change: live."
                        maxProperties: 32
                        type: object
                      loadBalancerClass:
                        description: "Class of the load balancer, with type LoadBalancer. Default: the cluster's. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                      loadBalancerSourceRanges:
                        description: "Address ranges of the clients that the load balancer admits, such as 10.0.0.0/8. Default: all. Change: live."
                        items:
                          maxLength: 49
                          pattern: ^[0-9a-fA-F:.]+/[0-9]{1,3}$
                          type: string
                        maxItems: 64
                        type: array
                        x-kubernetes-list-type: set
                      type:
                        default: ClusterIP
                        description: "Kind of Service. Default: ClusterIP. Change: live."
                        enum:
                        - ClusterIP
                        - NodePort
                        - LoadBalancer
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .loadBalancerSourceRanges
                      message: "restricts only a Service of type LoadBalancer: set that type, or use exposure.networkPolicy"
                      reason: FieldValueInvalid
                      rule: "size((has(self.loadBalancerSourceRanges) ? self.loadBalancerSourceRanges : [])) == 0 || (has(self.type) ? self.type : 'ClusterIP') == 'LoadBalancer'"
                type: object
              grafana:
                description: Grafana data sources and dashboards.
                properties:
                  api:
                    description: "Provisioning through Grafana's HTTP API. Default: none. Change: live."
                    items:
                      description: A Grafana that is provisioned through its HTTP API.
                      properties:
                        caConfigMapRef:
                          description: "ConfigMap with the certificates of Grafana's CA. Default: the system's root CAs. Change: live."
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
                        orgId:
                          description: "Organisation. Default: the token's. Change: live."
                          format: int32
                          maximum: 2147483647.0
                          minimum: 1.0
                          type: integer
                        tokenSecretRef:
                          description: "Token of a service account that may write data sources. Required. Change: live."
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
                        url:
                          description: "URL of Grafana. Required. Change: live."
                          maxLength: 512
                          pattern: ^https?://[^ ]+$
                          type: string
                      required:
                      - tokenSecretRef
                      - url
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-type: atomic
                  correlations:
                    description: Data sources that spans link to.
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
                  dashboards:
                    description: Dashboards about the store itself.
                    properties:
                      folder:
                        default: Tracing
                        description: "Folder in Grafana; the sidecar needs folderAnnotation: grafana_folder for it. Default: Tracing. Change: live."
                        maxLength: 190
                        minLength: 1
                        type: string
                      labels:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "More labels on the objects. Default: none. Change: live."
                        maxProperties: 32
                        type: object
                      mode:
                        default: Auto
                        description: "How they reach Grafana. Default: Auto. Change: live."
                        enum:
                        - GrafanaDashboard
                        - ConfigMap
                        - Disabled
                        - Auto
                        type: string
                    type: object
                  datasource:
                    description: The data source.
                    properties:
                      editable:
                        default: false
                        description: "Whether it may be edited in Grafana, if the sidecar provisions it; edits are reverted. Default: false. Change: live."
                        type: boolean
                      enabled:
                        description: "Whether the cluster's own data source is created, which shows all its spans. The data sources of tenants and views do not depend on this field. Default: true, unless a grant has a view of these spans. Change: live."
                        type: boolean
                      isDefault:
                        default: false
                        description: "Whether it is Grafana's default, unless another is declared to be. Default: false. Change: live."
                        type: boolean
                      jsonData:
                        description: "Merged over the jsonData that the operator writes, at every depth; streamingEnabled and an object with a datasourceUid replace the operator's. Default: nothing. Change: live."
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                      name:
                        description: "Its name in Grafana. Default: namespace/name of the cluster. Change: live."
                        maxLength: 190
                        minLength: 1
                        type: string
                      perTenant:
                        default: true
                        description: "One more data source for every TracingTenant, with the tenant's header. Default: true. Change: live."
                        type: boolean
                      uid:
                        description: "Its uid. Default: trc- and a hash of namespace and name. Change: live, with the sidecar only together with name; dashboards that name the old uid break."
                        maxLength: 40
                        minLength: 1
                        pattern: ^[a-zA-Z0-9_-]+$
                        type: string
                      url:
                        description: "The address at which Grafana reaches the query port, for a Grafana outside Kubernetes. Default: the Service's. Change: live."
                        maxLength: 512
                        pattern: ^https?://[^ ?#@$]+$
                        type: string
                    type: object
                  discoverCorrelations:
                    default: true
                    description: "Whether spans link to Grafana's only Loki and only Prometheus where correlations names no uid. Default: true. Change: live."
                    type: boolean
                  operator:
                    description: Provisioning through grafana-operator.
                    properties:
                      allowCrossNamespaceImport:
                        default: true
                        description: "Whether Grafana instances in other namespaces may import them. Default: true. Change: live, by recreating the object."
                        type: boolean
                      enabled:
                        default: Auto
                        description: "When these objects are created; Auto: if their CRD is installed. Default: Auto. Change: live."
                        enum:
                        - Auto
                        - Always
                        - Never
                        type: string
                      instanceSelector:
                        description: "Selects the Grafana instances that import them. Default: the label dashboards: grafana. Change: live, by recreating the object."
                        properties:
                          matchExpressions:
                            description: >-
                              matchExpressions is a list of label selector requirements. The requirements are
                              ANDed.
                            items:
                              description: >-
                                A label selector requirement is a selector that contains values, a key, and an
                                operator that relates the key and values.
                              properties:
                                key:
                                  description: key is the label key that the selector applies to.
                                  maxLength: 1024
                                  type: string
                                operator:
                                  description: >-
                                    operator represents a key's relationship to a set of values. Valid operators
                                    are In, NotIn, Exists and DoesNotExist.
                                  maxLength: 1024
                                  type: string
                                values:
                                  description: >-
                                    values is an array of string values. If the operator is In or NotIn, the values
                                    array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                    array must be empty. This array is replaced during a strategic merge patch.
                                  items:
                                    maxLength: 1024
                                    type: string
                                  maxItems: 64
                                  type: array
                              required:
                              - key
                              - operator
                              type: object
                            maxItems: 64
                            type: array
                          matchLabels:
                            additionalProperties:
                              maxLength: 1024
                              type: string
                            description: >-
                              matchLabels is a map of {key,value} pairs. A single {key,value} in the
                              matchLabels map is equivalent to an element of matchExpressions, whose key field is
                              "key", the operator is "In", and the values array contains only "value". The
                              requirements are ANDed.
                            maxProperties: 64
                            type: object
                        type: object
                      resyncPeriod:
                        default: 10m
                        description: "How often grafana-operator resynchronises them. Default: 10m. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                    type: object
                  publicUrl:
                    description: "The address at which browsers reach Grafana, for the links to logs and metrics in the web UI. Default: none. Change: live."
                    maxLength: 512
                    pattern: ^https?://[^ ?#]+$
                    type: string
                  sidecar:
                    description: Provisioning through the sidecar of Grafana's chart.
                    properties:
                      enabled:
                        default: Auto
                        description: "When the object is created; Auto: if a sidecar is found, or namespace is set. Default: Auto. Change: live."
                        enum:
                        - Auto
                        - Always
                        - Never
                        type: string
                      kind:
                        default: Secret
                        description: "Kind of object that the sidecar collects. Default: Secret. Change: live."
                        enum:
                        - ConfigMap
                        - Secret
                        type: string
                      label:
                        default: grafana_datasource
                        description: "Label of data sources. Default: grafana_datasource. Change: live."
                        maxLength: 63
                        minLength: 1
                        type: string
                      labelValue:
                        default: "1"
                        description: "Value of the label. Default: 1. Change: live."
                        maxLength: 63
                        type: string
                      namespace:
                        description: "Namespace in which the data sources are created, together with their read tokens. Default: the one that Grafana's sidecar watches, if that Grafana may have the tokens. Change: live."
                        maxLength: 63
                        minLength: 1
                        type: string
                    type: object
                type: object
              hibernated:
                default: false
                description: "Stops every node and keeps volumes and bucket: no spans are accepted and no queries answered until it is false again. Default: false. Change: live."
                type: boolean
              image:
                description: Where the node's image comes from.
                properties:
                  digest:
                    description: "Digest; with it the tag is informational. Default: none. Change: rolling restart."
                    maxLength: 71
                    pattern: ^sha256:[a-f0-9]{64}$
                    type: string
                  pullPolicy:
                    default: IfNotPresent
                    description: "When the image is pulled. Default: IfNotPresent. Change: rolling restart."
                    enum:
                    - Always
                    - IfNotPresent
                    - Never
                    type: string
                  pullSecrets:
                    description: "Secrets with credentials for the registry. Default: none. Change: rolling restart."
                    items:
                      description: An object of the same namespace, by name.
                      properties:
                        name:
                          description: Name of the object.
                          maxLength: 253
                          minLength: 1
                          type: string
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                  repository:
                    description: "Registry and path. Default: the operator's VIVACE_NODE_IMAGE, which the chart's nodeImage sets. Change: rolling restart."
                    maxLength: 512
                    minLength: 1
                    type: string
                  tag:
                    description: "Tag. Default: the version. Change: rolling restart."
                    maxLength: 128
                    minLength: 1
                    pattern: ^[A-Za-z0-9_][A-Za-z0-9._-]*$
                    type: string
                type: object
              incidents:
                description: "Incident detection and notifications. Default: detection without notifications."
                properties:
                  enabled:
                    description: "Whether the nodes detect incidents on a timer. Default: true. Change: rolling restart."
                    type: boolean
                  externalUrl:
                    description: "The address of the web UI, for the links in notifications. Default: the one in spec.exposure, or else the query Service. Change: rolling restart."
                    maxLength: 512
                    pattern: ^https?://[^ ?#|>]+$
                    type: string
                  receivers:
                    description: "Each receiver that matches an incident is notified when it opens and when it ends. Default: none. Change: rolling restart."
                    items:
                      description: A receiver of notifications.
                      properties:
                        bearerTokenSecretRef:
                          description: "Key of a Secret with a bearer token. Default: none. Change: rolling restart; another token in the same Secret is reloaded live."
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
                        environments:
                          description: "Only incidents in these deployment environments; * stands for any text. Default: in all. Change: rolling restart."
                          items:
                            maxLength: 253
                            type: string
                          maxItems: 100
                          type: array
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
                          description: "Further headers whose values are in Secrets. Default: none. Change: rolling restart."
                          maxProperties: 16
                          type: object
                        headers:
                          additionalProperties:
                            maxLength: 1024
                            type: string
                          description: "Further headers whose values are no secrets, such as X-Scope-OrgID. Default: none. Change: rolling restart."
                          maxProperties: 16
                          type: object
                        labels:
                          additionalProperties:
                            maxLength: 1024
                            type: string
                          description: "Further labels of Alertmanager's alerts. They may replace severity, namespace and cluster_name. Default: none. Change: rolling restart."
                          maxProperties: 32
                          type: object
                        name:
                          description: "Names the receiver in the status and the log. Required. Change: rolling restart."
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        namespaces:
                          description: "Only incidents whose root cause or affected services are in these namespaces; * stands for any text. Default: in any. Change: rolling restart."
                          items:
                            maxLength: 253
                            type: string
                          maxItems: 100
                          type: array
                        optIn:
                          description: "Whether a tenant also has to choose this receiver, in spec.incidents.receivers of its TracingTenant. Default: false. Change: rolling restart."
                          type: boolean
                        secretName:
                          description: "A Secret in the cluster's namespace, with the receiver's URL under the key url. Required. Change: rolling restart; another URL in the same Secret is reloaded live."
                          maxLength: 253
                          minLength: 1
                          type: string
                        services:
                          description: "Only incidents that begin in these services or affect them; * stands for any text. Default: any. Change: rolling restart."
                          items:
                            maxLength: 253
                            type: string
                          maxItems: 100
                          type: array
                        tenants:
                          description: "Only incidents of these tenant ids. Default: of all. Change: rolling restart."
                          items:
                            maxLength: 253
                            type: string
                          maxItems: 100
                          type: array
                        tls:
                          description: "Certificates. Default: the system's root CAs, and no client certificate. Change: rolling restart."
                          properties:
                            caConfigMapRef:
                              description: "CAs that are trusted for the receiver's certificate. Default: the system's root CAs. Change: rolling restart."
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
                              description: "Secret with the client certificate for the receiver: tls.crt and tls.key. Default: none. Change: rolling restart."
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
                        topics:
                          description: "Subscribed topics: Incidents; Errors that are new, have regressed or came with a release; and MissingSpans, for services that have stopped sending spans, which needs nodes of 0.7. Default: Incidents. Change: rolling restart."
                          items:
                            description: A kind of notifications.
                            enum:
                            - Incidents
                            - Errors
                            - MissingSpans
                            type: string
                          maxItems: 3
                          minItems: 1
                          type: array
                          x-kubernetes-list-type: set
                        type:
                          description: "Webhook, Slack or Alertmanager. Required. Change: rolling restart."
                          enum:
                          - Webhook
                          - Slack
                          - Alertmanager
                          type: string
                      required:
                      - name
                      - secretName
                      - type
                      type: object
                    maxItems: 100
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
              limits:
                description: Default limits of a tenant; a TracingTenant overrides them.
                nullable: true
                properties:
                  classification:
                    description: "Corrections of what counts as a request, a call or a failure. Default: the built-in rules. Change: live."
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
                    description: "Bytes that may arrive at once above the rate, at each node; a single request larger than this is refused without retry. Default: the larger of 64Mi and ingestBytesPerSecond. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  ingestBytesPerSecond:
                    description: "Decompressed OTLP bytes per second that the cluster accepts from a tenant, each node an equal part; above it 429 with a retry delay. Default: 30M with auth.mode Header, else unlimited. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  maxLiveTraces:
                    description: "Maximum number of a tenant's traces that one shard holds in memory before they are flushed. Default: the node's, 100000. Change: live."
                    format: int32
                    maximum: 100000000.0
                    minimum: 1.0
                    type: integer
                  maxSearchRange:
                    description: "Longest range of a search. Default: the node's, any. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  maxTraceBytes:
                    default: 10Mi
                    description: "Bytes of one trace before further spans of it are refused. Default: 10Mi. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  maximum:
                    description: The highest limits that a TracingTenant may set.
                    properties:
                      ingestBurstBytes:
                        description: "Ceiling of ingestBurstBytes. Default: the larger of 64Mi and the ceiling of the rate, if that is set. Change: live."
                        maxLength: 18
                        pattern: >-
                          ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                        type: string
                      ingestBytesPerSecond:
                        description: "Ceiling of ingestBytesPerSecond. Default: no bound. Change: live."
                        maxLength: 18
                        pattern: >-
                          ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                        type: string
                      maxLiveTraces:
                        description: "Ceiling of maxLiveTraces. Default: no bound. Change: live."
                        format: int32
                        maximum: 2147483647.0
                        minimum: 1.0
                        type: integer
                      maxTraceBytes:
                        description: "Ceiling of maxTraceBytes. Default: no bound. Change: live."
                        maxLength: 18
                        pattern: >-
                          ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                        type: string
                      queryConcurrency:
                        description: "Ceiling of queryConcurrency. Default: no bound. Change: live."
                        format: int32
                        maximum: 2147483647.0
                        minimum: 1.0
                        type: integer
                    type: object
                  prices:
                    description: "Prices of language models, for llm:cost; the first whose model matches counts. Default: none. Change: live."
                    items:
                      description: The prices of a million tokens of some models, in any one currency.
                      properties:
                        cacheWrite:
                          description: "The price of a million input tokens that are written to the provider's cache. Default: input. Change: live."
                          format: double
                          maximum: 1000000000.0
                          minimum: 0.0
                          type: number
                        cachedInput:
                          description: "The price of a million input tokens from the provider's cache. Default: input. Change: live."
                          format: double
                          maximum: 1000000000.0
                          minimum: 0.0
                          type: number
                        input:
                          description: "The price of a million input tokens. Required. Change: live."
                          format: double
                          maximum: 1000000000.0
                          minimum: 0.0
                          type: number
                        model:
                          description: "A value of llm:model; * stands for any text. Required. Change: live."
                          maxLength: 128
                          minLength: 1
                          type: string
                        output:
                          description: "The price of a million output tokens. Required. Change: live."
                          format: double
                          maximum: 1000000000.0
                          minimum: 0.0
                          type: number
                      required:
                      - input
                      - model
                      - output
                      type: object
                    maxItems: 200
                    type: array
                    x-kubernetes-list-type: atomic
                  queryConcurrency:
                    description: "Queries of a tenant that run at once on a node. Default: the node's, 20. Change: live."
                    format: int32
                    maximum: 10000.0
                    minimum: 1.0
                    type: integer
                  redact:
                    description: "Rules that drop, hash or replace secrets before a span of any tenant is stored. Default: none. Change: live."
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
                    description: "The default rules of redaction that are switched off. The others apply after redact. Default: none. Change: live."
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
                  redactKeySecretName:
                    description: "Name of a Secret whose key `key` has the key of hash: a line of 32 characters or more, and then any former keys. Default: none. Change: rolling restart; the Secret's content is reloaded live."
                    maxLength: 253
                    minLength: 1
                    type: string
                  sampling:
                    description: "Sampling of each tenant at ingestion. Default: every trace is kept. Change: live."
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
                    description: "Strategies for the SDKs of each tenant, served by receivers.jaeger. Default: none. Change: live."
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
                    description: "Saved queries for the readers of every tenant, who cannot change them. Default: none. Change: live."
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
                    has(self.maxSearchRange), has(self.maxTraceBytes), has(self.maximum), has(self.prices),
                    has(self.queryConcurrency), has(self.redact), has(self.redactDisabled),
                    has(self.redactKeySecretName), has(self.sampling), has(self.samplingStrategies),
                    has(self.savedQueries)].filter(isSet, isSet))
              links:
                description: "Links from the web UI to other tools, such as a pod's dashboard or a runbook. Default: none. Change: live."
                items:
                  description: A link from the web UI to another tool.
                  properties:
                    name:
                      description: "The text of the link. Required. Change: live."
                      maxLength: 64
                      minLength: 1
                      type: string
                    pages:
                      description: "The pages that show the link. Default: all. Change: live."
                      items:
                        description: A page of the web UI that has links.
                        enum:
                        - span
                        - service
                        - incident
                        type: string
                      maxItems: 3
                      type: array
                      x-kubernetes-list-type: set
                    url:
                      description: "The address, with placeholders such as {service}; the link is shown where each has a value. Required. Change: live."
                      maxLength: 4096
                      pattern: ^https?://
                      type: string
                  required:
                  - name
                  - url
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              nodeSelector:
                additionalProperties:
                  maxLength: 1024
                  type: string
                description: "Labels that a machine needs to run a node. Default: none. Change: rolling restart."
                maxProperties: 32
                type: object
              observability:
                description: Monitoring and logging of the store itself.
                properties:
                  logFormat:
                    default: json
                    description: "Form of the nodes' log lines. Default: json. Change: rolling restart."
                    enum:
                    - text
                    - json
                    type: string
                  logLevel:
                    default: info
                    description: "Minimum level of the nodes' log lines. Default: info. Change: rolling restart."
                    enum:
                    - error
                    - warn
                    - info
                    - debug
                    - trace
                    type: string
                  podMonitor:
                    description: "Prometheus operator's PodMonitor, for a Prometheus that selects PodMonitors. Default: none."
                    properties:
                      enabled:
                        default: Auto
                        description: "When the object is created; Auto: if the CRD of PodMonitor is installed and the CRD of ServiceMonitor is not. Default: Auto. Change: live."
                        enum:
                        - Auto
                        - Always
                        - Never
                        type: string
                      labels:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Labels by which Prometheus selects it. Default: the labels that a Prometheus resource selects. Change: live."
                        maxProperties: 32
                        type: object
                    type: object
                  prometheusRule:
                    description: Alerts.
                    properties:
                      disabledAlerts:
                        description: "Alerts that are left out, by name. Default: none. Change: live."
                        items:
                          maxLength: 63
                          minLength: 1
                          type: string
                        maxItems: 32
                        type: array
                        x-kubernetes-list-type: set
                      enabled:
                        default: Auto
                        description: "When the object is created; Auto: if its CRD is installed. Default: Auto. Change: live."
                        enum:
                        - Auto
                        - Always
                        - Never
                        type: string
                      labels:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Labels by which Prometheus selects it. Default: the labels that a Prometheus resource selects. Change: live."
                        maxProperties: 32
                        type: object
                      runbook:
                        description: "Page with a section for each alert, to which the annotation runbook_url of each leads. Default: the runbook of this project. Change: live."
                        maxLength: 1024
                        minLength: 1
                        pattern: ^https?://
                        type: string
                    type: object
                  serviceMonitor:
                    description: Prometheus operator's ServiceMonitor.
                    properties:
                      enabled:
                        default: Auto
                        description: "When the object is created; Auto: if its CRD is installed. Default: Auto. Change: live."
                        enum:
                        - Auto
                        - Always
                        - Never
                        type: string
                      interval:
                        default: 30s
                        description: "Time between two scrapes. Default: 30s. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                      labels:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Labels by which Prometheus selects it. Default: the labels that a Prometheus resource selects. Change: live."
                        maxProperties: 32
                        type: object
                    type: object
                type: object
              paused:
                default: false
                description: "Pauses reconciliation; the status is still updated. The annotation tracing.vivace.dev/paused: \"true\" does the same. Default: false. Change: live."
                type: boolean
              persistence:
                description: The nodes' volumes.
                properties:
                  accessModes:
                    default:
                    - ReadWriteOnce
                    description: "Access modes of the volumes. Default: [\"ReadWriteOnce\"]. Change: immutable."
                    items:
                      maxLength: 16
                      pattern: ^(ReadWriteOnce|ReadWriteOncePod|ReadWriteMany)$
                      type: string
                    maxItems: 2
                    minItems: 1
                    type: array
                    x-kubernetes-list-type: atomic
                  autoReplaceAfter:
                    default: 30m
                    description: "How long a node may be without its volume, or wait for one on a drained machine, before the operator replaces it. 0s turns replacement off. A node is replaced only if all its data has another copy. Default: 30m. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  maxSize:
                    description: "Size up to which a volume grows by itself, by half whenever it is three quarters full. The storage class must allow expansion. Default: none, nothing grows. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  size:
                    description: "Size of one node's volume; the log may take 60 % of it. Default: by size (demo 10Gi, small 20Gi, medium 50Gi, large 100Gi). Change: volumes grow in place, then a rolling restart; a smaller size applies to new volumes."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  storageClassName:
                    description: "Storage class. Default: the cluster's default class. Change: live; with three copies or more, nodes get volumes of the new class one at a time."
                    maxLength: 253
                    minLength: 1
                    type: string
                  whenScaled:
                    default: Delete
                    description: "Whether the volume of a node removed by a scale-down is deleted, an hour after it handed over its data. When the resource is deleted, deletionPolicy decides. Default: Delete. Change: live."
                    enum:
                    - Delete
                    - Retain
                    type: string
                type: object
                x-kubernetes-validations:
                - fieldPath: .size
                  message: "must be at least 1Gi: the log alone needs eight segments of 64 MiB"
                  reason: FieldValueInvalid
                  rule: "!has(self.size) || !quantity(self.size).isLessThan(quantity('1Gi'))"
                - fieldPath: .maxSize
                  message: "must not be below size, because volumes never shrink: raise it, or leave it out so that nothing grows by itself"
                  reason: FieldValueInvalid
                  rule: "!has(self.maxSize) || !quantity(self.maxSize).isLessThan(quantity(has(self.size) ? self.size : '1Gi'))"
              podTemplate:
                description: "Overlay for the pod template: affinity, variables, more containers and volumes."
                properties:
                  metadata:
                    description: Labels and annotations of the pods.
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Annotations in addition to the operator's. Default: none. Change: rolling restart."
                        maxProperties: 32
                        type: object
                      labels:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Labels in addition to the operator's. Default: none. Change: rolling restart."
                        maxProperties: 32
                        type: object
                    type: object
                  spec:
                    description: "Part of a Kubernetes PodSpec; lists of named items are merged by name. With a wrong type or a new unknown key, the last good template stays in effect. Default: nothing. Change: rolling restart."
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                type: object
              priorityClassName:
                description: "PriorityClass of the pods. Default: the default PriorityClass of Kubernetes. Change: rolling restart."
                maxLength: 253
                minLength: 1
                type: string
              query:
                description: Query APIs beside Tempo's.
                properties:
                  jaeger:
                    description: "Jaeger's API: on ports 16686 and 16685, and below /jaeger on 3200."
                    properties:
                      enabled:
                        default: false
                        description: "Whether the nodes answer it. Default: false. Change: rolling restart."
                        type: boolean
                    type: object
                  zipkin:
                    description: "Zipkin's API: below /zipkin on port 3200, and on 9411 if its receiver is enabled."
                    properties:
                      enabled:
                        default: false
                        description: "Whether the nodes answer it. Default: false. Change: rolling restart."
                        type: boolean
                    type: object
                type: object
              raft:
                description: The Raft group for cluster membership.
                properties:
                  voters:
                    description: "Number of voters; all other nodes are learners. Default: 1 with up to 2 nodes, 5 from 9 nodes on, else 3. Change: rolling restart."
                    format: int32
                    maximum: 7.0
                    minimum: 1.0
                    type: integer
                type: object
                x-kubernetes-validations:
                - fieldPath: .voters
                  message: "must be odd: 1, 3, 5 or 7; an even number of voters survives no more losses than one less"
                  reason: FieldValueInvalid
                  rule: "!has(self.voters) || self.voters % 2 == 1"
              receivers:
                description: Which protocols the Services offer.
                properties:
                  jaeger:
                    description: Jaeger's protocols.
                    properties:
                      enabled:
                        default: false
                        description: "Opens gRPC (14250), Thrift over HTTP (14268) and remote sampling (5778). Default: false. Change: rolling restart."
                        type: boolean
                      tenant:
                        description: "Tenant of the spans that arrive over UDP. Required for udp with auth.mode Header. Change: rolling restart."
                        maxLength: 150
                        minLength: 1
                        type: string
                      udp:
                        default: false
                        description: "Also opens the agent's UDP ports (6831, 6832), which have no authentication. Default: false. Change: rolling restart."
                        type: boolean
                    type: object
                  otlp:
                    description: OpenTelemetry's own protocol.
                    properties:
                      grpc:
                        description: OTLP over gRPC.
                        properties:
                          enabled:
                            default: true
                            description: "Whether the Services offer it. Default: true. Change: live."
                            type: boolean
                          port:
                            default: 4317
                            description: "Port of the Services. Default: 4317. Change: live."
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            type: integer
                        type: object
                      http:
                        description: OTLP over HTTP.
                        properties:
                          allowedOrigins:
                            description: "Origins of web pages whose browsers may send spans: https://shop.example, or a pattern in which * stands for any characters, https://*.shop.example. Default: none. Change: rolling restart."
                            items:
                              maxLength: 300
                              minLength: 1
                              type: string
                            maxItems: 64
                            type: array
                            x-kubernetes-list-type: set
                          enabled:
                            default: true
                            description: "Whether the Services offer it. Default: true. Change: live."
                            type: boolean
                          port:
                            default: 4318
                            description: "Port of the Services. Default: 4318. Change: live."
                            format: int32
                            maximum: 65535.0
                            minimum: 1.0
                            type: integer
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .grpc.enabled
                      message: one of grpc and http must be enabled, or no spans could be received
                      reason: FieldValueInvalid
                      rule: "(has(self.grpc) && has(self.grpc.enabled) ? self.grpc.enabled : true) || (has(self.http) && has(self.http.enabled) ? self.http.enabled : true)"
                    - fieldPath: .http.port
                      message: grpc and http need ports of their own, and 3200 is the query port
                      reason: FieldValueInvalid
                      rule: "(has(self.http) && has(self.http.port) ? self.http.port : 4318) != (has(self.grpc) && has(self.grpc.port) ? self.grpc.port : 4317) && (has(self.http) && has(self.http.port) ? self.http.port : 4318) != 3200 && (has(self.grpc) && has(self.grpc.port) ? self.grpc.port : 4317) != 3200"
                  xray:
                    description: The protocols of AWS X-Ray.
                    properties:
                      enabled:
                        default: false
                        description: "Opens port 2000 for TCP and for UDP, which has no authentication. Default: false. Change: rolling restart."
                        type: boolean
                      tenant:
                        description: "Tenant of the segments. Required with auth.mode Header. Change: rolling restart."
                        maxLength: 150
                        minLength: 1
                        type: string
                    type: object
                  zipkin:
                    description: Zipkin's protocols.
                    properties:
                      enabled:
                        default: false
                        description: "Opens port 9411. Default: false. Change: rolling restart."
                        type: boolean
                    type: object
                type: object
              remoteClusters:
                description: "The other clusters that a query may cover, for example in other regions. Default: none."
                properties:
                  clusters:
                    description: "The clusters, at most 16 for each local tenant. Default: none. Change: live; rolling restart for a new Secret or ConfigMap."
                    items:
                      description: One tenant of another cluster.
                      properties:
                        allowPlaintext:
                          description: "Allows a url with http://, over which the token and the answers travel unencrypted. Default: false. Change: live."
                          type: boolean
                        caConfigMapRef:
                          description: "CAs that are trusted for its certificate. Default: the system's root CAs. Change: rolling restart; the ConfigMap's content is reloaded live."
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
                        calledServices:
                          description: "The services that one of the two clusters calls in the other. Their requests without a parent do not count as requests of users. Default: none. Change: live."
                          items:
                            maxLength: 253
                            minLength: 1
                            type: string
                          maxItems: 64
                          type: array
                        localTenant:
                          default: single-tenant
                          description: "The id of the tenant in this cluster whose readers may query it. Default: single-tenant. Change: live."
                          maxLength: 64
                          minLength: 1
                          type: string
                        name:
                          description: "Its name in requests and grants, and its value of resource.vivace.source. Required. Change: live."
                          maxLength: 63
                          minLength: 1
                          pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                          type: string
                        tenant:
                          description: "The id of the tenant to read there. Default: the only tenant of the token. Change: live."
                          maxLength: 150
                          minLength: 1
                          type: string
                        tokenSecretRef:
                          description: "Key of a Secret with a token that may read there. Default: no token. Change: rolling restart; another token in the same Secret is reloaded live."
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
                        url:
                          description: "The address of its query API. Required. Change: live."
                          maxLength: 512
                          pattern: ^https?://[^ ?#@]+$
                          type: string
                      required:
                      - name
                      - url
                      - localTenant
                      type: object
                    maxItems: 256
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    - localTenant
                    x-kubernetes-list-type: map
                  localName:
                    default: local
                    description: "The name of this cluster in requests, and its value of resource.vivace.source. Default: local. Change: live."
                    maxLength: 63
                    minLength: 1
                    pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                    type: string
                  timeout:
                    description: "The longest wait for a remote cluster. Default: 20s. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                type: object
              replicas:
                description: "Number of nodes in all zones together. Default: by size (demo 1, small 3, medium 6, large 12). Leave it out where autoscaling.mode is Operator; with External, HPA or KEDA sets it through the scale subresource. Change: live, one node at a time; nodes are drained before they are removed."
                format: int32
                maximum: 200.0
                minimum: 1.0
                type: integer
              replicationFactor:
                description: "Copies of spans that are not in the bucket yet: 1, 3 or 5. Default: by size (demo 1, else 3). Change: rolling restart; a lower factor takes effect for a shard when it next moves."
                format: int32
                maximum: 5.0
                minimum: 1.0
                type: integer
              resources:
                description: CPU and memory of one node.
                properties:
                  limits:
                    additionalProperties:
                      description: Quantity is a fixed-point representation of a number.
                      x-kubernetes-int-or-string: true
                    description: "Resource limits. Default: by size, memory only (demo 1Gi, else as requested). Change: rolling restart."
                    maxProperties: 8
                    type: object
                  requests:
                    additionalProperties:
                      description: Quantity is a fixed-point representation of a number.
                      x-kubernetes-int-or-string: true
                    description: "Resource requests. Default: by size (demo 250m and 512Mi, small 1 and 2Gi, medium 2 and 4Gi, large 4 and 8Gi). Change: rolling restart."
                    maxProperties: 8
                    type: object
                type: object
              retention:
                description: How long spans are kept.
                nullable: true
                properties:
                  archive:
                    description: "Traces that readers keep beyond the retention. Default: none may be archived. Change: live."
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
                    description: "Retention of tenants that set none. Default: 14d. Change: live."
                    maxLength: 35
                    minLength: 2
                    nullable: true
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  deleteGrace:
                    default: 1h
                    description: "How long a replaced or expired block stays in the bucket. It must be longer than the longest query. Default: 1h. Change: rolling restart."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  erase:
                    description: "TraceQL searches; a trace that one of them finds is hidden, then removed from bucket and logs, which condition Erased reports. Name the attribute, not the secret. Default: none. Change: live."
                    items:
                      maxLength: 4096
                      minLength: 1
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                    x-kubernetes-list-type: atomic
                  keep:
                    description: "TraceQL searches; a trace that one of them finds stays whole after thinAfter. Default: none. Change: live."
                    items:
                      maxLength: 4096
                      minLength: 1
                      type: string
                    maxItems: 32
                    nullable: true
                    type: array
                    x-kubernetes-list-type: atomic
                  keepPercent:
                    description: "Percent of all other traces that stay after thinAfter; with 0 and no keep, only summaries stay. Default: none, so that thinAfter needs keep. Change: live."
                    format: double
                    maximum: 100.0
                    minimum: 0.0
                    nullable: true
                    type: number
                  maxBytes:
                    description: "Size budget of all tenants together: above this size the oldest blocks are deleted, but never the blocks of the last hour. Default: none. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  maxBytesPerTenant:
                    description: "Size budget of each tenant. A TracingTenant may set a lower retention.maxBytes; a higher one is clamped. Default: none. Change: live."
                    maxLength: 18
                    pattern: >-
                      ^([1-9][0-9]{0,11}|([1-9][0-9]{0,11}([.][0-9]{1,3})?|0[.]([1-9][0-9]{0,2}|0[1-9][0-9]?|00[1-9]))(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P))$
                    type: string
                  maximum:
                    description: "Longest retention of a TracingTenant; a longer one is clamped, which the tenant's status reports. Default: no bound. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  thinAfter:
                    description: "Age after which only the traces of keep and keepPercent remain; rates and percentiles still count all spans. A value that is not below the retention switches it off. Default: all traces stay. Change: live."
                    maxLength: 35
                    minLength: 2
                    nullable: true
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                type: object
                x-kubernetes-validations:
                - fieldPath: .maximum
                  message: must not be below default
                  reason: FieldValueInvalid
                  rule: "!has(self.maximum) || (int('0' + self.maximum.find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + self.maximum.find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + self.maximum.find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + self.maximum.find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + self.maximum.find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + self.maximum.find('[0-9]+s').find('[0-9]+')) * 1) >= (int('0' + (has(self.default) ? self.default : '14d').find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + (has(self.default) ? self.default : '14d').find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + (has(self.default) ? self.default : '14d').find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + (has(self.default) ? self.default : '14d').find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + (has(self.default) ? self.default : '14d').find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + (has(self.default) ? self.default : '14d').find('[0-9]+s').find('[0-9]+')) * 1)"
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
                    size(dyn(self)) == size([has(self.archive), has(self.default),
                    has(self.deleteGrace), has(self.erase), has(self.keep), has(self.keepPercent),
                    has(self.maxBytes), has(self.maxBytesPerTenant), has(self.maximum),
                    has(self.thinAfter)].filter(isSet, isSet))
              rollouts:
                description: Applications whose rollouts are judged by their traces.
                properties:
                  workloads:
                    description: "Deployments and Argo Rollouts as NAMESPACE/NAME or NAMESPACE/*, in a cluster without tenants. Needs the chart's rbac.rollouts. Default: none. Change: live."
                    items:
                      maxLength: 317
                      pattern: ^[a-z0-9][-a-z0-9]*/([*]|[a-z0-9][-a-z0-9.]*)$
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: set
                type: object
              scanners:
                description: "A pool of pods without volumes that scan blocks for large queries, and whose number follows that work. Default: none, and the nodes scan all blocks. Change: live; a standalone node restarts once."
                properties:
                  credentials:
                    description: "Credentials for the bucket, which need only the right to read. Default: storage.credentials."
                    properties:
                      azureClientId:
                        description: "Client id of the managed identity. Required with Azure and mode WorkloadIdentity, allowed with NodeIdentity. Change: rolling restart."
                        maxLength: 36
                        pattern: ^[0-9a-fA-F-]{36}$
                        type: string
                      gcpServiceAccount:
                        description: "Google service account that the ServiceAccount impersonates; with GCS and mode WorkloadIdentity. Default: the ServiceAccount itself is granted access. Change: rolling restart."
                        maxLength: 320
                        pattern: ^[^@]+@[^@]+$
                        type: string
                      mode:
                        default: Static
                        description: "Source of the credentials. Default: Static. Change: rolling restart."
                        enum:
                        - Static
                        - WorkloadIdentity
                        - PodIdentity
                        - NodeIdentity
                        type: string
                      roleArn:
                        description: "IAM role that the ServiceAccount assumes. Required with S3 and mode WorkloadIdentity, and only then. Change: rolling restart."
                        maxLength: 2048
                        pattern: ^arn:[^:]+:iam::[0-9]+:role/.+$
                        type: string
                      secretKeys:
                        description: >-
                          The names of the keys in that Secret, if they are not the usual ones; with mode
                          Static and only then.
                        properties:
                          accessKeyId:
                            description: "The access key id of S3. Default: access_key_id. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          accountKey:
                            description: "The account key of Azure. Default: account_key. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          secretAccessKey:
                            description: "The secret access key of S3. Default: access_key_secret. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          serviceAccountKey:
                            description: "The service account key of GCS. Default: key.json. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          sessionToken:
                            description: "The session token of S3. Default: session_token, if the Secret has that key. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                        type: object
                      secretRef:
                        description: "Secret with the keys, with mode Static and only then. S3: access_key_id, access_key_secret and session_token where there is one. GCS: key.json. Azure: account_key. Change: rolling restart; other keys in the same Secret are reloaded live with S3."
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
                  maxReplicas:
                    default: 4
                    description: "Maximum number of scanners. A query's default scan budget assumes this many scanners, so with mode External, set it to the autoscaler's maximum. Default: 4. Change: live."
                    format: int32
                    maximum: 500.0
                    minimum: 1.0
                    type: integer
                  minReplicas:
                    default: 0
                    description: "Number of scanners that run without load; only with mode Operator. Default: 0. Change: live."
                    format: int32
                    maximum: 500.0
                    minimum: 0.0
                    type: integer
                  mode:
                    default: Operator
                    description: "The source of the number of scanners. With External, an HPA or KEDA scales the Deployment NAME-scanners. Default: Operator. Change: live."
                    enum:
                    - Operator
                    - External
                    type: string
                  nodeSelector:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: "Labels that a machine needs to run a scanner; spec.nodeSelector does not apply. Default: none. Change: scanners restart."
                    maxProperties: 32
                    type: object
                  podTemplate:
                    description: >-
                      Overlay for the scanners' pod template, whose container is called scanner;
                      spec.podTemplate does not apply.
                    properties:
                      metadata:
                        description: Labels and annotations of the pods.
                        properties:
                          annotations:
                            additionalProperties:
                              maxLength: 1024
                              type: string
                            description: "Annotations in addition to the operator's. Default: none. Change: rolling restart."
                            maxProperties: 32
                            type: object
                          labels:
                            additionalProperties:
                              maxLength: 1024
                              type: string
                            description: "Labels in addition to the operator's. Default: none. Change: rolling restart."
                            maxProperties: 32
                            type: object
                        type: object
                      spec:
                        description: "Part of a Kubernetes PodSpec; lists of named items are merged by name. With a wrong type or a new unknown key, the last good template stays in effect. Default: nothing. Change: rolling restart."
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                    type: object
                  priorityClassName:
                    description: "PriorityClass of the scanners. Default: the default PriorityClass of Kubernetes. Change: scanners restart."
                    maxLength: 253
                    minLength: 1
                    type: string
                  resources:
                    description: CPU and memory of one scanner.
                    properties:
                      limits:
                        additionalProperties:
                          description: Quantity is a fixed-point representation of a number.
                          x-kubernetes-int-or-string: true
                        description: "Resource limits. Default: by size, memory only (demo 1Gi, else as requested). Change: rolling restart."
                        maxProperties: 8
                        type: object
                      requests:
                        additionalProperties:
                          description: Quantity is a fixed-point representation of a number.
                          x-kubernetes-int-or-string: true
                        description: "Resource requests. Default: by size (demo 250m and 512Mi, small 1 and 2Gi, medium 2 and 4Gi, large 4 and 8Gi). Change: rolling restart."
                        maxProperties: 8
                        type: object
                    type: object
                  scaleDown:
                    description: How scanners are removed; only with mode Operator.
                    properties:
                      stabilization:
                        default: 5m
                        description: "How long queries must have needed fewer scanners before any is removed. Default: 5m. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                    type: object
                  serviceAccount:
                    description: "The account the scanners run as. Default: one of their own if they have credentials of their own, else the nodes'."
                    properties:
                      annotations:
                        additionalProperties:
                          maxLength: 1024
                          type: string
                        description: "Annotations in addition to the ones that the credentials' mode requires. Default: none. Change: live."
                        maxProperties: 32
                        type: object
                      create:
                        default: true
                        description: "Whether the operator creates the ServiceAccount. Default: true. Change: live."
                        type: boolean
                      name:
                        description: "Its name. Default: NAME-scanners. Change: scanners restart."
                        maxLength: 253
                        minLength: 1
                        type: string
                    type: object
                    x-kubernetes-validations:
                    - fieldPath: .name
                      message: name the account that the scanners shall use, or let the operator create one
                      reason: FieldValueRequired
                      rule: "(has(self.create) ? self.create : true) || has(self.name)"
                  tlsSecretRef:
                    description: "Secret with the scanners' tls.crt, tls.key and ca.crt; with tls.mode Secret, and only then. Change: scanners restart; the Secret's content is reloaded live."
                    properties:
                      name:
                        description: Name of the object.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  tolerations:
                    description: "Taints that scanners tolerate, for example on spot machines; spec.tolerations does not apply. Default: none. Change: scanners restart."
                    items:
                      description: >-
                        The pod this Toleration is attached to tolerates any taint that matches the
                        triple <key,value,effect> using the matching operator <operator>.
                      properties:
                        effect:
                          description: >-
                            Effect indicates the taint effect to match. Empty means match all taint
                            effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                          maxLength: 1024
                          type: string
                        key:
                          description: >-
                            Key is the taint key that the toleration applies to. Empty means match all
                            taint keys. If the key is empty, operator must be Exists; this combination means to
                            match all values and all keys.
                          maxLength: 1024
                          type: string
                        operator:
                          description: >-
                            Operator represents a key's relationship to the value. Valid operators are
                            Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                            that a pod can tolerate all taints of a particular category.
                          maxLength: 1024
                          type: string
                        tolerationSeconds:
                          description: >-
                            TolerationSeconds represents the period of time the toleration (which must be
                            of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                            default, it is not set, which means tolerate the taint forever (do not evict). Zero
                            and negative values will be treated as 0 (evict immediately) by the system.
                          format: int64
                          type: integer
                        value:
                          description: >-
                            Value is the taint value the toleration matches to. If the operator is Exists,
                            the value should be empty, otherwise just a regular string.
                          maxLength: 1024
                          type: string
                      type: object
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
                x-kubernetes-validations:
                - fieldPath: .maxReplicas
                  message: must be at least minReplicas
                  reason: FieldValueInvalid
                  rule: "(has(self.maxReplicas) ? self.maxReplicas : 4) >= (has(self.minReplicas) ? self.minReplicas : 0)"
              serviceAccount:
                description: The account the nodes run as.
                properties:
                  annotations:
                    additionalProperties:
                      maxLength: 1024
                      type: string
                    description: "Annotations in addition to the ones that credentials.mode requires. Default: none. Change: live."
                    maxProperties: 32
                    type: object
                  create:
                    default: true
                    description: "Whether the operator creates the ServiceAccount. Default: true. Change: rolling restart."
                    type: boolean
                  name:
                    description: "Its name. Default: the cluster's name. Change: rolling restart."
                    maxLength: 253
                    minLength: 1
                    type: string
                type: object
              size:
                default: small
                description: "Size preset: the defaults of replicas, replication factor, resources and volumes. Explicit fields take precedence. Default: small. Change: as for the fields it fills in."
                enum:
                - demo
                - small
                - medium
                - large
                type: string
              spanMetrics:
                description: Metrics from spans, for Prometheus.
                properties:
                  dimensions:
                    description: "Attributes that are labels of traces_spanmetrics_calls_total and the related series. Default: none. Change: live."
                    items:
                      maxLength: 256
                      minLength: 1
                      type: string
                    maxItems: 50
                    type: array
                    x-kubernetes-list-type: set
                  enabled:
                    default: Auto
                    description: "Whether the metrics are generated; Auto: if remoteWrite names a receiver. Default: Auto. Change: live."
                    enum:
                    - Auto
                    - Always
                    - Never
                    type: string
                  histograms:
                    default: Classic
                    description: "Form of the histograms. Default: Classic. Change: live."
                    enum:
                    - Both
                    - Classic
                    - Native
                    type: string
                  interval:
                    default: 15s
                    description: "Time between two samples of a series, from 1s to 5m. Default: 15s. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  maxLabelSets:
                    default: 10000
                    description: "Label sets of each group, tenant and node; further ones are counted together, by service. Default: 10000. Change: live."
                    format: int32
                    maximum: 1000000.0
                    minimum: 1.0
                    type: integer
                  processors:
                    description: "Groups of metrics. Default: span-metrics and service-graphs. Change: live."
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
                    description: "Receivers of Prometheus remote write. Default: none. Change: live."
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
                  scrape:
                    default: Auto
                    description: "Whether Prometheus operator's PodMonitor lets Prometheus scrape them; Auto: if its CRD is installed, the metrics are generated and remoteWrite is empty. Several tenants need auth.access for it; their series have the label tenant. Default: Auto. Change: live."
                    enum:
                    - Auto
                    - Always
                    - Never
                    type: string
                  tenantLabel:
                    description: "Label that names the tenant in the series of remoteWrite. If it is empty, there is no label, and only X-Scope-OrgID identifies the tenant. Default: tenant with auth.mode Header. Change: live."
                    maxLength: 63
                    pattern: ^([a-zA-Z][a-zA-Z0-9_]*)?$
                    type: string
                  tenantTargets:
                    description: "Hosts that a TracingTenant may name in its own remoteWrite, with * for any characters: *.metrics.example. The DNS records of these hosts decide which addresses the nodes call. Default: none. Change: live."
                    items:
                      maxLength: 253
                      minLength: 1
                      pattern: ^[-.*a-zA-Z0-9]+$
                      type: string
                    maxItems: 32
                    type: array
                    x-kubernetes-list-type: set
                type: object
              storage:
                description: The bucket. Required.
                properties:
                  azure:
                    description: Options of Azure Blob Storage; with type Azure and only then.
                    properties:
                      account:
                        description: "Storage account. Required. Change: immutable."
                        maxLength: 24
                        minLength: 3
                        pattern: ^[a-z0-9]+$
                        type: string
                      container:
                        description: "Container. Required. Change: immutable."
                        maxLength: 63
                        minLength: 3
                        pattern: ^[a-z0-9][a-z0-9-]*[a-z0-9]$
                        type: string
                      endpoint:
                        description: "URL of a store that is not Azure's, with the account in its path. Default: Azure's. Change: rolling restart."
                        maxLength: 512
                        pattern: ^https?://
                        type: string
                    required:
                    - account
                    - container
                    type: object
                  credentials:
                    description: Credentials for the object store. Required except for Filesystem.
                    properties:
                      azureClientId:
                        description: "Client id of the managed identity. Required with Azure and mode WorkloadIdentity, allowed with NodeIdentity. Change: rolling restart."
                        maxLength: 36
                        pattern: ^[0-9a-fA-F-]{36}$
                        type: string
                      gcpServiceAccount:
                        description: "Google service account that the ServiceAccount impersonates; with GCS and mode WorkloadIdentity. Default: the ServiceAccount itself is granted access. Change: rolling restart."
                        maxLength: 320
                        pattern: ^[^@]+@[^@]+$
                        type: string
                      mode:
                        default: Static
                        description: "Source of the credentials. Default: Static. Change: rolling restart."
                        enum:
                        - Static
                        - WorkloadIdentity
                        - PodIdentity
                        - NodeIdentity
                        type: string
                      roleArn:
                        description: "IAM role that the ServiceAccount assumes. Required with S3 and mode WorkloadIdentity, and only then. Change: rolling restart."
                        maxLength: 2048
                        pattern: ^arn:[^:]+:iam::[0-9]+:role/.+$
                        type: string
                      secretKeys:
                        description: >-
                          The names of the keys in that Secret, if they are not the usual ones; with mode
                          Static and only then.
                        properties:
                          accessKeyId:
                            description: "The access key id of S3. Default: access_key_id. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          accountKey:
                            description: "The account key of Azure. Default: account_key. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          secretAccessKey:
                            description: "The secret access key of S3. Default: access_key_secret. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          serviceAccountKey:
                            description: "The service account key of GCS. Default: key.json. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                          sessionToken:
                            description: "The session token of S3. Default: session_token, if the Secret has that key. Change: rolling restart."
                            maxLength: 253
                            pattern: ^[.]?[-_a-zA-Z0-9][-._a-zA-Z0-9]*$
                            type: string
                        type: object
                      secretRef:
                        description: "Secret with the keys, with mode Static and only then. S3: access_key_id, access_key_secret and session_token where there is one. GCS: key.json. Azure: account_key. Change: rolling restart; other keys in the same Secret are reloaded live with S3."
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
                  gcs:
                    description: Options of Google Cloud Storage; with type GCS and only then.
                    properties:
                      bucket:
                        description: "Name of the bucket. Required. Change: immutable."
                        maxLength: 222
                        minLength: 3
                        pattern: ^[a-z0-9][a-z0-9._-]*[a-z0-9]$
                        type: string
                    required:
                    - bucket
                    type: object
                  prefix:
                    description: "Folder in the bucket that belongs to this cluster alone. Default: namespace/name. Change: immutable."
                    maxLength: 256
                    minLength: 1
                    pattern: ^[A-Za-z0-9_-][A-Za-z0-9._-]*(/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$
                    type: string
                  recovery:
                    default: Manual
                    description: "Whether a cluster without volumes, as on a new Kubernetes, is rebuilt from its bucket without a command, and an empty bucket is restored from spec.backup. Default: Manual. Change: live."
                    enum:
                    - Manual
                    - Automatic
                    type: string
                  restoreFrom:
                    description: "Prefix of another cluster in the same bucket, whose blocks this one begins with (namespace/name where that cluster names none). They are copied; the other cluster is not affected. Used only until this cluster is bootstrapped. Default: none, it begins empty. Change: live."
                    maxLength: 256
                    minLength: 1
                    pattern: ^[A-Za-z0-9_-][A-Za-z0-9._-]*(/[A-Za-z0-9_-][A-Za-z0-9._-]*)*$
                    type: string
                  s3:
                    description: Options of S3; with type S3 and only then.
                    properties:
                      bucket:
                        description: "Name of the bucket. Required. Change: immutable."
                        maxLength: 63
                        minLength: 3
                        pattern: ^[a-z0-9][a-z0-9.-]*[a-z0-9]$
                        type: string
                      endpoint:
                        description: "URL of a store that is not Amazon's. Default: Amazon's for the region. Change: rolling restart."
                        maxLength: 512
                        pattern: ^https?://[^/]+/?$
                        type: string
                      forcePathStyle:
                        description: "Use URLs of the form endpoint/bucket/key instead of bucket.endpoint/key. Default: true with an endpoint, false without. Change: rolling restart."
                        type: boolean
                      kmsKeyId:
                        description: "KMS key with which the store encrypts objects. Default: the bucket's own setting. Change: rolling restart."
                        maxLength: 2048
                        minLength: 1
                        type: string
                      region:
                        description: "Region. Default: us-east-1, which most other S3-compatible stores accept too. Change: rolling restart."
                        maxLength: 64
                        minLength: 1
                        type: string
                    required:
                    - bucket
                    type: object
                  tls:
                    description: TLS trust for the object store.
                    properties:
                      caConfigMapRef:
                        description: "ConfigMap with the certificates of the store's CA. Default: the root CAs in the image. Change: rolling restart."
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
                    type: object
                  type:
                    description: "Kind of object store; the block of that name holds its options. Required. Change: immutable, except from Filesystem to a bucket, into which the blocks are then moved."
                    enum:
                    - S3
                    - GCS
                    - Azure
                    - Filesystem
                    type: string
                required:
                - type
                type: object
                x-kubernetes-validations:
                - fieldPath: .s3
                  message: s3 goes with type S3, and only with it
                  reason: FieldValueInvalid
                  rule: has(self.s3) == (self.type == 'S3')
                - fieldPath: .gcs
                  message: gcs goes with type GCS, and only with it
                  reason: FieldValueInvalid
                  rule: has(self.gcs) == (self.type == 'GCS')
                - fieldPath: .azure
                  message: azure goes with type Azure, and only with it
                  reason: FieldValueInvalid
                  rule: has(self.azure) == (self.type == 'Azure')
                - fieldPath: .credentials
                  message: "set the nodes' credentials: credentials: {secretRef: {name: ...}}, or a mode; Filesystem needs none"
                  reason: FieldValueRequired
                  rule: has(self.credentials) == (self.type != 'Filesystem')
                - fieldPath: .credentials.secretRef
                  message: >-
                    credentials.mode Static needs credentials.secretRef.name, a Secret in this
                    namespace
                  reason: FieldValueRequired
                  rule: "!(has(self.credentials)) || (has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') != 'Static' || has(self.credentials.secretRef)"
                - fieldPath: .credentials.secretRef
                  message: a Secret goes with credentials.mode Static, and only with it
                  reason: FieldValueForbidden
                  rule: "!(has(self.credentials) && has(self.credentials.secretRef)) || ((has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') == 'Static')"
                - fieldPath: .credentials.secretKeys
                  message: the keys of a Secret go with credentials.mode Static, and only with it
                  reason: FieldValueForbidden
                  rule: "!(has(self.credentials) && has(self.credentials.secretKeys)) || ((has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') == 'Static')"
                - fieldPath: .credentials.roleArn
                  message: goes with type S3 and credentials.mode WorkloadIdentity, and only with them
                  reason: FieldValueForbidden
                  rule: "!(has(self.credentials) && has(self.credentials.roleArn)) || ((has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') == 'WorkloadIdentity' && self.type == 'S3')"
                - fieldPath: .credentials.azureClientId
                  message: >-
                    goes with type Azure and credentials.mode WorkloadIdentity or NodeIdentity, and
                    only with them
                  reason: FieldValueForbidden
                  rule: "!(has(self.credentials) && has(self.credentials.azureClientId)) || (((has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') == 'WorkloadIdentity' || (has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') == 'NodeIdentity') && self.type == 'Azure')"
                - fieldPath: .credentials.gcpServiceAccount
                  message: goes with type GCS and credentials.mode WorkloadIdentity, and only with them
                  reason: FieldValueForbidden
                  rule: "!(has(self.credentials) && has(self.credentials.gcpServiceAccount)) || ((has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') == 'WorkloadIdentity' && self.type == 'GCS')"
                - fieldPath: .credentials.roleArn
                  message: with S3, credentials.mode WorkloadIdentity needs credentials.roleArn
                  reason: FieldValueRequired
                  rule: "(has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') != 'WorkloadIdentity' || self.type != 'S3' || has(self.credentials.roleArn)"
                - fieldPath: .credentials.azureClientId
                  message: with Azure, credentials.mode WorkloadIdentity needs credentials.azureClientId
                  reason: FieldValueRequired
                  rule: "(has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') != 'WorkloadIdentity' || self.type != 'Azure' || has(self.credentials.azureClientId)"
                - fieldPath: .credentials.mode
                  message: "PodIdentity is EKS's: it goes with type S3 only"
                  reason: FieldValueInvalid
                  rule: "(has(self.credentials) && has(self.credentials.mode) ? self.credentials.mode : 'Static') != 'PodIdentity' || self.type == 'S3'"
                - fieldPath: .restoreFrom
                  message: "names the prefix of another cluster in the same bucket: it cannot be this cluster's own, nor go with type Filesystem"
                  reason: FieldValueInvalid
                  rule: "!has(self.restoreFrom) || (self.type != 'Filesystem' && (!has(self.prefix) || self.restoreFrom != self.prefix))"
              tls:
                description: Certificates between nodes, and between operator and nodes.
                properties:
                  caDuration:
                    default: 1825d
                    description: "Lifetime of the operator's CA; it is rotated after 80 % of it, and both CAs are trusted meanwhile. Default: 1825d. Change: live, with the next CA."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  duration:
                    default: 90d
                    description: "Lifetime of a node's certificate. Default: 90d. Change: live, with the next certificate."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  issuerRef:
                    description: "cert-manager's issuer. Change: live."
                    properties:
                      kind:
                        default: Issuer
                        description: "Issuer, in the same namespace, or ClusterIssuer. Default: Issuer. Change: live."
                        enum:
                        - Issuer
                        - ClusterIssuer
                        type: string
                      name:
                        description: "Name of the issuer. Required. Change: live."
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  mode:
                    default: SelfSigned
                    description: "Where certificates come from. Default: SelfSigned. Change: rolling restart."
                    enum:
                    - Disabled
                    - SelfSigned
                    - CertManager
                    - Secret
                    type: string
                  renewBefore:
                    default: 30d
                    description: "How long before its expiry a certificate is renewed. Default: 30d. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  secretRef:
                    description: "Secret with tls.crt, tls.key and ca.crt. Change: rolling restart; the Secret's content is reloaded live."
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
                x-kubernetes-validations:
                - fieldPath: .issuerRef
                  message: goes with tls.mode CertManager, and only with it
                  reason: FieldValueRequired
                  rule: "has(self.issuerRef) == ((has(self.mode) ? self.mode : 'SelfSigned') == 'CertManager')"
                - fieldPath: .secretRef
                  message: goes with tls.mode Secret, and only with it
                  reason: FieldValueRequired
                  rule: "has(self.secretRef) == ((has(self.mode) ? self.mode : 'SelfSigned') == 'Secret')"
                - fieldPath: .renewBefore
                  message: must be shorter than duration
                  reason: FieldValueInvalid
                  rule: "(int('0' + (has(self.renewBefore) ? self.renewBefore : '30d').find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + (has(self.renewBefore) ? self.renewBefore : '30d').find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + (has(self.renewBefore) ? self.renewBefore : '30d').find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + (has(self.renewBefore) ? self.renewBefore : '30d').find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + (has(self.renewBefore) ? self.renewBefore : '30d').find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + (has(self.renewBefore) ? self.renewBefore : '30d').find('[0-9]+s').find('[0-9]+')) * 1) < (int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+s').find('[0-9]+')) * 1)"
                - fieldPath: .duration
                  message: must be shorter than caDuration
                  reason: FieldValueInvalid
                  rule: "(int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + (has(self.duration) ? self.duration : '90d').find('[0-9]+s').find('[0-9]+')) * 1) < (int('0' + (has(self.caDuration) ? self.caDuration : '1825d').find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' + (has(self.caDuration) ? self.caDuration : '1825d').find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' + (has(self.caDuration) ? self.caDuration : '1825d').find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' + (has(self.caDuration) ? self.caDuration : '1825d').find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' + (has(self.caDuration) ? self.caDuration : '1825d').find('[0-9]+m').find('[0-9]+')) * 60 + int('0' + (has(self.caDuration) ? self.caDuration : '1825d').find('[0-9]+s').find('[0-9]+')) * 1)"
              tolerations:
                description: "Taints that the pods tolerate. Default: none. Change: rolling restart."
                items:
                  description: >-
                    The pod this Toleration is attached to tolerates any taint that matches the
                    triple <key,value,effect> using the matching operator <operator>.
                  properties:
                    effect:
                      description: >-
                        Effect indicates the taint effect to match. Empty means match all taint
                        effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                      maxLength: 1024
                      type: string
                    key:
                      description: >-
                        Key is the taint key that the toleration applies to. Empty means match all
                        taint keys. If the key is empty, operator must be Exists; this combination means to
                        match all values and all keys.
                      maxLength: 1024
                      type: string
                    operator:
                      description: >-
                        Operator represents a key's relationship to the value. Valid operators are
                        Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                        that a pod can tolerate all taints of a particular category.
                      maxLength: 1024
                      type: string
                    tolerationSeconds:
                      description: >-
                        TolerationSeconds represents the period of time the toleration (which must be
                        of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                        default, it is not set, which means tolerate the taint forever (do not evict). Zero
                        and negative values will be treated as 0 (evict immediately) by the system.
                      format: int64
                      type: integer
                    value:
                      description: >-
                        Value is the taint value the toleration matches to. If the operator is Exists,
                        the value should be empty, otherwise just a regular string.
                      maxLength: 1024
                      type: string
                  type: object
                maxItems: 32
                type: array
                x-kubernetes-list-type: atomic
              topology:
                description: Zones and anti-affinity.
                properties:
                  hostAntiAffinity:
                    default: Preferred
                    description: "Whether two nodes may share a machine. Default: Preferred. Change: rolling restart."
                    enum:
                    - Required
                    - Preferred
                    - Disabled
                    type: string
                  zoneKey:
                    default: topology.kubernetes.io/zone
                    description: "Label of a Kubernetes Node that names its zone. Default: topology.kubernetes.io/zone. Change: immutable."
                    maxLength: 317
                    minLength: 1
                    type: string
                  zones:
                    description: "Zones to which the nodes are pinned, an equal share to each. Default: none, and the nodes spread over the zones of the machines as far as these have room. Change: live; nodes are replaced one at a time."
                    items:
                      maxLength: 63
                      minLength: 1
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                      type: string
                    maxItems: 9
                    type: array
                    x-kubernetes-list-type: set
                type: object
              upgrade:
                description: How versions and settings are rolled out.
                properties:
                  finalize:
                    default: Automatic
                    description: "When new formats are switched on; after that rollback is impossible. Default: Automatic. Change: live."
                    enum:
                    - Automatic
                    - Manual
                    type: string
                  maintenanceWindow:
                    description: "When rollouts may begin. Default: always. Change: live."
                    properties:
                      cron:
                        description: "When it opens, in timeZone: minute, hour, day of month, month, day of week. Required. Change: live."
                        maxLength: 128
                        pattern: ^([0-9*,/-]+ ){4}[0-9*,/-]+$
                        type: string
                      duration:
                        default: 2h
                        description: "How long it stays open; a restart that has begun is finished. Default: 2h. Change: live."
                        maxLength: 35
                        minLength: 2
                        pattern: >-
                          ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                        type: string
                      timeZone:
                        description: "A name of the IANA time zone database, such as Europe/Berlin. Default: UTC. Change: live."
                        maxLength: 64
                        minLength: 1
                        type: string
                    required:
                    - cron
                    type: object
                  minReadySeconds:
                    default: 60
                    description: "Seconds a replaced node must be healthy before the next one is replaced. Default: 60. Change: live."
                    format: int32
                    maximum: 3600.0
                    minimum: 0.0
                    type: integer
                  partition:
                    default: 0
                    description: "Number of nodes that are not updated, for a canary rollout on the others. Default: 0. Change: live."
                    format: int32
                    maximum: 200.0
                    minimum: 0.0
                    type: integer
                  progressDeadline:
                    default: 30m
                    description: "How long any step of the operator may make no progress before the cluster is reported as stalled. Default: 30m. Change: live."
                    maxLength: 35
                    minLength: 2
                    pattern: >-
                      ^([1-9][0-9]?y)?((0|[1-9][0-9]{0,5})w)?((0|[1-9][0-9]{0,5})d)?((0|[1-9][0-9]{0,5})h)?((0|[1-9][0-9]{0,5})m)?((0|[1-9][0-9]{0,5})s)?$
                    type: string
                  strategy:
                    default: Automatic
                    description: "When pods are replaced. Default: Automatic. Change: live."
                    enum:
                    - Automatic
                    - Manual
                    type: string
                type: object
              version:
                description: "Version of the nodes. At least 0.6.0. Default: the operator's own version. Change: rolling restart, one node at a time; at most one minor version up, and down only until the new version's formats are finalised."
                maxLength: 64
                pattern: ^[0-9]+[.][0-9]+[.][0-9]+(-[0-9A-Za-z.-]+)?$
                type: string
            required:
            - storage
            type: object
            x-kubernetes-validations:
            - fieldPath: .replicas
              message: "leave replicas out where autoscaling.mode is Operator: the operator decides between minReplicas and maxReplicas"
              reason: FieldValueForbidden
              rule: "!has(self.replicas) || (has(self.autoscaling) && has(self.autoscaling.mode) ? self.autoscaling.mode : 'Disabled') != 'Operator'"
            - fieldPath: .replicas
              message: "must be at least replicationFactor (3 by default, 1 with size demo): raise replicas, or set replicationFactor: 1 for a single node"
              reason: FieldValueInvalid
              rule: "!has(self.replicas) || self.replicas >= (has(self.replicationFactor) ? self.replicationFactor : ((has(self.size) ? self.size : 'small') == 'demo' ? 1 : 3))"
            - fieldPath: .replicas
              message: must be at least raft.voters
              reason: FieldValueInvalid
              rule: "!has(self.replicas) || self.replicas >= (has(self.raft) && has(self.raft.voters) ? self.raft.voters : 1)"
            - fieldPath: .replicationFactor
              message: "must be odd: 1, 3 or 5 copies; a fourth copy survives no more losses than three do"
              reason: FieldValueInvalid
              rule: "!has(self.replicationFactor) || self.replicationFactor % 2 == 1"
            - fieldPath: .replicationFactor
              message: "must not be above the number of topology.zones: every copy is in a zone of its own"
              reason: FieldValueInvalid
              rule: "size((has(self.topology) && has(self.topology.zones) ? self.topology.zones : [])) == 0 || (has(self.replicationFactor) ? self.replicationFactor : ((has(self.size) ? self.size : 'small') == 'demo' ? 1 : 3)) <= size((has(self.topology) && has(self.topology.zones) ? self.topology.zones : []))"
            - fieldPath: .autoscaling.minReplicas
              message: must be at least replicationFactor (3 by default)
              reason: FieldValueInvalid
              rule: "(has(self.autoscaling) && has(self.autoscaling.mode) ? self.autoscaling.mode : 'Disabled') == 'Disabled' || (has(self.autoscaling) && has(self.autoscaling.minReplicas) ? self.autoscaling.minReplicas : 3) >= (has(self.replicationFactor) ? self.replicationFactor : ((has(self.size) ? self.size : 'small') == 'demo' ? 1 : 3))"
            - fieldPath: .topology.zoneKey
              message: "is fixed at creation: pods are bound to their zones by it"
              reason: FieldValueForbidden
              rule: "(has(self.topology) && has(self.topology.zoneKey) ? self.topology.zoneKey : 'topology.kubernetes.io/zone') == (has(oldSelf.topology) && has(oldSelf.topology.zoneKey) ? oldSelf.topology.zoneKey : 'topology.kubernetes.io/zone')"
            - fieldPath: .topology.zones
              message: "cannot change while the blocks are on the node's volume: move them into a bucket first"
              reason: FieldValueForbidden
              rule: "!(self.storage.type == 'Filesystem' || oldSelf.storage.type == 'Filesystem') || (has(oldSelf.topology) && has(oldSelf.topology.zones) ? oldSelf.topology.zones : []) == (has(self.topology) && has(self.topology.zones) ? self.topology.zones : [])"
            - fieldPath: .raft.voters
              message: "may change by one step of two at a time: 1, 3, 5, 7"
              reason: FieldValueInvalid
              rule: "!has(self.raft) || !has(self.raft.voters) || !has(oldSelf.raft) || !has(oldSelf.raft.voters) || (self.raft.voters - oldSelf.raft.voters <= 2 && oldSelf.raft.voters - self.raft.voters <= 2)"
            - fieldPath: .storage.type
              message: "Filesystem is for a single node: set size: demo, or replicas: 1 and replicationFactor: 1, without autoscaling"
              reason: FieldValueForbidden
              rule: "self.storage.type != 'Filesystem' || ((has(self.replicas) ? self.replicas : ((has(self.size) ? self.size : 'small') == 'demo' ? 1 : 3)) == 1 && (has(self.replicationFactor) ? self.replicationFactor : ((has(self.size) ? self.size : 'small') == 'demo' ? 1 : 3)) == 1 && (has(self.autoscaling) && has(self.autoscaling.mode) ? self.autoscaling.mode : 'Disabled') == 'Disabled')"
            - fieldPath: .persistence.storageClassName
              message: "cannot change while the blocks are on the node's volume: move them into a bucket first"
              reason: FieldValueForbidden
              rule: "!(self.storage.type == 'Filesystem' || oldSelf.storage.type == 'Filesystem') || (has(oldSelf.persistence) && has(oldSelf.persistence.storageClassName) ? oldSelf.persistence.storageClassName : '') == (has(self.persistence) && has(self.persistence.storageClassName) ? self.persistence.storageClassName : '')"
            - fieldPath: .persistence.accessModes
              message: is fixed at creation
              reason: FieldValueForbidden
              rule: "(has(self.persistence) && has(self.persistence.accessModes) ? self.persistence.accessModes : ['ReadWriteOnce']) == (has(oldSelf.persistence) && has(oldSelf.persistence.accessModes) ? oldSelf.persistence.accessModes : ['ReadWriteOnce'])"
            - fieldPath: .auth.access.mode
              message: "omitting Required would admit every sender, and could be a mistake: if you intend that, set ProtectReads"
              reason: FieldValueForbidden
              rule: "(has(oldSelf.auth) && has(oldSelf.auth.access) && has(oldSelf.auth.access.mode) ? oldSelf.auth.access.mode : '') != 'Required' || (has(self.auth) && has(self.auth.access) && has(self.auth.access.mode) ? self.auth.access.mode : '') != ''"
            - fieldPath: .auth.access.mode
              message: "must be set with auth.mode Header: use Required, or ProtectReads to let any client send spans for any tenant"
              optionalOldSelf: true
              reason: FieldValueRequired
              rule: "!((has(self.auth) && has(self.auth.mode) ? self.auth.mode : 'None') == 'Header' && (has(self.auth) && has(self.auth.access) && has(self.auth.access.mode) ? self.auth.access.mode : '') == '') || (oldSelf.hasValue() && (has(oldSelf.value().auth) && has(oldSelf.value().auth.mode) ? oldSelf.value().auth.mode : 'None') == 'Header' && (has(oldSelf.value().auth) && has(oldSelf.value().auth.access) && has(oldSelf.value().auth.access.mode) ? oldSelf.value().auth.access.mode : '') == '')"
            - fieldPath: .auth.access.mode
              message: "must be set if exposure makes the nodes reachable from outside: use Required, or ProtectReads to let anybody send spans"
              optionalOldSelf: true
              reason: FieldValueRequired
              rule: "!(((has(self.exposure) && has(self.exposure.service) && has(self.exposure.service.type) ? self.exposure.service.type : 'ClusterIP') != 'ClusterIP' || (has(self.exposure) && has(self.exposure.ingress) && has(self.exposure.ingress.enabled) ? self.exposure.ingress.enabled : false) || (has(self.exposure) && has(self.exposure.gateway) && has(self.exposure.gateway.enabled) ? self.exposure.gateway.enabled : false) || (has(self.exposure) && has(self.exposure.route) && has(self.exposure.route.enabled) ? self.exposure.route.enabled : false)) && (has(self.auth) && has(self.auth.access) && has(self.auth.access.mode) ? self.auth.access.mode : '') == '') || (oldSelf.hasValue() && ((has(oldSelf.value().exposure) && has(oldSelf.value().exposure.service) && has(oldSelf.value().exposure.service.type) ? oldSelf.value().exposure.service.type : 'ClusterIP') != 'ClusterIP' || (has(oldSelf.value().exposure) && has(oldSelf.value().exposure.ingress) && has(oldSelf.value().exposure.ingress.enabled) ? oldSelf.value().exposure.ingress.enabled : false) || (has(oldSelf.value().exposure) && has(oldSelf.value().exposure.gateway) && has(oldSelf.value().exposure.gateway.enabled) ? oldSelf.value().exposure.gateway.enabled : false) || (has(oldSelf.value().exposure) && has(oldSelf.value().exposure.route) && has(oldSelf.value().exposure.route.enabled) ? oldSelf.value().exposure.route.enabled : false)) && (has(oldSelf.value().auth) && has(oldSelf.value().auth.access) && has(oldSelf.value().auth.access.mode) ? oldSelf.value().auth.access.mode : '') == '')"
            - fieldPath: .clientTls.plaintext
              message: "Ingress and Gateway connect to the nodes in plain text: set Allow while exposure.ingress or exposure.gateway is enabled"
              reason: FieldValueForbidden
              rule: "(has(self.clientTls) && has(self.clientTls.plaintext) ? self.clientTls.plaintext : 'Allow') != 'Refuse' || !((has(self.exposure) && has(self.exposure.ingress) && has(self.exposure.ingress.enabled) ? self.exposure.ingress.enabled : false) || (has(self.exposure) && has(self.exposure.gateway) && has(self.exposure.gateway.enabled) ? self.exposure.gateway.enabled : false))"
            - fieldPath: .clientTls.mode
              message: "exposure.route passes TLS on to the nodes: set SelfSigned, CertManager or Secret; OpenShift's service certificate does not cover the routes' hosts"
              reason: FieldValueRequired
              rule: "!(has(self.exposure) && has(self.exposure.route) && has(self.exposure.route.enabled) ? self.exposure.route.enabled : false) || !((has(self.clientTls) && has(self.clientTls.mode) ? self.clientTls.mode : 'SelfSigned') in ['Disabled', 'OpenShift'])"
            - fieldPath: .clientTls.clientCaRef
              message: "auth.access.grants has a certificate: name the ConfigMap with the CAs of client certificates"
              reason: FieldValueRequired
              rule: "!(has(self.auth) && has(self.auth.access) && has(self.auth.access.grants) ? self.auth.access.grants : []).exists(grant, has(grant.certificate)) || (has(self.clientTls) && has(self.clientTls.clientCaRef))"
            - fieldPath: .serviceAccount.name
              message: name the account that the nodes shall use, or let the operator create one
              reason: FieldValueRequired
              rule: "!has(self.serviceAccount) || !has(self.serviceAccount.create) || self.serviceAccount.create || (has(self.serviceAccount.name) && self.serviceAccount.name != '')"
            - fieldPath: .scanners
              message: "scanners read blocks from a bucket: they do not go with storage.type Filesystem"
              reason: FieldValueForbidden
              rule: "!has(self.scanners) || self.storage.type != 'Filesystem'"
            - fieldPath: .scanners
              message: "nodes and scanners connect only over TLS: set tls.mode to SelfSigned, CertManager or Secret"
              reason: FieldValueForbidden
              rule: "!has(self.scanners) || (has(self.tls) && has(self.tls.mode) ? self.tls.mode : 'SelfSigned') != 'Disabled'"
            - fieldPath: .scanners.tlsSecretRef
              message: goes with tls.mode Secret, and only with it
              reason: FieldValueRequired
              rule: "!has(self.scanners) || has(self.scanners.tlsSecretRef) == ((has(self.tls) && has(self.tls.mode) ? self.tls.mode : 'SelfSigned') == 'Secret')"
            - fieldPath: .scanners.tlsSecretRef
              message: "must not be the nodes' Secret, whose key may write and administer: issue a certificate for the scanners"
              reason: FieldValueForbidden
              rule: "!(has(self.scanners) && has(self.scanners.tlsSecretRef)) || self.scanners.tlsSecretRef.name != (has(self.tls) && has(self.tls.secretRef) && has(self.tls.secretRef.name) ? self.tls.secretRef.name : '')"
            - fieldPath: .scanners.credentials.secretRef
              message: >-
                credentials.mode Static needs credentials.secretRef.name, a Secret in this
                namespace
              reason: FieldValueRequired
              rule: "!(has(self.scanners) && has(self.scanners.credentials)) || (has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') != 'Static' || has(self.scanners.credentials.secretRef)"
            - fieldPath: .scanners.credentials.secretRef
              message: a Secret goes with credentials.mode Static, and only with it
              reason: FieldValueForbidden
              rule: "!(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.secretRef)) || ((has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') == 'Static')"
            - fieldPath: .scanners.credentials.secretKeys
              message: the keys of a Secret go with credentials.mode Static, and only with it
              reason: FieldValueForbidden
              rule: "!(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.secretKeys)) || ((has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') == 'Static')"
            - fieldPath: .scanners.credentials.roleArn
              message: goes with type S3 and credentials.mode WorkloadIdentity, and only with them
              reason: FieldValueForbidden
              rule: "!(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.roleArn)) || ((has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') == 'WorkloadIdentity' && self.storage.type == 'S3')"
            - fieldPath: .scanners.credentials.azureClientId
              message: >-
                goes with type Azure and credentials.mode WorkloadIdentity or NodeIdentity, and
                only with them
              reason: FieldValueForbidden
              rule: "!(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.azureClientId)) || (((has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') == 'WorkloadIdentity' || (has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') == 'NodeIdentity') && self.storage.type == 'Azure')"
            - fieldPath: .scanners.credentials.gcpServiceAccount
              message: goes with type GCS and credentials.mode WorkloadIdentity, and only with them
              reason: FieldValueForbidden
              rule: "!(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.gcpServiceAccount)) || ((has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') == 'WorkloadIdentity' && self.storage.type == 'GCS')"
            - fieldPath: .scanners.credentials.roleArn
              message: with S3, credentials.mode WorkloadIdentity needs credentials.roleArn
              reason: FieldValueRequired
              rule: "(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') != 'WorkloadIdentity' || self.storage.type != 'S3' || has(self.scanners.credentials.roleArn)"
            - fieldPath: .scanners.credentials.azureClientId
              message: with Azure, credentials.mode WorkloadIdentity needs credentials.azureClientId
              reason: FieldValueRequired
              rule: "(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') != 'WorkloadIdentity' || self.storage.type != 'Azure' || has(self.scanners.credentials.azureClientId)"
            - fieldPath: .scanners.credentials.mode
              message: "PodIdentity is EKS's: it goes with type S3 only"
              reason: FieldValueInvalid
              rule: "(has(self.scanners) && has(self.scanners.credentials) && has(self.scanners.credentials.mode) ? self.scanners.credentials.mode : 'Static') != 'PodIdentity' || self.storage.type == 'S3'"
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
              rule: "(has(self.retention) && has(self.retention.keep)) || !(has(oldSelf.retention) && has(oldSelf.retention.keep) && size(oldSelf.retention.keep) > 0 && (has(self.retention) && has(self.retention.thinAfter) || (has(self.auth) && has(self.auth.mode) ? self.auth.mode : 'None') == 'Header'))"
            - fieldPath: .retention.keepPercent
              message: "omitting it could delete the sampled traces, and could be a mistake: if you intend that, set keepPercent: 0"
              reason: FieldValueForbidden
              rule: "(has(self.retention) && has(self.retention.keepPercent)) || !(has(oldSelf.retention) && has(oldSelf.retention.keepPercent) && double(oldSelf.retention.keepPercent) > 0.0 && (has(self.retention) && has(self.retention.thinAfter) || (has(self.auth) && has(self.auth.mode) ? self.auth.mode : 'None') == 'Header'))"
            - fieldPath: .auth.access.grants
              message: "omitting the grants would end their views, and could be a mistake: set grants: [] to remove them"
              reason: FieldValueForbidden
              rule: "(has(self.auth) && has(self.auth.access) && has(self.auth.access.grants)) || !(has(oldSelf.auth) && has(oldSelf.auth.access) && has(oldSelf.auth.access.grants) && oldSelf.auth.access.grants.exists(grant, has(grant.spans) || (has(grant.hide) ? size(grant.hide) : 0) > 0))"
            - fieldPath: .auth.access.grants
              message: "a grant would lose spans or hide, which could be a mistake: set hide: [] to hide nothing, and rename a grant to show all spans"
              reason: FieldValueForbidden
              rule: "!(has(self.auth) && has(self.auth.access) && has(self.auth.access.grants) && has(oldSelf.auth) && has(oldSelf.auth.access) && has(oldSelf.auth.access.grants)) || (oldSelf.auth.access.grants.all(old, self.auth.access.grants.all(grant, grant.name != old.name || ((has(grant.spans) || !has(old.spans)) && (has(grant.hide) || !has(old.hide) || size(old.hide) == 0)))))"
            - fieldPath: .auth.access.grants
              message: "a grant would fix fewer attributes of resource, which could be a mistake: if you intend that, rename the grant"
              reason: FieldValueForbidden
              rule: "!(has(self.auth) && has(self.auth.access) && has(self.auth.access.grants) && has(oldSelf.auth) && has(oldSelf.auth.access) && has(oldSelf.auth.access.grants)) || (oldSelf.auth.access.grants.all(old, self.auth.access.grants.all(grant, grant.name != old.name || ((has(grant.resource) ? size(grant.resource) : 0) >= (has(old.resource) ? size(old.resource) : 0)))))"
            - fieldPath: .auth.access.grants
              message: "a grant's jwt would lose its subject or a claim, which could be a mistake: if you intend that, rename the grant"
              reason: FieldValueForbidden
              rule: "!(has(self.auth) && has(self.auth.access) && has(self.auth.access.grants) && has(oldSelf.auth) && has(oldSelf.auth.access) && has(oldSelf.auth.access.grants)) || (oldSelf.auth.access.grants.all(old, self.auth.access.grants.all(grant, grant.name != old.name || (!has(grant.jwt) || !has(old.jwt) || (has(grant.jwt.subject) ? 1 : 0) + (has(grant.jwt.claims) ? size(grant.jwt.claims) : 0) >= (has(old.jwt.subject) ? 1 : 0) + (has(old.jwt.claims) ? size(old.jwt.claims) : 0)))))"
            - fieldPath: .retention.default
              message: "omitting it would shorten the retention, and could be a mistake: if you intend that, set default: 14d"
              reason: FieldValueForbidden
              rule: >-
                (has(self.retention) && has(self.retention.default)) ||
                !(has(oldSelf.retention) && has(oldSelf.retention.default) && (int('0' +
                oldSelf.retention.default.find('[0-9]+y').find('[0-9]+')) * 31536000 + int('0' +
                oldSelf.retention.default.find('[0-9]+w').find('[0-9]+')) * 604800 + int('0' +
                oldSelf.retention.default.find('[0-9]+d').find('[0-9]+')) * 86400 + int('0' +
                oldSelf.retention.default.find('[0-9]+h').find('[0-9]+')) * 3600 + int('0' +
                oldSelf.retention.default.find('[0-9]+m').find('[0-9]+')) * 60 + int('0' +
                oldSelf.retention.default.find('[0-9]+s').find('[0-9]+')) * 1) > 14 * 86400)
            - fieldPath: .auth
              message: "omitting it would merge the tenants, and could be a mistake: if you intend that, set auth.mode: None"
              reason: FieldValueForbidden
              rule: "(has(self.auth)) || !(has(oldSelf.auth) && (has(oldSelf.auth) && has(oldSelf.auth.mode) ? oldSelf.auth.mode : 'None') == 'Header')"
            - fieldPath: .auth.tenancy.namespaceSelector
              message: "would lose a requirement and select more namespaces, which could be a mistake: if you intend that, replace it with the expression {key: kubernetes.io/metadata.name, operator: Exists}"
              reason: FieldValueForbidden
              rule: "!(has(self.auth) && has(self.auth.tenancy) && has(self.auth.tenancy.namespaceSelector) && has(oldSelf.auth) && has(oldSelf.auth.tenancy) && has(oldSelf.auth.tenancy.namespaceSelector)) || ((has(self.auth.tenancy.namespaceSelector.matchLabels) ? size(self.auth.tenancy.namespaceSelector.matchLabels) : 0) + (has(self.auth.tenancy.namespaceSelector.matchExpressions) ? size(self.auth.tenancy.namespaceSelector.matchExpressions) : 0) >= (has(oldSelf.auth.tenancy.namespaceSelector.matchLabels) ? size(oldSelf.auth.tenancy.namespaceSelector.matchLabels) : 0) + (has(oldSelf.auth.tenancy.namespaceSelector.matchExpressions) ? size(oldSelf.auth.tenancy.namespaceSelector.matchExpressions.filter(one, one.key != 'kubernetes.io/metadata.name' || one.operator != 'Exists')) : 0))"
            - fieldPath: .auth.access.senderNamespaceSelector
              message: "would lose a requirement and select more namespaces, which could be a mistake: if you intend that, replace it with the expression {key: kubernetes.io/metadata.name, operator: Exists}"
              reason: FieldValueForbidden
              rule: "!(has(self.auth) && has(self.auth.access) && has(self.auth.access.senderNamespaceSelector) && has(oldSelf.auth) && has(oldSelf.auth.access) && has(oldSelf.auth.access.senderNamespaceSelector)) || ((has(self.auth.access.senderNamespaceSelector.matchLabels) ? size(self.auth.access.senderNamespaceSelector.matchLabels) : 0) + (has(self.auth.access.senderNamespaceSelector.matchExpressions) ? size(self.auth.access.senderNamespaceSelector.matchExpressions) : 0) >= (has(oldSelf.auth.access.senderNamespaceSelector.matchLabels) ? size(oldSelf.auth.access.senderNamespaceSelector.matchLabels) : 0) + (has(oldSelf.auth.access.senderNamespaceSelector.matchExpressions) ? size(oldSelf.auth.access.senderNamespaceSelector.matchExpressions.filter(one, one.key != 'kubernetes.io/metadata.name' || one.operator != 'Exists')) : 0))"
            - message: "auth or limits or retention has no value: set one, or remove the key"
              rule: >-
                size(dyn(self)) == size([has(self.auth), has(self.autoscaling),
                has(self.backup), has(self.clientTls), has(self.commonMetadata), has(self.config),
                has(self.deletionPolicy), has(self.exposure), has(self.grafana), has(self.hibernated),
                has(self.image), has(self.incidents), has(self.limits), has(self.links),
                has(self.nodeSelector), has(self.observability), has(self.paused), has(self.persistence),
                has(self.podTemplate), has(self.priorityClassName), has(self.query), has(self.raft),
                has(self.receivers), has(self.remoteClusters), has(self.replicas),
                has(self.replicationFactor), has(self.resources), has(self.retention), has(self.rollouts),
                has(self.scanners), has(self.serviceAccount), has(self.size), has(self.spanMetrics),
                has(self.storage), has(self.tls), has(self.tolerations), has(self.topology),
                has(self.upgrade), has(self.version)].filter(isSet, isSet))
          status:
            default:
              observedGeneration: -1
            description: The observed state of a cluster.
            properties:
              access:
                description: Access control as the nodes have it.
                properties:
                  authMode:
                    description: The auth.mode that the nodes run; a change takes a restart.
                    enum:
                    - None
                    - Header
                    type: string
                  mode:
                    description: "The mode in the nodes' settings: Observe while an open cluster is not ready for a stricter one."
                    enum:
                    - Open
                    - Observe
                    - ProtectReads
                    - Required
                    type: string
                  secrets:
                    description: The Secrets with the cluster's own tokens for sending and for queries.
                    items:
                      maxLength: 1024
                      type: string
                    maxItems: 2
                    type: array
                    x-kubernetes-list-type: atomic
                  tokensDeliveredBy:
                    description: >-
                      The time by which Grafana and Prometheus have their tokens. An open cluster
                      asks for tokens from then on.
                    format: date-time
                    type: string
                  trustedAccounts:
                    description: >-
                      ServiceAccounts, as NAMESPACE/NAME, that may read the cluster's Secrets. A
                      Grafana or Prometheus in their namespaces gets read tokens without being named.
                    items:
                      maxLength: 1024
                      type: string
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
              appliedSpec:
                description: >-
                  The last valid spec, as JSON. It stays in effect while the spec is invalid or
                  waits for a Job.
                maxLength: 1048576
                type: string
              autoscaling:
                description: State of the autoscaler.
                properties:
                  desiredReplicas:
                    description: "Desired node count; in mode Operator this replaces spec.replicas. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  lastScaleTime:
                    description: When that last changed.
                    format: date-time
                    type: string
                  lastScaleUpTime:
                    description: Time of the last scale-up, which delays a scale-down.
                    format: date-time
                    type: string
                  reason:
                    description: Reason for the current count.
                    maxLength: 1024
                    type: string
                  recommendations:
                    description: >-
                      Recommendations inside the longer of the two stabilisation windows, newest
                      last, thinned out.
                    items:
                      description: The recommended number of pods in one period.
                      properties:
                        at:
                          description: Start of the period.
                          format: date-time
                          type: string
                        high:
                          description: "Highest recommendation in the period. Default: 0."
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                        low:
                          description: "Lowest recommendation in the period. Default: 0."
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: atomic
                  signals:
                    description: The load signals behind it.
                    items:
                      description: One signal.
                      properties:
                        current:
                          description: "Its value per node. Default: 0."
                          format: int64
                          type: integer
                        name:
                          description: The measured quantity.
                          maxLength: 1024
                          type: string
                        target:
                          description: "Its target per node. Default: 0."
                          format: int64
                          type: integer
                      required:
                      - name
                      type: object
                    maxItems: 8
                    type: array
                    x-kubernetes-list-map-keys:
                    - name
                    x-kubernetes-list-type: map
                type: object
              backup:
                description: The backup, with spec.backup.
                properties:
                  lastRepair:
                    description: When a lost or damaged block was last copied back from the backup.
                    format: date-time
                    type: string
                  lastSuccess:
                    description: >-
                      When the newest snapshot was begun. It has the spans that had been flushed or
                      imported by then.
                    format: date-time
                    type: string
                  restoredPercent:
                    description: >-
                      The share of a restore's bytes that are copied; condition Restored has the
                      details.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                type: object
              bootstrapped:
                description: "Whether the ring has been bootstrapped; it is bootstrapped again only on request. Default: false."
                type: boolean
              certificates:
                description: Certificates and their expiry.
                items:
                  description: A certificate and its expiry.
                  properties:
                    name:
                      description: "Its purpose: ca and peer between nodes, scanner for the scanners, client-ca and client for clients."
                      maxLength: 1024
                      type: string
                    notAfter:
                      description: Its expiry.
                      format: date-time
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 8
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              clusterID:
                description: Identity of the cluster, minted once, before its first node is initialised.
                maxLength: 1024
                type: string
              conditions:
                description: Conditions of the cluster.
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
              datasources:
                description: Data sources in Grafana.
                items:
                  description: A data source in Grafana.
                  properties:
                    grant:
                      description: >-
                        The grant whose view it shows; all.clusters for the data source that covers the
                        remote clusters too.
                      maxLength: 1024
                      type: string
                    message:
                      description: The problem and its remedy.
                      maxLength: 1024
                      type: string
                    state:
                      description: Synced, Pending or Failed.
                      maxLength: 1024
                      type: string
                    target:
                      description: "Where it is: operator, sidecar or the URL of a Grafana."
                      maxLength: 1024
                      type: string
                    tenant:
                      description: The tenant whose spans it shows; * for the cluster's own.
                      maxLength: 1024
                      type: string
                    uid:
                      description: Its uid.
                      maxLength: 1024
                      type: string
                  type: object
                maxItems: 512
                type: array
                x-kubernetes-list-type: atomic
              effective:
                description: Effective values, after the size preset, defaults and spec.config.
                properties:
                  image:
                    description: Image of the nodes.
                    maxLength: 1024
                    type: string
                  prefix:
                    description: Folder in the bucket.
                    maxLength: 1024
                    type: string
                  redact:
                    description: The rules of redaction for all tenants, by their labels in metrics.
                    items:
                      maxLength: 1024
                      type: string
                    maxItems: 256
                    type: array
                    x-kubernetes-list-type: atomic
                  replicas:
                    description: Nodes wanted.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  replicationFactor:
                    description: Copies of spans that are not in the bucket yet.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  resources:
                    description: CPU and memory of one node.
                    properties:
                      claims:
                        description: >-
                          Claims lists the names of resources, defined in spec.resourceClaims, that are
                          used by this container. This is an alpha field and requires enabling the
                          DynamicResourceAllocation feature gate. This field is immutable. It can only be set for
                          containers.
                        items:
                          description: ResourceClaim references one entry in PodSpec.ResourceClaims.
                          properties:
                            name:
                              description: >-
                                Name must match the name of one entry in pod.spec.resourceClaims of the Pod
                                where this field is used. It makes that resource available inside a container.
                              maxLength: 1024
                              type: string
                            request:
                              description: >-
                                Request is the name chosen for a request in the referenced claim. If empty,
                                everything from the claim is made available, otherwise only the result of this
                                request.
                              maxLength: 1024
                              type: string
                          required:
                          - name
                          type: object
                        maxItems: 64
                        type: array
                      limits:
                        additionalProperties:
                          description: Quantity is a fixed-point representation of a number.
                          x-kubernetes-int-or-string: true
                        description: "Limits describes the maximum amount of compute resources allowed. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                        maxProperties: 64
                        type: object
                      requests:
                        additionalProperties:
                          description: Quantity is a fixed-point representation of a number.
                          x-kubernetes-int-or-string: true
                        description: "Requests describes the minimum amount of compute resources required. If Requests is omitted for a container, it defaults to Limits if that is explicitly specified, otherwise to an implementation-defined value. Requests cannot exceed Limits. More info: https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/"
                        maxProperties: 64
                        type: object
                    type: object
                  retention:
                    description: How long spans are kept if a tenant sets no retention.
                    maxLength: 1024
                    type: string
                  size:
                    description: A set of defaults.
                    enum:
                    - demo
                    - small
                    - medium
                    - large
                    type: string
                  volumeSize:
                    description: Size of one volume.
                    maxLength: 1024
                    type: string
                  voters:
                    description: Nodes that vote.
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                type: object
              endpoints:
                description: Where to send spans and queries.
                properties:
                  external:
                    description: URLs from outside.
                    items:
                      maxLength: 1024
                      type: string
                    maxItems: 32
                    type: array
                  otlpGrpc:
                    description: host:port for OTLP over gRPC.
                    maxLength: 1024
                    type: string
                  otlpHttp:
                    description: URL for OTLP over HTTP.
                    maxLength: 1024
                    type: string
                  query:
                    description: URL for queries.
                    maxLength: 1024
                    type: string
                type: object
              finalizedVersion:
                description: Version whose formats are switched on; rollback to an older one is impossible.
                maxLength: 1024
                type: string
              formatVersion:
                description: Level of formats on disk and on the wire that is switched on.
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                type: integer
              groups:
                description: Desired pod count of each zone; changes only under an operation.
                items:
                  description: One zone, or the single pool if no zones are set.
                  properties:
                    name:
                      description: >-
                        Name of the zone, shortened where pods' names would be too long; "node" for the
                        one pool.
                      maxLength: 1024
                      type: string
                    pods:
                      description: "Desired pod count. Default: 0."
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      type: integer
                  required:
                  - name
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-map-keys:
                - name
                x-kubernetes-list-type: map
              lastMove:
                description: >-
                  The last attempt to move a node to another machine, zone or storage class,
                  while a move is needed.
                properties:
                  at:
                    description: When the attempt began.
                    format: date-time
                    type: string
                  pod:
                    description: The node's pod.
                    maxLength: 1024
                    type: string
                type: object
              links:
                description: The links between traces, logs and metrics in each Grafana.
                items:
                  description: >-
                    One kind of link in one Grafana; with several data sources, of the one that
                    fares worst.
                  properties:
                    datasourceName:
                      description: Its name.
                      maxLength: 1024
                      type: string
                    datasourceUid:
                      description: The uid of the data source with the logs or the metrics.
                      maxLength: 1024
                      type: string
                    message:
                      description: The evidence, or the line to add.
                      maxLength: 1024
                      type: string
                    name:
                      description: logs, metrics, serviceGraph, logsToTraces or metricsToTraces.
                      maxLength: 1024
                      type: string
                    state:
                      description: Works, Unknown or NeedsSetting.
                      maxLength: 1024
                      type: string
                    target:
                      description: "Where it is: operator, sidecar or the URL of a Grafana."
                      maxLength: 1024
                      type: string
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
              members:
                description: The nodes.
                items:
                  description: One node.
                  properties:
                    lag:
                      description: Entries it is behind the leader.
                      format: int64
                      type: integer
                    lostSince:
                      description: Since when its volume is missing, if it is.
                      format: date-time
                      type: string
                    pod:
                      description: Its pod.
                      maxLength: 1024
                      type: string
                    pvc:
                      description: Its volume claim.
                      maxLength: 1024
                      type: string
                    raftID:
                      description: Its id in the ring; a new disk is a new id.
                      maxLength: 1024
                      type: string
                    ready:
                      description: "Whether its pod is ready. Default: false."
                      type: boolean
                    role:
                      description: "Whether it votes. Default: None."
                      enum:
                      - None
                      - Learner
                      - Voter
                      type: string
                    shards:
                      description: Shards it holds.
                      format: int32
                      maximum: 2147483647.0
                      minimum: -2147483648.0
                      type: integer
                    state:
                      description: "Its lifecycle state. Default: Unreachable."
                      enum:
                      - Joining
                      - Active
                      - Leaving
                      - Drained
                      - Lost
                      - Unreachable
                      type: string
                    version:
                      description: Version it runs.
                      maxLength: 1024
                      type: string
                    walBytes:
                      description: Bytes of log that are not in the bucket yet, rounded up.
                      format: int64
                      type: integer
                    zone:
                      description: "The node's zone: the one it has in topology.zones, or else its machine's zone."
                      maxLength: 1024
                      type: string
                  required:
                  - pod
                  type: object
                maxItems: 400
                type: array
                x-kubernetes-list-map-keys:
                - pod
                x-kubernetes-list-type: map
              observedGeneration:
                description: Generation of the spec that this status is about.
                format: int64
                type: integer
              operation:
                description: The running disruptive operation; only one runs at a time.
                properties:
                  attempts:
                    description: "Number of actions in this operation; each is counted before it runs. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  kind:
                    description: "Kind; a new one starts only when this is None. Default: None."
                    enum:
                    - None
                    - Bootstrap
                    - ScaleUp
                    - ScaleDown
                    - Replace
                    - Resize
                    - RotateCA
                    - Upgrade
                    - Restart
                    - Move
                    type: string
                  startedAt:
                    description: When it began.
                    format: date-time
                    type: string
                  step:
                    description: The current step.
                    maxLength: 1024
                    type: string
                  stepStartedAt:
                    description: When this step began.
                    format: date-time
                    type: string
                  target:
                    description: The target pod, if there is one.
                    maxLength: 1024
                    type: string
                  targetID:
                    description: Raft id of the target member, which is needed after its pod has got a new id.
                    maxLength: 1024
                    type: string
                  targetUID:
                    description: >-
                      Uid of the pod or claim to be replaced, so that its successor is not mistaken
                      for it.
                    maxLength: 1024
                    type: string
                  trouble:
                    description: Error of the last action, if it failed.
                    maxLength: 1024
                    type: string
                type: object
              operatorVersion:
                description: Version of the operator that wrote this.
                maxLength: 1024
                type: string
              ownerID:
                description: >-
                  Id under which the nodes own the bucket's prefix. DeleteAll empties only a
                  prefix that has this owner.
                maxLength: 1024
                type: string
              ownerSeenAt:
                description: >-
                  When another running cluster was last seen to own the prefix; automatic
                  recovery waits from here.
                format: date-time
                type: string
              phase:
                description: The state in one word, for display; tools should read the conditions.
                maxLength: 1024
                type: string
              progressedAt:
                description: >-
                  When the operator last made progress, while it has work left;
                  upgrade.progressDeadline counts from here.
                format: date-time
                type: string
              raft:
                description: The Raft group for cluster membership.
                properties:
                  commitIndex:
                    description: Raft commit index when the status was last written.
                    format: int64
                    type: integer
                  leader:
                    description: Pod that leads.
                    maxLength: 1024
                    type: string
                  learners:
                    description: "Number of members without a vote. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  term:
                    description: Its term.
                    format: int64
                    type: integer
                  unseenSince:
                    description: >-
                      Since when no leader has answered; meanwhile raft, ring and members show the
                      last known state.
                    format: date-time
                    type: string
                  voters:
                    description: Pods that vote.
                    items:
                      maxLength: 1024
                      type: string
                    maxItems: 64
                    type: array
                type: object
              readyReplicas:
                description: "Pods that serve. Default: 0."
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                type: integer
              remoteClusters:
                description: Whether the nodes reach each of spec.remoteClusters.clusters.
                items:
                  description: A remote cluster, as the nodes' last probes have found it.
                  properties:
                    localTenant:
                      description: The tenant of this cluster that may query it.
                      maxLength: 1024
                      type: string
                    message:
                      description: The reason why a node cannot query it.
                      maxLength: 1024
                      type: string
                    name:
                      description: Its name in the spec.
                      maxLength: 1024
                      type: string
                    state:
                      description: Reachable, Unreachable or Unknown.
                      maxLength: 1024
                      type: string
                  type: object
                maxItems: 64
                type: array
                x-kubernetes-list-type: atomic
              replicas:
                description: "Existing pods. Default: 0."
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                type: integer
              restartedAt:
                description: Value of the annotation tracing.vivace.dev/restart that the running pods carry.
                maxLength: 1024
                type: string
              retired:
                description: Raft ids of permanently removed nodes; these ids never rejoin.
                items:
                  maxLength: 1024
                  type: string
                maxItems: 1000
                type: array
                x-kubernetes-list-type: atomic
              ring:
                description: Shards and their copies.
                properties:
                  epoch:
                    description: "Counts changes of the shard map. Default: 0."
                    format: int64
                    type: integer
                  healthy:
                    description: "Shards with every copy alive. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  moving:
                    description: "Shards that are moving to other nodes. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  shards:
                    description: "All shards. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  unavailable:
                    description: "Shards without a majority. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  underReplicated:
                    description: "Shards with a copy missing. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  worst:
                    description: The least healthy shards, at most ten.
                    items:
                      description: An unhealthy shard.
                      properties:
                        id:
                          description: "Number of the shard. Default: 0."
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                        live:
                          description: "Copies alive. Default: 0."
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                        owners:
                          description: Pods that hold it.
                          items:
                            maxLength: 1024
                            type: string
                          maxItems: 10
                          type: array
                        want:
                          description: "Copies wanted. Default: 0."
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                      type: object
                    maxItems: 10
                    type: array
                type: object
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
              scanners:
                description: The pool of scanners, with spec.scanners.
                properties:
                  desiredReplicas:
                    description: "Scanners that the operator wants or, in mode External, that the autoscaler wants. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  readyReplicas:
                    description: "Scanners that serve. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  reason:
                    description: Reason for the desired count.
                    maxLength: 1024
                    type: string
                  recommendations:
                    description: >-
                      Scanners that queries have needed within scaleDown.stabilization, newest last,
                      thinned out.
                    items:
                      description: The recommended number of pods in one period.
                      properties:
                        at:
                          description: Start of the period.
                          format: date-time
                          type: string
                        high:
                          description: "Highest recommendation in the period. Default: 0."
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                        low:
                          description: "Lowest recommendation in the period. Default: 0."
                          format: int32
                          maximum: 2147483647.0
                          minimum: -2147483648.0
                          type: integer
                      type: object
                    maxItems: 64
                    type: array
                    x-kubernetes-list-type: atomic
                type: object
              selector:
                description: Label selector of the pods, for the scale subresource.
                maxLength: 1024
                type: string
              shards:
                description: >-
                  Fixed shard count of a cluster that began at feature level 1; ring.shards is
                  the current count.
                format: int32
                maximum: 2147483647.0
                minimum: -2147483648.0
                type: integer
              spanMetrics:
                description: Metrics from spans, while they are generated.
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
              storage:
                description: The bucket.
                properties:
                  copiedAt:
                    description: >-
                      When the blocks of that folder were copied into the bucket, which the node uses
                      from its next start on.
                    format: date-time
                    type: string
                  folder:
                    description: >-
                      The folder of the first node's volume that has the blocks, or had them until
                      copiedAt.
                    maxLength: 1024
                    type: string
                  lastProbe:
                    description: When a node last checked the bucket; at most an hour behind.
                    format: date-time
                    type: string
                  usedBytes:
                    description: "Bytes under the prefix: usage.storedBytes, plus the objects that wait for deletion."
                    format: int64
                    type: integer
                type: object
              targetVersion:
                description: Target version of a running upgrade.
                maxLength: 1024
                type: string
              tenants:
                description: TracingTenants of this cluster.
                properties:
                  rejected:
                    description: "Rejected tenants. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  synced:
                    description: "Tenants in effect on every node. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                  total:
                    description: "Number of TracingTenants. Default: 0."
                    format: int32
                    maximum: 2147483647.0
                    minimum: -2147483648.0
                    type: integer
                type: object
              usage:
                description: The usage of all tenants together.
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
              version:
                description: Version that every node runs; the older one while some differ.
                maxLength: 1024
                type: string
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - fieldPath: .metadata
          message: "at most 40 of a-z, 0-9 and -, beginning with a letter: pods and Services are named after it"
          reason: FieldValueInvalid
          rule: self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')
        - fieldPath: .spec.storage.type
          message: >-
            is fixed, since the data would stay behind; only blocks on a node's volume can
            move, into a bucket
          reason: FieldValueForbidden
          rule: "self.spec.storage.type == oldSelf.spec.storage.type || !(has(oldSelf.status) && has(oldSelf.status.bootstrapped) ? oldSelf.status.bootstrapped : true) || ((has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') != '' && !has(oldSelf.status.storage.copiedAt) && (self.spec.storage.type != 'Filesystem' || (has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') == (has(self.spec.storage.prefix) ? 'objects/' + self.spec.storage.prefix : 'objects')))"
        - fieldPath: .spec.storage.prefix
          message: >-
            is fixed, since the data would stay behind; only blocks on a node's volume can
            move, into a bucket
          reason: FieldValueForbidden
          rule: "(has(self.spec) && has(self.spec.storage) && has(self.spec.storage.prefix) ? self.spec.storage.prefix : '') == (has(oldSelf.spec) && has(oldSelf.spec.storage) && has(oldSelf.spec.storage.prefix) ? oldSelf.spec.storage.prefix : '') || !(has(oldSelf.status) && has(oldSelf.status.bootstrapped) ? oldSelf.status.bootstrapped : true) || ((has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') != '' && !has(oldSelf.status.storage.copiedAt) && (self.spec.storage.type != 'Filesystem' || (has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') == (has(self.spec.storage.prefix) ? 'objects/' + self.spec.storage.prefix : 'objects')))"
        - fieldPath: .spec.storage.s3.bucket
          message: >-
            is fixed, since the data would stay behind; only blocks on a node's volume can
            move, into a bucket
          reason: FieldValueForbidden
          rule: "self.spec.storage.type != oldSelf.spec.storage.type || (has(self.spec) && has(self.spec.storage) && has(self.spec.storage.s3) && has(self.spec.storage.s3.bucket) ? self.spec.storage.s3.bucket : '') == (has(oldSelf.spec) && has(oldSelf.spec.storage) && has(oldSelf.spec.storage.s3) && has(oldSelf.spec.storage.s3.bucket) ? oldSelf.spec.storage.s3.bucket : '') || !(has(oldSelf.status) && has(oldSelf.status.bootstrapped) ? oldSelf.status.bootstrapped : true) || ((has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') != '' && !has(oldSelf.status.storage.copiedAt) && (self.spec.storage.type != 'Filesystem' || (has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') == (has(self.spec.storage.prefix) ? 'objects/' + self.spec.storage.prefix : 'objects')))"
        - fieldPath: .spec.storage.gcs.bucket
          message: >-
            is fixed, since the data would stay behind; only blocks on a node's volume can
            move, into a bucket
          reason: FieldValueForbidden
          rule: "self.spec.storage.type != oldSelf.spec.storage.type || (has(self.spec) && has(self.spec.storage) && has(self.spec.storage.gcs) && has(self.spec.storage.gcs.bucket) ? self.spec.storage.gcs.bucket : '') == (has(oldSelf.spec) && has(oldSelf.spec.storage) && has(oldSelf.spec.storage.gcs) && has(oldSelf.spec.storage.gcs.bucket) ? oldSelf.spec.storage.gcs.bucket : '') || !(has(oldSelf.status) && has(oldSelf.status.bootstrapped) ? oldSelf.status.bootstrapped : true) || ((has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') != '' && !has(oldSelf.status.storage.copiedAt) && (self.spec.storage.type != 'Filesystem' || (has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') == (has(self.spec.storage.prefix) ? 'objects/' + self.spec.storage.prefix : 'objects')))"
        - fieldPath: .spec.storage.azure.account
          message: >-
            is fixed, since the data would stay behind; only blocks on a node's volume can
            move, into a bucket
          reason: FieldValueForbidden
          rule: "self.spec.storage.type != oldSelf.spec.storage.type || (has(self.spec) && has(self.spec.storage) && has(self.spec.storage.azure) && has(self.spec.storage.azure.account) ? self.spec.storage.azure.account : '') == (has(oldSelf.spec) && has(oldSelf.spec.storage) && has(oldSelf.spec.storage.azure) && has(oldSelf.spec.storage.azure.account) ? oldSelf.spec.storage.azure.account : '') || !(has(oldSelf.status) && has(oldSelf.status.bootstrapped) ? oldSelf.status.bootstrapped : true) || ((has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') != '' && !has(oldSelf.status.storage.copiedAt) && (self.spec.storage.type != 'Filesystem' || (has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') == (has(self.spec.storage.prefix) ? 'objects/' + self.spec.storage.prefix : 'objects')))"
        - fieldPath: .spec.storage.azure.container
          message: >-
            is fixed, since the data would stay behind; only blocks on a node's volume can
            move, into a bucket
          reason: FieldValueForbidden
          rule: "self.spec.storage.type != oldSelf.spec.storage.type || (has(self.spec) && has(self.spec.storage) && has(self.spec.storage.azure) && has(self.spec.storage.azure.container) ? self.spec.storage.azure.container : '') == (has(oldSelf.spec) && has(oldSelf.spec.storage) && has(oldSelf.spec.storage.azure) && has(oldSelf.spec.storage.azure.container) ? oldSelf.spec.storage.azure.container : '') || !(has(oldSelf.status) && has(oldSelf.status.bootstrapped) ? oldSelf.status.bootstrapped : true) || ((has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') != '' && !has(oldSelf.status.storage.copiedAt) && (self.spec.storage.type != 'Filesystem' || (has(oldSelf.status) && has(oldSelf.status.storage) && has(oldSelf.status.storage.folder) ? oldSelf.status.storage.folder : '') == (has(self.spec.storage.prefix) ? 'objects/' + self.spec.storage.prefix : 'objects')))"
    selectableFields:
    - jsonPath: .spec.storage.type
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.replicas
        statusReplicasPath: .status.replicas
      status: {}
