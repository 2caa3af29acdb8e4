//! The retention in each of its places and spellings, and where it cannot be read.

use settings::Period;
use tempo_config::{KeyTranslation, RETENTION_LONGEST};

use crate::{Translated, translated};

#[test]
fn the_default_retention_is_at_least_tempos() {
    for (config, expected) in [
        ("target: all", "14d"),
        ("compactor: {compaction: {block_retention: 1.5h}}", "1h30m"),
        ("compactor: {compaction: {block_retention: 2h0m0.001s}}", "2h1s"),
        ("compactor: {compaction: {block_retention: 10m}}", "1h"),
        (
            "base: &base {block_retention: 48h}\ncompactor: {compaction: {<<: *base}}",
            "2d",
        ),
        ("backend_worker: {compaction: {block_retention: 48h}}", "2d"),
        (
            "backend_worker: {backend_scheduler_addr: a}\ncompactor: {compaction: {block_retention: 48h}}",
            "14d",
        ),
        (
            "backend_scheduler: {provider: {compaction: {compaction: {block_retention: 48h}}}}",
            "14d",
        ),
        (
            "backend_scheduler: {provider: {compaction: {compaction: {block_retention: 720h}}}}",
            "30d",
        ),
        (
            "backendScheduler: {config: {provider: {compaction: {compaction: {block_retention: 72h}}}}}",
            "3d",
        ),
        (
            "backendScheduler: {config: {provider: {compaction: {compaction: {block_retention: 24h}}}}}",
            "1d",
        ),
        (
            "compactor: {config: {compaction: {compaction_window: 1h}}}\nbackendScheduler: {config: {provider: {compaction: {compaction: {block_retention: 72h}}}}}",
            "3d",
        ),
        (
            "ingester: {replicas: 3}\nbackendScheduler: {config: {provider: {compaction: {compaction: {block_retention: 24h}}}}}",
            "2d",
        ),
        ("backendScheduler: {enabled: false}", "36500d"),
        (
            "compactor: {replicas: 0, config: {compaction: {block_retention: 1h}}}",
            "36500d",
        ),
        ("compactor: {disabled: true}", "36500d"),
        (
            "tempo: {retention: 9d, structuredConfig: {compactor: {compaction: {block_retention: 1h}}}}",
            "9d",
        ),
        ("compactor: {block_retention: 720h}", "30d"),
        ("overrides: {block_retention: 1y}", "365d"),
        ("overrides: {compaction: {block_retention: 5w}}", "35d"),
        ("overrides: {defaults: {compaction: {block_retention: 0s}}}", "14d"),
        (
            "overrides: {defaults: {compaction: {compaction_disabled: true}}}",
            "36500d",
        ),
        ("overrides: {'not/valid': {block_retention: 30d}}", "30d"),
        ("tempo: {retention: 72h}", "3d"),
        ("tempo: {tempo: {retention: 72h}}", "3d"),
        ("tempo: {retention: 1h}\ntraces: {zipkin: {enabled: true}}", "2d"),
        ("tempo: {retention: 1h}\nconfig: 'target: all'", "14d"),
        (
            "per_tenant_overrides: {'*': {block_retention: 1h}}\nconfig: 'target: all'",
            "14d",
        ),
        (
            "tempo: {retention: 1h}\nconfig: |\n compactor:\n  compaction:\n   block_retention: {{ .Values.tempo.retention }}",
            "1h",
        ),
        (
            "compactor: {config: {compaction: {block_retention: 1h}}}\ntempo: {structuredConfig: {overrides: {block_retention: 9d}}}",
            "9d",
        ),
    ] {
        assert_eq!(
            translated(config, None).settings.limits.defaults.retention.to_string(),
            expected,
            "{config}"
        );
    }
}

#[test]
fn a_retention_that_cannot_be_read_is_the_longest_and_unsupported() {
    for config in [
        "compactor: {compaction: {block_retention: ${RETENTION:-1h}}}",
        "compactor: {compaction: {block_retention: {{ retention }}}}",
        "compactor: {compaction: {block_retention: 30}}",
        "compactor: {compaction: {block_retention: 0}}",
        "compactor: {compaction: {block_retention: -1h}}",
        "compactor: {compaction: {block_retention: .inf}}",
        "compactor: {compaction: {block_retention: {days: 30}}}",
        "compactor: {compaction: {block_retention: 999y}}",
        "compactor: ${COMPACTOR}",
        "{apiVersion: v1, kind: ConfigMap, data: {tempo.yaml: 'a: b'}}\n---\nargs: [-compactor.compaction.block-retention=720h]",
        "compactor: {compaction: {${KEY}: 720h}}",
        "overrides: {per_tenant_override_config: /etc/overrides.yaml}",
        "per_tenant_overrides: '{{ .Values.tenants }}'",
        "tempo: {structuredConfig: '{{ .Values.more }}'}",
        "tempo: {retention: 1h, extraArgs: {compactor.compaction.block-retention: 720h}}",
        "config: |\n compactor:\n  compaction:\n   block_retention: {{ .Values.mine }}",
        "config: |\n target: all\n {{- if .Values.long }}\n overrides: {block_retention: 1y}\n {{- end }}",
        "config: |\n target: all\n {{ toYaml .Values.more }}",
    ] {
        let Translated { settings, report, .. } = translated(config, None);
        assert_eq!(settings.limits.defaults.retention, RETENTION_LONGEST, "{config}");
        assert!(report.count(KeyTranslation::Unsupported) > 0, "{config}");
    }
}

#[test]
fn a_tenant_without_a_retention_keeps_the_compactors() {
    let config = "compactor: {compaction: {block_retention: 720h}}";
    let limits = translated(
        config,
        Some("overrides: {'*': {block_retention: 1d}, shop: {}, none: }"),
    )
    .settings
    .limits;
    assert_eq!(limits.of("shop").retention, Period::days(30));
    assert_eq!(limits.of("none").retention, Period::days(1));
}
