//! The settings file as users see it: each text gives settings, or one line per problem.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use settings::{ByteSize, NodeSettings, Period, SettingsError, load, parse};

const EXAMPLE: &str = include_str!("../../example.yaml");

/// The error message, one line per problem.
fn problems(text: &str) -> String {
    match parse(text) {
        Ok(_) => "valid".to_owned(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_example_is_the_defaults() {
    assert_eq!(parse(EXAMPLE).unwrap(), NodeSettings::default());
}

#[test]
fn every_number_and_boolean_may_be_in_quotes() {
    fn quote(value: &mut serde_json::Value) {
        use serde_json::Value;
        match value {
            Value::Bool(_) | Value::Number(_) => *value = Value::String(value.to_string()),
            Value::Array(items) => items.iter_mut().for_each(quote),
            Value::Object(members) => members.values_mut().for_each(quote),
            Value::Null | Value::String(_) => {}
        }
    }
    let with_optional_sections =
        "{tenancy: {multitenancy_enabled: true}, receivers: {zipkin: {address: 9411}, xray: {udp: 2000, tenant: shop, rate: 0.5}},
        limits: {tenants: {shop: {thin_after: 1d, keep_percent: 2.5, links_max: 7}}},
        access: {grants: [{name: all, anonymous: true, tenants: [shop], roles: [read]}]}}";
    for text in [EXAMPLE, with_optional_sections] {
        let settings = parse(text).unwrap();
        let mut tree = serde_json::to_value(&settings).unwrap();
        quote(&mut tree);
        assert_eq!(parse(&tree.to_string()).unwrap(), settings);
    }
    assert!(problems("shards: {count: 'four'}").starts_with("shards.count"));
}

#[test]
fn the_example_names_every_field() {
    // Optional fields are commented out in the example; all others must be listed with their defaults.
    for line in NodeSettings::default().to_yaml().lines() {
        let key = line.trim().split(':').next().unwrap();
        assert!(EXAMPLE.contains(&format!("{key}:")), "example.yaml lacks {key}");
    }
}

#[test]
fn an_empty_file_is_the_defaults() {
    for text in ["", "\n", "# nothing\n", "{}", "---\n"] {
        assert_eq!(parse(text).unwrap(), NodeSettings::default(), "{text:?}");
    }
}

/// People comment out a section's contents and leave its name; so does the example for the sections that are optional.
#[test]
fn a_key_without_a_value_has_its_default() {
    for text in [
        "limits:\n  # defaults: {retention: 7d}\n",
        "limits:\n  defaults:\n    # retention: 7d\n  tenants:\n",
        "storage:\n  filesystem:\n    # path: /objects\nlisten: ~\nflush: null\n",
        "flush:\n  tail_age:\nnode:\n  cluster:\nshards: {count: }\ncluster:\n  join:\n  zone: ~\n  voters:\n",
    ] {
        assert_eq!(problems(text), "valid", "{text}");
        assert_eq!(parse(text).unwrap(), NodeSettings::default(), "{text}");
    }
    let limits = parse("limits:\n  tenants:\n    acme:\n      # retention: 7d\n")
        .unwrap()
        .limits;
    assert_eq!(limits.of("acme"), limits.defaults);
}

/// Each section of the example alone, with all of its lines commented out.
#[test]
fn each_section_may_be_commented_out() {
    let sections = EXAMPLE
        .lines()
        .filter(|line| line.starts_with(|first: char| first.is_ascii_lowercase()));
    for section in sections {
        let (name, _) = section.split_once(':').unwrap();
        assert_eq!(problems(&format!("{name}:\n  # all: of it\n")), "valid");
    }
}

#[test]
fn optional_ports_are_closed_by_default_and_bind_to_loopback() {
    assert_eq!(parse("").unwrap().optional_ports(), []);
    let text = "receivers: {zipkin: {}, jaeger: {udp_compact: 6831, http: '[::]:1'}, xray: {udp: 2, tcp: 2}}";
    let settings = parse(&format!("{text}\nquery: {{jaeger: {{}}, zipkin: {{}}}}")).unwrap();
    let ports = settings.optional_ports().into_iter();
    let ports: Vec<_> = ports.map(|(port, at)| format!("{} {at}", port.name())).collect();
    let expected = "zipkin 127.0.0.1:9411, jaeger-http [::]:1, jaeger-compact 127.0.0.1:6831, \
                        jaeger-query 127.0.0.1:16686, xray-udp 127.0.0.1:2, xray-tcp 127.0.0.1:2";
    assert_eq!(ports.join(", "), expected);
    assert_eq!(parse(&settings.to_yaml()).unwrap(), settings);
}

#[test]
fn wrong_receivers_name_their_field() {
    for (receivers, field) in [
        ("jaeger: {}", "jaeger"),
        ("jaeger: {udp_binary: 6832}", "jaeger.tenant"),
        ("jaeger: {udp_binary: 6832, tenant: 'a|b'}", "jaeger.tenant"),
        ("jaeger: {grpc: 1, http: 1}", "jaeger.http"),
        ("jaeger: {grpc: 70000}", "jaeger.grpc"),
        ("jaeger: {grpc: 1, sampling: {rate: 2}}", "jaeger.sampling.rate"),
        ("zipkin: {address: 3200}", "zipkin.address"),
        ("zipkin: {allowed_origins: [shop]}", "zipkin.allowed_origins.0"),
        ("xray: {tcp: 2000}", "xray.tenant"),
    ] {
        let text = format!("tenancy: {{multitenancy_enabled: true}}\nreceivers: {{{receivers}}}");
        let error = parse(&text).unwrap_err();
        let fields: Vec<_> = error.problems().iter().map(|problem| problem.field.clone()).collect();
        assert_eq!(fields, [format!("receivers.{field}")], "{error}");
    }
}

#[test]
fn kinds_are_named_in_any_letter_case() {
    for (text, expected) in [
        ("storage: {type: s3, s3: {bucket: b}}", "valid"),
        ("storage: {type: FILESYSTEM}\nlog: {format: JSON}", "valid"),
        ("storage: {type: gcs, gcs: {bucket: b}}", "valid"),
        ("limits: {defaults: {attribute_oversize: Reject}}", "valid"),
    ] {
        assert_eq!(problems(text), expected, "{text}");
    }
    let unknown = problems("storage: {type: swift}");
    let expected = "storage.type: unknown variant `swift`, expected one of `Filesystem`, `S3`, `GCS`, `Azure`";
    assert!(unknown.starts_with(expected), "{unknown}");
}

#[test]
fn byte_order_marks_and_utf16_are_decoded() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("node.yaml");
    let text = "# für\r\nnode: {cluster: prod}\r\n";
    let utf16 = |bytes_of: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes_of).collect::<Vec<u8>>();
    let latin1: Vec<u8> = text.chars().map(|letter| letter as u8).collect();
    for (bytes, expected) in [
        (text.as_bytes().to_vec(), Ok(())),
        ([b"\xef\xbb\xbf", text.as_bytes()].concat(), Ok(())),
        ([b"\xff\xfe".to_vec(), utf16(u16::to_le_bytes)].concat(), Ok(())),
        ([b"\xfe\xff".to_vec(), utf16(u16::to_be_bytes)].concat(), Ok(())),
        (
            "node: {cluster: prod}"
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect(),
            Err("UTF-16 without a byte order mark"),
        ),
        ([b"flush:\n".to_vec(), latin1].concat(), Err("line 2 is not UTF-8")),
        (
            b"\xff\xfea".to_vec(),
            Err("has the byte order mark of UTF-16LE but is not valid"),
        ),
    ] {
        fs::write(&file, &bytes).unwrap();
        match (load(&file), expected) {
            (Ok(settings), Ok(())) => assert_eq!(settings.node.cluster, "prod"),
            (Err(error), Err(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            (read, expected) => panic!("{bytes:?}: {read:?} instead of {expected:?}"),
        }
    }
}

#[test]
fn the_defaults_are_valid() {
    NodeSettings::default().validate().unwrap();
}

#[test]
fn printed_settings_read_back_equal() {
    let text = "
node: {cluster: prod-1, data_dir: /var/lib/vivace}
storage: {type: S3, prefix: a/b, s3: {bucket: traces, endpoint: 'https://s3.local:9000', region: eu-1}}
limits: {tenants: {'1234': {retention: 3d, ingest_rate: 1MB}, 'a!b': {attribute_oversize: reject}}}
query: {threads: 3}
memory: {heads: 1GiB}
";
    let settings = parse(text).unwrap();
    assert_eq!(parse(&settings.to_yaml()).unwrap(), settings, "{}", settings.to_yaml());
    assert_eq!(
        parse(&NodeSettings::default().to_yaml()).unwrap(),
        NodeSettings::default()
    );
}

#[test]
fn tenant_limits_inherit_the_defaults() {
    let limits = parse("limits: {defaults: {search_limit_max: 7}, tenants: {acme: {retention: 3d, ingest_rate: 1MB}}}")
        .unwrap()
        .limits;
    assert_eq!(limits.of("acme").retention, Period::days(3));
    assert_eq!(limits.of("acme").search_limit_max, 7);
    assert_eq!(limits.of("other").retention, Period::days(14));
    let other = limits.of("other");
    assert_eq!(other.ingest_rate_where(true), Some(ByteSize::mb(30)));
    assert_eq!(other.ingest_rate_where(false), None);
    assert_eq!(limits.of("acme").ingest_rate_where(false), Some(ByteSize::mb(1)));
}

#[test]
fn parse_errors_name_the_field() {
    for (text, start) in [
        (
            "flush: {tail_size: 1MiB}",
            "flush.tail_size: unknown field `tail_size`, expected one of `tail_bytes`, `tail_age`, `stop_timeout` at line 1",
        ),
        ("nonsense: 1", "nonsense: unknown field"),
        (
            "limits: {tenants: {acme: {retention: 14}}}",
            "limits.tenants.acme.retention: ",
        ),
        ("flush: {tail_bytes: 64}", "flush.tail_bytes: "),
        ("shards: {count: many}", "shards.count: "),
        ("shards: {count: -1}", "shards.count: "),
        ("listen: {http: localhost}", "listen.http: "),
        ("storage: {type: s4}", "storage.type: "),
        ("flush: 3", "flush: "),
        ("- a", ""),
        ("flush: {tail_age: 1m, tail_age: 2m}", "flush"),
        ("{", ""),
        ("a: 1\n---\nb: 2", ""),
    ] {
        let message = problems(text);
        assert!(
            message.starts_with(start) && message != "valid",
            "{text:?} gave {message:?}"
        );
        assert_eq!(message.lines().count(), 1, "{text:?} gave {message:?}");
    }
}

#[test]
fn a_bare_number_is_explained() {
    let message = problems("flush: {tail_bytes: 64}");
    assert!(message.contains("\"64\" has no unit: use \"64MiB\""), "{message}");
}

#[test]
fn all_problems_are_reported_at_once() {
    let text = "
node: {cluster: 'Prod!'}
listen: {http: 127.0.0.1:4317}
shards: {count: 3}
limits: {tenants: {'a/b': {retention: 1s}}}
retention: {delete_grace: 1s}
";
    assert_eq!(
        problems(text),
        "\
node.cluster: must be 1 to 63 of a-z, 0-9 and -
listen.http: 127.0.0.1:4317 is also listen.otlp_grpc: each needs its own port
limits.tenants.a/b: not a tenant id: 1 to 150 of A-Z a-z 0-9 ! _ . * ' ( ) -, and not . or ..
limits.tenants.a/b.retention: 1s is too small: at least 1h
shards.count: must be a power of two from 1 to 1024
retention.delete_grace: 1s is too small: at least 1m"
            .replace(
                "1s is too small: at least 1m",
                "must not be below the longest query, 1m"
            )
    );
}

#[test]
fn each_section_reports_its_first_parse_error() {
    let text = "
flush: {tail_size: 1MiB}
nonsense: 1
shards: {count: many}
listen: {http: 127.0.0.1:1}
limits: {tenants: {acme: {retention: 14}}}
wal: 3
log: {format: xml, level: 7}
";
    let said = problems(text);
    let fields: Vec<_> = said.lines().map(|line| line.split(": ").next().unwrap()).collect();
    assert_eq!(
        fields,
        [
            "flush.tail_size",
            "nonsense",
            "shards.count",
            "limits.tenants.acme.retention",
            "wal",
            "log.format"
        ],
        "{said}"
    );
    assert!(said.contains("nonsense: unknown field `nonsense`"), "{said}");
}

#[test]
fn a_syntax_error_is_reported_once() {
    for text in [
        "flush: {tail_age: 1m}\nshards: {count: 2}\nwal: {",
        "flush: {tail_age: 1m}\nshards: {count: 2}\nflush: {tail_age: 2m}",
        "- flush",
        "3",
    ] {
        assert_eq!(problems(text).lines().count(), 1, "{text:?}: {}", problems(text));
    }
}

#[test]
fn an_invalid_file_is_parsed_for_a_bounded_number_of_sections() {
    for (sections, expected) in [(31, 31), (32, 32), (33, 32), (1_000, 32)] {
        let text: String = (0..sections).map(|number| format!("s{number}: 1\n")).collect();
        assert_eq!(problems(&text).lines().count(), expected, "{sections}");
    }
    for (bytes, expected) in [((1 << 20) - 1, 2), (1 << 20, 2), ((1 << 20) + 1, 1)] {
        let wrong = "flush: 1\nwal: 1\n";
        let text = format!("{wrong}{}", "\n".repeat(bytes - wrong.len()));
        assert_eq!(problems(&text).lines().count(), expected, "{bytes}");
    }
}

#[test]
fn only_overlapping_addresses_conflict() {
    for (text, expected) in [
        ("listen: {otlp_grpc: 127.0.0.1:1, otlp_http: 127.0.0.1:1}", false),
        ("listen: {otlp_grpc: 0.0.0.0:1, otlp_http: 127.0.0.1:1}", false),
        ("listen: {otlp_grpc: 127.0.0.2:1, otlp_http: 127.0.0.1:1}", true),
        (
            "listen: {otlp_grpc: 127.0.0.1:0, otlp_http: 127.0.0.1:0, http: 127.0.0.1:0}",
            true,
        ),
        ("listen: {otlp_grpc: '[::]:1', otlp_http: 127.0.0.1:1}", false),
    ] {
        assert_eq!(parse(text).is_ok(), expected, "{text}");
    }
}

#[test]
fn storage_sections_must_fit_the_type() {
    for (text, expected) in [
        ("storage: {type: S3}", "storage.s3: is missing, but storage.type is S3"),
        ("storage: {type: S3, s3: {}}", "storage.s3.bucket: is missing"),
        (
            "storage: {s3: {bucket: b}}",
            "storage.s3: must be absent, because storage.type is Filesystem: to use it, set type: S3",
        ),
        (
            "storage: {type: S3, s3: {bucket: b, endpoint: 'http://x'}}",
            "storage.s3.endpoint: begins with http:, which needs allow_http: true beside it",
        ),
        (
            "storage: {type: S3, s3: {bucket: b, endpoint: 'http://x', allow_http: true}}",
            "valid",
        ),
        (
            "storage: {type: S3, s3: {bucket: b, access_key_id_file: /k}}",
            "storage.s3: access_key_id_file and secret_access_key_file go together: name both or neither",
        ),
        ("storage: {type: GCS, gcs: {}}", "storage.gcs.bucket: is missing"),
        (
            "storage: {type: Azure, azure: {account: a}}",
            "storage.azure.container: is missing",
        ),
        (
            "storage: {type: S3, s3: {bucket: a/b, region: 'eu/1', endpoint: 'https://'}}",
            "storage.s3.bucket: is not a valid name: 1 to 255 letters, digits and ._-\n\
             storage.s3.region: is not a valid region: 1 to 63 letters, digits and ._-\n\
             storage.s3.endpoint: must be a URL such as https://minio:9000",
        ),
        (
            "storage: {type: GCS, gcs: {bucket: 'a b'}}",
            "storage.gcs.bucket: is not a valid name: 1 to 255 letters, digits and ._-",
        ),
        (
            "storage: {type: Azure, azure: {account: a/b, container: '$web'}}",
            "storage.azure.account: is not a valid name: 1 to 255 letters, digits and ._-",
        ),
        ("storage: {prefix: a/b-c_d.e}", "valid"),
        (
            "storage: {prefix: /a}",
            "storage.prefix: use letters, digits and ._- between single slashes, without one at either end",
        ),
        (
            "storage: {prefix: a/../b}",
            "storage.prefix: use letters, digits and ._- between single slashes, without one at either end",
        ),
    ] {
        assert_eq!(problems(text), expected, "{text}");
    }
}

#[test]
fn an_endpoint_is_a_url() {
    for (endpoint, expected) in [
        ("https://minio:9000", true),
        ("https://minio:9000/", true),
        ("https://[::1]:9000/path", true),
        ("https://[::1]", true),
        ("https://10.0.0.1", true),
        ("https://", false),
        ("https:///path", false),
        ("https://minio:", false),
        ("https://minio:0", false),
        ("https://minio:65536", false),
        ("https://a b", false),
        ("https://user@minio", false),
        ("https://minio/a?b", false),
        ("https://[::1", false),
        ("minio:9000", false),
    ] {
        let text = format!("storage: {{type: S3, s3: {{bucket: b, endpoint: '{endpoint}'}}}}");
        assert_eq!(parse(&text).is_ok(), expected, "{endpoint}: {}", problems(&text));
    }
}

#[test]
fn a_log_level_is_one_of_five_or_directives() {
    for (level, expected) in [
        ("info", "valid"),
        ("WARN", "valid"),
        ("off", "valid"),
        ("'info,shard=debug'", "valid"),
        (
            "foo",
            "log.level: \"foo\" is not a level: use error, warn, info, debug or trace",
        ),
        ("''", "log.level: is missing: use error, warn, info, debug or trace"),
    ] {
        assert_eq!(problems(&format!("log: {{level: {level}}}")), expected);
    }
}

#[test]
fn bounds_are_exact() {
    for (text, expected) in [
        ("listen: {connections_max: 1}", true),
        ("listen: {connections_max: 0}", false),
        ("listen: {connections_max: 100000}", true),
        ("listen: {connections_max: 100001}", false),
        ("tenancy: {tenants_auto_max: 10000}", true),
        ("tenancy: {tenants_auto_max: 10001}", false),
        ("shards: {count: 1024}", true),
        ("shards: {count: 2048}", false),
        ("shards: {count: 0}", false),
        (
            "wal: {segment_bytes: 8MiB, quota_bytes: 64MiB}\nflush: {tail_bytes: 32MiB}",
            true,
        ),
        (
            "wal: {segment_bytes: 8MiB, quota_bytes: 65535KiB}\nflush: {tail_bytes: 1MiB}",
            false,
        ),
        (
            "wal: {segment_bytes: 8MiB, quota_bytes: 64MiB}\nflush: {tail_bytes: 32769KiB}",
            false,
        ),
        ("wal: {segment_bytes: 8191KiB}", false),
        ("wal: {segment_bytes: 8196KiB}", true),
        ("wal: {segment_bytes: 8193KiB}", false),
        ("wal: {scrub_interval: 0s}", true),
        ("wal: {scrub_interval: 999ms}", false),
        ("wal: {scrub_interval: 1s}", true),
        ("wal: {scrub_rate: 65535B}", false),
        ("wal: {scrub_rate: 64KiB}", true),
        ("replication: {batch_bytes: 4MiB}", true),
        ("replication: {batch_bytes: 4097KiB}", false),
        ("limits: {defaults: {retention: 1h}}", true),
        ("limits: {defaults: {retention: 59m}}", false),
        ("limits: {defaults: {ingest_rate: 0B}}", false),
        ("limits: {defaults: {queries_concurrent_max: 0}}", false),
        ("memory: {in_flight: 32MiB, in_flight_per_shard: 32MiB}", true),
        ("memory: {in_flight: 31MiB, in_flight_per_shard: 32MiB}", false),
    ] {
        assert_eq!(parse(text).is_ok(), expected, "{text}: {}", problems(text));
    }
}

#[test]
fn secret_files_must_exist_and_be_private() {
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    let file = folder.path().join("node.yaml");
    let text = format!(
        "storage: {{type: S3, s3: {{bucket: b, access_key_id_file: '{0}', secret_access_key_file: '{0}'}}}}",
        key.display()
    );
    fs::write(&file, text).unwrap();
    let lines = || match load(&file) {
        Ok(_) => vec![],
        Err(error) => error.to_string().lines().map(str::to_owned).collect::<Vec<_>>(),
    };

    let missing = lines();
    assert_eq!(missing.len(), 2, "{missing:?}");
    assert!(missing[0].starts_with("storage.s3.access_key_id_file: ") && missing[0].contains("No such file"));

    fs::write(&key, "").unwrap();
    assert!(lines()[0].ends_with("is empty"), "{:?}", lines());

    fs::write(&key, "secret").unwrap();
    for (mode, expected) in [(0o600, true), (0o640, true), (0o644, false), (0o604, false)] {
        fs::set_permissions(&key, fs::Permissions::from_mode(mode)).unwrap();
        assert_eq!(lines().is_empty(), expected, "{mode:o}: {:?}", lines());
        // Secrets are mounted as 0644 unless their volume says otherwise.
        assert!(expected || lines()[0].contains("defaultMode to 0440"), "{:?}", lines());
    }
}

#[test]
fn a_file_that_cannot_be_read_is_named() {
    let error = load(std::path::Path::new("/nowhere/node.yaml")).unwrap_err();
    assert!(matches!(error, SettingsError::Read { .. }));
    assert!(
        error.to_string().starts_with("cannot read /nowhere/node.yaml: "),
        "{error}"
    );
}

#[test]
fn a_classification_refuses_an_unknown_status_code() {
    let with_code = |code: &str| {
        problems(&format!(
            "limits: {{defaults: {{classification: {{failure_codes: ['{code}']}}}}}}"
        ))
    };
    assert_eq!(with_code("404"), "valid");
    assert!(with_code("teapot").contains("classification.failure_codes"));
}

#[test]
fn a_host_name_that_can_never_match_gets_a_warning() {
    let too_long = format!("{}.example", "a".repeat(64));
    for (name, is_usable) in [
        ("traces.example", true),
        ("Traces.Example.", true),
        ("otel_collector", true),
        ("xn--bcher-kva.example", true),
        (".tailnet.example", false),
        ("*.tailnet.example", false),
        ("*", false),
        ("traces..example", false),
        (".", false),
        ("", false),
        ("traces.example:4318", false),
        ("http://traces.example", false),
        ("traces.example/", false),
        ("a.example, b.example", false),
        ("bücher.example", false),
        (&too_long, false),
    ] {
        let settings = parse(&format!("listen: {{allowed_hosts: [proxy, '{name}']}}")).unwrap();
        let fields = Vec::from_iter(settings.warnings().into_iter().map(|warning| warning.field));
        assert_eq!(
            fields,
            Vec::from_iter((!is_usable).then_some("listen.allowed_hosts.1")),
            "{name}"
        );
    }
}
