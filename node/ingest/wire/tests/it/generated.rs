//! Checks that `src/generated` is up to date with `proto/*.proto`. Run with `UPDATE_GENERATED=1` to write it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet};

#[test]
fn generated_code_is_up_to_date() {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    let set = protox::compile(["tempo.proto"], [root.join("proto")]).unwrap();
    let mut expected = rust(&set);
    expected.insert("tables.rs".to_owned(), tables(&set));
    let folder = root.join("src/generated");
    if std::env::var_os("UPDATE_GENERATED").is_some() {
        for (name, text) in &expected {
            fs::write(folder.join(name), text).unwrap();
        }
    }
    assert!(
        read(&folder) == expected,
        "src/generated is stale: run UPDATE_GENERATED=1 cargo test -p vivace-wire --test it generated"
    );
}

fn rust(set: &FileDescriptorSet) -> BTreeMap<String, String> {
    let folder = std::env::temp_dir().join(format!("vivace-wire-generated-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    tonic_prost_build::configure()
        .build_transport(false)
        // Maps are written in the order of their keys, as Go's jsonpb does.
        .btree_map(".")
        .out_dir(&folder)
        .compile_fds(set.clone())
        .unwrap();
    let files = read(&folder);
    fs::remove_dir_all(&folder).unwrap();
    let header = "// Tempo's messages as types, made by tests/it/generated.rs from proto/*.proto.\n";
    let with_header = |(name, text)| (name, format!("{header}{text}"));
    files.into_iter().map(with_header).collect()
}

fn read(folder: &Path) -> BTreeMap<String, String> {
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    files
        .map(|path| {
            (
                path.file_name().unwrap().to_str().unwrap().to_owned(),
                fs::read_to_string(path).unwrap(),
            )
        })
        .collect()
}

/// The tables of `schema.rs` for every message.
fn tables(set: &FileDescriptorSet) -> String {
    let mut messages = BTreeMap::new();
    let mut enums = BTreeMap::new();
    for file in &set.file {
        collect(
            &format!(".{}", file.package()),
            &file.message_type,
            &file.enum_type,
            &mut messages,
            &mut enums,
        );
    }
    let mut out = String::from(
        "// The fields of each message, for reading and writing JSON; made by tests/it/generated.rs from proto/*.proto.\n",
    );
    for (path, message) in &messages {
        let name = constant(path);
        writeln!(
            out,
            "\n/// `{}`\npub static {name}: Message = Message {{",
            path.trim_start_matches('.')
        )
        .unwrap();
        writeln!(out, "    name: {:?},\n    fields: &[", message.name()).unwrap();
        for field in &message.field {
            let shape = shape(field, &messages);
            let kind = kind(field, &enums);
            let json = field.json_name();
            writeln!(
                out,
                "        Field {{ number: {}, json: {json:?}, kind: {kind}, shape: Shape::{shape} }},",
                field.number()
            )
            .unwrap();
        }
        writeln!(out, "    ],\n}};").unwrap();
        if !message.options.as_ref().is_some_and(|options| options.map_entry()) {
            writeln!(
                out,
                "\nimpl super::Tabled for {} {{\n    const TABLE: &'static Message = &{name};\n}}",
                rust_path(path)
            )
            .unwrap();
        }
    }
    out
}

fn collect<'a>(
    scope: &str,
    messages: &'a [DescriptorProto],
    enums: &'a [EnumDescriptorProto],
    all_messages: &mut BTreeMap<String, &'a DescriptorProto>,
    all_enums: &mut BTreeMap<String, &'a EnumDescriptorProto>,
) {
    for message in messages {
        let path = format!("{scope}.{}", message.name());
        collect(&path, &message.nested_type, &message.enum_type, all_messages, all_enums);
        all_messages.insert(path, message);
    }
    all_enums.extend(enums.iter().map(|item| (format!("{scope}.{}", item.name()), item)));
}

fn shape(field: &FieldDescriptorProto, messages: &BTreeMap<String, &DescriptorProto>) -> &'static str {
    let is_map = || {
        messages[field.type_name()]
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry())
    };
    match field.label() {
        Label::Repeated if field.r#type() == Type::Message && is_map() => "Map",
        Label::Repeated => "Repeated",
        _ if field.proto3_optional() => "Optional",
        _ if field.oneof_index.is_some() => "Oneof",
        _ => "Singular",
    }
}

fn kind(field: &FieldDescriptorProto, enums: &BTreeMap<String, &EnumDescriptorProto>) -> String {
    let simple = match field.r#type() {
        Type::Double => "Double",
        Type::Int32 => "Int32",
        Type::Int64 => "Int64",
        Type::Uint32 => "Uint32",
        Type::Uint64 => "Uint64",
        Type::Fixed32 => "Fixed32",
        Type::Fixed64 => "Fixed64",
        Type::Bool => "Bool",
        Type::String => "Text",
        Type::Bytes if field.name().ends_with("_id") => "Id",
        Type::Bytes => "Bytes",
        Type::Message => return format!("Kind::Message(&{})", constant(field.type_name())),
        Type::Enum => {
            let values = enums[field.type_name()]
                .value
                .iter()
                .map(|value| format!("({}, {:?})", value.number(), value.name()));
            return format!("Kind::Enum(&[{}])", values.collect::<Vec<_>>().join(", "));
        }
        other => panic!("unsupported field type {other:?}"),
    };
    format!("Kind::{simple}")
}

/// `.tempopb.trace.v1.Span.Event` is `TRACE_SPAN_EVENT`, but `.tempopb.Span` and `.tempopb.trace.v1.Span` must differ.
fn constant(path: &str) -> String {
    let short = path
        .trim_start_matches(".tempopb.")
        .replace(".v1", "")
        .replace("ByID", "ById");
    let short = if short.starts_with("trace.Span") {
        short.replace("trace.Span", "OtlpSpan")
    } else {
        short
    };
    let short = ["common.", "trace."]
        .iter()
        .fold(short, |name, prefix| name.trim_start_matches(prefix).to_owned());
    let mut out = String::new();
    let mut last_lower = false;
    for c in short.chars() {
        if c == '.' || (c.is_uppercase() && last_lower) {
            out.push('_');
        }
        last_lower = c.is_lowercase() || c.is_ascii_digit();
        if c != '.' {
            out.push(c.to_ascii_uppercase());
        }
    }
    out
}

/// The Rust path that prost generates: a nested message is in a module named after the outer message.
fn rust_path(path: &str) -> String {
    let parts: Vec<&str> = path.trim_start_matches(".tempopb.").split('.').collect();
    let (name, scopes) = parts.split_last().unwrap();
    let scopes = scopes.iter().map(|scope| format!("{}::", scope.to_lowercase()));
    let name = name.replace("ByID", "ById");
    format!("super::{}{name}", scopes.collect::<String>())
}
