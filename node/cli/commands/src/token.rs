//! `vivace token`: generates a token, and the grant that accepts it.

use std::fmt::Write as _;
use std::io::Write;

use aws_lc_rs::digest;
use clap::{Args, ValueEnum};
use rand::RngExt as _;
use rand::distr::Alphanumeric;
use settings::{AccessSettings, Grant, Role, TokenDigest};

use access::credential::TOKEN_PREFIX;

/// The number of random letters and digits after [`TOKEN_PREFIX`]: 256 bits.
const RANDOM_CHARS: usize = 43;

#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// Name of the grant, usually the client's name
    #[arg(long, default_value = "app")]
    pub name: String,
    /// Roles of the token, separated by commas
    #[arg(long, value_enum, value_delimiter = ',', default_value = "write")]
    pub role: Vec<RoleName>,
    /// Tenants of the token, with multitenancy, separated by commas; `*` for all
    #[arg(long, value_delimiter = ',')]
    pub tenant: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleName {
    /// Send spans
    Write,
    /// Run queries
    Read,
    /// Save queries and archive traces, together with read
    Save,
    /// See /metrics
    Metrics,
    /// See /status
    Admin,
}

impl From<RoleName> for Role {
    fn from(name: RoleName) -> Self {
        match name {
            RoleName::Write => Self::Write,
            RoleName::Read => Self::Read,
            RoleName::Save => Self::Save,
            RoleName::Metrics => Self::Metrics,
            RoleName::Admin => Self::Admin,
        }
    }
}

/// Generates a token. Only the token is written to `out`, so that it can be redirected to a file; the settings that
/// accept it are written to `note`.
pub fn command(args: TokenArgs, out: &mut dyn Write, note: &mut dyn Write) -> anyhow::Result<()> {
    let random = rand::rng().sample_iter(Alphanumeric).take(RANDOM_CHARS).map(char::from);
    let token: String = TOKEN_PREFIX.chars().chain(random).collect();
    let mut digest = TokenDigest([0; 32]);
    digest
        .0
        .copy_from_slice(digest::digest(&digest::SHA256, token.as_bytes()).as_ref());
    let grant = Grant {
        name: args.name,
        token_sha256: vec![digest],
        tenants: args.tenant,
        roles: args.role.into_iter().map(Role::from).collect(),
        ..Grant::default()
    };
    let mut settings = settings::NodeSettings::default();
    settings.tenancy.multitenancy_enabled = !grant.tenants.is_empty();
    let yaml = grant_yaml(&grant);
    settings.access = Some(AccessSettings {
        grants: vec![grant],
        ..AccessSettings::default()
    });
    settings.validate()?;
    writeln!(out, "{token}")?;
    write!(
        note,
        "\nThe token is shown once. Clients send it as \"Authorization: Bearer TOKEN\", SDKs with\n  OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer%20TOKEN\n\nAdd this to the node's settings:\naccess:\n  grants:\n    - {yaml}\n"
    )?;
    Ok(())
}

/// The grant as one line of flow-style YAML.
fn grant_yaml(grant: &Grant) -> String {
    let digests: Vec<_> = grant.token_sha256.iter().map(|digest| format!("'{digest}'")).collect();
    let roles: Vec<_> = grant
        .roles
        .iter()
        .map(|role| format!("{role:?}").to_lowercase())
        .collect();
    let mut yaml = format!("{{name: {:?}, token_sha256: [{}]", grant.name, digests.join(", "));
    if !grant.tenants.is_empty() {
        let _ = write!(yaml, ", tenants: {:?}", grant.tenants);
    }
    let _ = write!(yaml, ", roles: [{}]}}", roles.join(", "));
    yaml
}

#[cfg(test)]
mod tests {
    //! Tests of the token and the grant that `vivace token` prints.

    use clap::Parser as _;

    use super::*;
    use crate::cli::{Cli, Command};

    fn generate(words: &str) -> anyhow::Result<(String, String)> {
        let words = ["vivace", "token"].into_iter().chain(words.split_whitespace());
        let Command::Token(args) = Cli::try_parse_from(words)?.command else {
            panic!("another command")
        };
        let (mut out, mut note) = (Vec::new(), Vec::new());
        command(args, &mut out, &mut note)?;
        Ok((String::from_utf8(out)?, String::from_utf8(note)?))
    }

    #[test]
    fn the_printed_settings_accept_the_printed_token() {
        for (words, more, tenants) in [
            ("", "", &[][..]),
            // Names that mean something else in YAML without quotes.
            ("--name @team:", "", &[]),
            ("--name null", "", &[]),
            (
                "--name shop --tenant shop,* --role read,metrics",
                "tenancy: {multitenancy_enabled: true}\n",
                &["shop", "*"],
            ),
        ] {
            let (token, note) = generate(words).unwrap();
            let token = token.trim_end();
            assert!(token.starts_with("vvt_") && token.len() == 47, "{token}");
            assert!(token[4..].bytes().all(|byte| byte.is_ascii_alphanumeric()), "{token}");
            assert!(!note.contains(token));
            let yaml = &note[note.find("access:").unwrap()..];
            let settings = settings::parse(&format!("{more}{yaml}")).unwrap();
            let grant = &settings.access.unwrap().grants[0];
            assert_eq!(grant.tenants, tenants);
            let expected = digest::digest(&digest::SHA256, token.as_bytes());
            assert_eq!(grant.token_sha256[0].0, expected.as_ref());
        }
        assert_ne!(generate("").unwrap().0, generate("").unwrap().0);
        assert!(generate("--name a{b").is_err());
    }
}
