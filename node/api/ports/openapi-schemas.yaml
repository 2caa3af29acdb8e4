# The schemas of JSON responses, which `api/operations/openapi.rs` serves as `components.schemas` of openapi.yaml.
#
# `required` names the fields that are always there. Objects stay open, so that a generated client survives a new field;
# the server's test `openapi_answers` treats them as closed, and compares them with a node's answers.

# Sending
ExportTracesResponse:
  type: object
  description: OTLP's export response. It is empty if every span was stored unchanged.
  properties:
    partialSuccess: {$ref: "#/components/schemas/RejectedSpans"}
RejectedSpans:
  type: object
  required: [rejectedSpans, errorMessage]
  properties:
    rejectedSpans: {type: string, format: int64}
    errorMessage: {type: string, description: "The reasons, or a warning."}
ExportLogsResponse:
  type: object
  description: OTLP's export response. It is empty if every record was stored.
  properties:
    partialSuccess: {$ref: "#/components/schemas/RejectedLogRecords"}
RejectedLogRecords:
  type: object
  required: [rejectedLogRecords, errorMessage]
  properties:
    rejectedLogRecords: {type: string, format: int64}
    errorMessage: {type: string, description: "The reasons, or a warning."}
RpcStatus:
  type: object
  description: A `google.rpc.Status`.
  required: [code, message, details]
  properties:
    code: {type: integer, format: int32, description: The gRPC status code.}
    message: {type: string}
    details: {type: array, items: {$ref: "#/components/schemas/RetryInfo"}}
RetryInfo:
  type: object
  required: ["@type", retryDelay]
  properties:
    "@type": {type: string}
    retryDelay: {type: [string, "null"], description: "Seconds, such as `1.5s`."}
ImportReceipt:
  type: object
  description: "Every span of the request is counted once, as stored, duplicate or rejected."
  required: [tenant, oldestUnixNanos, stored, duplicates, rejected, changed]
  properties:
    tenant: {type: string, description: The tenant that received the spans.}
    oldestUnixNanos: {type: integer, format: int64, description: Spans that ended earlier are past the retention.}
    thinning: {type: string, description: A sentence on the spans that thinning will remove.}
    stored: {type: integer, format: int64}
    duplicates: {type: integer, format: int64}
    rejected: {type: object, additionalProperties: {type: integer, format: int64}, description: Spans by reason.}
    changed: {type: object, additionalProperties: {type: integer, format: int64}, description: "Parts of accepted spans that were truncated or repaired, by kind."}

# Traces. Tempo's and OTLP's messages leave out a field that is zero or empty.
Completeness: {type: string, enum: [COMPLETE, PARTIAL], description: Absent means `COMPLETE`.}
Double: {type: [number, string], description: "A number, or `NaN`, `Infinity` or `-Infinity` as a string."}
KeyValue:
  type: object
  properties:
    key: {type: string}
    value: {$ref: "#/components/schemas/AnyValue"}
AnyValue:
  type: object
  description: Has at most one field.
  properties:
    stringValue: {type: string}
    boolValue: {type: boolean}
    intValue: {type: string, format: int64}
    doubleValue: {$ref: "#/components/schemas/Double"}
    arrayValue: {$ref: "#/components/schemas/ArrayValue"}
    kvlistValue: {$ref: "#/components/schemas/KeyValueList"}
    bytesValue: {type: string, format: byte}
ArrayValue:
  type: object
  properties:
    values: {type: array, items: {$ref: "#/components/schemas/AnyValue"}}
KeyValueList:
  type: object
  properties:
    values: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
TraceResponse:
  type: object
  required: [trace, metrics]
  properties:
    trace: {$ref: "#/components/schemas/Trace"}
    metrics: {$ref: "#/components/schemas/TraceCost"}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: The reason of a partial answer.}
TraceV1:
  type: object
  required: [batches]
  properties:
    batches: {type: array, items: {$ref: "#/components/schemas/ResourceSpans"}}
Trace:
  type: object
  properties:
    resourceSpans: {type: array, items: {$ref: "#/components/schemas/ResourceSpans"}}
ResourceSpans:
  type: object
  properties:
    resource: {$ref: "#/components/schemas/Resource"}
    scopeSpans: {type: array, items: {$ref: "#/components/schemas/ScopeSpans"}}
    schemaUrl: {type: string}
Resource:
  type: object
  properties:
    attributes: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
    droppedAttributesCount: {type: integer, format: int64}
    entityRefs: {type: array, items: {$ref: "#/components/schemas/EntityRef"}}
EntityRef:
  type: object
  properties:
    schemaUrl: {type: string}
    type: {type: string}
    idKeys: {type: array, items: {type: string}}
    descriptionKeys: {type: array, items: {type: string}}
ScopeSpans:
  type: object
  properties:
    scope: {$ref: "#/components/schemas/InstrumentationScope"}
    spans: {type: array, items: {$ref: "#/components/schemas/Span"}}
    schemaUrl: {type: string}
InstrumentationScope:
  type: object
  properties:
    name: {type: string}
    version: {type: string}
    attributes: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
    droppedAttributesCount: {type: integer, format: int64}
Span:
  type: object
  description: "Ids are in base64 here, as in Tempo, and hexadecimal in all other answers."
  required: [traceId]
  properties:
    traceId: {type: string, format: byte}
    spanId: {type: string, format: byte}
    traceState: {type: string}
    parentSpanId: {type: string, format: byte}
    flags: {type: integer, format: int64}
    name: {type: string}
    kind: {anyOf: [{$ref: "#/components/schemas/SpanKind"}, {type: integer, format: int32}], description: A kind that OTLP does not define is a number.}
    startTimeUnixNano: {type: string, format: uint64}
    endTimeUnixNano: {type: string, format: uint64, description: Absent while the span runs.}
    attributes: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
    droppedAttributesCount: {type: integer, format: int64}
    events: {type: array, items: {$ref: "#/components/schemas/SpanEvent"}}
    droppedEventsCount: {type: integer, format: int64}
    links: {type: array, items: {$ref: "#/components/schemas/SpanLink"}}
    droppedLinksCount: {type: integer, format: int64}
    status: {$ref: "#/components/schemas/SpanStatus"}
SpanKind: {type: string, enum: [SPAN_KIND_UNSPECIFIED, SPAN_KIND_INTERNAL, SPAN_KIND_SERVER, SPAN_KIND_CLIENT, SPAN_KIND_PRODUCER, SPAN_KIND_CONSUMER]}
SpanEvent:
  type: object
  properties:
    timeUnixNano: {type: string, format: uint64}
    name: {type: string}
    attributes: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
    droppedAttributesCount: {type: integer, format: int64}
SpanLink:
  type: object
  properties:
    traceId: {type: string, format: byte}
    spanId: {type: string, format: byte}
    traceState: {type: string}
    attributes: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
    droppedAttributesCount: {type: integer, format: int64}
    flags: {type: integer, format: int64}
SpanStatus:
  type: object
  properties:
    message: {type: string}
    code: {anyOf: [{$ref: "#/components/schemas/StatusCode"}, {type: integer, format: int32}], description: A code that OTLP does not define is a number.}
StatusCode: {type: string, enum: [STATUS_CODE_UNSET, STATUS_CODE_OK, STATUS_CODE_ERROR]}
TraceCost:
  type: object
  properties:
    inspectedBytes: {type: string, format: uint64}
    backendReads: {type: string, format: uint64, description: "Only with the header `X-Vivace-Fields: all`, like the next two."}
    backendBytes: {type: string, format: uint64}
    additionalMetrics: {type: object, additionalProperties: {type: string, format: int64}}
ConvertedFile:
  type: object
  required: [traces, status, message]
  properties:
    traces: {type: array, items: {$ref: "#/components/schemas/Trace"}, description: With the attributes of `classify=true`.}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: What was left out; empty if nothing was.}
Arrivals:
  type: object
  description: "Times are Unix nanoseconds. A range is its first and its last time, and may cover more than has arrived."
  required: [cursor, spans, parts, retainedFrom, thinnedUntil, isErasing]
  properties:
    cursor: {type: integer, format: int64, description: The `arrived_since` of the next request.}
    spans: {type: array, items: {$ref: "#/components/schemas/TimeRange"}, description: The times of the spans that have arrived.}
    parts: {type: array, items: {$ref: "#/components/schemas/TimeRange"}, description: The times of those that may be late events or other parts of earlier spans.}
    retainedFrom: {type: integer, format: int64, description: Retention may have deleted spans before this time.}
    thinnedUntil: {type: integer, format: int64, description: Thinning may have deleted spans before this time.}
    isErasing: {type: boolean, description: Whether the tenant has `erase` rules.}
TimeRange: {type: array, items: {type: integer, format: int64}, minItems: 2, maxItems: 2}

# The differences between two traces
TraceDiff:
  description: "The request's `format` chooses one, and `version` repeats it."
  oneOf:
    - {$ref: "#/components/schemas/TracePatch"}
    - {$ref: "#/components/schemas/DiffSummary"}
    - {$ref: "#/components/schemas/ComposedDiff"}
TracePatch:
  type: object
  required: [version, base, compare, stats, modified, added, removed, warnings]
  properties:
    version: {type: string, enum: [trace-patch-v0]}
    base: {$ref: "#/components/schemas/PatchSide"}
    compare: {$ref: "#/components/schemas/PatchSide"}
    stats: {$ref: "#/components/schemas/PatchStats"}
    modified: {type: array, items: {$ref: "#/components/schemas/ModifiedSpan"}}
    added: {type: array, items: {$ref: "#/components/schemas/UnmatchedSpan"}}
    removed: {type: array, items: {$ref: "#/components/schemas/UnmatchedSpan"}}
    warnings: {type: array, items: {$ref: "#/components/schemas/DiffWarning"}}
PatchSide:
  type: object
  required: [traceId, spanCount]
  properties:
    traceId: {type: string}
    spanCount: {type: integer, format: int64}
PatchStats:
  type: object
  required: [spanCountA, spanCountB, matchedSpans, modifiedSpans, addedSpans, removedSpans, fieldChanges, attributeChanges, eventChanges, truncated]
  properties:
    spanCountA: {type: integer, format: int64, description: Of `base`.}
    spanCountB: {type: integer, format: int64, description: Of `compare`.}
    matchedSpans: {type: integer, format: int64}
    modifiedSpans: {type: integer, format: int64}
    addedSpans: {type: integer, format: int64}
    removedSpans: {type: integer, format: int64}
    fieldChanges: {type: integer, format: int64}
    attributeChanges: {type: integer, format: int64}
    eventChanges: {type: integer, format: int64}
    truncated: {type: boolean}
ModifiedSpan:
  type: object
  required: [span, changes]
  properties:
    span: {$ref: "#/components/schemas/SpanPlace"}
    changes: {type: array, items: {$ref: "#/components/schemas/SpanChange"}}
SpanPlace:
  type: object
  required: [path, service, name, kind]
  properties:
    path: {type: array, items: {type: integer, format: int64}, description: "The position among siblings at each level, from the root."}
    service: {type: string}
    name: {type: string}
    kind: {$ref: "#/components/schemas/DiffSpanKind"}
DiffSpanKind: {type: string, enum: [unspecified, internal, server, client, producer, consumer]}
SpanChange:
  type: object
  required: [op, target, before, after]
  properties:
    op: {type: string, enum: [add, remove, modify]}
    target: {$ref: "#/components/schemas/ChangeTarget"}
    before: {description: Any JSON value; null for `add`.}
    after: {description: Any JSON value; null for `remove`.}
ChangeTarget:
  type: object
  required: [type]
  properties:
    type: {type: string, enum: [field, attribute]}
    name: {type: string, enum: [duration_nanos, status], description: Of a field.}
    scope: {type: string, enum: [span], description: Of an attribute.}
    key: {type: string, description: Of an attribute.}
UnmatchedSpan:
  type: object
  required: [target, span]
  properties:
    target: {$ref: "#/components/schemas/UnmatchedTarget"}
    span: {$ref: "#/components/schemas/SpanSnapshot"}
UnmatchedTarget:
  type: object
  required: [type]
  properties:
    type: {type: string, enum: [span]}
    path: {type: array, items: {type: integer, format: int64}, description: Of a removed span.}
    parentPath: {type: array, items: {type: integer, format: int64}, description: Of an added span that has a parent.}
    index: {type: integer, format: int64, description: An added span's position among its siblings.}
SpanSnapshot:
  type: object
  required: [path, service, name, kind, duration_nanos, status]
  properties:
    path: {type: array, items: {type: integer, format: int64}, description: "The position among siblings at each level, from the root."}
    service: {type: string}
    name: {type: string}
    kind: {$ref: "#/components/schemas/DiffSpanKind"}
    duration_nanos: {type: integer, format: int64}
    status: {type: string, enum: [unset, ok, error]}
DiffWarning:
  type: object
  required: [code, message]
  properties:
    code: {type: string, enum: [zero_span_trace, duplicate_span_id, invalid_duration, high_cardinality_span_name]}
    message: {type: string}
DiffSummary:
  type: object
  required: [version, base, compare, signals, trust, stats, changedServices, services]
  properties:
    version: {type: string, enum: [trace-summary-v0-native]}
    base: {$ref: "#/components/schemas/SummarySide"}
    compare: {$ref: "#/components/schemas/SummarySide"}
    signals: {$ref: "#/components/schemas/DiffSignals"}
    trust: {$ref: "#/components/schemas/DiffTrust"}
    stats: {$ref: "#/components/schemas/SummaryStats"}
    warnings: {type: array, items: {$ref: "#/components/schemas/DiffWarning"}}
    changedServices: {type: array, items: {type: string}}
    services: {type: array, items: {$ref: "#/components/schemas/ServiceDiff"}}
SummarySide:
  type: object
  required: [traceId, spanCount, errorSpanCount, durationMs, sumSpanDurationMs]
  properties:
    traceId: {type: string}
    rootService: {type: string}
    rootName: {type: string}
    spanCount: {type: integer, format: int64}
    errorSpanCount: {type: integer, format: int64}
    durationMs: {type: integer, format: int64}
    sumSpanDurationMs: {type: integer, format: int64}
DiffSignals:
  type: object
  required: [traceLatency, sumSpanDuration, errors, spanCount, structure]
  properties:
    traceLatency: {$ref: "#/components/schemas/Direction"}
    sumSpanDuration: {$ref: "#/components/schemas/Direction"}
    errors: {$ref: "#/components/schemas/Direction"}
    spanCount: {$ref: "#/components/schemas/Direction"}
    structure: {type: string, enum: [changed, unchanged]}
Direction: {type: string, enum: [increased, decreased, unchanged]}
DiffTrust:
  type: object
  description: "How comparable the traces are, from 0 to 1."
  required: [matchedSpanRatio, structureOverlap]
  properties:
    matchedSpanRatio: {type: number, format: double}
    structureOverlap: {type: number, format: double}
SummaryStats:
  type: object
  description: A delta is `compare` minus `base`.
  required: [traceLatencyDeltaMs, sumSpanDurationDeltaMs, spanCountDelta, errorSpanDelta, matchedSpans, modifiedSpans, addedSpans, removedSpans, fieldChanges, attributeChanges]
  properties:
    traceLatencyDeltaMs: {type: integer, format: int64}
    sumSpanDurationDeltaMs: {type: integer, format: int64}
    spanCountDelta: {type: integer, format: int64}
    errorSpanDelta: {type: integer, format: int64}
    matchedSpans: {type: integer, format: int64}
    modifiedSpans: {type: integer, format: int64}
    addedSpans: {type: integer, format: int64}
    removedSpans: {type: integer, format: int64}
    fieldChanges: {type: integer, format: int64}
    attributeChanges: {type: integer, format: int64}
ServiceDiff:
  type: object
  description: Counts are of spans.
  required: [name, sumSpanDurationDeltaMs, modified, added, removed, newErrors, resolvedErrors]
  properties:
    name: {type: string}
    sumSpanDurationDeltaMs: {type: integer, format: int64}
    modified: {type: integer, format: int64}
    added: {type: integer, format: int64}
    removed: {type: integer, format: int64}
    newErrors: {type: integer, format: int64}
    resolvedErrors: {type: integer, format: int64}
ComposedDiff:
  type: object
  description: Has either `patch` or `patchOmitted`.
  required: [version, summary]
  properties:
    version: {type: string, enum: [trace-summary-v0-composed]}
    summary: {$ref: "#/components/schemas/DiffSummary"}
    patch: {$ref: "#/components/schemas/TracePatch"}
    patchOmitted: {$ref: "#/components/schemas/OmittedPatch"}
OmittedPatch:
  type: object
  description: A patch of more than 64 KiB.
  required: [bytes, reason]
  properties:
    bytes: {type: integer, format: int64}
    reason: {type: string, enum: [over_budget]}

# Search and metrics queries. These too leave out a field that is zero or empty.
SearchResponse:
  type: object
  required: [metrics]
  properties:
    traces: {type: array, items: {$ref: "#/components/schemas/TraceMatch"}}
    metrics: {$ref: "#/components/schemas/QueryCost"}
TraceMatch:
  type: object
  required: [traceID]
  properties:
    traceID: {type: string}
    rootServiceName: {type: string}
    rootTraceName: {type: string}
    startTimeUnixNano: {type: string, format: uint64}
    durationMs: {type: integer, format: int64}
    spanSet: {$ref: "#/components/schemas/SpanSet", description: "Repeats the only element of `spanSets`, for older clients."}
    spanSets: {type: array, items: {$ref: "#/components/schemas/SpanSet"}}
    serviceStats: {type: object, additionalProperties: {$ref: "#/components/schemas/ServiceStats"}, description: By service.}
SpanSet:
  type: object
  properties:
    spans: {type: array, items: {$ref: "#/components/schemas/SpanMatch"}, description: At most `spss`.}
    matched: {type: integer, format: int64, description: The number of all spans that match.}
    attributes: {type: array, items: {$ref: "#/components/schemas/KeyValue"}, description: The values of `by` and of aggregates.}
SpanMatch:
  type: object
  required: [spanID]
  properties:
    spanID: {type: string}
    name: {type: string}
    startTimeUnixNano: {type: string, format: uint64}
    durationNanos: {type: string, format: uint64}
    attributes: {type: array, items: {$ref: "#/components/schemas/KeyValue"}, description: Those that the query names.}
ServiceStats:
  type: object
  properties:
    spanCount: {type: integer, format: int64}
    errorCount: {type: integer, format: int64}
QueryCost:
  type: object
  properties:
    inspectedTraces: {type: integer, format: int64}
    inspectedSpans: {type: string, format: uint64}
    inspectedBytes: {type: string, format: uint64}
    totalBlocks: {type: integer, format: int64}
    totalBlockBytes: {type: string, format: uint64}
    totalJobs: {type: integer, format: int64}
    completedJobs: {type: integer, format: int64}
    backendReads: {type: string, format: uint64, description: "Only with the header `X-Vivace-Fields: all`, like the next two."}
    backendBytes: {type: string, format: uint64}
    additionalMetrics: {type: object, additionalProperties: {type: string, format: int64}}
TagCost:
  type: object
  properties:
    inspectedBytes: {type: string, format: uint64}
    totalBlocks: {type: integer, format: int64}
    totalBlockBytes: {type: string, format: uint64}
    totalJobs: {type: integer, format: int64}
    completedJobs: {type: integer, format: int64}
    backendReads: {type: string, format: uint64, description: "Only with the header `X-Vivace-Fields: all`, like the next two."}
    backendBytes: {type: string, format: uint64}
    additionalMetrics: {type: object, additionalProperties: {type: string, format: int64}}
TagNames:
  type: object
  required: [metrics]
  properties:
    scopes: {type: array, items: {$ref: "#/components/schemas/TagScope"}}
    metrics: {$ref: "#/components/schemas/TagCost"}
TagScope:
  type: object
  required: [name, tags]
  properties:
    name: {type: string, enum: [span, resource, event, link, instrumentation, intrinsic]}
    tags: {type: array, items: {type: string}}
TagNamesV1:
  type: object
  required: [metrics]
  properties:
    tagNames: {type: array, items: {type: string}}
    metrics: {$ref: "#/components/schemas/TagCost"}
TagValues:
  type: object
  required: [metrics]
  properties:
    tagValues: {type: array, items: {$ref: "#/components/schemas/TagValue"}}
    metrics: {$ref: "#/components/schemas/TagCost"}
TagValue:
  type: object
  required: [type]
  properties:
    type: {type: string, enum: [bool, duration, float, int, keyword, string]}
    value: {type: string, description: Absent for the empty string.}
TagValuesV1:
  type: object
  required: [metrics]
  properties:
    tagValues: {type: array, items: {type: string}}
    metrics: {$ref: "#/components/schemas/TagCost"}
RangeResponse:
  type: object
  required: [metrics]
  properties:
    series: {type: array, items: {$ref: "#/components/schemas/Series"}}
    metrics: {$ref: "#/components/schemas/QueryCost"}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: "The reason of a partial answer, or a hint about the query."}
    step: {type: string, description: "The step in nanoseconds. JSON has it for Grafana's current data source, and with `X-Vivace-Fields: all`."}
Series:
  type: object
  properties:
    labels: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
    samples: {type: array, items: {$ref: "#/components/schemas/Sample"}}
    exemplars: {type: array, items: {$ref: "#/components/schemas/Exemplar"}}
Sample:
  type: object
  properties:
    timestampMs: {type: string, format: int64, description: Unix milliseconds.}
    value: {$ref: "#/components/schemas/Double", description: Absent for 0.}
Exemplar:
  type: object
  required: [labels]
  properties:
    labels: {type: array, items: {$ref: "#/components/schemas/KeyValue"}, description: "Those of the series, and `trace:id`."}
    timestampMs: {type: string, format: int64, description: Unix milliseconds.}
    value: {$ref: "#/components/schemas/Double", description: Absent for 0.}
InstantResponse:
  type: object
  required: [metrics]
  properties:
    series: {type: array, items: {$ref: "#/components/schemas/InstantSeries"}}
    metrics: {$ref: "#/components/schemas/QueryCost"}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: "The reason of a partial answer, or a hint about the query."}
InstantSeries:
  type: object
  properties:
    labels: {type: array, items: {$ref: "#/components/schemas/KeyValue"}}
    value: {$ref: "#/components/schemas/Double", description: Absent for 0.}

# Counts
Counts:
  type: object
  description: "Counts are corrected by sampling weights, and so may have fractions."
  required: [rows, environments, start, end, step, metrics]
  properties:
    rows: {type: array, items: {$ref: "#/components/schemas/CountsRow"}}
    environments: {type: array, items: {type: string}, description: Those that have spans in the range.}
    all: {anyOf: [{$ref: "#/components/schemas/Curves"}, {type: "null"}], description: "With `by=service`, `operation` or `peer`: the sum of the rows. Null without spans."}
    roots: {anyOf: [{$ref: "#/components/schemas/Curves"}, {type: "null"}], description: "With `by=service`: the requests from outside. Null without any."}
    callers: {type: array, items: {$ref: "#/components/schemas/Caller"}, description: With `by=call`.}
    allCallers: {$ref: "#/components/schemas/AllCallers"}
    linking: {type: array, items: {$ref: "#/components/schemas/LinkingService"}, description: With `by=call`.}
    seconds: {type: number, format: double, description: "With `by=statement`: the total time of all statements."}
    rowCount: {type: integer, format: int64, description: "With `by=statement`: the number of rows before `limit`."}
    quickScan: {$ref: "#/components/schemas/QuickScan"}
    fewSpans: {type: boolean, description: Present if any scan of the range is cheap.}
    start: {type: number, format: double, description: Unix seconds.}
    end: {type: number, format: double, description: Unix seconds; not after the present.}
    step: {type: number, format: double, description: Seconds.}
    metrics: {$ref: "#/components/schemas/CountsCost"}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: The reason of a partial answer.}
CountsCost:
  type: object
  required: [inspectedBytes, reads, summaries, rowGroups]
  properties:
    inspectedBytes: {type: integer, format: int64}
    reads: {type: integer, format: int64}
    summaries: {type: integer, format: int64, description: Blocks that were answered from their summaries.}
    rowGroups: {type: integer, format: int64, description: Row groups that were scanned.}
QuickScan:
  type: object
  description: The newest part of the range that is cheap to scan. Absent if all of it is.
  required: [start, end]
  properties:
    start: {type: integer, format: int64, description: Unix seconds.}
    end: {type: integer, format: int64, description: Unix seconds.}
CountsRow:
  description: The parameter `by` chooses one for all rows.
  oneOf:
    - {$ref: "#/components/schemas/RequestsRow"}
    - {$ref: "#/components/schemas/CallRow"}
    - {$ref: "#/components/schemas/StatementRow"}
    - {$ref: "#/components/schemas/SlowestRow"}
RequestsRow:
  type: object
  description: "With `by=service`, `operation` or `pod`."
  required: [service, namespace, isIncoming, filter, spans, count, failed, p50, p95, p99, p9999, counts]
  properties:
    service: {type: string}
    namespace: {type: string}
    operation: {type: string, description: With `by=operation`.}
    pod: {type: string, description: With `by=pod`.}
    release: {type: string, description: "With `by=pod`: the version, else the image tag, else the pod-template hash."}
    filter: {type: string, description: A TraceQL condition for the requests.}
    podFilter: {type: string, description: "With `by=pod`: a condition for the pod's requests, of any release."}
    releaseFilter: {type: string, description: "With `by=pod`, if the row has a release: a condition for its requests, on any pod."}
    isIncoming: {type: boolean, description: Whether some of the service's requests are server or consumer spans.}
    isPresumed: {type: boolean, description: Present if the requests are internal spans whose parents are not seen.}
    spans: {type: integer, format: int64, description: As received.}
    count: {type: number, format: double, description: Corrected by sampling weights.}
    failed: {type: number, format: double}
    p50: {type: [number, "null"], format: double, description: Seconds.}
    p95: {type: [number, "null"], format: double, description: Seconds.}
    p99: {type: [number, "null"], format: double, description: Seconds.}
    p9999: {type: [number, "null"], format: double, description: Seconds.}
    counts: {type: array, items: {type: number, format: double}, description: "`count` by step."}
CallRow:
  type: object
  description: "With `by=call`: one edge of the service map."
  required: [service, namespace, type, peer, filter, spans, count, failed, p50, p95, p99, p9999, counts]
  properties:
    service: {type: string}
    namespace: {type: string}
    type: {$ref: "#/components/schemas/PeerType"}
    peer: {type: string}
    peerNamespace: {type: string, description: If the peer is a service.}
    system: {type: string, description: "If the peer is a database, such as `postgresql`."}
    unanswered: {$ref: "#/components/schemas/UnansweredCalls"}
    query: {type: string, description: "With `env`, if one end of the calls is outside of it: a TraceQL search for the calls, which includes the environment."}
    filter: {type: string, description: A TraceQL condition for the calls.}
    spans: {type: integer, format: int64, description: As received.}
    count: {type: number, format: double, description: Corrected by sampling weights.}
    failed: {type: number, format: double}
    p50: {type: [number, "null"], format: double, description: Seconds.}
    p95: {type: [number, "null"], format: double, description: Seconds.}
    p99: {type: [number, "null"], format: double, description: Seconds.}
    p9999: {type: [number, "null"], format: double, description: Seconds.}
    counts: {type: array, items: {type: number, format: double}, description: "`count` by step."}
PeerType: {type: string, enum: [service, host, database, produces, consumes, operation]}
UnansweredCalls:
  type: object
  description: "Calls that failed without a span of the callee, at the address that has the most."
  required: [type, peer, failed]
  properties:
    type: {$ref: "#/components/schemas/PeerType"}
    peer: {type: string}
    failed: {type: number, format: double}
StatementRow:
  type: object
  description: With `by=statement`.
  required: [id, statement, services, seconds, filter, spans, count, failed, p50, p95, p99, p9999, counts]
  properties:
    id: {type: string, description: "The value of `span:statementID`; empty for the sum of unlisted statements."}
    statement: {type: string, description: "Without literals; `{other}` for the sum of unlisted statements."}
    services: {type: array, items: {type: string}}
    seconds: {type: number, format: double, description: The total time.}
    slowest: {$ref: "#/components/schemas/SlowestSpan"}
    filter: {type: string, description: A TraceQL condition for the calls.}
    spans: {type: integer, format: int64, description: As received.}
    count: {type: number, format: double, description: Corrected by sampling weights.}
    failed: {type: number, format: double}
    p50: {type: [number, "null"], format: double, description: Seconds.}
    p95: {type: [number, "null"], format: double, description: Seconds.}
    p99: {type: [number, "null"], format: double, description: Seconds.}
    p9999: {type: [number, "null"], format: double, description: Seconds.}
    counts: {type: array, items: {type: number, format: double}, description: "`count` by step."}
SlowestSpan:
  type: object
  required: [traceID, spanID, start, seconds]
  properties:
    traceID: {type: string}
    spanID: {type: string}
    start: {type: number, format: double, description: Unix seconds.}
    seconds: {type: number, format: double, description: The span's duration.}
SlowestRow:
  type: object
  description: With `by=slowest`.
  required: [service, namespace, operation, traceID, spanID, start, seconds]
  properties:
    service: {type: string}
    namespace: {type: string}
    operation: {type: string}
    traceID: {type: string}
    spanID: {type: string}
    start: {type: number, format: double, description: Unix seconds.}
    seconds: {type: number, format: double, description: The span's duration.}
Curves:
  type: object
  required: [spans, count, failed, p50, p95, p99, p9999, counts, failures, p50s, p95s, p99s, filter]
  properties:
    spans: {type: integer, format: int64, description: As received.}
    count: {type: number, format: double, description: Corrected by sampling weights.}
    failed: {type: number, format: double}
    p50: {type: [number, "null"], format: double, description: Seconds.}
    p95: {type: [number, "null"], format: double, description: Seconds.}
    p99: {type: [number, "null"], format: double, description: Seconds.}
    p9999: {type: [number, "null"], format: double, description: Seconds.}
    counts: {type: array, items: {type: number, format: double}, description: "`count` by step."}
    failures: {type: array, items: {type: number, format: double}, description: By step.}
    p50s: {type: array, items: {type: [number, "null"], format: double}, description: "Seconds, by step; null for a step without spans."}
    p95s: {type: array, items: {type: [number, "null"], format: double}, description: Likewise.}
    p99s: {type: array, items: {type: [number, "null"], format: double}, description: Likewise.}
    filter: {type: string, description: A TraceQL condition for the requests or calls.}
Caller:
  type: object
  description: The sum of a service's outgoing calls.
  required: [service, namespace, count, failed, filter]
  properties:
    filter: {type: string, description: A TraceQL condition for the calls.}
    service: {type: string}
    namespace: {type: string}
    count: {type: number, format: double}
    failed: {type: number, format: double}
AllCallers:
  type: object
  description: The sum of the outgoing calls of all chosen services.
  required: [count, failed, filter]
  properties:
    count: {type: number, format: double}
    failed: {type: number, format: double}
    filter: {type: string, description: A TraceQL condition for the calls.}
LinkingService:
  type: object
  description: A service whose spans for a queue have links.
  required: [service, queue]
  properties:
    service: {type: string}
    queue: {type: string}

# Error groups
ErrorList:
  type: object
  required: [groups, groupCount, statusCounts, start, end, step, metrics]
  properties:
    groups: {type: array, items: {$ref: "#/components/schemas/ErrorGroup"}, description: "Those that have failed the most requests first, and then the most frequent."}
    groupCount: {type: integer, format: int64, description: "The groups with a wanted status, before `limit`."}
    statusCounts: {$ref: "#/components/schemas/ErrorStatusCounts"}
    start: {type: number, format: double, description: Unix seconds.}
    end: {type: number, format: double, description: Unix seconds; not after the present.}
    step: {type: number, format: double, description: Seconds.}
    metrics: {$ref: "#/components/schemas/CountsCost"}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: The reason of a partial answer.}
ErrorDetails:
  type: object
  required: [group, start, end, step, metrics]
  properties:
    group: {$ref: "#/components/schemas/ErrorGroup"}
    start: {type: number, format: double, description: Unix seconds.}
    end: {type: number, format: double, description: Unix seconds; not after the present.}
    step: {type: number, format: double, description: Seconds.}
    metrics: {$ref: "#/components/schemas/CountsCost"}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: The reason of a partial answer.}
ErrorStatusCounts:
  type: object
  description: The number of groups with each status.
  required: [new, regressed, ongoing, unknown]
  properties:
    new: {type: integer, format: int64}
    regressed: {type: integer, format: int64}
    ongoing: {type: integer, format: int64}
    unknown: {type: integer, format: int64}
ErrorGroup:
  type: object
  required: [id, service, namespace, error, spanName, count, failedRequests, spans, counts, status, firstSeen, lastSeen, historyStart, firstRelease, endpoints, examples, filter]
  properties:
    id: {type: string}
    service: {type: string}
    namespace: {type: string}
    error: {type: string, description: "The value of `span:error`."}
    isOther: {type: boolean, description: Present if the group sums up the service's errors whose texts are not listed.}
    spanName: {type: string, description: "The failed span's name. Empty for a request that gives a reason, so that one exception in several endpoints is one group."}
    host: {type: string, description: "The host of calls that no service has answered, with `*` where the names of its pods or shards differ."}
    count: {type: number, format: double, description: "In the range, corrected by sampling weights."}
    failedRequests: {type: number, format: double, description: The part of `count` that has failed a request of the service. The rest was handled.}
    spans: {type: integer, format: int64, description: "In the range, as received."}
    counts: {type: array, items: {type: number, format: double}, description: "`count` by step."}
    status: {type: string, enum: [new, regressed, ongoing, unknown]}
    firstSeen: {type: number, format: double, description: "Unix seconds, over the whole retention."}
    lastSeen: {type: number, format: double, description: Unix seconds.}
    historyStart: {type: [number, "null"], format: double, description: Unix seconds since which an earlier occurrence would have been seen. Null if the history could not be read.}
    firstRelease: {type: string}
    introducedBy: {type: string, description: "The first release, if the history shows that it has brought the error."}
    regressedAt: {type: number, format: double, description: Unix seconds.}
    endpoints: {type: array, items: {$ref: "#/components/schemas/ErrorEndpoint"}, description: The most affected first.}
    examples: {type: array, items: {$ref: "#/components/schemas/ErrorExample"}, description: The newest first.}
    filter: {type: string, description: A TraceQL condition for its spans.}
    exception: {$ref: "#/components/schemas/ErrorException", description: Only for a single group.}
    rule: {type: string, description: "Only for a single group: an entry of `classification.rules` that marks it as expected, as YAML."}
ErrorEndpoint:
  type: object
  required: [operation, count]
  properties:
    operation: {type: string}
    count: {type: number, format: double}
ErrorExample:
  type: object
  required: [traceID, spanID, start]
  properties:
    traceID: {type: string}
    spanID: {type: string}
    start: {type: number, format: double, description: Unix seconds.}
ErrorException:
  type: object
  required: [type, message, stackTrace]
  properties:
    type: {type: string}
    message: {type: string}
    stackTrace: {type: string}

# Comparisons
Comparison:
  type: object
  description: "For a selection, `old` is the baseline and `new` the selection."
  required: [result, service, environment, namespace, others, old, new, start, minutes, together, requests, compared, sampled, leftOut, missing, selection, versions, findings, operations]
  properties:
    result: {$ref: "#/components/schemas/Outcome"}
    service: {type: string}
    environment: {type: string, description: The environment of the verdict; empty if the spans name none.}
    namespace: {type: string, description: "Its Kubernetes namespace, if the service runs in several namespaces of that environment."}
    others: {type: array, items: {$ref: "#/components/schemas/EnvironmentVerdict"}, description: "The verdicts on the service's other environments and namespaces, the worst first."}
    old: {type: string, description: The name of the old side.}
    new: {type: string, description: The name of the new side.}
    start: {type: integer, format: int64, description: Unix seconds of the first request to the new pods.}
    minutes: {type: integer, format: int64, description: The new pods' traffic on which the verdict is based.}
    together: {type: boolean, description: Whether old pods had requests in the second half of those minutes.}
    requests: {$ref: "#/components/schemas/SideCounts"}
    compared: {type: number, format: double, description: "The share of requests in operations that have enough on both sides, from 0 to 1."}
    sampled: {type: boolean, description: Whether counts are of a sample of the traces.}
    leftOut: {type: integer, format: int64, description: "Rare operations, calls and errors that were not compared."}
    missing: {type: array, items: {type: string}, description: Blocks and nodes that could not be read.}
    selection: {anyOf: [{$ref: "#/components/schemas/Selection"}, {type: "null"}], description: Null for a rollout.}
    versions: {type: array, items: {$ref: "#/components/schemas/PodVersion"}, description: The newest first.}
    findings: {type: array, items: {$ref: "#/components/schemas/Finding"}, description: The most important first.}
    operations: {type: array, items: {$ref: "#/components/schemas/ComparedOperation"}}
EnvironmentVerdict:
  type: object
  required: [environment, namespace, old, new, result]
  properties:
    environment: {type: string}
    namespace: {type: string}
    old: {type: string, description: Empty if there is no rollout.}
    new: {type: string}
    result: {$ref: "#/components/schemas/Outcome"}
CanaryMetric:
  type: object
  description: An instant vector of Prometheus' query API.
  required: [status, data]
  properties:
    status: {type: string, enum: [success]}
    data: {$ref: "#/components/schemas/CanaryVector"}
CanaryVector:
  type: object
  required: [resultType, result]
  properties:
    resultType: {type: string, enum: [vector]}
    result: {type: array, items: {$ref: "#/components/schemas/CanarySample"}}
CanarySample:
  type: object
  required: [metric, value]
  properties:
    metric: {type: object, additionalProperties: {type: string}, description: The labels `verdict` and `message`.}
    value: {type: array, items: {anyOf: [{type: integer, format: int64}, {type: string}]}, description: 'The time 0 and the value "1".'}
Outcome:
  type: object
  required: [verdict, message]
  properties:
    verdict: {$ref: "#/components/schemas/Verdict"}
    message: {type: string}
Verdict: {type: string, enum: [pass, fail, different, changed, same, inconclusive], description: "A rollout passes or fails, a selection is different or the same, a range has changed or is the same."}
Selection: {type: string, enum: [window, widened, slowest], description: How the traces were divided into the selection and the baseline.}
SideCounts:
  type: object
  required: [old, new]
  properties:
    old: {type: integer, format: int64}
    new: {type: integer, format: int64}
SideRequests:
  type: object
  description: "For each side, the requests that reach the limit and all that were counted."
  required: [old, new]
  properties:
    old: {type: array, items: {type: integer, format: int64}, minItems: 2, maxItems: 2}
    new: {type: array, items: {type: integer, format: int64}, minItems: 2, maxItems: 2}
SideTraces:
  type: object
  description: The ids of a typical old trace and of a typical affected one; empty if there is none.
  required: [old, new]
  properties:
    old: {type: string}
    new: {type: string}
PodVersion:
  type: object
  description: Pods that run the same code.
  required: [name, id, pods, first, last]
  properties:
    name: {type: string}
    id: {type: string, description: A value for the parameters `old` and `new`.}
    pods: {type: integer, format: int64}
    first: {type: integer, format: int64, description: Unix seconds of the first span.}
    last: {type: integer, format: int64, description: Unix seconds of the last span.}
DifferenceKind: {type: string, enum: [errors, calls, time, attribute, tokens]}
Finding:
  type: object
  description: A difference that is both large and significant.
  required: [kind, fails, message, service, operation, caller, what, detail, old, new, times, confidence, filter, requests, traces]
  properties:
    kind: {$ref: "#/components/schemas/DifferenceKind"}
    fails: {type: boolean, description: Whether it fails the rollout.}
    message: {type: string}
    service: {type: string}
    operation: {type: string}
    caller: {type: string}
    what: {type: string, description: A span's name or an attribute's key; empty for the request as a whole.}
    detail: {type: string, description: "A call's target, an error's type and message, or an attribute's value."}
    old: {type: number, format: double, description: "A share from 0 to 1 for errors and attributes; otherwise calls, tokens or milliseconds per request."}
    new: {type: number, format: double, description: As `old`.}
    times: {type: [number, "null"], format: double, description: "`new / old`; null if `old` is 0."}
    confidence: {type: number, format: double, description: From 0 to 1.}
    filter: {type: string, description: A TraceQL condition for the affected spans.}
    requests: {$ref: "#/components/schemas/SideRequests"}
    traces: {$ref: "#/components/schemas/SideTraces"}
    effects: {type: array, items: {type: string}, description: "In a selection: the service's other slow spans."}
ComparedOperation:
  type: object
  required: [service, operation, caller, share, compared, old, new]
  properties:
    service: {type: string}
    operation: {type: string}
    caller: {type: string}
    share: {type: number, format: double, description: "Of the old traffic, or of the selected traces, from 0 to 1."}
    compared: {type: boolean, description: Whether both sides have enough requests.}
    old: {anyOf: [{$ref: "#/components/schemas/OperationSide"}, {type: "null"}], description: Null without requests.}
    new: {anyOf: [{$ref: "#/components/schemas/OperationSide"}, {type: "null"}], description: Null without requests.}
OperationSide:
  type: object
  required: [requests, errors, p50, p95, calls]
  properties:
    requests: {type: integer, format: int64}
    errors: {type: number, format: double, description: "The share of failed requests, from 0 to 1."}
    p50: {type: number, format: double, description: Milliseconds.}
    p95: {type: number, format: double, description: Milliseconds.}
    calls: {type: number, format: double, description: The mean per request.}
Changes:
  type: object
  description: "`old` is the time before, and `new` the range."
  required: [result, start, end, traces, compared, sampled, leftOut, missing, causes, pending, notes]
  properties:
    result: {$ref: "#/components/schemas/Outcome"}
    start: {type: integer, format: int64, description: "Unix seconds, as given or found."}
    end: {type: integer, format: int64, description: Unix seconds.}
    traces: {$ref: "#/components/schemas/SideCounts"}
    compared: {type: number, format: double, description: "The share of requests in operations that have enough on both sides, from 0 to 1."}
    sampled: {type: boolean, description: Whether counts are of a sample of the traces.}
    leftOut: {type: integer, format: int64, description: "Rare operations, calls and errors that were not compared."}
    missing: {type: array, items: {type: string}, description: Blocks and nodes that could not be read.}
    causes: {type: array, items: {$ref: "#/components/schemas/Cause"}, description: "One for each service, by how much it explains."}
    pending: {type: array, items: {$ref: "#/components/schemas/Cause"}, description: Changes that are too young to be judged. Each names the service or peer to which the counts of calls lead.}
    notes: {type: array, items: {$ref: "#/components/schemas/ChangeNote"}, description: "Changes from which nobody suffers, the latest first."}
Cause:
  type: object
  required: [service, environment, namespace, kind, message, title, summary, errorMessage, isUnattributed, operation, old, new, since, until, confinedTo, path, share, confidence, filter, requests, traces, effects, release, statement, inputs]
  properties:
    service: {type: string, description: "A service, or a peer that sends no spans."}
    environment: {type: string}
    namespace: {type: string}
    kind: {$ref: "#/components/schemas/DifferenceKind"}
    message: {type: string}
    title: {type: string, description: A few words that name only the service.}
    summary: {type: string, description: "The message without its shares, and without the parts that have a field."}
    errorMessage: {type: [string, "null"], description: The error of an affected span.}
    isUnattributed: {type: boolean, description: "Whether the service only shows the change, and the root cause is unknown."}
    operation: {type: string, description: The operation in which it shows most.}
    old: {type: number, format: double, description: "Milliseconds, calls or tokens per request, a share of the requests, or requests per second, as in the message."}
    new: {type: number, format: double, description: As `old`.}
    since: {type: integer, format: int64, description: Unix seconds of the first affected trace.}
    until: {type: [integer, "null"], format: int64, description: "Unix seconds of the last affected trace, if later ones are healthy."}
    confinedTo: {type: object, additionalProperties: {type: string}, description: "The `pod`, `node`, `zone` and `version` outside of which requests are healthy."}
    path: {type: array, items: {type: string}, description: The services from the root of an affected trace to the cause.}
    share: {type: number, format: double, description: "Of the added time and errors of all causes, from 0 to 1."}
    confidence: {type: number, format: double, description: From 0 to 1.}
    filter: {type: string, description: A TraceQL condition for the affected spans.}
    requests: {$ref: "#/components/schemas/SideRequests"}
    traces: {$ref: "#/components/schemas/SideTraces"}
    effects: {type: array, items: {$ref: "#/components/schemas/Symptom"}, description: The other differences that it explains.}
    release: {type: [string, "null"], description: The version of the service that came with the change.}
    statement: {type: [string, "null"], description: "The statement that is slow, repeated or failing, without literals."}
    inputs: {type: object, additionalProperties: {type: string}, description: Attributes and query parameters that the affected requests share.}
Symptom:
  type: object
  required: [service, message]
  properties:
    service: {type: string}
    message: {type: string}
ChangeNote:
  type: object
  required: [kind, service, message, since]
  properties:
    kind: {type: string, enum: [release, restart, calls, time, traffic, spans, model]}
    service: {type: string}
    message: {type: string}
    since: {type: integer, format: int64, description: Unix seconds.}

# Incidents
Incidents:
  description: "A report with the parameter `id`, otherwise a list."
  oneOf:
    - {$ref: "#/components/schemas/IncidentList"}
    - {$ref: "#/components/schemas/IncidentReport"}
IncidentList:
  type: object
  description: "Its records have no examples, stack traces or charts of services."
  required: [incidents, recordedSince]
  properties:
    incidents: {type: array, items: {$ref: "#/components/schemas/Incident"}, description: The latest first.}
    recordedSince: {type: [integer, "null"], format: int64, description: "Unix seconds. Earlier incidents may have no record; with null, that holds for any time."}
    detection: {$ref: "#/components/schemas/Detection", description: Absent for a reader who gets no records.}
    gaps: {type: array, items: {type: string}, description: The reasons why the records of some clusters are missing.}
IncidentReport:
  type: object
  required: [incident, detection, markdown, html]
  properties:
    incident: {$ref: "#/components/schemas/Incident"}
    detection: {anyOf: [{$ref: "#/components/schemas/Detection"}, {type: "null"}]}
    markdown: {type: string}
    html: {type: string}
    gaps: {type: array, items: {type: string}, description: The reasons why the records of some clusters are missing.}
Detection:
  type: object
  description: The state of the tenant's detection of incidents.
  required: [lastRun, problem, covered]
  properties:
    lastRun: {type: [integer, "null"], format: int64, description: Unix seconds.}
    problem: {type: [string, "null"], description: "Why it cannot run, or does not see everything."}
    covered: {type: array, items: {$ref: "#/components/schemas/CoveredPeriod"}, description: Ascending. Every incident of these times has a record.}
CoveredPeriod:
  type: object
  required: [start, end]
  properties:
    start: {type: integer, format: int64, description: Unix seconds.}
    end: {type: [integer, "null"], format: int64, description: Unix seconds; null while detection runs.}
Incident:
  type: object
  required: [id, formerIds, state, isRecovering, start, end, cause, impact, chart, services, exception, timeline, examples, isScrubbed]
  properties:
    id: {type: string}
    source: {type: string, description: "The cluster that has recorded it, if the request names clusters."}
    formerIds: {type: array, items: {type: string}, description: Its ids while it was pending. They still find it.}
    state: {type: string, enum: [pending, open, resolved]}
    ending: {type: string, enum: [newBaseline, noRequests, superseded, expired], description: Why a resolved incident has ended. Absent if its requests have recovered.}
    isRecovering: {type: boolean, description: Whether it is open although no more requests are affected.}
    start: {type: integer, format: int64, description: Unix seconds.}
    end: {type: [integer, "null"], format: int64, description: Unix seconds; null until it is resolved.}
    cause: {$ref: "#/components/schemas/Cause"}
    impact: {$ref: "#/components/schemas/IncidentImpact"}
    chart: {$ref: "#/components/schemas/IncidentChart"}
    services: {type: array, items: {$ref: "#/components/schemas/AffectedService"}, description: The nearest to the cause first.}
    exception: {anyOf: [{$ref: "#/components/schemas/IncidentException"}, {type: "null"}]}
    timeline: {type: array, items: {$ref: "#/components/schemas/IncidentEvent"}, description: The earliest first.}
    examples: {type: array, items: {$ref: "#/components/schemas/TraceOutline"}}
    isScrubbed: {type: boolean, description: Whether erasure or retention has removed its texts.}
Harm: {type: string, enum: [failure, slowness, lag, absence], description: "Requests fail, are slow, wait in a queue, or stay away."}
IncidentImpact:
  type: object
  required: [harm, requests, affected, isEstimate, filter, until]
  properties:
    harm: {$ref: "#/components/schemas/Harm"}
    requests: {type: integer, format: int64, description: "To the affected operations. After a drop in traffic, those that were expected."}
    affected: {type: integer, format: int64, description: "Those that failed, were slow, waited or were missing."}
    isEstimate: {type: boolean, description: Otherwise `filter` finds exactly the affected requests.}
    filter: {type: string, description: A TraceQL condition.}
    until: {type: integer, format: int64, description: Unix seconds at which the counts end.}
IncidentChart:
  type: object
  required: [start, step, requests, affected]
  properties:
    start: {type: integer, format: int64, description: Unix seconds.}
    step: {type: integer, format: int64, description: Seconds.}
    requests: {type: array, items: {type: integer, format: int64}, description: By step.}
    affected: {type: array, items: {type: integer, format: int64}, description: By step.}
    micros: {type: array, items: {type: integer, format: int64}, description: "By step: the sum of the requests' durations, or of their waits in a queue; 0 if it is unknown. Only for those two harms."}
AffectedService:
  type: object
  required: [service, namespace, isCounted, harm, requests, affected, isEstimate, filter, chart]
  properties:
    service: {type: string}
    namespace: {type: string}
    isCounted: {type: boolean, description: "Whether it is nearest to the cause. The incident's `impact` has the requests of those services, each once."}
    harm: {$ref: "#/components/schemas/Harm"}
    requests: {type: integer, format: int64, description: "To the affected operations. After a drop in traffic, those that were expected."}
    affected: {type: integer, format: int64, description: "Those that failed, were slow, waited or were missing."}
    isEstimate: {type: boolean, description: Otherwise `filter` finds exactly the affected requests.}
    filter: {type: string, description: A TraceQL condition.}
    chart: {$ref: "#/components/schemas/IncidentChart"}
IncidentException:
  type: object
  required: [service, namespace, type, message, stackTrace]
  properties:
    service: {type: string}
    namespace: {type: string}
    type: {type: string}
    message: {type: string}
    stackTrace: {type: string}
IncidentEvent:
  type: object
  required: [time, kind]
  properties:
    time: {type: integer, format: int64, description: Unix seconds.}
    kind: {type: string, enum: [release, pending, opened, resolved, notifiedOpen, notifiedResolved, notificationFailed, noReceiver, unknown]}
    name: {type: string, description: "The release, or the receiver."}
    withdrawn: {type: string, description: "The release that has ended, if the one of `name` had run beside it."}
    service: {type: string, description: Of a release.}
    namespace: {type: string, description: Of a release.}
    status: {type: integer, format: int32, description: "The HTTP status of a failed notification, if there was an answer."}
    code: {type: string, description: The error code of a failed notification.}
TraceOutline:
  type: object
  required: [traceId, isAffected, spanCount, spans]
  properties:
    traceId: {type: string}
    isAffected: {type: boolean, description: False for a trace of the baseline.}
    spanCount: {type: integer, format: int64}
    spans: {type: array, items: {$ref: "#/components/schemas/OutlineSpan"}, description: "The failed and the longest spans, by their start."}
OutlineSpan:
  type: object
  required: [service, namespace, name, offsetMicros, durationMicros, isError]
  properties:
    service: {type: string}
    namespace: {type: string}
    name: {type: string}
    offsetMicros: {type: integer, format: int64, description: After the start of the trace.}
    durationMicros: {type: integer, format: int64}
    isError: {type: boolean}

# Call trees, instrumentation and classification
CallTree:
  type: object
  description: Times and counts of nodes are means per request.
  required: [is_sample, groups, nodes]
  properties:
    is_sample: {type: boolean, description: Whether the range has more requests than the tree.}
    groups: {type: array, items: {$ref: "#/components/schemas/RequestGroup"}, description: "`all`, `typical` and `slow`, then the releases if there are several. Empty without requests."}
    nodes: {type: array, items: {$ref: "#/components/schemas/CallTreeNode"}, description: Depth first; siblings descend by time.}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: The reason of a partial answer.}
RequestGroup:
  type: object
  required: [name, is_release, requests, duration_ms]
  properties:
    name: {type: string}
    is_release: {type: boolean}
    requests: {type: integer, format: int64, description: The size of the sample.}
    duration_ms: {type: number, format: double, description: The mean.}
CallTreeNode:
  type: object
  required: [depth, service, name, is_n_plus_one, groups]
  properties:
    depth: {type: integer, format: int64, description: "0 for a root."}
    service: {type: string}
    name: {type: string}
    statement: {type: string}
    peer: {type: string}
    is_n_plus_one: {type: boolean, description: Whether the call is made in a loop.}
    in_loop: {$ref: "#/components/schemas/CallLoop"}
    failed_example: {$ref: "#/components/schemas/ExampleSpan"}
    groups: {type: array, items: {$ref: "#/components/schemas/NodeMeasures"}, description: In the order of the tree's `groups`.}
CallLoop:
  type: object
  description: The requests that make a call in a loop.
  required: [requests, calls, time]
  properties:
    requests: {type: number, format: double, description: Their share of all requests.}
    calls: {type: number, format: double, description: The calls in each.}
    time: {type: number, format: double, description: The loop's share of their duration.}
NodeMeasures:
  type: object
  required: [total_ms, self_ms, duration_ms, calls, errors]
  properties:
    total_ms: {type: number, format: double, description: "Time on the critical path, with descendants."}
    self_ms: {type: number, format: double, description: "Time on the critical path, without descendants."}
    duration_ms: {type: number, format: double, description: "The spans' durations, whether or not the request waited for them."}
    calls: {type: number, format: double}
    errors: {type: number, format: double}
    example: {$ref: "#/components/schemas/ExampleSpan", description: From the request in which the spans took longest.}
ExampleSpan:
  type: object
  required: [trace, span]
  properties:
    trace: {type: string, description: The trace's id.}
    span: {type: string, description: The span's id.}
InstrumentationReport:
  type: object
  required: [spans, is_sample, findings]
  properties:
    spans: {type: integer, format: int64, description: The spans that were checked.}
    is_sample: {type: boolean, description: Whether the range has more.}
    findings: {type: array, items: {$ref: "#/components/schemas/InstrumentationMistake"}}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: The reason of a partial answer.}
InstrumentationMistake:
  type: object
  required: [mistake, title, service, subject, spans, example, fix]
  properties:
    mistake: {type: string, enum: [unknown_service, missing_parent, id_in_name, generic_name, duplicate]}
    title: {type: string}
    service: {type: string}
    subject: {type: string, description: "A span's name or its pattern; of a duplicate, the two libraries."}
    spans: {type: integer, format: int64}
    example: {$ref: "#/components/schemas/ExampleSpan"}
    fix: {type: string}
ClassificationTrial:
  type: object
  required: [spans, is_sample, rules, totals, changes, omitted]
  properties:
    spans: {type: integer, format: int64, description: The spans that were classified.}
    is_sample: {type: boolean, description: Whether the range has more.}
    rules: {type: array, items: {$ref: "#/components/schemas/TriedRule"}}
    totals: {type: array, items: {$ref: "#/components/schemas/TrialRow"}, description: "By role, for each service with a change."}
    changes: {type: array, items: {$ref: "#/components/schemas/TrialRow"}, description: The operations and peers whose counts differ most.}
    omitted: {type: integer, format: int64, description: The number of further changes.}
    status: {$ref: "#/components/schemas/Completeness"}
    message: {type: string, description: The reason of a partial answer.}
TriedRule:
  type: object
  required: [name, spans]
  properties:
    name: {type: string}
    spans: {type: integer, format: int64, description: The spans on which the rule has an effect.}
    example: {$ref: "#/components/schemas/ExampleSpan"}
TrialRow:
  type: object
  required: [service, role, name, before, after]
  properties:
    service: {type: string}
    role: {type: string, description: "A value of `span:role`."}
    name: {type: string, description: "The operation, or the type and name of a call's peer. Empty in a total."}
    before: {$ref: "#/components/schemas/TrialCount"}
    after: {$ref: "#/components/schemas/TrialCount"}
TrialCount:
  type: object
  description: "Spans as received, without sampling weights."
  required: [count, failed]
  properties:
    count: {type: integer, format: int64}
    failed: {type: integer, format: int64}

# A tenant's state
UsageReport:
  type: object
  required: [nowUnixMs, tenants]
  properties:
    nowUnixMs: {type: integer, format: int64}
    tenants: {type: object, additionalProperties: {$ref: "#/components/schemas/TenantUsage"}, description: By tenant.}
    cluster: {$ref: "#/components/schemas/ClusterUsage", description: Absent for a caller who may not see all tenants.}
    missing: {type: array, items: {type: string}, description: Why figures are incomplete.}
TenantUsage:
  type: object
  required: [received, storedSpans, storedBytes, growthBytesPerDay, plateauBytes, growthMeasuredSeconds, retentionSeconds, keptSeconds]
  properties:
    received: {$ref: "#/components/schemas/ReceivedUsage"}
    storedSpans: {type: integer, format: int64, description: In blocks; live spans count once they are flushed.}
    storedBytes: {type: integer, format: int64, description: Blocks and indexes in the bucket.}
    oldestUnixMs: {type: integer, format: int64, description: The start of the earliest stored span.}
    growthBytesPerDay: {type: integer, format: int64, description: Before thinning and deletion.}
    plateauBytes: {type: integer, format: int64, description: The size at which deletion balances this growth.}
    budget: {$ref: "#/components/schemas/SizeBudget"}
    growthMeasuredSeconds: {type: integer, format: int64, description: The time over which the growth was measured; below a day it is extrapolated.}
    retentionSeconds: {type: integer, format: int64}
    keptSeconds: {type: integer, format: int64, description: "How long spans stay at this growth: the retention, or less if a budget ends it."}
    sampling: {$ref: "#/components/schemas/UsageSampling"}
    history: {$ref: "#/components/schemas/UsageHistory"}
    breakdown: {$ref: "#/components/schemas/UsageBreakdown"}
ClusterUsage:
  type: object
  required: [received, storedSpans, storedBytes, growthBytesPerDay, plateauBytes, deletingBytes, bucketBytes]
  properties:
    received: {$ref: "#/components/schemas/ReceivedUsage"}
    storedSpans: {type: integer, format: int64, description: In blocks; live spans count once they are flushed.}
    storedBytes: {type: integer, format: int64, description: Blocks and indexes in the bucket.}
    oldestUnixMs: {type: integer, format: int64, description: The start of the earliest stored span.}
    growthBytesPerDay: {type: integer, format: int64, description: Before thinning and deletion.}
    plateauBytes: {type: integer, format: int64, description: The size at which deletion balances this growth.}
    budget: {$ref: "#/components/schemas/SizeBudget"}
    deletingBytes: {type: integer, format: int64, description: Replaced and expired data that is still in the bucket.}
    bucketBytes: {type: integer, format: int64, description: Stored and deleting bytes.}
ReceivedUsage:
  type: object
  description: Acknowledged spans and their decompressed OTLP bytes since each node's start. Rates are of the last minute.
  required: [spans, bytes, spansPerMinute, bytesPerMinute]
  properties:
    spans: {type: integer, format: int64}
    bytes: {type: integer, format: int64}
    spansPerMinute: {type: integer, format: int64}
    bytesPerMinute: {type: integer, format: int64}
    sampledOutSpans: {type: integer, format: int64, description: The part of the spans that sampling at ingestion has dropped. Absent if it is 0.}
    sampledOutSpansPerMinute: {type: integer, format: int64}
UsageSampling:
  type: object
  description: Absent unless the tenant samples at ingestion.
  required: [percent]
  properties:
    percent: {type: number, description: The percentage of traces that is kept now.}
    spansPerSecond: {type: integer, format: int64, description: The target. Absent with a fixed percentage.}
SizeBudget:
  type: object
  required: [maxBytes, state, lastHourBytes]
  properties:
    maxBytes: {type: integer, format: int64}
    state: {type: string, enum: [Enforced, TooSmall, Delayed]}
    holdsSeconds: {type: integer, format: int64, description: The age at which spans fill the budget at this growth. Absent if they never do.}
    lastHourBytes: {type: integer, format: int64, description: "Blocks with spans of the last hour, which no budget deletes."}
UsageHistory:
  type: object
  description: The stored bytes by the time of their spans.
  required: [startUnixMs, stepMs, bytes]
  properties:
    startUnixMs: {type: integer, format: int64}
    stepMs: {type: integer, format: int64}
    bytes: {type: array, items: {type: integer, format: int64}, description: By step. The first and the last also hold earlier and later times.}
UsageBreakdown:
  type: object
  description: "Each list has the largest first, and ends with one entry for all others."
  required: [isSampled, spansRead, services, spanNames, attributes]
  properties:
    isSampled: {type: boolean, description: Whether the lists are estimated from some of the row groups.}
    spansRead: {type: integer, format: int64}
    services: {type: array, items: {$ref: "#/components/schemas/UsageShare"}}
    spanNames: {type: array, items: {$ref: "#/components/schemas/UsageShare"}}
    attributes: {type: array, items: {$ref: "#/components/schemas/UsageShare"}, description: "`span.KEY` and `event.KEY`; other parts of spans and blocks are in parentheses."}
UsageShare:
  type: object
  required: [name, bytes]
  properties:
    name: {type: string}
    service: {type: string, description: Of a span name.}
    bytes: {type: integer, format: int64}
    spans: {type: integer, format: int64, description: Absent for attributes.}
    services: {type: array, items: {$ref: "#/components/schemas/UsageShare"}, description: The services with the most bytes of an attribute.}
    saving: {$ref: "#/components/schemas/UsageSaving"}
UsageSaving:
  type: object
  description: Only for a span name or an attribute that one rule can drop.
  required: [bytesPerDay, plateauBytes, kind, rule]
  properties:
    bytesPerDay: {type: integer, format: int64, description: Its part of the tenant's growth.}
    plateauBytes: {type: integer, format: int64, description: Its part of the size at which the tenant levels off.}
    kind: {type: string, enum: [CollectorFilter, Redact]}
    rule: {type: string, description: "YAML: a processor of the OpenTelemetry Collector, or an entry of `redact`."}
IngestStatus:
  type: object
  description: Covers only the node that answers.
  required: [node, version, ready, now_unix_ms, receivers, received, refused, notices]
  properties:
    node: {type: string}
    version: {type: string}
    ready: {type: boolean}
    now_unix_ms: {type: integer, format: int64}
    receivers: {type: array, items: {$ref: "#/components/schemas/IngestReceiver"}}
    received: {$ref: "#/components/schemas/IngestTotals"}
    refused: {type: array, items: {$ref: "#/components/schemas/IngestRefusal"}, description: The most recent first.}
    notices: {type: [array, "null"], items: {type: string}, description: The node's notices; null where there are several tenants.}
    thinnedBeforeMs: {type: integer, format: int64, description: Unix milliseconds before which thinning may have deleted spans.}
    sampling: {$ref: "#/components/schemas/IngestSampling"}
IngestSampling:
  type: object
  description: Absent unless the tenant samples at ingestion, or has done so since the node's start.
  required: [percent, sampled_out_spans]
  properties:
    percent: {type: number, description: The percentage of traces that is kept now.}
    sampled_out_spans: {type: integer, format: int64, description: The received spans that were acknowledged and dropped.}
IngestReceiver:
  type: object
  required: [transport, address, spans]
  properties:
    transport: {type: string, enum: [otlp_grpc, otlp_http, zipkin, jaeger_grpc, jaeger_http, jaeger_udp_compact, jaeger_udp_binary, xray_udp, xray_tcp]}
    address: {type: string}
    spans: {type: integer, format: int64}
IngestTotals:
  type: object
  required: [requests, spans, bytes, last_unix_ms]
  properties:
    requests: {type: integer, format: int64}
    spans: {type: integer, format: int64}
    bytes: {type: integer, format: int64}
    last_unix_ms: {type: integer, format: int64, description: "0 before the first request."}
IngestRefusal:
  type: object
  required: [reason, unit, count, last_unix_ms, message]
  properties:
    reason: {type: string, description: A code such as `too_old`.}
    unit: {type: string, enum: [spans, requests]}
    count: {type: integer, format: int64}
    last_unix_ms: {type: integer, format: int64}
    message: {type: string, description: Of the last refusal.}

# Clients
McpResponse:
  type: object
  description: "A JSON-RPC response, with either `result` or `error`."
  required: [jsonrpc, id]
  properties:
    jsonrpc: {type: string, enum: ["2.0"]}
    id: {description: That of the request; null if it could not be read.}
    result: {$ref: "#/components/schemas/McpResult"}
    error: {$ref: "#/components/schemas/McpError"}
McpResult:
  type: object
  description: The fields depend on the method; the Model Context Protocol defines them.
  properties:
    protocolVersion: {type: string, description: Of `initialize`.}
    serverInfo: {$ref: "#/components/schemas/McpServerInfo", description: Of `initialize`.}
    supportedVersions: {type: array, items: {type: string}, description: Of `server/discover`.}
    capabilities: {type: object, additionalProperties: true, description: Of `initialize` and `server/discover`.}
    instructions: {type: string, description: Of `initialize` and `server/discover`.}
    tools: {type: array, items: {$ref: "#/components/schemas/McpTool"}, description: Of `tools/list`.}
    content: {type: array, items: {$ref: "#/components/schemas/McpContent"}, description: Of `tools/call`.}
    isError: {type: boolean, description: Of `tools/call`.}
    resources: {type: array, items: {$ref: "#/components/schemas/McpResource"}, description: Of `resources/list`.}
    resourceTemplates: {type: array, items: {type: object, additionalProperties: true}, description: Of `resources/templates/list`; empty.}
    contents: {type: array, items: {$ref: "#/components/schemas/McpResourceText"}, description: Of `resources/read`.}
    prompts: {type: array, items: {type: object, additionalProperties: true}, description: Of `prompts/list`; empty.}
    resultType: {type: string, enum: [complete], description: "From the revision 2026-07-28 on, like the next three."}
    _meta: {type: object, additionalProperties: {$ref: "#/components/schemas/McpServerInfo"}}
    ttlMs: {type: integer, format: int64}
    cacheScope: {type: string, enum: [private]}
McpServerInfo:
  type: object
  required: [name, version]
  properties:
    name: {type: string}
    version: {type: string}
McpTool:
  type: object
  required: [name, description, inputSchema, annotations]
  properties:
    name: {type: string}
    description: {type: string}
    inputSchema: {type: object, additionalProperties: true, description: A JSON Schema.}
    annotations: {type: object, additionalProperties: {type: boolean}}
McpContent:
  type: object
  required: [type, text]
  properties:
    type: {type: string, enum: [text]}
    text: {type: string}
McpResource:
  type: object
  required: [uri, name, description, mimeType]
  properties:
    uri: {type: string}
    name: {type: string}
    description: {type: string}
    mimeType: {type: string}
McpResourceText:
  type: object
  required: [uri, mimeType, text]
  properties:
    uri: {type: string}
    mimeType: {type: string}
    text: {type: string}
McpError:
  type: object
  required: [code, message]
  properties:
    code: {type: integer, format: int32}
    message: {type: string}
    data: {$ref: "#/components/schemas/McpVersions"}
McpVersions:
  type: object
  description: With the error for an unsupported revision.
  required: [supported, requested]
  properties:
    supported: {type: array, items: {type: string}}
    requested: {type: string}
BuildInfo:
  type: object
  required: [version, revision, branch, buildDate, buildUser, goVersion]
  properties:
    version: {type: string, description: The version of Tempo's API.}
    revision: {type: string}
    branch: {type: string, description: "`vivace-` and Vivace's version."}
    buildDate: {type: string, description: Empty.}
    buildUser: {type: string, description: Empty.}
    goVersion: {type: string, description: Empty.}
OpenApiDocument:
  type: object
  description: The OpenAPI Specification defines the parts.
  required: [openapi, info, security, paths, components]
  properties:
    openapi: {type: string}
    info: {type: object, additionalProperties: true}
    security: {type: array, items: {type: object, additionalProperties: true}}
    paths: {type: object, additionalProperties: true}
    components: {type: object, additionalProperties: true}

# Web UI
ClusterList:
  type: object
  required: [clusters]
  properties:
    clusters: {type: array, items: {$ref: "#/components/schemas/ListedCluster"}, description: This cluster first.}
ListedCluster:
  type: object
  required: [name, isLocal, problem]
  properties:
    name: {type: string}
    isLocal: {type: boolean}
    problem: {type: [string, "null"], description: Why this node's last probe of the cluster has failed.}
PageSettings:
  type: object
  required: [view, retention, thin_after, thinned_before_ms, prices, logs_url, links, search_range_max_seconds, metrics_range_max_seconds]
  properties:
    clusters: {type: array, items: {type: string}, description: "The clusters that the reader may query, this one first. Absent if there is no other."}
    view: {type: array, items: {$ref: "#/components/schemas/ViewGrant"}, description: Empty for a reader who sees everything.}
    retention: {type: string, description: A duration such as `14d`.}
    thin_after: {type: [string, "null"], description: A duration; null without thinning.}
    thinned_before_ms: {type: [integer, "null"], format: int64, description: Unix milliseconds before which thinning may have deleted spans.}
    prices: {type: array, items: {$ref: "#/components/schemas/ModelPrice"}, description: By precedence.}
    logs_url: {type: string, description: The setting `query.ui_logs_url`.}
    links: {$ref: "#/components/schemas/PageLinks"}
    search_range_max_seconds: {type: integer, format: int64}
    metrics_range_max_seconds: {type: integer, format: int64}
ViewGrant:
  type: object
  required: [grant, spans, hide]
  properties:
    grant: {type: string, description: The grant's name.}
    spans: {type: string, description: The TraceQL filter of the spans that it shows.}
    hide: {type: array, items: {type: string}, description: The attributes that it hides.}
ModelPrice:
  type: object
  description: "Prices of a million tokens. If only one of several queried tenants has the price, there is only `model`."
  required: [model]
  properties:
    model: {type: string, description: "A value of `llm:model`, in which `*` stands for any text."}
    input: {type: number, format: double}
    output: {type: number, format: double}
    cached_input: {type: number, format: double, description: "Default: `input`."}
    cache_write: {type: number, format: double, description: "Default: `input`."}
PageLinks:
  type: object
  description: An empty string means that there is none.
  required: [grafana_url, logs_datasource, metrics_datasource, tenant_label, cluster, tenants, has_span_names, has_native_histograms, custom]
  properties:
    grafana_url: {type: string}
    logs_datasource: {type: string}
    metrics_datasource: {type: string}
    tenant_label: {type: string, description: The label of span metrics that names the tenant.}
    cluster: {type: string, description: The value of the label tracing_cluster in written span metrics; empty if they lack it.}
    tenants: {type: array, items: {type: string}}
    has_span_names: {type: boolean, description: Whether span metrics have the names as they were sent.}
    has_native_histograms: {type: boolean}
    custom: {type: array, items: {$ref: "#/components/schemas/CustomLink"}}
CustomLink:
  type: object
  required: [name, url, pages]
  properties:
    name: {type: string}
    url: {type: string, description: "With placeholders such as `{service}`."}
    pages: {type: array, items: {type: string, enum: [span, service, incident]}, description: Empty means all.}
SignIn:
  description: "An address with the parameter `issuer`, otherwise the providers."
  oneOf:
    - {$ref: "#/components/schemas/SignInIssuers"}
    - {$ref: "#/components/schemas/SignInAddress"}
SignInIssuers:
  type: object
  required: [issuers]
  properties:
    issuers: {type: array, items: {$ref: "#/components/schemas/SignInIssuer"}}
SignInIssuer:
  type: object
  required: [name, issuer]
  properties:
    name: {type: string, description: A value for the parameter `issuer`.}
    issuer: {type: string, description: The provider's URL.}
SignInAddress:
  type: object
  required: [url]
  properties:
    url: {type: string}
SignInToken:
  type: object
  required: [id_token]
  properties:
    id_token: {type: string}

# The node
ErasureStatus:
  type: object
  required: [checksBucket, pending]
  properties:
    checksBucket: {type: boolean, description: "Whether the status covers the bucket, which only the leader checks."}
    pending: {type: object, additionalProperties: {type: string}, description: "The tenants whose erasure is incomplete, with the reason."}
CommandDone: {type: object, description: "The command was carried out. The object is empty.", properties: {}, additionalProperties: false}
NodeStatus:
  type: object
  description: "A node's report on itself, its bucket and the ring."
  required: [version, incarnation, clusterId, raftId, ready, drain, formats, storage, view, signals, spanMetrics, limits, trust, certificate]
  properties:
    version: {type: string}
    incarnation: {type: string, description: The identity of the disk.}
    clusterId: {type: [string, "null"], description: Null on an empty disk.}
    ownerId: {type: string, description: "The id under which the cluster owns its prefix, for `vivace purge --owner`."}
    raftId: {type: [integer, "null"], format: uint64, description: "The node's id in the ring, a random number of 64 bits; null on an empty disk."}
    ready: {type: boolean}
    drain: {type: string, enum: [None, Restart, RestartReady, Remove]}
    acceptsZone: {type: boolean, description: Present if the node keeps a zone that a command sets.}
    formats: {type: integer, format: int64, description: The highest format level that the node supports.}
    storage: {$ref: "#/components/schemas/StorageStatus"}
    storageProbedAt: {type: string, format: date-time, description: When the node last checked the bucket.}
    refusal: {$ref: "#/components/schemas/NodeRefusal"}
    refusedTenants: {type: object, additionalProperties: {type: string}, description: "The tenants whose requests have been refused for a while, with the error."}
    retention: {$ref: "#/components/schemas/RetentionStatus", description: Only from the leader.}
    usage: {$ref: "#/components/schemas/UsageReport", description: Only from the leader.}
    view: {anyOf: [{$ref: "#/components/schemas/Ring"}, {type: "null"}], description: Null on an empty disk.}
    signals: {anyOf: [{$ref: "#/components/schemas/NodeLoad"}, {type: "null"}]}
    spanMetrics: {anyOf: [{$ref: "#/components/schemas/SpanMetricsStatus"}, {type: "null"}], description: Null unless span metrics are generated.}
    limits: {type: [string, "null"], description: The hash of the limits in effect.}
    erasure: {$ref: "#/components/schemas/ErasureStatus"}
    backup: {$ref: "#/components/schemas/BackupStatus", description: Only from the leader of a cluster with backups.}
    restore: {$ref: "#/components/schemas/RestoreStatus", description: Only from the leader of a restored cluster.}
    access: {type: [string, "null"], description: "The hash of the access policy; null without one, and absent if the node cannot parse it."}
    trust: {type: [string, "null"], description: The hash of the certificates that the node trusts.}
    certificate: {type: [string, "null"], description: The hash of the certificate that the node presents.}
StorageStatus:
  type: object
  required: [state]
  properties:
    state: {type: string, enum: [Unknown, Usable, Unusable]}
    usedBytes: {type: integer, format: int64, description: "If usable: the bytes under the prefix, where known."}
    problem: {type: string, enum: [AccessDenied, BucketNotFound, Unreachable, Fenced, ObjectsMissing, Full], description: If unusable.}
    message: {type: string, description: If unusable.}
NodeRefusal:
  type: object
  description: A lasting refusal of spans that the node or its cluster causes.
  required: [reason, message]
  properties:
    reason: {type: string, enum: [VolumeFull, LogFull, MemoryFull, AllRefused, SomeRefused]}
    message: {type: string, description: The cause and the remedy.}
RetentionStatus:
  type: object
  description: Spans that are still stored well past their retention.
  required: [overdue, cause]
  properties:
    overdue: {type: object, additionalProperties: {type: string, format: date-time}, description: "For each tenant with such spans, the end of its oldest block."}
    cause: {type: [string, "null"], description: The safeguard that delays the deletion.}
    objectsOverdueSince: {type: string, format: date-time, description: Since when objects that no query reads should have been deleted.}
    objectsCause: {type: string, description: Why objects cannot be deleted.}
Ring:
  type: object
  description: One node's view of the ring.
  required: [term, commitIndex, lastIndex, leader, hasQuorum, format, members, shards, tenants]
  properties:
    term: {type: integer, format: int64}
    commitIndex: {type: integer, format: int64}
    lastIndex: {type: integer, format: int64, description: In this node's log.}
    leader: {type: [integer, "null"], format: uint64}
    hasQuorum: {type: boolean, description: True only in the leader's own view.}
    format: {type: integer, format: int64, description: The enabled format level.}
    members: {type: array, items: {$ref: "#/components/schemas/RingMember"}, description: Complete only in the leader's own view.}
    shards: {$ref: "#/components/schemas/ShardCounts"}
    tenants: {type: [object, "null"], additionalProperties: {$ref: "#/components/schemas/StoredTenant"}, description: The tenants that have spans. Only the leader lists those of blocks.}
RingMember:
  type: object
  required: [raftId, incarnation, pod, zone, role, state, reachable, lag, shards, shardsBehind]
  properties:
    raftId: {type: integer, format: uint64}
    incarnation: {type: string}
    pod: {type: string}
    zone: {type: [string, "null"]}
    role: {type: string, enum: [Learner, Voter]}
    state: {type: string, enum: [Joining, Active, Leaving, Lost]}
    reachable: {type: boolean, description: Whether the leader reaches it.}
    lag: {type: integer, format: int64, description: In log entries.}
    shards: {type: integer, format: int64, description: The shards of which it holds a copy.}
    shardsBehind: {type: integer, format: int64, description: Those whose copy is incomplete.}
    walBytes: {type: integer, format: int64, description: "Log that is not in the bucket yet. Absent, like the next two, if the member did not answer."}
    uploads: {type: integer, format: int64, description: Blocks that are not uploaded yet.}
    volume: {$ref: "#/components/schemas/Volume"}
Volume:
  type: object
  description: The file system of a node's data directory.
  required: [usedBytes, totalBytes]
  properties:
    usedBytes: {type: integer, format: int64}
    totalBytes: {type: integer, format: int64}
ShardCounts:
  type: object
  required: [epoch, total, healthy, underReplicated, unavailable, moving, worst]
  properties:
    epoch: {type: integer, format: int64, description: Rises with every change of the shard map.}
    total: {type: integer, format: int64}
    healthy: {type: integer, format: int64}
    underReplicated: {type: integer, format: int64}
    unavailable: {type: integer, format: int64}
    moving: {type: integer, format: int64}
    worst: {type: array, items: {$ref: "#/components/schemas/UnhealthyShard"}, description: At most ten.}
UnhealthyShard:
  type: object
  required: [id, live, want, owners]
  properties:
    id: {type: integer, format: int64}
    live: {type: integer, format: int64, description: The copies that it has.}
    want: {type: integer, format: int64, description: The copies that it should have.}
    owners: {type: array, items: {type: string}}
StoredTenant:
  type: object
  properties:
    holder: {type: string, description: Its stored entry of `limits.tenant_holders`.}
NodeLoad:
  type: object
  description: "A node's load, as the autoscaler reads it."
  required: [ageSeconds, ingestBytesPerSecond, ingestRequestsPerSecond, rejectedSpansPerSecond, cpuMillis, foregroundCpuMillis, jobCpuMillis, memoryBytes, cacheBytes, queryMemoryBytes, walPercent, queryQueue]
  properties:
    ageSeconds: {type: integer, format: int64, description: The age of these measurements.}
    ingestBytesPerSecond: {type: integer, format: int64}
    ingestRequestsPerSecond: {type: integer, format: int64}
    rejectedSpansPerSecond: {type: integer, format: int64, description: Refused because the node is full.}
    cpuMillis: {type: integer, format: int64, description: Thousandths of a CPU.}
    foregroundCpuMillis: {type: integer, format: int64, description: "The part that receives, forwards and replicates."}
    jobCpuMillis: {type: integer, format: int64, description: The part that merges and indexes.}
    memoryBytes: {type: integer, format: int64}
    cacheBytes: {type: integer, format: int64, description: The part in caches.}
    queryMemoryBytes: {type: integer, format: int64, description: The part that running queries hold.}
    walPercent: {type: integer, format: int64, description: Of the log's disk quota.}
    queryQueue: {type: integer, format: int64, description: Queries that wait behind the node's limit.}
SpanMetricsStatus:
  type: object
  required: [labelSets, overflowed, receivers, tenants]
  properties:
    labelSets: {type: integer, format: int64}
    overflowed: {type: integer, format: int64, description: Label sets that were merged into the overflow series.}
    receivers: {type: array, items: {$ref: "#/components/schemas/RemoteWriteStatus"}}
    tenants: {type: object, additionalProperties: {$ref: "#/components/schemas/TenantSpanMetrics"}, description: By tenant.}
RemoteWriteStatus:
  type: object
  required: [name, tenant, lastWrittenMs, problem]
  properties:
    name: {type: string}
    tenant: {type: [string, "null"], description: Null if the receiver serves all tenants.}
    lastWrittenMs: {type: [integer, "null"], format: int64, description: Unix milliseconds of the last successful write.}
    problem: {type: [string, "null"]}
TenantSpanMetrics:
  type: object
  required: [labelSets, overflowed, lastWritten]
  properties:
    labelSets: {type: integer, format: int64}
    overflowed: {type: integer, format: int64}
    lastWritten: {type: [string, "null"], format: date-time, description: The last successful remote write.}
BackupStatus:
  type: object
  required: [lastSuccessUnix, problem]
  properties:
    lastSuccessUnix: {type: [integer, "null"], format: int64, description: Unix seconds at which the newest snapshot was begun.}
    problem: {type: [string, "null"], description: Why the last run has failed.}
    owner: {type: string, description: "The id of the cluster that the backup belongs to, if that is another."}
    lastRepairUnix: {type: integer, format: int64, description: Unix seconds at which an object was last copied back from the backup.}
RestoreStatus:
  type: object
  required: [state, message, snapshot, bytes, bytesLeft]
  properties:
    state: {type: string, enum: [Copying, Restored, Incomplete, OlderSnapshot, NothingToRestore]}
    message: {type: string, description: "The progress, or what is missing."}
    snapshot: {type: [string, "null"], description: Null for the copy of a prefix.}
    bytes: {type: integer, format: int64}
    bytesLeft: {type: integer, format: int64}

# Saved queries and archived traces
SavedWork:
  type: object
  required: [maySave, mayArchive]
  properties:
    queries: {type: array, items: {$ref: "#/components/schemas/SavedQuery"}}
    traces: {type: array, items: {$ref: "#/components/schemas/ArchivedTrace"}, description: Newest first.}
    maySave: {type: boolean, description: Whether the reader has the role `save`.}
    mayArchive: {type: boolean, description: Whether archiving is allowed for the tenant.}
SavedQuery:
  type: object
  required: [id, name, query, since, isOwnView]
  properties:
    id: {type: string}
    revision: {type: integer, format: int64}
    name: {type: string}
    query: {type: string, description: TraceQL.}
    since: {type: string, description: "The time range, such as `1h`."}
    clusters: {type: string, description: As in `X-Vivace-Clusters`.}
    layout: {type: object, additionalProperties: {type: string}, description: Parameters of the web UI.}
    view: {$ref: "#/components/schemas/SavedView"}
    isOwnView: {type: boolean, description: False if an unrestricted reader sees the record of a restricted view.}
    isDeclared: {type: boolean, description: "The settings declare it, so it is read-only."}
    author: {type: string, description: The author of the last change.}
    created: {type: integer, format: int64, description: Unix seconds.}
    updated: {type: integer, format: int64, description: Unix seconds.}
ArchivedTrace:
  type: object
  required: [id, revision, traceId, note, isOwnView, author, created, expires, bytes, spans, service, name]
  properties:
    id: {type: string}
    revision: {type: integer, format: int64}
    traceId: {type: string}
    note: {type: string}
    view: {$ref: "#/components/schemas/SavedView"}
    isOwnView: {type: boolean}
    author: {type: string}
    editor: {type: string, description: The author of the last change of the note.}
    created: {type: integer, format: int64, description: Unix seconds.}
    expires: {type: integer, format: int64, description: Unix seconds.}
    bytes: {type: integer, format: int64, description: The size before compression.}
    spans: {type: integer, format: int64}
    service: {type: string, description: "That of the topmost span. It is empty, like `name`, until `erase` has searched the copy."}
    name: {type: string}
SavedView:
  type: object
  description: The restricted view to which a record belongs.
  required: [id, grants]
  properties:
    id: {type: string}
    grants: {type: array, items: {type: string}}
SavedChange:
  type: object
  required: [action]
  properties:
    action: {type: string, enum: [createQuery, updateQuery, deleteQuery, archiveTrace, updateNote, deleteTrace]}
    id: {type: string, description: The record that is updated or deleted.}
    revision: {type: integer, format: int64, description: The revision of that record which the caller has seen.}
    name: {type: string, description: "For `createQuery` and `updateQuery`, like the next four."}
    query: {type: string}
    since: {type: string}
    clusters: {type: string}
    layout: {type: object, additionalProperties: {type: string}}
    traceId: {type: string, description: For `archiveTrace`.}
    note: {type: string, description: For `archiveTrace` and `updateNote`.}
SavedRevision:
  type: object
  required: [id, revision]
  properties:
    id: {type: string}
    revision: {type: integer, format: int64}
