# The HTTP API. A node serves it at /api/openapi.json, with its version and with each route's roles from `api::server::routes`.
# The schemas of responses are in openapi-schemas.yaml.
openapi: 3.1.0
info:
  title: Vivace
  description: >-
    The query port (3200) has Grafana Tempo's API and Vivace's own endpoints; the OTLP/HTTP port (4318) takes spans. Errors of the
    query port are plain text that names the parameter or the limit. In JSON, 64-bit integers of Tempo's and OTLP's messages are strings.
    A response's header `X-Vivace-Ignored` names the known parameters of its request that had no effect.
  license: {name: Apache-2.0, identifier: Apache-2.0}
security: [{bearer: []}, {basic: []}, {}]
paths:
  /v1/traces:
    servers: &otlp [{url: "http://{host}:4318", variables: {host: {default: localhost}}}]
    post:
      tags: [Sending]
      operationId: exportTraces
      summary: Stores spans, and answers once a majority has them on disk
      x-roles: [write]
      parameters: [&tenant {$ref: "#/components/parameters/tenant"}]
      requestBody: &export
        description: OTLP's export request, which may be compressed.
        required: true
        content: {application/x-protobuf: &binary {schema: {type: string, format: binary}}, application/json: {schema: {type: object}}}
      responses:
        "200":
          description: "OTLP's export response; `partialSuccess` counts what was refused."
          content: {application/x-protobuf: {}, application/json: {schema: {$ref: "#/components/schemas/ExportTracesResponse"}}}
        default: &rpcStatus
          description: "A `google.rpc.Status`. Retry after 429 and 503."
          content: {application/x-protobuf: {}, application/json: {schema: {$ref: "#/components/schemas/RpcStatus"}}}
  /v1/logs:
    servers: *otlp
    post:
      tags: [Sending]
      operationId: exportLogs
      summary: Stores log records that name a span as events of that span, with `receivers.log_events`
      x-roles: [write]
      parameters: [*tenant]
      requestBody: *export
      responses:
        "200":
          description: "OTLP's export response; `partialSuccess` counts what was refused."
          content: {application/x-protobuf: {}, application/json: {schema: {$ref: "#/components/schemas/ExportLogsResponse"}}}
        default: *rpcStatus
  /v1/import:
    servers: *otlp
    post:
      tags: [Sending]
      operationId: importTraces
      summary: Stores spans of any age as a block; `vivace import` calls it
      x-roles: [write]
      parameters: [*tenant]
      requestBody: {description: OTLP's export request., required: true, content: {application/x-protobuf: *binary}}
      responses:
        "200": {description: The receipt., content: {application/json: {schema: {$ref: "#/components/schemas/ImportReceipt"}}}}
        default: {description: The reason., content: {application/json: {schema: {$ref: "#/components/schemas/RpcStatus"}}}}
  /api/v2/traces/{traceID}:
    get:
      tags: [Traces]
      operationId: getTrace
      summary: A trace by its id, or the spans of it that a filter picks
      parameters:
        - &traceID {name: traceID, in: path, required: true, description: 1 to 32 hexadecimal digits., schema: {type: string, pattern: "^[0-9a-fA-F]{1,32}$"}}
        - &start {$ref: "#/components/parameters/start"}
        - &end {$ref: "#/components/parameters/end"}
        - &mode {name: mode, in: query, description: "Live spans (`recent`), blocks, or both.", schema: {type: string, enum: [all, recent, blocks, ingesters, external], default: all}}
        - {name: q, in: query, description: A TraceQL filter; only the spans that match are returned., schema: &text {type: string}}
        - {name: keep_hierarchy, in: query, description: Also returns the ancestors of the matches., schema: &off {type: boolean, default: false}}
        - {name: match_depth, in: query, description: Levels of descendants of the matches; -1 is all., schema: {type: integer, minimum: -1, default: 0}}
        - {name: ancestor_depth, in: query, description: Levels of ancestors of the matches; -1 is all., schema: {type: integer, minimum: -1, default: -1}}
        - {name: classify, in: query, description: "Adds the attributes `span:role`, `span:failure`, `span:rules`, `span:selfTime` and `span:criticalPath` to the spans. The last lists the start and end of each part, in nanoseconds. Not with `q`.", schema: *off}
        - {name: span_pruning, in: query, description: Folds similar sibling spans into one that summarises them., schema: *off}
        - {name: span_pruning_group_by, in: query, description: "Patterns of attribute keys, with commas, in which folded spans must agree.", schema: *text}
        - {name: span_pruning_min_spans, in: query, description: The minimum number of similar spans that are folded., schema: &integer {type: integer}}
        - {name: span_pruning_max_parent_depth, in: query, description: How many levels of parents are folded too., schema: *integer}
        - *tenant
        - &clusters {$ref: "#/components/parameters/clusters"}
        - &consistency {$ref: "#/components/parameters/consistency"}
      responses:
        "200":
          description: The trace; it has no spans if the id is unknown.
          content:
            application/protobuf: {}
            application/json: {schema: {$ref: "#/components/schemas/TraceResponse"}}
        default: &error {$ref: "#/components/responses/error"}
  /api/traces/{traceID}:
    get:
      tags: [Traces]
      operationId: getTraceV1
      summary: A trace by its id, in the older format; 404 if there is none
      parameters: [*traceID, *start, *end, *mode, *tenant, *clusters, *consistency]
      responses:
        "200": {description: The trace., content: {application/protobuf: {}, application/json: {schema: {$ref: "#/components/schemas/TraceV1"}}}}
        "404": {description: There is no such trace. The response has no body.}
        default: *error
  /api/export:
    get:
      tags: [Traces]
      operationId: exportSpans
      summary: The spans that start in a range of at most an hour, as a Parquet file
      parameters:
        - {name: q, in: query, description: A TraceQL search; only spans of traces that match are returned., schema: *text}
        - {name: arrived_since, in: query, description: "0, or the `cursor` of an earlier answer. The answer is then JSON, with the time ranges of the spans that have arrived since.", schema: *text}
        - *start
        - *end
        - {$ref: "#/components/parameters/since"}
        - *tenant
        - *consistency
      responses:
        "200":
          description: "The file. If data proves unreadable, the connection is broken."
          content: {application/vnd.apache.parquet: {}, application/json: {schema: {$ref: "#/components/schemas/Arrivals"}}}
        "204": {description: There are no spans.}
        default: *error
  /api/export/traces:
    post:
      tags: [Traces]
      operationId: exportTraces
      summary: Many whole traces by their ids, as OTLP
      parameters: [*tenant, *consistency]
      requestBody:
        description: "`traceIds`, a list of at most 25,000 ids. The answer leaves out a trace that is unknown, has reached a size limit, or did not fit into the query's memory. Ask for such a trace again, or look it up alone."
        required: true
        content:
          application/json:
            schema: {type: object, required: [traceIds], properties: {traceIds: {type: array, items: *text}}}
      responses:
        "200":
          description: "One `TracesData` message for each trace, in any order, after its length as four big-endian bytes. If data proves unreadable, the connection is broken."
          content: {application/octet-stream: {}}
        "204": {description: The answer has none of the traces.}
        default: *error
  /api/v2/traces/diff:
    post:
      tags: [Traces]
      operationId: diffTraces
      summary: The differences between two traces
      parameters: [*tenant, *clusters]
      requestBody:
        description: "`base` and `compare`, each with a `traceId`, and a `format`."
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [base, compare]
              properties:
                base: &side {type: object, required: [traceId], properties: {traceId: *text, start: *integer, end: *integer}}
                compare: *side
                format: {type: string, enum: [trace-patch-v0, trace-summary-v0-native, trace-summary-v0-composed]}
      responses:
        "200": {description: The differences., content: {application/json: {schema: {$ref: "#/components/schemas/TraceDiff"}}}}
        default: *error
  /api/file:
    post:
      tags: [Traces]
      operationId: convertFile
      summary: Converts a file of saved traces to OTLP JSON, and stores nothing
      requestBody: {description: The file., required: true, content: {application/octet-stream: *binary}}
      responses:
        "200": {description: The traces., content: {application/json: {schema: {$ref: "#/components/schemas/ConvertedFile"}}}}
        default: *error
  /api/search:
    get:
      tags: [Search]
      operationId: search
      summary: The newest traces that match a TraceQL search
      parameters:
        - {name: q, in: query, description: The TraceQL search., schema: *text, example: "{ status = error }"}
        - {name: tags, in: query, description: "In place of `q`: attributes as `key=value`, with spaces between them.", schema: *text}
        - *start
        - *end
        - &since {$ref: "#/components/parameters/since"}
        - {name: minDuration, in: query, description: "The minimum duration of a trace, such as `100ms`.", schema: *text}
        - {name: maxDuration, in: query, description: The maximum duration of a trace., schema: *text}
        - {name: limit, in: query, description: The maximum number of traces., schema: &positive {type: integer, minimum: 1}}
        - {name: spss, in: query, description: The maximum number of spans in each spanset., schema: &count {type: integer, minimum: 0}}
        - {name: cursor, in: query, description: "The value of the header `X-Vivace-Cursor` in the answer with the previous page.", schema: *text}
        - {name: nanos, in: query, description: "Adds each trace's exact duration to its first spanset, as `trace:durationNanos`.", schema: *off}
        - &explain {name: explain, in: query, description: Returns the plan and the cost in place of the result., schema: *off}
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200":
          description: The traces.
          headers:
            X-Vivace-Cursor: {description: Present if there may be a next page., schema: *text}
            X-Vivace-Partial: {description: Present if data could not be read; the reason., schema: *text}
            X-Vivace-Partial-Code: {description: The kinds of the reasons; for programs., schema: *text}
          content:
            application/protobuf: {}
            text/plain: &explained {schema: {type: string, description: The answer to `explain`.}}
            application/json: {schema: {$ref: "#/components/schemas/SearchResponse"}}
        default: *error
  /api/v2/search/tags:
    get:
      tags: [Search]
      operationId: listTags
      summary: Attribute names by scope
      parameters: &tagParameters
        - {name: scope, in: query, description: Only this scope., schema: {type: string, enum: [none, span, resource, event, link, instrumentation, intrinsic]}}
        - &filter {name: q, in: query, description: "Lists only the names or values of spans that match this TraceQL filter. The filter may be incomplete, as it is while a user types.", schema: *text}
        - *start
        - *end
        - *since
        - &limit {name: limit, in: query, description: The maximum number of names or values., schema: *count}
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200": {description: The names., content: {application/json: {schema: {$ref: "#/components/schemas/TagNames"}}}}
        default: *error
  /api/search/tags:
    get:
      tags: [Search]
      operationId: listTagsV1
      summary: Attribute names as one list
      parameters: *tagParameters
      responses:
        "200": {description: The names., content: {application/json: {schema: {$ref: "#/components/schemas/TagNamesV1"}}}}
        default: *error
  /api/v2/search/tag/{tagName}/values:
    get:
      tags: [Search]
      operationId: listTagValues
      summary: The values of a field, with their types
      parameters:
        - {name: tagName, in: path, required: true, description: A field of TraceQL., schema: *text, example: resource.service.name}
        - *filter
        - *start
        - *end
        - *since
        - *limit
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200": {description: The values., content: {application/json: {schema: {$ref: "#/components/schemas/TagValues"}}}}
        default: *error
  /api/search/tag/{tagName}/values:
    get:
      tags: [Search]
      operationId: listTagValuesV1
      summary: The values of an attribute, as strings
      parameters:
        - {name: tagName, in: path, required: true, description: An attribute's key., schema: *text, example: service.name}
        - *filter
        - *start
        - *end
        - *since
        - *limit
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200": {description: The values., content: {application/json: {schema: {$ref: "#/components/schemas/TagValuesV1"}}}}
        default: *error
  /api/metrics/query_range:
    get:
      tags: [Metrics queries]
      operationId: queryRange
      summary: The series of a TraceQL metrics query
      parameters:
        - &metricsQuery {name: q, in: query, required: true, description: The TraceQL metrics query., schema: *text, example: "{ } | rate() by (resource.service.name)"}
        - *start
        - *end
        - *since
        - {name: step, in: query, description: "Time between samples, such as `1m`. Default: by the range.", schema: *text}
        - {name: exemplars, in: query, description: The maximum number of exemplars., schema: *count}
        - &maxSeries {name: maxSeries, in: query, description: The maximum number of series., schema: *count}
        - *explain
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200":
          description: The series.
          content:
            application/protobuf: {}
            text/plain: *explained
            application/json: {schema: {$ref: "#/components/schemas/RangeResponse"}}
        default: *error
  /api/metrics/query:
    get:
      tags: [Metrics queries]
      operationId: queryInstant
      summary: One value for each series over the whole range
      parameters: [*metricsQuery, *start, *end, *since, *maxSeries, *explain, *tenant, *clusters, *consistency]
      responses:
        "200":
          description: The series.
          content:
            text/plain: *explained
            application/json: {schema: {$ref: "#/components/schemas/InstantResponse"}}
        default: *error
  /api/counts:
    get:
      tags: [Metrics queries]
      operationId: countRequests
      summary: Requests, failures and percentiles by service, operation, pod, call or statement, and the slowest requests, from summaries
      parameters:
        - {name: by, in: query, description: The subject of a row., schema: {type: string, enum: [service, operation, pod, call, statement, slowest], default: service}}
        - {name: service, in: query, description: "Only this service, or the calls from and to it.", schema: *text}
        - {name: namespace, in: query, description: "Only the services of this namespace.", schema: *text}
        - {name: operation, in: query, description: "With `by=operation` or `by=slowest`: only this one. With the first of these values, the field `all` has its curves.", schema: *text}
        - {name: peer, in: query, description: "With `by=call` or `by=statement`: only this database, host or queue. With the first of these values, the field `all` has its curves.", schema: *text}
        - &peerType {name: type, in: query, description: The type of `peer`., schema: {type: string, enum: [database, host, queue]}}
        - &peerSystem {name: system, in: query, description: "The database system of `peer`, such as `postgresql`.", schema: *text}
        - &onlyEnv {name: env, in: query, description: "Only this environment; `(none)` for spans without one.", schema: *text}
        - {name: q, in: query, description: Only the spans that this TraceQL search finds. They are scanned., schema: *text}
        - {name: rows, in: query, description: "With `false`, the answer has only the totals.", schema: {type: boolean, default: true}}
        - {name: limit, in: query, description: "The maximum number of rows. The default is 500 with `by=statement`, and 100 with `by=slowest`.", schema: {type: integer, maximum: 1000}}
        - &prefer {name: prefer, in: query, description: "With `summaries`, stored spans are scanned for precision only in a range with up to 50,000.", schema: {type: string, enum: [precision, summaries], default: precision}}
        - *start
        - *end
        - *since
        - &countsStep {name: step, in: query, description: "The length of a step, such as `1m`. Default: the whole range.", schema: *text}
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200": {description: The rows and totals., content: {application/json: {schema: {$ref: "#/components/schemas/Counts"}}}}
        default: *error
  /api/errors:
    get:
      tags: [Metrics queries]
      operationId: listErrors
      summary: The error groups of a time range, each new, regressed or ongoing
      parameters:
        - &errorService {name: service, in: query, description: Only this service., schema: *text}
        - &errorNamespace {name: namespace, in: query, description: Only the services of this namespace., schema: *text}
        - *onlyEnv
        - &origin {name: origin, in: query, description: "Counts a failure once in its `trace`, or once in each `service`.", schema: {type: string, enum: [trace, service], default: trace}}
        - {name: operation, in: query, description: "Instead of `origin`: the failed requests of this endpoint.", schema: *text}
        - {name: peer, in: query, description: "Instead of `origin`: the failed calls to this database, host or queue.", schema: *text}
        - *peerType
        - *peerSystem
        - {name: status, in: query, description: "Only groups that have one of these statuses, such as `new,regressed`.", schema: *text}
        - {name: text, in: query, description: "Only groups with all these words, or whose error is this message without its values. At most 4,096 bytes.", schema: *text}
        - {name: limit, in: query, description: The maximum number of groups., schema: {type: integer, default: 100, maximum: 1000}}
        - *prefer
        - *start
        - *end
        - *since
        - *countsStep
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200": {description: The groups., content: {application/json: {schema: {$ref: "#/components/schemas/ErrorList"}}}}
        default: *error
  /api/errors/{id}:
    get:
      tags: [Metrics queries]
      operationId: getError
      summary: One error group, with its stack trace, endpoints and examples
      parameters:
        - {name: id, in: path, required: true, description: The group's id., schema: *text, example: 5d41402abc4b2a76}
        - *errorService
        - *errorNamespace
        - *onlyEnv
        - *origin
        - *prefer
        - *start
        - *end
        - *since
        - *countsStep
        - *tenant
        - *clusters
        - *consistency
      responses:
        "200": {description: The group., content: {application/json: {schema: {$ref: "#/components/schemas/ErrorDetails"}}}}
        default: *error
  /metrics/query:
    get:
      tags: [Metrics queries]
      operationId: scrapeQuery
      summary: A metrics query as gauges for Prometheus; 503 in place of a partial answer
      parameters:
        - *metricsQuery
        - {name: name, in: query, required: true, description: The metric's name., schema: *text, example: spans_per_second}
        - *since
        - {name: delay, in: query, description: The range ends this long ago., schema: {type: string, default: 1m}}
        - *tenant
      responses: &scraped
        "200": {description: OpenMetrics text., content: {application/openmetrics-text: {}}}
        default: *error
  /api/changes:
    get:
      tags: [Comparisons]
      operationId: findChanges
      summary: The services whose behaviour changed, causes first
      parameters:
        - {name: q, in: query, description: Only the traces that this TraceQL search finds., schema: *text}
        - *start
        - *end
        - *since
        - &ago {name: ago, in: query, description: "Takes the baseline from this much earlier, such as `1d`.", schema: *text}
        - &errors {name: errors, in: query, description: The smallest rise in the share of failed requests that counts as a finding., schema: {type: string, default: "0.01"}}
        - &times {name: times, in: query, description: The smallest factor by which calls or times must grow to count as a finding., schema: {type: number, default: 2}}
        - *tenant
      responses:
        "200": {description: The changes., content: {application/json: {schema: {$ref: "#/components/schemas/Changes"}}}}
        default: *error
  /api/calltree:
    get:
      tags: [Comparisons]
      operationId: mergeRequests
      summary: The requests of an endpoint as one call tree, with each span's time on the critical path
      parameters: &surveyed
        - {name: service, in: query, description: Only this service., schema: *text, example: checkout}
        - {name: operation, in: query, description: Only this endpoint., schema: *text}
        - {name: env, in: query, description: "Only this environment; `(none)` for spans without one.", schema: *text}
        - {name: q, in: query, description: "A TraceQL filter, instead of `service`, `operation` and `env`.", schema: *text}
        - *start
        - *end
        - *since
        - *tenant
      responses:
        "200": {description: The call tree., content: {application/json: {schema: {$ref: "#/components/schemas/CallTree"}}}}
        default: *error
  /api/instrumentation:
    get:
      tags: [Comparisons]
      operationId: checkInstrumentation
      summary: Mistakes in the spans that services send, each with an example and the fix
      parameters: *surveyed
      responses:
        "200": {description: The mistakes., content: {application/json: {schema: {$ref: "#/components/schemas/InstrumentationReport"}}}}
        default: *error
  /metrics/requests:
    get:
      tags: [Metrics queries]
      operationId: scrapeRequests
      summary: Requests, failures and slow requests in sliding windows, as gauges for Prometheus
      parameters:
        - {name: by, in: query, description: The subject of a series., schema: {type: string, enum: [service, operation], default: service}}
        - {name: service, in: query, description: Only this service., schema: *text}
        - {name: env, in: query, description: "Only this environment; `(none)` for spans without one.", schema: *text}
        - {name: window, in: query, description: Up to eight lengths of time windows. Each window ends now., schema: {type: string, default: "5m,30m,1h,6h"}}
        - {name: threshold, in: query, description: Up to eight durations above which a request is slow., schema: {type: string, default: 500ms}}
        - *tenant
      responses: *scraped
  /metrics/changes:
    get:
      tags: [Comparisons]
      operationId: scrapeChanges
      summary: Gauges for each open incident, for Prometheus; empty on all nodes but the leader
      parameters: [*tenant]
      responses: *scraped
  /metrics/incidents:
    get:
      tags: [Comparisons]
      operationId: scrapeIncidents
      summary: The gauges of `/metrics/changes` for all tenants, with the label `tenant`
      parameters: [*tenant]
      responses: *scraped
  /api/incidents:
    get:
      tags: [Comparisons]
      operationId: listIncidents
      summary: The records of open and past incidents, or one of them with its reports
      parameters:
        - {name: id, in: query, description: "Only this incident, with its example traces and as Markdown and HTML.", schema: *text}
        - {name: env, in: query, description: "Only this environment; `(none)` for spans without one.", schema: *text}
        - {name: service, in: query, description: Only incidents that lie in this service or affect it., schema: *text}
        - {name: namespace, in: query, description: The namespace of that service., schema: *text}
        - {name: pending, in: query, description: "`true` also lists the changes that are too young to open an incident.", schema: *text}
        - *start
        - *end
        - *since
        - *tenant
        - *clusters
      responses:
        "200": {description: The records., content: {application/json: {schema: {$ref: "#/components/schemas/Incidents"}}}}
        default: *error
  /api/compare:
    get:
      tags: [Comparisons]
      operationId: compare
      summary: The verdict on a rollout, or what sets a selection of requests apart
      parameters: &compared
        - {name: service, in: query, description: "`service.name` of the new pods.", schema: *text, example: checkout}
        - {name: new, in: query, description: "A version, image tag, pod-template hash, Deployment or TraceQL filter. Default: the newest pods.", schema: *text}
        - {name: old, in: query, description: "Selects the pods of the baseline, in the same forms as `new`. Default: the other pods.", schema: *text}
        - {name: namespace, in: query, description: Only pods of this namespace., schema: *text}
        - {name: env, in: query, description: "Only pods of this environment, or `(none)` for those without one. Default: each environment that has a rollout is judged, and a failure in any decides.", schema: *text}
        - {name: ignore, in: query, description: "A comma-separated list of texts. A finding that contains one of them does not fail the rollout.", schema: *text}
        - {name: ok, in: query, description: "The verdicts that get the status 200. Any other verdict gets 409. Default: all, and `pass,inconclusive` for the payload of Flagger.", schema: *text}
        - {name: q, in: query, description: Compares the requests that this TraceQL search finds in place of versions., schema: *text}
        - {name: selection, in: query, description: "With `q`: how the two sides are chosen.", schema: {type: string, enum: [window, widened, slowest]}}
        - *start
        - *end
        - *since
        - *ago
        - *errors
        - *times
        - *tenant
      responses:
        "200": {description: The verdict and its findings., content: {application/json: {schema: {$ref: "#/components/schemas/Comparison"}}}}
        default: *error
    post:
      tags: [Comparisons]
      operationId: compareCanary
      summary: The same, as a webhook of Flagger
      parameters: *compared
      requestBody: {description: Flagger's payload., content: &json {application/json: {schema: {type: object}}}}
      responses:
        "200": {description: The verdict and its findings., content: {application/json: {schema: {$ref: "#/components/schemas/Comparison"}}}}
        default: *error
  /api/compare/api/v1/query:
    get:
      tags: [Comparisons]
      operationId: queryCanaryMetric
      summary: The verdict on a rollout, for a MetricTemplate of Flagger with the provider `prometheus`
      parameters:
        - {name: query, in: query, required: true, description: "`NAMESPACE/NAME` of the Canary's Deployment, and after a `?` any parameters of `/api/compare`. Without `ok`, any verdict but `pass` is 409.", schema: *text, example: vector(1)}
        - *tenant
      responses:
        "200": {description: "One sample with the value 1.", content: {application/json: {schema: {$ref: "#/components/schemas/CanaryMetric"}}}}
        default: *error
  /api/clusters:
    get:
      tags: [Several clusters]
      operationId: listClusters
      summary: The clusters that the reader may name in `X-Vivace-Clusters`
      parameters: [*tenant]
      responses:
        "200": {description: This cluster and the remote ones., content: {application/json: {schema: {$ref: "#/components/schemas/ClusterList"}}}}
        default: *error
  /api/remote/v1/query:
    post:
      tags: [Several clusters]
      operationId: answerCluster
      summary: Answers a question of another cluster with a partial result; only nodes call it
      parameters: [*tenant]
      requestBody: {description: The question., required: true, content: {application/vnd.vivace.remote.v1+protobuf: *binary}}
      responses:
        "200": {description: The partial result., content: {application/vnd.vivace.remote.v1+protobuf: {}}}
        default: *error
  /api/usage:
    get:
      tags: [A tenant's state]
      operationId: getUsage
      summary: Received and stored spans and bytes
      parameters:
        - {name: details, in: query, description: "Adds `history` and `breakdown`, which reads blocks.", schema: {type: boolean, default: true}}
        - *tenant
      responses:
        "200": {description: The usage., content: {application/json: {schema: {$ref: "#/components/schemas/UsageReport"}}}}
        default: *error
  /api/status/ingest:
    get:
      tags: [A tenant's state]
      operationId: getIngestStatus
      summary: "The spans that this node accepted, and its refusals with their reasons"
      parameters: [*tenant]
      responses:
        "200": {description: The status., content: {application/json: {schema: {$ref: "#/components/schemas/IngestStatus"}}}}
        default: *error
  /api/saved:
    get:
      tags: [A tenant's state]
      operationId: listSaved
      summary: The saved queries or the archived traces that the reader's view has
      parameters:
        - {name: kind, in: query, description: "`queries` (the default) or `traces`.", schema: *text}
        - {name: name, in: query, description: "Only the query with this id or name; 404 if there is none.", schema: *text}
        - {name: trace, in: query, description: Only the archived copies of this trace., schema: *text}
        - *tenant
      responses:
        "200": {description: The records., content: {application/json: {schema: {$ref: "#/components/schemas/SavedWork"}}}}
        default: *error
  /api/saved/change:
    post:
      tags: [A tenant's state]
      operationId: changeSaved
      summary: Saves, updates or deletes a query, or archives a trace; needs the role read too
      parameters: [*tenant]
      requestBody: {description: "One `action` with its fields. A stale `revision` is refused with 409.", required: true, content: {application/json: {schema: {$ref: "#/components/schemas/SavedChange"}}}}
      responses:
        "200": {description: The change is stored., content: {application/json: {schema: {$ref: "#/components/schemas/SavedRevision"}}}}
        default: *error
  /api/retention/try:
    post:
      tags: [A tenant's state]
      operationId: tryRetention
      summary: The effect that rules would have on the newest blocks; changes nothing
      parameters: [*tenant]
      requestBody: {description: "The fields `keep`, `keepPercent`, `thinAfter`, `retention`, `classification` and `erase`, with values as in the settings. An absent field has the tenant's value in effect; with `inherit` set to `cluster` or `builtIn`, it has that default.", required: true, content: *json}
      responses: &plain
        "200": {description: Text., content: {text/plain: {}}}
        default: *error
  /api/classification/try:
    post:
      tags: [A tenant's state]
      operationId: tryClassification
      summary: The counts of requests and calls by the current rules and by other ones; changes nothing
      parameters: *surveyed
      requestBody: {description: "The section `classification`, as in the settings.", required: true, content: *json}
      responses:
        "200": {description: The counts., content: {application/json: {schema: {$ref: "#/components/schemas/ClassificationTrial"}}}}
        default: *error
  /metrics/spans:
    get: {tags: [A tenant's state], operationId: scrapeSpanMetrics, summary: This node's span metrics and service graph, parameters: [*tenant], responses: *scraped}
  /api/mcp:
    post:
      tags: [Clients]
      operationId: mcp
      summary: The Model Context Protocol, with `query.mcp_enabled`
      parameters: [*tenant]
      requestBody: {description: A JSON-RPC message., required: true, content: *json}
      responses:
        "200": {description: The JSON-RPC response., content: {application/json: &mcpResponse {schema: {$ref: "#/components/schemas/McpResponse"}}}}
        "202": {description: A notification was accepted.}
        default: {description: "A JSON-RPC error of the protocol's revision, or the reason as text.", content: {application/json: *mcpResponse, text/plain: {}}}
  /api/echo:
    get: {tags: [Clients], operationId: echo, summary: Grafana's test of a data source, responses: *plain}
  /api/status/buildinfo:
    get:
      tags: [Clients]
      operationId: getBuildInfo
      summary: "The version of Tempo's API, and in `branch` that of Vivace"
      responses:
        "200": {description: The versions., content: {application/json: {schema: {$ref: "#/components/schemas/BuildInfo"}}}}
        default: *error
  /api/openapi.json:
    get:
      tags: [Clients]
      operationId: getOpenApi
      summary: This API as an OpenAPI document
      responses:
        "200": {description: The document., content: {application/json: {schema: {$ref: "#/components/schemas/OpenApiDocument"}}}}
        default: *error
  /:
    get: {tags: [Web UI], operationId: getPage, summary: The page, responses: {"200": {description: HTML., content: {text/html: {}}}, default: *error}}
  /ui/{revision}/{file}:
    get:
      tags: [Web UI]
      operationId: getPageFile
      summary: A file of the page
      parameters:
        - {name: revision, in: path, required: true, description: The hash of the page's files., schema: *text}
        - {name: file, in: path, required: true, description: The file's path., schema: *text}
      responses: {"200": {description: The file.}, default: *error}
  /api/status/ui:
    get:
      tags: [Web UI]
      operationId: getPageSettings
      summary: "The links to other tools, the longest ranges and the reader's view"
      parameters: [*tenant]
      responses:
        "200": {description: The settings., content: {application/json: {schema: {$ref: "#/components/schemas/PageSettings"}}}}
        default: *error
  /api/sign-in:
    get:
      tags: [Web UI]
      operationId: beginSignIn
      summary: The OpenID Connect providers that people can sign in with
      parameters: [{name: issuer, in: query, description: Returns this provider's authorization address., schema: *text}]
      responses:
        "200": {description: The providers or an address., content: {application/json: {schema: {$ref: "#/components/schemas/SignIn"}}}}
        default: *error
  /api/sign-in/token:
    post:
      tags: [Web UI]
      operationId: finishSignIn
      summary: Exchanges an authorization code for an ID token
      requestBody: {description: "The strings `issuer`, `code`, `code_verifier` and `redirect_uri`.", required: true, content: *json}
      responses:
        "200": {description: The token., content: {application/json: {schema: {$ref: "#/components/schemas/SignInToken"}}}}
        default: *error
  /ready:
    get: {tags: [The node], operationId: ready, summary: "200 while the node serves, otherwise 503", responses: *plain}
  /metrics:
    get: {tags: [The node], operationId: scrape, summary: The node's own metrics, responses: *scraped}
  /status:
    get: {tags: [The node], operationId: getStatus, summary: An overview with the node's notices, responses: *plain}
  /status/version:
    get: {tags: [The node], operationId: getVersion, summary: The version, responses: *plain}
  /status/config:
    get:
      tags: [The node]
      operationId: getConfig
      summary: The settings in effect, without secrets
      parameters: [{name: mode, in: query, description: "Only the differences from the defaults, or the defaults.", schema: {type: string, enum: [diff, defaults]}}]
      responses: *plain
  /status/runtime_config:
    get:
      tags: [The node]
      operationId: getRuntimeConfig
      summary: The settings that are reloaded while the node runs
      parameters: [{name: mode, in: query, description: Only the differences from the defaults., schema: {type: string, enum: [diff]}}]
      responses: *plain
  /status/services:
    get: {tags: [The node], operationId: getServices, summary: The state of each port, responses: *plain}
  /status/endpoints:
    get: {tags: [The node], operationId: getEndpoints, summary: The paths of the query port, responses: *plain}
  /status/overrides:
    get: {tags: [The node], operationId: listOverrides, summary: The tenants that have limits of their own, responses: *plain}
  /status/overrides/{tenant}:
    get:
      tags: [The node]
      operationId: getOverrides
      summary: A tenant's limits
      parameters: [{name: tenant, in: path, required: true, description: The tenant., schema: *text, example: shop}]
      responses: *plain
  /status/access:
    get: {tags: [The node], operationId: getAccess, summary: "The access policy in force, without secrets", responses: *plain}
  /status/tenants:
    get:
      tags: [The node]
      operationId: listTenants
      summary: The tenants that have spans, one a line
      parameters: [{name: after, in: query, description: The last tenant of the previous page. The list continues after it., schema: *text}]
      responses: *plain
  /status/usage:
    get:
      tags: [The node]
      operationId: getAllUsage
      summary: The usage of all tenants
      responses:
        "200": {description: The usage., content: {application/json: {schema: {$ref: "#/components/schemas/UsageReport"}}}}
        default: *error
  /status/erasure:
    get:
      tags: [The node]
      operationId: getErasure
      summary: The progress of each tenant's erasure
      responses:
        "200": {description: The progress., content: {application/json: {schema: {$ref: "#/components/schemas/ErasureStatus"}}}}
        default: *error
  /admin/v1/status:
    get:
      tags: [The node]
      operationId: getAdminStatus
      summary: "Members, shards and notices, as `vivace admin status` shows them"
      responses:
        "200": {description: The status., content: {application/json: {schema: {$ref: "#/components/schemas/NodeStatus"}}}}
        default: *error
  /admin/v1/command:
    post:
      tags: [The node]
      operationId: adminCommand
      summary: A command of `vivace admin`; the query port takes only a single node's `finalize` and `hibernate`
      requestBody: {description: The command., required: true, content: *json}
      responses:
        "200": {description: The command was carried out., content: {application/json: {schema: {$ref: "#/components/schemas/CommandDone"}}}}
        default: *error
components:
  securitySchemes:
    bearer: {type: http, scheme: bearer, description: A token or a JWT. A node without access control needs none.}
    basic: {type: http, scheme: basic, description: The token as the password.}
  parameters:
    start: {name: start, in: query, description: "The range's start: Unix seconds, milliseconds, microseconds or nanoseconds, or RFC 3339.", schema: *text}
    end: {name: end, in: query, description: "The end of the time range, in the same formats as `start`.", schema: *text}
    since: {name: since, in: query, description: "In place of `start`: the range's length, such as `15m`.", schema: *text}
    tenant: {name: X-Scope-OrgID, in: header, description: "The tenant, where there are several; a query may name `a|b`.", schema: *text}
    clusters: {name: X-Vivace-Clusters, in: header, description: "`all`, or names of clusters with commas. Without it, a request covers only the cluster that receives it.", schema: *text}
    consistency:
      name: X-Vivace-Consistency
      in: header
      description: "`strict` reads everything acknowledged before the query; the others save round trips between nodes."
      schema: {type: string, enum: [strict, recent, stale], default: strict}
  responses:
    error: {description: "The reason. 400: a wrong parameter or query. 401, 403: no credential, or no role. 429, 503: try again.", content: {text/plain: {}}}
