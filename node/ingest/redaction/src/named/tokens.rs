//! Finds the secrets of `known-tokens`, which need no name: vendors' keys with a prefix, JWTs, private keys, and the URLs of
//! webhooks and bots.
//!
//! The prefixes and lengths were compared with the rules of Gitleaks. The lengths here are lower bounds, because vendors
//! lengthen their keys, and because senders cut long values. Keys that are meant to be public, such as Stripe's `pk_live_`,
//! are left out.

use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::compile;
use super::trigrams::Trigrams;
use super::values::{looks_random, word_count};

/// No token here is shorter.
pub(super) const TOKEN_BYTES_MIN: usize = 20;

/// The prefixes of keys, and the least number of characters after them.
#[rustfmt::skip]
const KEYS: &[(&[&str], usize)] = &[
    // GitHub, GitLab
    (&["ghp_", "gho_", "ghu_", "ghs_", "ghr_", "github_pat_"], 30),
    (&["glpat-", "glptt-", "gldt-", "glrt-", "glcbt-", "gloas-", "glsoat-", "glagent-", "glft-", "glimt-"], 20),
    // Slack
    (&["xoxa-", "xoxb-", "xoxe-", "xoxo-", "xoxp-", "xoxr-", "xoxs-", "xapp-"], 20),
    // Stripe, Square, Shopify
    (&["sk_live_", "sk_test_", "rk_live_", "rk_test_", "whsec_", "sq0atp-", "sq0csp-"], 16),
    (&["shpat_", "shpca_", "shppa_", "shpss_"], 32),
    // OpenAI, Anthropic and others that copy their prefix; Hugging Face, Groq, Perplexity, xAI, LangSmith
    (&["sk-"], 20),
    (&["hf_", "gsk_", "pplx-", "xai-", "lsv2_"], 30),
    // Google, Amazon Bedrock, DigitalOcean, Heroku, Fly.io, OpenShift
    (&["AIza", "ya29.", "GOCSPX-"], 28),
    (&["ABSK", "bedrock-api-key-", "dop_v1_", "doo_v1_", "dor_v1_", "HRKU-", "fo1_", "fm2_", "sha256~"], 40),
    // Registries of packages and images
    (&["npm_", "pypi-AgE", "rubygems_", "AKCp", "dckr_pat_"], 24),
    // Vault, Doppler, 1Password, age, Pulumi
    (&["hvs.", "hvb.", "dp.pt.", "dp.st.", "ops_eyJ", "AGE-SECRET-KEY-1", "pul-"], 24),
    // Grafana, Sentry, Dynatrace, Databricks, PlanetScale
    (&["glc_", "glsa_", "sntrys_", "sntryu_", "dt0c01.", "dapi", "pscale_tkn_", "pscale_pw_", "pscale_oauth_"], 32),
    // SendGrid, Brevo, Postman, Linear, Notion, Atlassian
    (&["SG.", "xkeysib-", "PMAK-", "lin_api_", "ntn_", "ATATT3"], 40),
];

/// Other shapes, each with the words that it may begin with. A group, if there is one, is the secret.
///
/// The paths of webhooks are found without their hosts, because `url.path` and `http.target` have none.
#[rustfmt::skip]
const SHAPES: &[(&[&str], &str)] = &[
    // A JWS or a JWE in the compact form (RFC 7515, RFC 7516). Base64 of other JSON, such as a cursor, has no dots.
    (&["eyJ"], r"eyJ[\w-]{7,}={0,2}\.(?:eyJ[\w-]{7,}={0,2}(?:\.[\w-]+={0,2})?|[\w-]*={0,2}(?:\.[\w-]{10,}={0,2}){1,3})"),
    // Slack
    (&["services/T"], r"services/T[A-Z\d]{2,}/B[A-Z\d]{2,}/(\w{8,})"),
    (&["workflows/T", "triggers/T", "triggers/E"], r"(?:workflows/T\w+/A\w+|triggers/[TE]\w+)/\d+/(\w{16,})"),
    (&["commands/T", "actions/T"], r"(?:commands|actions)/T[A-Z\d]{6,}/\d+/(\w{16,})"),
    // Discord
    (&["webhooks/", "interactions/"], r"(?:webhooks|interactions)/\d{9,20}/([\w-]{20,})"),
    // Telegram
    (&["bot"], r"bot\d{5,}(?::|%3[Aa])([\w-]{20,})"),
    // Microsoft Teams, Zapier, IFTTT, Feishu, PagerDuty, Mattermost
    (&["IncomingWebhook/"], r"IncomingWebhook/([A-Za-z\d]{20,}(?:/[\w-]+)*)"),
    (&["hooks/catch/"], r"hooks/catch/\d+/(\w{5,})"),
    (&["with/key/"], r"with/key/([\w-]{20,})"),
    (&["bot/v2/hook/"], r"bot/v2/hook/([\w-]{20,})"),
    (&["integration/"], r"integration/([A-Za-z\d]{20,})/enqueue"),
    (&["hooks/"], r"\bhooks/([a-z\d]{26})\b"),
    // The id of an access key of AWS
    (&["AKIA", "ASIA"], r"\b(?:AKIA|ASIA)[A-Z\d]{16}\b"),
    // The hashes of passwords, which can be attacked offline.
    (&["2a$", "2b$", "2y$"], r"2[aby]\$\d\d\$([./A-Za-z\d]{53})"),
    (&["argon2"], r"argon2(?:id|i|d)\$v=\d+\$[\w=,]+\$([\w+/]+\$[\w+/]+)"),
    (&["pbkdf2_"], r"pbkdf2_sha\d+\$\d+\$(\w+\$[\w+/]+=*)"),
];
/// Shapes that [`super::screen`] knows by a sign inside them: a private key in PEM, a secret of Microsoft Entra ID, and the token
/// of a Telegram bot. Node.js prints the lines of a key as `'…' + '…'`.
const INNER_SHAPES: [&str; 3] = [
    r"-----BEGIN[A-Z\d ]* PRIVATE KEY(?: BLOCK)?-----(?:[\w+/=\s:,.]|-\w|'\s*\+\s*'){20,}(?:-----END[A-Z\d ]*-----)?",
    r"\b[\w.~]{3}\dQ~[\w.~-]{31,}",
    r"\b\d{8,12}:(AA[\w-]{33})",
];

static KEY: LazyLock<Regex> = LazyLock::new(|| {
    let alternatives = KEYS
        .iter()
        .map(|(prefixes, _)| Vec::from_iter(prefixes.iter().map(|prefix| regex::escape(prefix))).join("|"));
    compile(&format!("(?-i){}", Vec::from_iter(alternatives).join("|")))
});
/// In one pattern, a long near miss of one shape would be read again for each match of another.
static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    let shapes = SHAPES.iter().map(|(_, pattern)| *pattern).chain(INNER_SHAPES);
    Vec::from_iter(shapes.map(|pattern| compile(&format!("(?-i){pattern}"))))
});

/// The first three characters of each prefix.
static FIRST_CHARACTERS: Trigrams = {
    let (mut set, mut row) = (Trigrams::EMPTY, 0);
    while row < KEYS.len() + SHAPES.len() {
        let mut prefixes = match row.checked_sub(KEYS.len()) {
            Some(shape) => SHAPES[shape].0,
            None => KEYS[row].0,
        };
        while let [prefix, rest @ ..] = prefixes {
            set.insert(*prefix.as_bytes().first_chunk().expect("a prefix has three characters"));
            prefixes = rest;
        }
        row += 1;
    }
    set
};

/// Whether a token may begin with the first byte of `text`.
#[inline]
pub(super) fn may_begin(text: &[u8]) -> bool {
    text.len() >= TOKEN_BYTES_MIN && FIRST_CHARACTERS.may_contain([text[0], text[1], text[2]]) && has_prefix(text)
}

fn has_prefix(text: &[u8]) -> bool {
    /// Each prefix after its first three characters, by which they are sorted.
    static PREFIXES: LazyLock<Vec<(u32, &str)>> = LazyLock::new(|| {
        let lists = KEYS.iter().map(|row| row.0).chain(SHAPES.iter().map(|row| row.0));
        let mut prefixes = Vec::from_iter(lists.flatten().map(|prefix| (first_three(prefix.as_bytes()), *prefix)));
        prefixes.sort_unstable();
        prefixes
    });
    let wanted = first_three(text);
    let from = PREFIXES.partition_point(|(start, _)| *start < wanted);
    let mut candidates = PREFIXES[from..].iter().take_while(|(start, _)| *start == wanted);
    candidates.any(|(_, prefix)| text.starts_with(prefix.as_bytes())) && !text[..TOKEN_BYTES_MIN].contains(&b' ')
}

fn first_three(text: &[u8]) -> u32 {
    u32::from_be_bytes([0, text[0], text[1], text[2]])
}

pub(super) fn find(text: &[u8]) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    for groups in PATTERNS.iter().flat_map(|pattern| pattern.captures_iter(text)) {
        found.push(groups.get(1).unwrap_or(groups.get_match()).range());
    }
    let mut from = 0;
    while let Some(prefix) = KEY.find_at(text, from) {
        from = prefix.end();
        if text[..prefix.start()].last().is_some_and(u8::is_ascii_alphanumeric) {
            continue;
        }
        let body = &text[from..from + body_length(prefix.as_bytes(), &text[from..])];
        let mut rows = KEYS.iter();
        let row = rows.find(|(prefixes, _)| prefixes.iter().any(|known| known.as_bytes() == prefix.as_bytes()));
        // `sk-learn-pipeline-for-orders` and `npm_package_dependencies_react` are names, and so is a pod's `sk-api-7d9f8b6c5d-x2x4q`.
        let is_generated =
            |run: &[u8]| run.len() >= 12 && (looks_random(run) || (run.len() >= 20 && word_count(run).is_none()));
        let has_capital = body.iter().any(u8::is_ascii_uppercase);
        let is_key =
            body.split(|byte| !byte.is_ascii_alphanumeric()).any(is_generated) || (has_capital && looks_random(body));
        from += body.len();
        if is_key && row.is_some_and(|(_, length_min)| body.len() >= *length_min) {
            found.push(prefix.start()..from);
        }
    }
    found
}

/// The length of a key after its prefix.
fn body_length(prefix: &[u8], text: &[u8]) -> usize {
    let more: &[u8] = match prefix {
        b"glc_" | b"sntrys_" | b"fm2_" | b"ABSK" | b"bedrock-api-key-" | b"ops_eyJ" | b"whsec_" | b"ATATT3" => b"+/=",
        [.., b'.'] | [b'g', b'l', ..] | [b'p', b's', ..] | b"ghs_" => b".",
        _ => b"",
    };
    let is_inside = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte) || more.contains(byte);
    let body = &text[..text.iter().take_while(is_inside).count()];
    body.strip_suffix(b".").unwrap_or(body).len()
}
