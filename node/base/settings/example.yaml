# yaml-language-server: $schema=settings.schema.json
# Every setting of a Vivace node with its default. An empty file means the same as this one, and so does a key without a value.
# Sizes need a unit (B, KiB, MiB, GiB, TiB or KB, MB, GB, TB), durations too (ms, s, m, h, d, w).
# Check a file without starting anything: vivace serve --config FILE --check-config

# The node's identity.
node:
  cluster: vivace # fixed at bootstrap; a node with another cluster name does not join or start
  data_dir: ./data # everything this node keeps on disk

# Addresses (port 0 takes any free port) and limits per connection.
listen:
  otlp_grpc: 127.0.0.1:4317
  otlp_http: 127.0.0.1:4318
  http: 127.0.0.1:3200 # queries, status and metrics; HTTP and gRPC on one port
  # tls: # on these three ports; TLS 1.2 and 1.3. The files are reloaded when they change
  #   certificate_file: /tls/tls.crt
  #   key_file: /tls/tls.key # must not be readable by everyone
  #   client_ca_file: /tls/clients.crt # CAs of client certificates, for grants with "certificate"
  #   plaintext: refuse # allow: clients without TLS are served on the same ports
  # peer: 10.0.0.1:7946 # other nodes; absent: this node is standalone
  # admin: 127.0.0.1:3300 # membership, drains, health; absent: no admin API
  connections_max: 4096 # all client ports together
  header_timeout: 10s
  # connection_age_max: 30s # then a client is asked to reconnect; 0s: never; absent: 30s in a cluster, never on a standalone node
  http2_streams_max: 128 # requests in flight on one connection
  allowed_origins: [] # web pages whose browsers may send spans over OTLP/HTTP: https://shop.example, https://*.shop.example, http://localhost:*
  allowed_hosts: [] # further names under which a port on loopback serves clients without a token: host.docker.internal
  request_wire_bytes_max: 64MiB # as sent, compressed or not; above it 413
  request_bytes_max: 64MiB # decompressed; above it 413, found while inflating
  inflate_ratio_max: 100 # decompressed bytes per sent byte after the first MiB
  body_rate_min: 1KiB # bytes per second; a slower body is aborted after body_rate_grace
  body_rate_grace: 10s
  shutdown_grace: 10s # for requests in flight after SIGTERM

# Protocols other than OTLP; each is off until it is named. A port alone is on 127.0.0.1; 0.0.0.0:9411 is open to other machines.
receivers:
  # log_events: true # OTLP logs: events and exceptions are added to their spans, and other records dropped; absent: refused
  # zipkin:
  #   address: 9411 # v1 and v2, HTTP and gRPC
  #   allowed_origins: [] # as listen.allowed_origins
  # jaeger:
  #   grpc: 14250
  #   http: 14268
  #   udp_compact: 6831 # UDP is unauthenticated
  #   udp_binary: 6832
  #   tenant: acme # of spans that arrive over UDP; required with multitenancy
  #   sampling:
  #     http: 5778
  #     strategies_file: /etc/jaeger/strategies.json # Jaeger's format; reloaded when it changes
  #     rate: 0.001 # for services without a strategy
  #     anonymous: false # true: samplers need no credential where "access" requires one
  # xray:
  #   udp: 2000
  #   tcp: 2000
  #   tenant: acme # required with multitenancy
  #   rate: 0.05 # sampled share of the requests beyond the reservoir
  #   reservoir: 1 # requests per second that each SDK always samples

# The other nodes. A node without listen.peer is standalone and needs none of this.
cluster:
  join: [] # host:port of nodes that a node with an empty disk asks to join; none: it bootstraps a new cluster
  # founder: node-0 # the name of the one node that bootstraps the cluster although it has addresses to join; absent: none
  rebuild: false # all disks of the bucket's cluster are lost: an empty founder rebuilds it from the bucket
  rebuild_without_root: false # with rebuild: the copy of the catalog in the bucket is damaged or gone
  rebuild_force: false # with rebuild: take the prefix even from a cluster that still runs, which is fenced
  rebuild_unattended: false # with rebuild: refuse a prefix whose owner is older than version 0.3
  # restore_from: tracing/main # a new cluster starts with copies of the blocks below this prefix of the same bucket
  # name: node-0 # display name; absent: its id
  zone: "" # copies of a shard and voters of the ring are spread over zones
  # advertise: node-0.peers:7946 # where peers reach this node; absent: listen.peer
  replicas: 3 # copies of every shard: 1, 3 or 5; fewer while there are fewer nodes
  # voters: 3 # members that agree on the ring: 1, 3, 5 or 7; absent: 3, from 9 nodes on 5
  connect_timeout: 3s
  plaintext: false # no TLS between nodes; loopback addresses only
  # tls: # reloaded when the files change
  #   certificate_file: /peer/tls.crt
  #   key_file: /peer/tls.key # must not be readable by everyone
  #   ca_file: /peer/ca.crt
  #   peer_name: peers.vivace.internal # the DNS name that every peer's certificate must cover

# Multitenancy. Off: everything belongs to the tenant "single-tenant". On: the header X-Scope-OrgID names it.
tenancy:
  multitenancy_enabled: false
  tenants_auto: true # accept spans of tenants that "limits.tenants" does not name
  tenants_auto_max: 1000

# Access control. Absent: any client that reaches the ports may write and read. This section is reloaded while the node runs.
# access:
#   mode: required # protect_reads: but every sender is accepted; observe: all requests are served, and would-be refusals are counted and logged; open: no checks
#   issuers: # trusted JWT issuers, under names that grants refer to
#     sso:
#       issuer: https://sso.example.com/realms/dev # the claim "iss"; its discovery document says where the keys are
#       audiences: [vivace] # one of these must be in the claim "aud"
#       # jwks_url: https://sso.example.com/keys # the keys, without discovery
#       # ca_file: /sso/ca.crt # the CA of the issuer's certificate; absent: the system's CAs
#       # trust_emails: true # grants by email also apply to tokens without the claim "email_verified"; only if users cannot choose their address
#       # token_header: x-id-token # a header to use instead of Authorization, as from Grafana with "Forward OAuth Identity"
#       sign_in: # people sign in to the web UI with this issuer; the redirect URI is the UI's address
#         client_id: vivace # one of the audiences
#         scopes: [openid, profile, email, groups] # absent: the first three; Keycloak has no scope groups
#         # client_secret_file: /sso/client-secret # absent: a public client
#         # token_url: https://tokens.example.com/token # if the token endpoint is on another host than the issuer
#     kubernetes:
#       issuer: https://kubernetes.default.svc.cluster.local
#       audiences: [tracing.vivace.dev/tracing/main]
#       jwks_file: /etc/vivace/kubernetes-keys.json # `kubectl get --raw /openid/v1/jwks`; reloaded when it changes
#   grants: # `vivace token` prints a token and its grant
#     - name: shop-app
#       token_sha256: [ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad] # several during a rotation
#       expires: 2030-12-31T00:00:00Z # absent: never
#       tenants: [shop] # "*" for all; none without multitenancy
#       roles: [write] # write, read (queries), save (queries and traces), metrics (/metrics), admin (/status)
#     - name: shop-pods
#       jwt: {issuer: kubernetes, subject: "system:serviceaccount:shop:*"} # a * at the end stands for anything
#       tenants: [shop]
#       roles: [write]
#     - name: developers
#       jwt: {issuer: sso, claims: {groups: tracing}} # the claim equals this value, or is a list that contains it
#       tenants_from: claim.teams # the claim that names the tenants, instead of "tenants"
#       roles: [read]
#     - name: gateway
#       certificate: {dns: gateway.example.com} # or uri: spiffe://...; needs listen.tls.client_ca_file
#       tenants: ["*"]
#       roles: [read, write]
#     - name: strangers
#       anonymous: true # requests without a credential
#       tenants: [demo]
#       roles: [read]

# Where blocks live. Give a bucket a lifecycle rule that aborts incomplete multipart uploads after a day or more: those
# left by a crash are billed but not listed. On S3, nodes abort them too, if they may list and abort them.
storage:
  type: Filesystem # Filesystem, S3, GCS or Azure; the section of that name holds its options
  prefix: "" # folder inside the bucket
  request_timeout: 30s
  connect_timeout: 5s
  retries_max: 6
  retry_budget: 1m # all retries of one request together
  # ca_file: /s3/ca.crt # private CAs of the bucket's certificate
  probe: true # write, read and delete an object before the node is ready
  # read_cache: 2GiB # of blocks, on this node's disk; absent: 2GiB, nothing with type Filesystem
  # move_from: /var/lib/vivace/objects # the former folder of a single node; its next start moves the blocks into the bucket
  # filesystem:
  #   path: ./data/objects # absent: "objects" in node.data_dir
  # s3:
  #   bucket: traces
  #   region: eu-west-1 # absent: AWS_REGION of the environment, else us-east-1
  #   endpoint: https://minio:9000 # absent: Amazon
  #   allow_http: false
  #   virtual_hosted_style: false # true: use traces.minio instead of minio/traces
  #   access_key_id_file: /secrets/access-key-id # absent: environment, IRSA, instance metadata
  #   secret_access_key_file: /secrets/secret-access-key # must not be readable by everyone
  #   session_token_file: /secrets/session-token
  #   kms_key_id: alias/traces
  # gcs:
  #   bucket: traces
  #   service_account_file: /secrets/key.json # absent: application default credentials
  # azure:
  #   account: mycompany
  #   container: traces
  #   endpoint: http://127.0.0.1:10000/devstoreaccount1 # Azurite
  #   allow_http: true
  #   account_key_file: /secrets/account-key # absent: workload or managed identity
  #   client_id: 00000000-0000-0000-0000-000000000000

# Limits per tenant. This section is reloaded while the node runs.
limits:
  # retention_bytes_max: 2TiB # of all tenants together; beyond it the oldest blocks are deleted
  defaults:
    # ingest_rate: 30MB # decompressed bytes per second, shared equally by the nodes; above it 429. Absent: 30MB with multitenancy, else no limit
    ingest_burst: 64MiB
    # sampling: {percent: 10, spans_per_second: 5000} # at ingestion; either is enough. Dropped traces are lost, failed ones too
    # sampling_strategies: [{traces_per_second: 1}, {service: shop, operation: GET /pay, percent: 100}] # for Jaeger's remote sampler
    trace_bytes_max: 10MB # from half of it on, attribute values are cut to 2KiB
    trace_spans_max: 50000
    live_traces_max: 100000 # per shard
    attribute_value_bytes_max: 2MiB # longer values lose their middle, and are marked
    attribute_key_bytes_max: 256B
    attribute_oversize: truncate # or reject
    attributes_max: 10000 # of one span, event, link, scope or resource
    events_max: 1000 # of one span
    links_max: 1000
    retention: 14d
    # retention_bytes_max: 100GiB # of each tenant; beyond it its oldest blocks are deleted
    # thin_after: 48h # from then on only these traces stay:
    # keep: ['{ status = error }', '{ traceDuration > 2s }']
    # keep_percent: 1 # and this percentage of all others; without either, nothing is thinned
    # erase: ['{ span.db.password != nil }'] # traces that are deleted at once, regardless of age
    # archive_enabled: true # lets readers keep traces beyond the retention. Absent: only on an open node on loopback
    # archive_age_max: 365d
    # archive_traces_max: 500
    # archive_bytes_max: 100MB
    # saved_queries: [{name: Failed requests, query: '{ span:failed = true }', since: 6h}] # read-only for readers
    # redact: [{named: card-numbers}, {attribute: user.email, with: drop}] # applied before a span is stored
    # redact_disabled: [url-credentials] # default rules that are switched off; see docs/operate/redaction.md
    # prices: [{model: 'my-model*', input: 2.5, output: 10, cached_input: 1.25, cache_write: 3}] # of a million tokens, for llm:cost
    # classification: {health_checks: ['GET /status'], failure_codes: [429]} # overrides of what counts as a request or a failure
    queries_concurrent_max: 20 # per node
    queries_queued_max: 2000
    query_time_max: 1m
    # query_bytes_max: 2GiB # of blocks, read by one query, for each node; absent: follows the cores and the time limit
    # query_spans_max: 2000000000 # scanned by one query; likewise
    query_join_steps_max: 10000000 # of structural operators in one trace, beyond which it is left out
    query_samples_max: 20000000 # computed by one metrics query
    query_memory_max: 256MiB # held by one query at once
    queries_memory_max: 384MiB # held by all queries of the tenant at once, per node
    trim_trace_ids: false # true: without leading zeros in search answers, as Tempo writes them
    # search_range_max: 7d # by default any; beyond a week a search stops at its budget, and says how far it got
    metrics_range_max: 1d # beyond it summaries answer if they can; any other value also refuses longer scans
    search_limit_max: 262144 # traces
    spans_per_spanset_max: 100
    tag_values_bytes_max: 1MB
    tag_names_max: 10000 # per scope
    metrics_series_max: 10000
    exemplars_max: 100
  # suspended_tenants: [acme] # their senders get 503 and retry
  # delete_tenants: {acme: 2026-01-09T14:30:00Z} # deletes all blocks that were stored until this time, without a grace period
  # tenant_holders: {acme: team/acme} # written by the operator
  tenants: {}
  # tenants:
  #   acme: {retention: 30d, ingest_rate: 100MB}

# Metrics from spans, as Tempo's metrics generator computes them. This section is reloaded while the node runs.
span_metrics:
  interval: 15s # between two samples of a series
  external_labels: {}
  # tenant_label: team # label that names the tenant; absent: tenant with multitenancy; "": none
  remote_write: [] # receivers of all tenants; none: nothing is sent
  # remote_write:
  #   - name: main # absent: host and port of the URL
  #     url: http://prometheus:9090/api/v1/write
  #     message: v1 # or v2
  #     basic: {username: me, password_file: /secrets/password}
  #     bearer_file: /secrets/token # files are reloaded when they change
  #     headers: {X-Scope-OrgID: shop} # absent with multitenancy: the tenant
  #     header_files: {X-Api-Key: /secrets/key}
  #     sigv4: {region: eu-west-1}
  #     tls: {ca_file: /ca.crt, certificate_file: /tls.crt, key_file: /tls.key}
  defaults: # span_metrics, service_graphs and host_info are Tempo's blocks
    # processors: [span-metrics, service-graphs] # absent: these with a receiver, else none
    dry_run: false # true: count, and send nothing
    label_sets_max: 10000 # of each processor; further ones are counted together, by service
    stale_after: 15m # a series without increments ends
    late_max: 1h # spans that ended longer ago are not counted
    histograms: classic # native or both, for receivers; scrapes always get classic, since /metrics/spans is text
    span_names: as_sent # patterns: numbers and ids become <_>
    exemplar_label: traceID
    span_metrics:
      histogram_buckets: [0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.024, 2.048, 4.096, 8.192, 16.384]
      intrinsic_dimensions: {service: true, span_name: true, span_kind: true, status_code: true, status_message: false}
      dimensions: [] # attributes as labels
      dimension_mappings: [] # {name: route, source_labels: [http.method, http.route], join: " "}
      enable_target_info: false
      target_info_excluded_dimensions: []
      enable_instance_label: true
      filter_policies: [] # {include: {match_type: strict, attributes: [{key: kind, value: SPAN_KIND_SERVER}]}}
      span_multiplier_key: "" # attribute with the probability of sampling
      enable_tracestate_span_multiplier: true
    service_graphs:
      wait: 10s # for the other half of an edge
      histogram_buckets: [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 12.8]
      dimensions: []
      peer_attributes: [peer.service, db.name, db.system, db.system.name]
      database_name_attributes: [db.namespace, db.name, db.system, db.system.name]
      enable_client_server_prefix: false
      enable_virtual_node_label: false
      enable_messaging_system_latency_histogram: false
      filter_policies: []
      span_multiplier_key: ""
      enable_tracestate_span_multiplier: true
    host_info:
      host_identifiers: [k8s.node.name, host.id]
      metric_name: traces_host_info
  tenants: {}
  # tenants:
  #   acme: {span_metrics: {dimensions: [http.route]}, remote_write: [{url: https://metrics.acme.example/api/v1/write}]}

# Sharding.
shards:
  count: 2 # at bootstrap; a power of two. Without follow_nodes, raising it splits shards (with listen.peer)
  follow_nodes: true # with listen.peer: one shard for each node, and at least two

# How batches become log entries.
replication:
  linger: 10ms # the wait for more batches while an entry is in flight
  # tick: 150ms # a busy node sends small batches together, once a tick: less CPU, longer waits; absent: by load
  batch_bytes: 1MiB

# The log on disk.
wal:
  segment_bytes: 32MiB
  quota_bytes: 8GiB # above 70 % heads are flushed early, above 85 % writes get 503
  scrub_interval: 10m # the log is reread to detect damage early; 0s: never
  scrub_rate: 8MiB # per second

# When live spans become a block: whichever comes first.
flush:
  tail_bytes: 16MiB # compressed log of one shard
  tail_age: 2m
  stop_timeout: 15s # for the last flush, if no majority would remain

compaction:
  enabled: true
  jobs_max: 2 # merges, indexes and rewrites on each node; fewer where memory is short
  # job_memory: 512MiB # of one merge; absent: a share of the memory, as below
  # row_group_spans: 65536 # in blocks that are clustered by service; absent: by job_memory
  input_blocks_max: 100
  block_bytes_max: 1GiB
  window: 1h
  interval: 30s

# Deleting. How long spans are kept is limits.*.retention.
retention:
  delete_grace: 1h # between leaving the catalog and being deleted; acts as 1h at least
  interval: 10m
  clock_jump_max: 10m # a wall clock that jumps further stops deletion until a restart
  drops_per_run_max: 1000 # blocks, or a fifth of all if that is more
  large_drop_wait: 1d # before a shortened retention applies, or over a fifth of a tenant's blocks is deleted; 0s: do not wait
  orphan_age: 1d # acts as 13h at least

query:
  expression_bytes_max: 128KiB
  search_timeout: 30s
  metrics_timeout: 1m
  trace_timeout: 10s
  tag_timeout: 5s
  recent_window: 1h # range of a search without start and end; live spans are always included
  search_limit: 20
  spans_per_spanset: 3
  response_bytes_max: 50MiB
  metrics_intervals_max: 10000
  compare_requests_max: 100000 # of each side of /api/compare; beyond it a sample of the traces
  path_prefix: "" # /tempo: /tempo/api/... is answered as /api/... is, and the web UI is at /tempo/ as well
  ui_enabled: true # serves the web UI at /
  # ui_logs_url: https://logs.example/?q={trace_id}&from={start_ms}&to={end_ms} # the web UI links each span to its logs
  mcp_enabled: false # true: serves MCP at /api/mcp; query results may reach a language model
  mcp_origins: [] # https://host of web pages that may call it; others get 403. Clients other than browsers need no entry
  share_after: 50ms # a query that runs for longer is distributed to the other nodes
  concurrent_max: 64 # on this node
  # threads: 4 # absent: one per CPU
  # jaeger: # Jaeger's query APIs, also on listen.http below /jaeger; absent: off
  #   address: 16686 # HTTP and gRPC
  #   grpc: 16685 # the same on a second port; absent: closed
  # zipkin: # Zipkin's query API, on receivers.zipkin.address and on listen.http below /zipkin; absent: off
  #   lookback: 1d # of queries that name none
  #   autocomplete_keys: [] # tags whose values Lens suggests

scanners: # the query pool; reloaded while the node runs
  certificate_name: scanners.vivace.internal
  cores_max: 0 # of all scanners that an autoscaler may start; 0: only connected scanners count
  spans_min: 2000000 # a smaller scan stays on the nodes

remote_clusters: # the other clusters that a query may cover; reloaded while the node runs
  local_name: local
  timeout: 20s
  clusters: [] # [{name: us, url: "https://traces.us.example.com", token_file: /etc/vivace/us-token}]
  called_services: [] # the services that are called from another cluster
  tenants: {} # acme: {clusters: [...], called_services: [...]}

links: # from the web UI; reloaded while the node runs
  grafana_url: "" # https://grafana.example.com: spans, services and incidents link to their logs and metrics there
  logs_datasource: Loki # its uid or name in Grafana; "": no link
  # metrics_datasource: Prometheus # likewise; absent: Prometheus while span metrics are generated
  scraped_tenant_label: "" # the label in which the scraper of /metrics/spans names the tenant; "": none
  tenants: {} # acme: {logs_datasource: loki-acme, metrics_datasource: mimir-acme}
  custom: [] # [{name: Runbook, url: "https://wiki.example.com/{service}", pages: [service, incident]}]

# Memory budgets, counted in bytes held. An absent budget is a share of the memory available to the process: the limit of its
# cgroup (the pod's), or all of the machine's. Together the shares leave room for the program itself.
memory:
  # heads: 1GiB # live spans
  # in_flight: 256MiB # received, not answered
  # in_flight_per_shard: 32MiB
  # block_cache: 128MiB # indexes and filters
  # column_cache: 512MiB # columns read before, stored and decoded
  # queries: 512MiB # of all queries together
  # span_metrics: 128MiB # counters of metrics from spans
  # summaries: 128MiB # sums by day, for metrics over long ranges

log:
  level: info # or directives: info,shard=debug
  format: text # or json
  repeats_per_minute: 20 # lines of one kind
  # queries_slower_than: 0s # the query log: a JSON line on stdout for each query that takes this long; absent: none

incidents:
  enabled: true # detection on a timer; false: only a scrape of /metrics/changes detects
  # external_url: https://traces.example.com # the web UI, for the links in notifications; absent: localhost
  # receivers: [{name: oncall, type: slack, url_file: /etc/vivace/slack-url, environments: [production]}] # or webhook, alertmanager
  # tenants: {acme: {receivers: [acme-chat]}} # each tenant's choice among the receivers with opt_in; reloaded

# backup:                          # incremental copies of blocks and policies in another bucket; absent: none
#   storage: {type: S3, prefix: main, s3: {bucket: traces-backup}} # in the form of storage, of any provider
#   interval: 1h                   # time between two snapshots
#   suspended: false               # true: only `vivace backup` makes snapshots
#   retention: 1d                  # how long a snapshot is kept after the next was made
#   verify_period: 7d              # the runs read every object once in this time
#   restore: latest                # the snapshot with which a new cluster begins; automatic: if there is one; absent: it begins empty
#   take_over: 0123456789abcdef0123456789abcdef # the cluster whose backup this one continues
#   role: {arn: "arn:aws:iam::123456789012:role/backup", external_id: traces} # assumed for the backup's bucket

self_tracing:
  # endpoint: http://collector:4318 # OTLP/HTTP, for traces of the node's queries, flushes and jobs; absent: none
