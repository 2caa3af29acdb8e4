//! Translates the receivers of the metrics generator's remote write, which Tempo configures as Prometheus does.
//!
//! **Always holds:** passwords, tokens, the values of headers and a URL's userinfo become names of files, and a URL's query
//! is left out.

use serde_json::{Value, json};

use crate::Target;
use crate::conversion::{HAS_PLACEHOLDER, public_url, text};
use crate::draft::{ITEMS_MAX, Translator, put, secret_file, take};
use crate::keys::{Outcome, join, name_of};
use crate::yaml::{has_placeholder, is_empty};

const SECTION: &str = "metrics_generator.storage.remote_write";
pub(crate) const SETTING: &str = "span_metrics.remote_write";
/// A TracingCluster accepts no more.
const RESOURCE_RECEIVERS_MAX: usize = 8;

const PASSWORD_KEYS: [&str; 2] = ["basic_auth.password", "basic_auth.password_file"];
const TOKEN_KEYS: [&str; 4] = [
    "bearer_token",
    "bearer_token_file",
    "authorization.credentials",
    "authorization.credentials_file",
];
/// Keys of `tls_config`, and those of the receiver's `tls`.
const TLS_FILES: [(&str, &str); 3] = [
    ("ca_file", "ca_file"),
    ("cert_file", "certificate_file"),
    ("key_file", "key_file"),
];

/// One receiver under construction.
struct Receiver<'a> {
    translator: &'a Translator,
    /// The path of its keys.
    section: String,
    name: String,
    settings: Value,
    /// By key. They count only if the settings accept the receiver.
    outcomes: Vec<(String, Outcome)>,
    /// The optional parts of `settings` by their paths, each with a key that it comes from.
    parts: Vec<(String, String)>,
}

pub(crate) fn translate(translator: &mut Translator) {
    let mut accepted = Vec::new();
    for index in translator.keys.children(SECTION) {
        let section = join(SECTION, &index);
        let mut receiver = Receiver {
            translator,
            section: section.clone(),
            name: format!("receiver-{}", accepted.len() + 1),
            settings: json!({}),
            outcomes: Vec::new(),
            parts: Vec::new(),
        };
        let built = receiver.build();
        let Receiver {
            settings,
            outcomes,
            parts,
            ..
        } = receiver;
        let has_room = translator.target == Target::Settings || accepted.len() < RESOURCE_RECEIVERS_MAX;
        let added = (built.is_ok() && has_room).then(|| add(translator, &mut accepted, settings, &parts));
        if let Some(refused_parts) = added.flatten() {
            for (key, outcome) in outcomes {
                translator.keys.judge(&key, outcome);
            }
            for (_, key) in parts.iter().filter(|(part, _)| refused_parts.contains(part)) {
                let outcome = Outcome::unsupported("Vivace does not accept it, so the receiver lacks it");
                translator.keys.judge(key, outcome);
            }
        } else {
            let reason = built.err().unwrap_or("Vivace does not accept it");
            translator.keys.judge_rest(
                &section,
                &Outcome::unsupported(&format!("the receiver is left out: {reason}")),
            );
        }
    }
}

/// Adds a receiver, and returns the parts without which it was accepted; `None` if it was not.
fn add(
    translator: &mut Translator,
    accepted: &mut Vec<Value>,
    mut receiver: Value,
    parts: &[(String, String)],
) -> Option<Vec<String>> {
    let mut accepts = |receiver: &Value| {
        let extended = [accepted.as_slice(), std::slice::from_ref(receiver)].concat();
        translator.draft.set(SETTING, json!(extended))
    };
    let mut refused = Vec::new();
    if !accepts(&receiver) {
        let taken = parts
            .iter()
            .filter_map(|(part, _)| Some((part, take(&mut receiver, part)?)));
        let taken = Vec::from_iter(taken);
        accepts(&receiver).then_some(())?;
        for (index, (part, value)) in taken.into_iter().enumerate() {
            put(&mut receiver, part, value);
            if index >= ITEMS_MAX || !accepts(&receiver) {
                take(&mut receiver, part);
                refused.push(part.clone());
            }
        }
    }
    accepted.push(receiver);
    Some(refused)
}

impl Receiver<'_> {
    /// The error is the reason for leaving the receiver out.
    fn build(&mut self) -> Result<(), &'static str> {
        let url = self
            .plain_text("url")
            .ok_or("its URL is missing or has a placeholder")?;
        let public = public_url(&url).ok_or("its URL is not understood")?;
        self.settings = json!({"name": self.name, "url": public.url});
        self.translated("url", "");
        if public.had_userinfo {
            self.basic_as_header(&["url"]);
        }
        if public.had_query {
            self.judge(
                "url",
                Outcome::unsupported("its query may hold a secret: add it to the URL in the output"),
            );
        }
        if self.plain_text("protobuf_message").as_deref() == Some("io.prometheus.write.v2.Request") {
            self.settings["message"] = json!("v2");
            self.translated("protobuf_message", "");
        }
        self.authentication();
        for header in self.translator.keys.children(&join(&self.section, "headers")) {
            let plain_name = name_of(&header)
                .to_lowercase()
                .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
            self.secret(
                &format!("header_files.{header}"),
                &plain_name,
                &[&format!("headers.{header}")],
            );
        }
        if self.translator.target == Target::Settings && public.url.starts_with("https:") {
            for (key, setting) in TLS_FILES {
                self.copy(&format!("tls_config.{key}"), &format!("tls.{setting}"));
            }
        }
        Ok(())
    }

    fn authentication(&mut self) {
        if PASSWORD_KEYS.iter().any(|key| self.has(key)) {
            if self.plain_text("basic_auth.username").is_some() {
                self.copy("basic_auth.username", "basic.username");
                self.secret("basic.password_file", "password", &PASSWORD_KEYS);
            } else {
                self.basic_as_header(&["basic_auth.username", PASSWORD_KEYS[0], PASSWORD_KEYS[1]]);
            }
        }
        let is_bearer = self
            .plain_text("authorization.type")
            .is_none_or(|scheme| scheme == "Bearer");
        if is_bearer && TOKEN_KEYS.iter().any(|key| self.has(key)) {
            self.secret("bearer_file", "token", &TOKEN_KEYS);
            self.translated("authorization.type", "");
        }
        self.copy("sigv4.region", "sigv4.region");
        if self.translator.target == Target::Settings && self.has("sigv4.region") && self.has("sigv4.access_key") {
            self.secret("sigv4.access_key_id_file", "access-key-id", &["sigv4.access_key"]);
            self.secret(
                "sigv4.secret_access_key_file",
                "secret-access-key",
                &["sigv4.secret_key"],
            );
        }
    }

    /// HTTP Basic for a user name that cannot be printed.
    fn basic_as_header(&mut self, keys: &[&str]) {
        let file = format!("{}-authorization", self.name);
        put(
            &mut self.settings,
            "header_files.Authorization",
            json!(secret_file(&file)),
        );
        let remark = format!(
            "{}, as \"Basic \" and the Base64 of user:password",
            self.translator.secret_remark(&file)
        );
        for key in keys {
            self.translated(key, &remark);
        }
    }

    fn secret(&mut self, setting: &str, suffix: &str, keys: &[&str]) {
        let file = format!("{}-{suffix}", self.name);
        put(&mut self.settings, setting, json!(secret_file(&file)));
        for key in keys {
            self.translated(key, &self.translator.secret_remark(&file));
            self.note_part(setting, key);
        }
    }

    fn copy(&mut self, key: &str, setting: &str) {
        if let Some(text) = self.plain_text(key) {
            put(&mut self.settings, setting, json!(text));
            self.note_part(setting, key);
            self.translated(key, "");
        } else if self.has(key) {
            self.judge(key, Outcome::unsupported(HAS_PLACEHOLDER));
        }
    }

    /// A section such as `tls` is one part, and so is each header.
    fn note_part(&mut self, setting: &str, key: &str) {
        let part = match setting.split_once('.') {
            Some((section, _)) if section != "header_files" => section,
            _ => setting,
        };
        self.parts.push((part.to_owned(), join(&self.section, key)));
    }

    fn value(&self, key: &str) -> Option<&Value> {
        self.translator
            .keys
            .value(&join(&self.section, key))
            .filter(|value| !is_empty(value))
    }

    fn has(&self, key: &str) -> bool {
        self.value(key).is_some()
    }

    fn plain_text(&self, key: &str) -> Option<String> {
        self.value(key).filter(|value| !has_placeholder(value)).and_then(text)
    }

    fn translated(&mut self, key: &str, remark: &str) {
        self.judge(key, Outcome::translated(SETTING, remark));
    }

    fn judge(&mut self, key: &str, outcome: Outcome) {
        self.outcomes.push((join(&self.section, key), outcome));
    }
}
