//! Translates the object store, and chooses a location that Tempo does not use.
//!
//! Tempo treats every folder below its prefix as a tenant: it writes an index into it, and may delete it as empty. Vivace
//! therefore shares the bucket only if Tempo has a prefix. If Tempo uses the root, Vivace gets another bucket.
//!
//! **Always holds:** neither location contains the other, a credential becomes the name of a file, and the output means Amazon S3
//! only if the input names Amazon's endpoint.

use std::path::Path;

use serde_json::json;

use crate::Target;
use crate::conversion::{Conversion, public_url};
use crate::draft::{Rule, Translator, secret_file};
use crate::keys::Outcome;
use crate::retention::Unread;
use crate::yaml::{has_placeholder, is_empty};

const BACKEND: &str = "storage.trace.backend";
/// The key of the S3 endpoint, and the name of the flag that replaces it.
pub(crate) const S3_ENDPOINT: &str = "storage.trace.s3.endpoint";
/// Stands for a name that the input does not give.
const UNKNOWN_NAME: &str = "replaceme";
/// The longest name of a bucket or container in all three clouds.
const BUCKET_BYTES_MAX: usize = 63;
/// Vivace takes the first of each that does not overlap Tempo's.
const PREFIXES: [&str; 2] = ["vivace", "traces-vivace"];
const DATA_FOLDERS: [&str; 3] = ["/var/lib/vivace", "/srv/vivace", "/opt/vivace"];

struct Backend {
    /// The name of its section, in Tempo and in the settings.
    name: &'static str,
    storage_type: &'static str,
    bucket_key: &'static str,
    bucket_setting: &'static str,
}

#[rustfmt::skip]
const BACKENDS: [Backend; 3] = [
    Backend { name: "s3", storage_type: "S3", bucket_key: "bucket", bucket_setting: "bucket" },
    Backend { name: "gcs", storage_type: "GCS", bucket_key: "bucket_name", bucket_setting: "bucket" },
    Backend { name: "azure", storage_type: "Azure", bucket_key: "container_name", bucket_setting: "container" },
];

pub(crate) fn translate(translator: &mut Translator, unread: Unread) {
    data_folder(translator);
    let name = translator
        .keys
        .value(BACKEND)
        .cloned()
        .unwrap_or_else(|| json!("local"));
    let backend = BACKENDS.iter().find(|backend| name == backend.name);
    if let Some(backend) = backend {
        bucket(translator, backend, unread);
    } else if name == "local" {
        let outcome = translator.set("storage.type", json!("Filesystem"), "for one node only");
        translator.keys.judge(BACKEND, outcome);
    } else {
        translator.draft.set("storage.type", json!("Filesystem"));
        let outcome = Outcome::unsupported("the backend is not known, so the output stores blocks in a folder");
        translator.keys.judge(BACKEND, outcome.clone());
        for other in &BACKENDS {
            translator
                .keys
                .judge_rest(&format!("storage.trace.{}", other.name), &outcome);
        }
    }
    for other in BACKENDS.iter().filter(|other| name != other.name) {
        let outcome = Outcome::unnecessary("Tempo uses another backend");
        translator
            .keys
            .judge_rest(&format!("storage.trace.{}", other.name), &outcome);
    }
}

fn data_folder(translator: &mut Translator) {
    let keys = ["storage.trace.local.path", "storage.trace.wal.path"];
    let tempo_folders: Vec<&str> = keys.iter().filter_map(|key| translator.keys.text(key)).collect();
    let overlaps =
        |ours: &str, theirs: &str| Path::new(ours).starts_with(theirs) || Path::new(theirs).starts_with(ours);
    let free = DATA_FOLDERS
        .into_iter()
        .find(|ours| !tempo_folders.iter().any(|theirs| overlaps(ours, theirs)));
    translator
        .draft
        .set("node.data_dir", json!(free.unwrap_or(DATA_FOLDERS[0])));
    for key in keys {
        translator
            .keys
            .judge(key, Outcome::unnecessary("Vivace has a data directory of its own"));
    }
}

fn bucket(translator: &mut Translator, backend: &Backend, unread: Unread) {
    let bucket_key = format!("storage.trace.{}.{}", backend.name, backend.bucket_key);
    let prefix_key = format!("storage.trace.{}.prefix", backend.name);
    let tempo_bucket = translator.keys.text(&bucket_key).filter(|name| is_bucket_name(name));
    let prefix = translator.keys.text(&prefix_key).and_then(prefix_beside);
    let bucket = match prefix {
        Some(_) => tempo_bucket.map(str::to_owned),
        None => tempo_bucket
            .map(|name| format!("{name}-vivace"))
            .filter(|name| is_bucket_name(name)),
    };
    let mut storage = json!({"type": backend.storage_type, "prefix": prefix.unwrap_or(PREFIXES[0])});
    storage[backend.name][backend.bucket_setting] = json!(bucket.as_deref().unwrap_or(UNKNOWN_NAME));
    if backend.name == "azure" {
        storage["azure"]["account"] = json!(UNKNOWN_NAME);
    }
    translator.draft.set("storage", storage);

    let setting = format!("storage.{}.{}", backend.name, backend.bucket_setting);
    let unknown = format!("put the name of a bucket that Tempo does not use in place of {UNKNOWN_NAME}");
    let bucket_outcome = match (&bucket, prefix) {
        (Some(_), Some(_)) => Outcome::translated(&setting, ""),
        (Some(name), None) => {
            translator.note(format!(
                "Create the bucket {name}. Tempo would take a folder in its own bucket for a tenant."
            ));
            Outcome::translated(&setting, "another bucket, because Tempo may use all of this one")
        }
        (None, _) => Outcome {
            setting,
            ..Outcome::unsupported(&unknown)
        },
    };
    let backend_outcome = match translator.keys.has(&bucket_key) {
        true => Outcome::translated("storage.type", ""),
        false => bucket_outcome.clone(),
    };
    translator.keys.judge(BACKEND, backend_outcome);
    translator.keys.judge(&bucket_key, bucket_outcome);
    translator.keys.judge(
        &prefix_key,
        Outcome::translated("storage.prefix", "a folder outside Tempo's"),
    );
    match backend.name {
        "s3" => s3(translator, unread),
        "azure" => azure(translator),
        _ => {}
    }
}

/// The names that both the settings and the custom resource accept.
fn is_bucket_name(name: &str) -> bool {
    let is_alphanumeric = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let has_plain_ends = name.starts_with(is_alphanumeric) && name.ends_with(is_alphanumeric);
    let is_plain = name
        .chars()
        .all(|letter| is_alphanumeric(letter) || "._-".contains(letter));
    has_plain_ends && is_plain && name.len() <= BUCKET_BYTES_MAX
}

/// `None` if Tempo's prefix is, or may be, the root. The two also differ as plain text, by which lifecycle rules match.
fn prefix_beside(tempo_prefix: &str) -> Option<&'static str> {
    let theirs = tempo_prefix.trim_matches('/');
    let may_be_root = has_placeholder(&theirs.into()) || theirs.split('/').any(|part| ["", ".", ".."].contains(&part));
    let mut free = PREFIXES
        .into_iter()
        .filter(|ours| !ours.starts_with(theirs) && !theirs.starts_with(ours));
    free.next().filter(|_| !may_be_root)
}

fn s3(translator: &mut Translator, unread: Unread) {
    let key = |name: &str| format!("storage.trace.s3.{name}");
    copy_text(translator, "s3", "region", "region");
    if translator.keys.text(&key("sse.type")) == Some("SSE-KMS") {
        copy_text(translator, "s3", "sse.kms_key_id", "kms_key_id");
        translator
            .keys
            .judge(&key("sse.type"), Outcome::translated("storage.s3.kms_key_id", ""));
    }
    let outcome = match translator.keys.text(S3_ENDPOINT).map(str::to_owned) {
        _ if unread.has_endpoint => unknown_endpoint(translator, "is replaced by a flag"),
        Some(endpoint) => s3_endpoint(translator, &endpoint, translator.keys.is_true(&key("insecure"))),
        // Tempo does not start without an endpoint, so it gets one from a place that was not read.
        None => unknown_endpoint(translator, "is not in the input"),
    };
    if !translator.keys.has(S3_ENDPOINT) {
        translator.keys.add_judged(S3_ENDPOINT.to_owned(), outcome.clone());
    }
    translator.keys.judge_rest(S3_ENDPOINT, &outcome);
    translator.keys.judge(&key("insecure"), outcome);
    if translator.target == Target::Settings {
        let rule = Rule::new("tls_ca_path", "ca_file", Conversion::Text);
        translator.apply(&rule, "storage.trace.s3", "storage");
    }
    // Tempo's number for URLs of the form bucket.endpoint.
    if translator.keys.value(&key("bucket_lookup_type")) == Some(&json!(1)) {
        let outcome = translator.set("storage.s3.virtual_hosted_style", json!(true), "");
        translator.keys.judge(&key("bucket_lookup_type"), outcome);
    }
    let credentials = [
        Credential {
            key: "access_key",
            setting: "access_key_id_file",
            file: "access_key_id",
        },
        Credential {
            key: "secret_key",
            setting: "secret_access_key_file",
            file: "access_key_secret",
        },
        Credential {
            key: "session_token",
            setting: "session_token_file",
            file: "session_token",
        },
    ];
    let is_set = |name: &str| translator.keys.value(&key(name)).is_some_and(|value| !is_empty(value));
    if is_set("access_key") || is_set("secret_key") {
        let count = if is_set("session_token") { 3 } else { 2 };
        set_credentials(translator, "s3", &credentials[..count]);
    }
}

fn s3_endpoint(translator: &mut Translator, endpoint: &str, is_insecure: bool) -> Outcome {
    let scheme = match is_insecure {
        _ if endpoint.contains("://") => "",
        true => "http://",
        false => "https://",
    };
    let public = public_url(&format!("{scheme}{endpoint}")).filter(|_| !has_placeholder(&endpoint.into()));
    let url = public.map(|public| public.url.split('/').take(3).collect::<Vec<_>>().join("/"));
    if let Some(host) = url
        .as_ref()
        .and_then(|url| url.strip_suffix(".amazonaws.com")?.strip_prefix("https://s3"))
    {
        let region = host.trim_start_matches(".dualstack").trim_start_matches(['.', '-']);
        let is_standard = !region.contains('.') && !["fips", "accelerate"].iter().any(|word| region.contains(word));
        let derives_region = is_standard && !region.is_empty() && translator.draft.get("storage.s3.region").is_none();
        let outcome = match derives_region {
            true => translator.set("storage.s3.region", json!(region), ""),
            false => Outcome::unnecessary("Vivace derives Amazon's endpoint from the region"),
        };
        // Only the dual-stack endpoint has IPv6.
        if is_standard && !host.starts_with(".dualstack") {
            return outcome;
        }
    }
    if let Some(url) = url {
        let mut section = translator.draft.get("storage.s3").cloned().unwrap_or_default();
        if url.starts_with("http:") {
            section["allow_http"] = json!(true);
        }
        section["endpoint"] = json!(url);
        if translator.draft.set("storage.s3", section) {
            return Outcome::translated("storage.s3.endpoint", "");
        }
    }
    unknown_endpoint(translator, "is not a plain host")
}

fn unknown_endpoint(translator: &mut Translator, cause: &str) -> Outcome {
    // Without an endpoint the node would send its spans to Amazon. The domain `invalid` never resolves.
    translator
        .draft
        .set("storage.s3.endpoint", json!(format!("https://{UNKNOWN_NAME}.invalid")));
    let remark = format!("{cause}: put the URL in place of {UNKNOWN_NAME}.invalid");
    Outcome {
        setting: "storage.s3.endpoint".to_owned(),
        ..Outcome::unsupported(&remark)
    }
}

fn azure(translator: &mut Translator) {
    let key = |name: &str| format!("storage.trace.azure.{name}");
    copy_text(translator, "azure", "storage_account_name", "account");
    if translator.draft.get("storage.azure.account") == Some(&json!(UNKNOWN_NAME)) {
        translator.note(format!(
            "Put the name of the storage account in place of {UNKNOWN_NAME}."
        ));
    }
    if translator.target == Target::Settings {
        copy_text(translator, "azure", "user_assigned_id", "client_id");
    }
    if translator.keys.text(&key("endpoint_suffix")) == Some("blob.core.windows.net") {
        translator
            .keys
            .judge(&key("endpoint_suffix"), Outcome::unnecessary("it is Vivace's default"));
    }
    let credential = Credential {
        key: "storage_account_key",
        setting: "account_key_file",
        file: "account_key",
    };
    if translator
        .keys
        .value(&key(credential.key))
        .is_some_and(|value| !is_empty(value))
    {
        set_credentials(translator, "azure", &[credential]);
    }
}

struct Credential {
    key: &'static str,
    setting: &'static str,
    /// Also the key that the operator expects in a Secret.
    file: &'static str,
}

/// The settings accept the files of one backend only together.
fn set_credentials(translator: &mut Translator, backend: &str, credentials: &[Credential]) {
    let path = format!("storage.{backend}");
    let mut section = translator.draft.get(&path).cloned().unwrap_or_default();
    for credential in credentials {
        section[credential.setting] = json!(secret_file(credential.file));
        let outcome = Outcome::translated(
            &format!("{path}.{}", credential.setting),
            &translator.secret_remark(credential.file),
        );
        translator
            .keys
            .judge(&format!("storage.trace.{backend}.{}", credential.key), outcome);
    }
    translator.draft.set(&path, section);
}

fn copy_text(translator: &mut Translator, backend: &str, key: &'static str, setting: &'static str) {
    let rule = Rule::new(key, setting, Conversion::Text);
    translator.apply(
        &rule,
        &format!("storage.trace.{backend}"),
        &format!("storage.{backend}"),
    );
}
