//! The rules that keep secrets out of stored spans, as both resources have them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A built-in rule. Default: none. Change: live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NamedRule {
    /// Authorization, cookies, keys and tokens in headers.
    HeaderCredentials,
    /// Passwords, tokens and signatures in URLs.
    UrlCredentials,
    /// Attributes and map entries whose name denotes a secret.
    AttributeCredentials,
    /// Passwords in command lines, Redis commands and SQL statements.
    CommandCredentials,
    /// JWTs, private keys, vendors' keys with a known prefix, and the URLs of webhooks and bots.
    KnownTokens,
    /// Numbers of payment cards, by their issuer and check digit.
    CardNumbers,
}

/// A built-in rule that applies by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DefaultRule {
    HeaderCredentials,
    UrlCredentials,
    AttributeCredentials,
    CommandCredentials,
    KnownTokens,
}

/// One rule of redaction. It has one of attribute, pattern and named.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedactRule {
    /// The rule's label in metrics. Default: its attribute or named, or pattern- and its position. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub name: Option<String>,
    /// The key of the attributes whose whole value is redacted, at any depth; * stands for any text. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub attribute: Option<String>,
    /// A regular expression whose matches are redacted in every text. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub pattern: Option<String>,
    /// A built-in rule. Default: none. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named: Option<NamedRule>,
    /// drop, hash, or the text that replaces the value. Default: the word redacted in brackets. Change: live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub with: Option<String>,
}
