//! Notes where the output answers otherwise than Tempo, because it keeps Vivace's defaults.

use crate::draft::Translator;
use crate::{Target, remote_write};

pub(crate) fn note(translator: &mut Translator) {
    let is_unset = |setting: &str| translator.draft.get(setting).is_none();
    let sends_metrics = !is_unset(remote_write::SETTING);
    let differences = [
        (
            true,
            "credentials in spans are redacted before a span is stored; limits.defaults.redact_disabled keeps them",
        ),
        (
            true,
            "TraceQL metrics weigh sampled spans, unless a query has with(extrapolate=false)",
        ),
        (
            true,
            "in TraceQL's arithmetic a missing count is 0, and a step without spans has no quantile",
        ),
        (true, "a search returns the newest matches"),
        (
            is_unset("limits.defaults.trim_trace_ids"),
            "trace ids keep their leading zeros, unless limits.defaults.trim_trace_ids is set",
        ),
        (
            is_unset("limits.defaults.attribute_value_bytes_max"),
            "attribute values are not cut at 2 KiB",
        ),
        (
            sends_metrics && translator.is_multitenant() && is_unset("span_metrics.tenant_label"),
            "metrics from spans have the label tenant, so their series begin anew",
        ),
        (
            sends_metrics && translator.target == Target::Resources,
            "metrics from spans have the label tracing_cluster, so their series begin anew",
        ),
        (
            sends_metrics && is_unset("span_metrics.defaults.late_max"),
            "metrics from spans also count spans that arrive more than 30 seconds late",
        ),
        (
            sends_metrics && is_unset("span_metrics.defaults.label_sets_max"),
            "metrics from spans add up the label sets beyond span_metrics.defaults.label_sets_max by service",
        ),
    ];
    for (_, difference) in differences.iter().filter(|(applies, _)| *applies) {
        translator.note(format!("Unlike in Tempo, {difference}."));
    }
}
