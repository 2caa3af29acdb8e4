// The fields of each message, for reading and writing JSON; made by tests/it/generated.rs from proto/*.proto.

/// `tempopb.Exemplar`
pub static EXEMPLAR: Message = Message {
    name: "Exemplar",
    fields: &[
        Field { number: 1, json: "labels", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 2, json: "value", kind: Kind::Double, shape: Shape::Singular },
        Field { number: 3, json: "timestampMs", kind: Kind::Int64, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::Exemplar {
    const TABLE: &'static Message = &EXEMPLAR;
}

/// `tempopb.InstantSeries`
pub static INSTANT_SERIES: Message = Message {
    name: "InstantSeries",
    fields: &[
        Field { number: 1, json: "labels", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 2, json: "value", kind: Kind::Double, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::InstantSeries {
    const TABLE: &'static Message = &INSTANT_SERIES;
}

/// `tempopb.MetadataMetrics`
pub static METADATA_METRICS: Message = Message {
    name: "MetadataMetrics",
    fields: &[
        Field { number: 1, json: "inspectedBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 2, json: "totalJobs", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 3, json: "completedJobs", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 4, json: "totalBlocks", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 5, json: "totalBlockBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 6, json: "backendReads", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 7, json: "backendBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 8, json: "additionalMetrics", kind: Kind::Message(&METADATA_METRICS_ADDITIONAL_METRICS_ENTRY), shape: Shape::Map },
    ],
};

impl super::Tabled for super::MetadataMetrics {
    const TABLE: &'static Message = &METADATA_METRICS;
}

/// `tempopb.MetadataMetrics.AdditionalMetricsEntry`
pub static METADATA_METRICS_ADDITIONAL_METRICS_ENTRY: Message = Message {
    name: "AdditionalMetricsEntry",
    fields: &[
        Field { number: 1, json: "key", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "value", kind: Kind::Int64, shape: Shape::Singular },
    ],
};

/// `tempopb.QueryInstantRequest`
pub static QUERY_INSTANT_REQUEST: Message = Message {
    name: "QueryInstantRequest",
    fields: &[
        Field { number: 1, json: "query", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "start", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 3, json: "end", kind: Kind::Uint64, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::QueryInstantRequest {
    const TABLE: &'static Message = &QUERY_INSTANT_REQUEST;
}

/// `tempopb.QueryInstantResponse`
pub static QUERY_INSTANT_RESPONSE: Message = Message {
    name: "QueryInstantResponse",
    fields: &[
        Field { number: 1, json: "series", kind: Kind::Message(&INSTANT_SERIES), shape: Shape::Repeated },
        Field { number: 2, json: "metrics", kind: Kind::Message(&SEARCH_METRICS), shape: Shape::Singular },
        Field { number: 3, json: "status", kind: Kind::Enum(&[(0, "COMPLETE"), (1, "PARTIAL")]), shape: Shape::Singular },
        Field { number: 4, json: "message", kind: Kind::Text, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::QueryInstantResponse {
    const TABLE: &'static Message = &QUERY_INSTANT_RESPONSE;
}

/// `tempopb.QueryRangeRequest`
pub static QUERY_RANGE_REQUEST: Message = Message {
    name: "QueryRangeRequest",
    fields: &[
        Field { number: 1, json: "query", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "start", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 3, json: "end", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 4, json: "step", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 7, json: "queryMode", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 16, json: "exemplars", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 17, json: "maxSeries", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 18, json: "instant", kind: Kind::Bool, shape: Shape::Optional },
    ],
};

impl super::Tabled for super::QueryRangeRequest {
    const TABLE: &'static Message = &QUERY_RANGE_REQUEST;
}

/// `tempopb.QueryRangeResponse`
pub static QUERY_RANGE_RESPONSE: Message = Message {
    name: "QueryRangeResponse",
    fields: &[
        Field { number: 1, json: "series", kind: Kind::Message(&TIME_SERIES), shape: Shape::Repeated },
        Field { number: 2, json: "metrics", kind: Kind::Message(&SEARCH_METRICS), shape: Shape::Singular },
        Field { number: 3, json: "status", kind: Kind::Enum(&[(0, "COMPLETE"), (1, "PARTIAL")]), shape: Shape::Singular },
        Field { number: 4, json: "message", kind: Kind::Text, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::QueryRangeResponse {
    const TABLE: &'static Message = &QUERY_RANGE_RESPONSE;
}

/// `tempopb.Sample`
pub static SAMPLE: Message = Message {
    name: "Sample",
    fields: &[
        Field { number: 2, json: "timestampMs", kind: Kind::Int64, shape: Shape::Singular },
        Field { number: 1, json: "value", kind: Kind::Double, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::Sample {
    const TABLE: &'static Message = &SAMPLE;
}

/// `tempopb.SearchMetrics`
pub static SEARCH_METRICS: Message = Message {
    name: "SearchMetrics",
    fields: &[
        Field { number: 1, json: "inspectedTraces", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 2, json: "inspectedBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 3, json: "totalBlocks", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 4, json: "completedJobs", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 5, json: "totalJobs", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 6, json: "totalBlockBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 7, json: "inspectedSpans", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 8, json: "backendReads", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 9, json: "backendBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 10, json: "additionalMetrics", kind: Kind::Message(&SEARCH_METRICS_ADDITIONAL_METRICS_ENTRY), shape: Shape::Map },
    ],
};

impl super::Tabled for super::SearchMetrics {
    const TABLE: &'static Message = &SEARCH_METRICS;
}

/// `tempopb.SearchMetrics.AdditionalMetricsEntry`
pub static SEARCH_METRICS_ADDITIONAL_METRICS_ENTRY: Message = Message {
    name: "AdditionalMetricsEntry",
    fields: &[
        Field { number: 1, json: "key", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "value", kind: Kind::Int64, shape: Shape::Singular },
    ],
};

/// `tempopb.SearchRequest`
pub static SEARCH_REQUEST: Message = Message {
    name: "SearchRequest",
    fields: &[
        Field { number: 1, json: "Tags", kind: Kind::Message(&SEARCH_REQUEST_TAGS_ENTRY), shape: Shape::Map },
        Field { number: 2, json: "MinDurationMs", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 3, json: "MaxDurationMs", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 4, json: "Limit", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 5, json: "start", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 6, json: "end", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 8, json: "Query", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 9, json: "SpansPerSpanSet", kind: Kind::Uint32, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchRequest {
    const TABLE: &'static Message = &SEARCH_REQUEST;
}

/// `tempopb.SearchRequest.TagsEntry`
pub static SEARCH_REQUEST_TAGS_ENTRY: Message = Message {
    name: "TagsEntry",
    fields: &[
        Field { number: 1, json: "key", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "value", kind: Kind::Text, shape: Shape::Singular },
    ],
};

/// `tempopb.SearchResponse`
pub static SEARCH_RESPONSE: Message = Message {
    name: "SearchResponse",
    fields: &[
        Field { number: 1, json: "traces", kind: Kind::Message(&TRACE_SEARCH_METADATA), shape: Shape::Repeated },
        Field { number: 2, json: "metrics", kind: Kind::Message(&SEARCH_METRICS), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchResponse {
    const TABLE: &'static Message = &SEARCH_RESPONSE;
}

/// `tempopb.SearchTagValuesRequest`
pub static SEARCH_TAG_VALUES_REQUEST: Message = Message {
    name: "SearchTagValuesRequest",
    fields: &[
        Field { number: 1, json: "tagName", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "query", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 4, json: "start", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 5, json: "end", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 6, json: "maxTagValues", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 7, json: "staleValueThreshold", kind: Kind::Uint32, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchTagValuesRequest {
    const TABLE: &'static Message = &SEARCH_TAG_VALUES_REQUEST;
}

/// `tempopb.SearchTagValuesResponse`
pub static SEARCH_TAG_VALUES_RESPONSE: Message = Message {
    name: "SearchTagValuesResponse",
    fields: &[
        Field { number: 1, json: "tagValues", kind: Kind::Text, shape: Shape::Repeated },
        Field { number: 2, json: "metrics", kind: Kind::Message(&METADATA_METRICS), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchTagValuesResponse {
    const TABLE: &'static Message = &SEARCH_TAG_VALUES_RESPONSE;
}

/// `tempopb.SearchTagValuesV2Response`
pub static SEARCH_TAG_VALUES_V2_RESPONSE: Message = Message {
    name: "SearchTagValuesV2Response",
    fields: &[
        Field { number: 1, json: "tagValues", kind: Kind::Message(&TAG_VALUE), shape: Shape::Repeated },
        Field { number: 2, json: "metrics", kind: Kind::Message(&METADATA_METRICS), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchTagValuesV2Response {
    const TABLE: &'static Message = &SEARCH_TAG_VALUES_V2_RESPONSE;
}

/// `tempopb.SearchTagsRequest`
pub static SEARCH_TAGS_REQUEST: Message = Message {
    name: "SearchTagsRequest",
    fields: &[
        Field { number: 1, json: "scope", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "query", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 3, json: "start", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 4, json: "end", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 5, json: "maxTagsPerScope", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 6, json: "staleValuesThreshold", kind: Kind::Uint32, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchTagsRequest {
    const TABLE: &'static Message = &SEARCH_TAGS_REQUEST;
}

/// `tempopb.SearchTagsResponse`
pub static SEARCH_TAGS_RESPONSE: Message = Message {
    name: "SearchTagsResponse",
    fields: &[
        Field { number: 1, json: "tagNames", kind: Kind::Text, shape: Shape::Repeated },
        Field { number: 2, json: "metrics", kind: Kind::Message(&METADATA_METRICS), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchTagsResponse {
    const TABLE: &'static Message = &SEARCH_TAGS_RESPONSE;
}

/// `tempopb.SearchTagsV2Response`
pub static SEARCH_TAGS_V2_RESPONSE: Message = Message {
    name: "SearchTagsV2Response",
    fields: &[
        Field { number: 1, json: "scopes", kind: Kind::Message(&SEARCH_TAGS_V2_SCOPE), shape: Shape::Repeated },
        Field { number: 2, json: "metrics", kind: Kind::Message(&METADATA_METRICS), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::SearchTagsV2Response {
    const TABLE: &'static Message = &SEARCH_TAGS_V2_RESPONSE;
}

/// `tempopb.SearchTagsV2Scope`
pub static SEARCH_TAGS_V2_SCOPE: Message = Message {
    name: "SearchTagsV2Scope",
    fields: &[
        Field { number: 1, json: "name", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "tags", kind: Kind::Text, shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::SearchTagsV2Scope {
    const TABLE: &'static Message = &SEARCH_TAGS_V2_SCOPE;
}

/// `tempopb.ServiceStats`
pub static SERVICE_STATS: Message = Message {
    name: "ServiceStats",
    fields: &[
        Field { number: 1, json: "spanCount", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 2, json: "errorCount", kind: Kind::Uint32, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::ServiceStats {
    const TABLE: &'static Message = &SERVICE_STATS;
}

/// `tempopb.Span`
pub static SPAN: Message = Message {
    name: "Span",
    fields: &[
        Field { number: 1, json: "spanID", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "name", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 3, json: "startTimeUnixNano", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 4, json: "durationNanos", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 5, json: "attributes", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::Span {
    const TABLE: &'static Message = &SPAN;
}

/// `tempopb.SpanSet`
pub static SPAN_SET: Message = Message {
    name: "SpanSet",
    fields: &[
        Field { number: 1, json: "spans", kind: Kind::Message(&SPAN), shape: Shape::Repeated },
        Field { number: 2, json: "matched", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 3, json: "attributes", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::SpanSet {
    const TABLE: &'static Message = &SPAN_SET;
}

/// `tempopb.TagValue`
pub static TAG_VALUE: Message = Message {
    name: "TagValue",
    fields: &[
        Field { number: 1, json: "type", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "value", kind: Kind::Text, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::TagValue {
    const TABLE: &'static Message = &TAG_VALUE;
}

/// `tempopb.TimeSeries`
pub static TIME_SERIES: Message = Message {
    name: "TimeSeries",
    fields: &[
        Field { number: 1, json: "labels", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 2, json: "samples", kind: Kind::Message(&SAMPLE), shape: Shape::Repeated },
        Field { number: 4, json: "exemplars", kind: Kind::Message(&EXEMPLAR), shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::TimeSeries {
    const TABLE: &'static Message = &TIME_SERIES;
}

/// `tempopb.Trace`
pub static TRACE: Message = Message {
    name: "Trace",
    fields: &[
        Field { number: 1, json: "resourceSpans", kind: Kind::Message(&RESOURCE_SPANS), shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::Trace {
    const TABLE: &'static Message = &TRACE;
}

/// `tempopb.TraceByIDMetrics`
pub static TRACE_BY_ID_METRICS: Message = Message {
    name: "TraceByIDMetrics",
    fields: &[
        Field { number: 1, json: "inspectedBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 2, json: "backendReads", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 3, json: "backendBytes", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 4, json: "additionalMetrics", kind: Kind::Message(&TRACE_BY_ID_METRICS_ADDITIONAL_METRICS_ENTRY), shape: Shape::Map },
    ],
};

impl super::Tabled for super::TraceByIdMetrics {
    const TABLE: &'static Message = &TRACE_BY_ID_METRICS;
}

/// `tempopb.TraceByIDMetrics.AdditionalMetricsEntry`
pub static TRACE_BY_ID_METRICS_ADDITIONAL_METRICS_ENTRY: Message = Message {
    name: "AdditionalMetricsEntry",
    fields: &[
        Field { number: 1, json: "key", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "value", kind: Kind::Int64, shape: Shape::Singular },
    ],
};

/// `tempopb.TraceByIDResponse`
pub static TRACE_BY_ID_RESPONSE: Message = Message {
    name: "TraceByIDResponse",
    fields: &[
        Field { number: 1, json: "trace", kind: Kind::Message(&TRACE), shape: Shape::Singular },
        Field { number: 2, json: "metrics", kind: Kind::Message(&TRACE_BY_ID_METRICS), shape: Shape::Singular },
        Field { number: 3, json: "status", kind: Kind::Enum(&[(0, "COMPLETE"), (1, "PARTIAL")]), shape: Shape::Singular },
        Field { number: 4, json: "message", kind: Kind::Text, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::TraceByIdResponse {
    const TABLE: &'static Message = &TRACE_BY_ID_RESPONSE;
}

/// `tempopb.TraceSearchMetadata`
pub static TRACE_SEARCH_METADATA: Message = Message {
    name: "TraceSearchMetadata",
    fields: &[
        Field { number: 1, json: "traceID", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "rootServiceName", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 3, json: "rootTraceName", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 4, json: "startTimeUnixNano", kind: Kind::Uint64, shape: Shape::Singular },
        Field { number: 5, json: "durationMs", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 6, json: "spanSet", kind: Kind::Message(&SPAN_SET), shape: Shape::Singular },
        Field { number: 7, json: "spanSets", kind: Kind::Message(&SPAN_SET), shape: Shape::Repeated },
        Field { number: 8, json: "serviceStats", kind: Kind::Message(&TRACE_SEARCH_METADATA_SERVICE_STATS_ENTRY), shape: Shape::Map },
    ],
};

impl super::Tabled for super::TraceSearchMetadata {
    const TABLE: &'static Message = &TRACE_SEARCH_METADATA;
}

/// `tempopb.TraceSearchMetadata.ServiceStatsEntry`
pub static TRACE_SEARCH_METADATA_SERVICE_STATS_ENTRY: Message = Message {
    name: "ServiceStatsEntry",
    fields: &[
        Field { number: 1, json: "key", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "value", kind: Kind::Message(&SERVICE_STATS), shape: Shape::Singular },
    ],
};

/// `tempopb.common.v1.AnyValue`
pub static ANY_VALUE: Message = Message {
    name: "AnyValue",
    fields: &[
        Field { number: 1, json: "stringValue", kind: Kind::Text, shape: Shape::Oneof },
        Field { number: 2, json: "boolValue", kind: Kind::Bool, shape: Shape::Oneof },
        Field { number: 3, json: "intValue", kind: Kind::Int64, shape: Shape::Oneof },
        Field { number: 4, json: "doubleValue", kind: Kind::Double, shape: Shape::Oneof },
        Field { number: 5, json: "arrayValue", kind: Kind::Message(&ARRAY_VALUE), shape: Shape::Oneof },
        Field { number: 6, json: "kvlistValue", kind: Kind::Message(&KEY_VALUE_LIST), shape: Shape::Oneof },
        Field { number: 7, json: "bytesValue", kind: Kind::Bytes, shape: Shape::Oneof },
    ],
};

impl super::Tabled for super::common::v1::AnyValue {
    const TABLE: &'static Message = &ANY_VALUE;
}

/// `tempopb.common.v1.ArrayValue`
pub static ARRAY_VALUE: Message = Message {
    name: "ArrayValue",
    fields: &[
        Field { number: 1, json: "values", kind: Kind::Message(&ANY_VALUE), shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::common::v1::ArrayValue {
    const TABLE: &'static Message = &ARRAY_VALUE;
}

/// `tempopb.common.v1.EntityRef`
pub static ENTITY_REF: Message = Message {
    name: "EntityRef",
    fields: &[
        Field { number: 1, json: "schemaUrl", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "type", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 3, json: "idKeys", kind: Kind::Text, shape: Shape::Repeated },
        Field { number: 4, json: "descriptionKeys", kind: Kind::Text, shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::common::v1::EntityRef {
    const TABLE: &'static Message = &ENTITY_REF;
}

/// `tempopb.common.v1.InstrumentationScope`
pub static INSTRUMENTATION_SCOPE: Message = Message {
    name: "InstrumentationScope",
    fields: &[
        Field { number: 1, json: "name", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "version", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 3, json: "attributes", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 4, json: "droppedAttributesCount", kind: Kind::Uint32, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::common::v1::InstrumentationScope {
    const TABLE: &'static Message = &INSTRUMENTATION_SCOPE;
}

/// `tempopb.common.v1.KeyValue`
pub static KEY_VALUE: Message = Message {
    name: "KeyValue",
    fields: &[
        Field { number: 1, json: "key", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 2, json: "value", kind: Kind::Message(&ANY_VALUE), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::common::v1::KeyValue {
    const TABLE: &'static Message = &KEY_VALUE;
}

/// `tempopb.common.v1.KeyValueList`
pub static KEY_VALUE_LIST: Message = Message {
    name: "KeyValueList",
    fields: &[
        Field { number: 1, json: "values", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::common::v1::KeyValueList {
    const TABLE: &'static Message = &KEY_VALUE_LIST;
}

/// `tempopb.common.v1.Resource`
pub static RESOURCE: Message = Message {
    name: "Resource",
    fields: &[
        Field { number: 1, json: "attributes", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 2, json: "droppedAttributesCount", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 3, json: "entityRefs", kind: Kind::Message(&ENTITY_REF), shape: Shape::Repeated },
    ],
};

impl super::Tabled for super::common::v1::Resource {
    const TABLE: &'static Message = &RESOURCE;
}

/// `tempopb.trace.v1.ResourceSpans`
pub static RESOURCE_SPANS: Message = Message {
    name: "ResourceSpans",
    fields: &[
        Field { number: 1, json: "resource", kind: Kind::Message(&RESOURCE), shape: Shape::Singular },
        Field { number: 2, json: "scopeSpans", kind: Kind::Message(&SCOPE_SPANS), shape: Shape::Repeated },
        Field { number: 3, json: "schemaUrl", kind: Kind::Text, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::trace::v1::ResourceSpans {
    const TABLE: &'static Message = &RESOURCE_SPANS;
}

/// `tempopb.trace.v1.ScopeSpans`
pub static SCOPE_SPANS: Message = Message {
    name: "ScopeSpans",
    fields: &[
        Field { number: 1, json: "scope", kind: Kind::Message(&INSTRUMENTATION_SCOPE), shape: Shape::Singular },
        Field { number: 2, json: "spans", kind: Kind::Message(&OTLP_SPAN), shape: Shape::Repeated },
        Field { number: 3, json: "schemaUrl", kind: Kind::Text, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::trace::v1::ScopeSpans {
    const TABLE: &'static Message = &SCOPE_SPANS;
}

/// `tempopb.trace.v1.Span`
pub static OTLP_SPAN: Message = Message {
    name: "Span",
    fields: &[
        Field { number: 1, json: "traceId", kind: Kind::Id, shape: Shape::Singular },
        Field { number: 2, json: "spanId", kind: Kind::Id, shape: Shape::Singular },
        Field { number: 3, json: "traceState", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 4, json: "parentSpanId", kind: Kind::Id, shape: Shape::Singular },
        Field { number: 16, json: "flags", kind: Kind::Fixed32, shape: Shape::Singular },
        Field { number: 5, json: "name", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 6, json: "kind", kind: Kind::Enum(&[(0, "SPAN_KIND_UNSPECIFIED"), (1, "SPAN_KIND_INTERNAL"), (2, "SPAN_KIND_SERVER"), (3, "SPAN_KIND_CLIENT"), (4, "SPAN_KIND_PRODUCER"), (5, "SPAN_KIND_CONSUMER")]), shape: Shape::Singular },
        Field { number: 7, json: "startTimeUnixNano", kind: Kind::Fixed64, shape: Shape::Singular },
        Field { number: 8, json: "endTimeUnixNano", kind: Kind::Fixed64, shape: Shape::Singular },
        Field { number: 9, json: "attributes", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 10, json: "droppedAttributesCount", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 11, json: "events", kind: Kind::Message(&OTLP_SPAN_EVENT), shape: Shape::Repeated },
        Field { number: 12, json: "droppedEventsCount", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 13, json: "links", kind: Kind::Message(&OTLP_SPAN_LINK), shape: Shape::Repeated },
        Field { number: 14, json: "droppedLinksCount", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 15, json: "status", kind: Kind::Message(&STATUS), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::trace::v1::Span {
    const TABLE: &'static Message = &OTLP_SPAN;
}

/// `tempopb.trace.v1.Span.Event`
pub static OTLP_SPAN_EVENT: Message = Message {
    name: "Event",
    fields: &[
        Field { number: 1, json: "timeUnixNano", kind: Kind::Fixed64, shape: Shape::Singular },
        Field { number: 2, json: "name", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 3, json: "attributes", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 4, json: "droppedAttributesCount", kind: Kind::Uint32, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::trace::v1::span::Event {
    const TABLE: &'static Message = &OTLP_SPAN_EVENT;
}

/// `tempopb.trace.v1.Span.Link`
pub static OTLP_SPAN_LINK: Message = Message {
    name: "Link",
    fields: &[
        Field { number: 1, json: "traceId", kind: Kind::Id, shape: Shape::Singular },
        Field { number: 2, json: "spanId", kind: Kind::Id, shape: Shape::Singular },
        Field { number: 3, json: "traceState", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 4, json: "attributes", kind: Kind::Message(&KEY_VALUE), shape: Shape::Repeated },
        Field { number: 5, json: "droppedAttributesCount", kind: Kind::Uint32, shape: Shape::Singular },
        Field { number: 6, json: "flags", kind: Kind::Fixed32, shape: Shape::Singular },
    ],
};

impl super::Tabled for super::trace::v1::span::Link {
    const TABLE: &'static Message = &OTLP_SPAN_LINK;
}

/// `tempopb.trace.v1.Status`
pub static STATUS: Message = Message {
    name: "Status",
    fields: &[
        Field { number: 2, json: "message", kind: Kind::Text, shape: Shape::Singular },
        Field { number: 3, json: "code", kind: Kind::Enum(&[(0, "STATUS_CODE_UNSET"), (1, "STATUS_CODE_OK"), (2, "STATUS_CODE_ERROR")]), shape: Shape::Singular },
    ],
};

impl super::Tabled for super::trace::v1::Status {
    const TABLE: &'static Message = &STATUS;
}
