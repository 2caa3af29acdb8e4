//! Decides whether a name denotes a secret. Attributes, maps, headers, parameters, options and JSON all ask [`Name::of`].
//!
//! Only the letters at the end of a name count, so `db.password`, `DB_PASSWORD`, `--db-password` and `dbPassword2` are the same
//! name, and `password.policy` is none. Whether the value is redacted then depends on the kind of name ([`super::values`]).

use super::trigrams::Trigrams;

/// The bytes at the end of a name that are read.
const NAME_BYTES_MAX: usize = 48;

/// The kinds of names that denote a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Name {
    Authorization,
    Cookie,
    Password,
    /// A secret that is usually a short number: `pin`, `otp`, `cvv`.
    Pin,
    /// `api_key`, `client_secret`, `access_token`
    Key,
    /// Any other kind of token, such as `github_token`. A small number under such a name is a count.
    Token,
    /// A word that has other meanings too: `token`, `signature`, `auth`.
    Ambiguous,
    /// A word that usually has another meaning, so that only a long random value is a secret: `code`, `input_token`.
    Unlikely,
    /// Like `Unlikely`, but only in the query of a URL. Elsewhere a random `key` is the key of a cache or of a message.
    Parameter,
}

/// The letters with which a name ends, each with the qualifiers that may stand before them. The first row that fits decides.
///
/// A space in front means that a word must begin there, so that `bypass` is no `pass`. A `^` stands for the start of the name,
/// and a qualifier that ends in a dot needs that dot.
#[rustfmt::skip]
const ENDINGS: &[(&str, &[&str], Option<Name>)] = &[
    ("authorization", ANY, Some(Name::Authorization)),
    ("cookie", ANY, Some(Name::Cookie)),
    ("cookies", ANY, Some(Name::Cookie)),
    ("password", ANY, Some(Name::Password)),
    ("passwords", ANY, Some(Name::Ambiguous)),
    ("passwd", ANY, Some(Name::Password)),
    ("passphrase", ANY, Some(Name::Password)),
    ("passcode", ANY, Some(Name::Password)),
    // Words for a password in other languages. Letters beyond ASCII are skipped, so `contraseña` reads `contrasea`.
    ("passwort", ANY, Some(Name::Password)),
    ("kennwort", ANY, Some(Name::Password)),
    ("wachtwoord", ANY, Some(Name::Password)),
    ("motdepasse", ANY, Some(Name::Password)),
    ("contrasena", ANY, Some(Name::Password)),
    ("contrasea", ANY, Some(Name::Password)),
    (" senha", ANY, Some(Name::Password)),
    ("losenord", ANY, Some(Name::Password)),
    ("passord", ANY, Some(Name::Password)),
    ("adgangskode", ANY, Some(Name::Password)),
    ("salasana", ANY, Some(Name::Password)),
    (" haslo", ANY, Some(Name::Password)),
    (" heslo", ANY, Some(Name::Password)),
    (" sifre", ANY, Some(Name::Password)),
    ("pwd", ANY, Some(Name::Password)),
    (" pw", ANY, Some(Name::Password)),
    (" hash", &["password", "passwd", "pwd"], Some(Name::Password)),
    (" digest", &["password"], Some(Name::Password)),
    ("pass", ACCOUNTS, Some(Name::Password)),
    (" pass", ANY, Some(Name::Ambiguous)),
    (" pin", ANY, Some(Name::Pin)),
    (" otp", ANY, Some(Name::Pin)),
    (" totp", ANY, Some(Name::Pin)),
    (" cvv", ANY, Some(Name::Pin)),
    (" cvc", ANY, Some(Name::Pin)),
    ("code", &[" pin", "otp", " mfa", " fa", "factor", "verification", "recovery", "security", "onetime"], Some(Name::Pin)),
    ("code", &["^", "auth", "authorization", "device", "query", "param", "params", "form"], Some(Name::Unlikely)),
    ("verifier", &["code", "oauth"], Some(Name::Key)),
    ("secret", ANY, Some(Name::Key)),
    ("secrets", ANY, Some(Name::Ambiguous)),
    (" psk", ANY, Some(Name::Key)),
    ("token", CURSORS, None),
    // `variables.input.token` is a field of GraphQL, and `input_token` is a count.
    ("token", &["input."], Some(Name::Ambiguous)),
    ("token", QUANTITIES, Some(Name::Unlikely)),
    ("token", GRANTS, Some(Name::Key)),
    ("token", &["^", "."], Some(Name::Ambiguous)),
    ("token", ANY, Some(Name::Token)),
    ("hint", &["idtoken"], Some(Name::Key)),
    ("key", SECRET_KEYS, Some(Name::Key)),
    ("key", POSSIBLE_KEYS, Some(Name::Ambiguous)),
    ("key", &["^"], Some(Name::Parameter)),
    ("session", &["^"], Some(Name::Parameter)),
    ("ticket", &["^"], Some(Name::Parameter)),
    ("appid", &["^"], Some(Name::Parameter)),
    ("keys", &["api"], Some(Name::Ambiguous)),
    ("keyid", &["access"], Some(Name::Key)),
    ("sessid", &["php"], Some(Name::Key)),
    ("sessionid", &[" j"], Some(Name::Key)),
    ("auth", &["master", " rediscli"], Some(Name::Password)),
    (" auth", ANY, Some(Name::Ambiguous)),
    ("authentication", ANY, Some(Name::Ambiguous)),
    (" jwt", ANY, Some(Name::Ambiguous)),
    (" bearer", ANY, Some(Name::Ambiguous)),
    (" csrf", ANY, Some(Name::Ambiguous)),
    (" xsrf", ANY, Some(Name::Ambiguous)),
    (" sig", ANY, Some(Name::Ambiguous)),
    ("signature", ANY, Some(Name::Ambiguous)),
    ("credential", ANY, Some(Name::Ambiguous)),
    ("credentials", ANY, Some(Name::Ambiguous)),
    // The identities that gateways and identity providers pass on.
    ("assertion", &["jwt", "client", "saml"], Some(Name::Key)),
    ("assertion", ANY, Some(Name::Unlikely)),
    ("response", &["saml"], Some(Name::Ambiguous)),
    ("data", &["oidc"], Some(Name::Key)),
    ("payload", &["jwt"], Some(Name::Ambiguous)),
    ("principal", &["msclient"], Some(Name::Key)),
    ("userinfo", &[" x", "api"], Some(Name::Ambiguous)),
];
/// Words for a password that have letters beyond ASCII, each in its usual spellings.
#[rustfmt::skip]
const NON_ASCII_PASSWORDS: &[&str] = &[
    "пароль", "Пароль", "ПАРОЛЬ", "密码", "密碼", "パスワード", "비밀번호", "סיסמה", "รหัสผ่าน", "पासवर्ड", "lösenord", "Lösenord",
    "hasło", "Hasło", "şifre", "Şifre",
];
const ANY: &[&str] = &[""];
#[rustfmt::skip]
const ACCOUNTS: &[&str] = &[
    "db", "database", "user", "admin", "root", "login", "auth", "smtp", "mail", "ftp", "ssh", "ldap", "proxy", "sql", " pg",
    "postgres", "redis", "mongo", "mq", "store", "key", "require",
];
/// Tokens that mark a position, or that a parser or a language model reads.
#[rustfmt::skip]
const CURSORS: &[&str] = &[
    "page", "paging", "pagination", "next", "prev", "previous", "continuation", "continue", "cursor", "skip", "sync", "delta",
    "resume", "forward", "backward", "cancel", "cancellation", "idempotency", "fencing", "publickey", "unexpected", " stop",
    " eos", " bos", " pad", " unk",
];
#[rustfmt::skip]
const QUANTITIES: &[&str] = &[
    "first", " last", " per", " inter", " max", "total", "input", "output", "prompt", "completion", "cached", "reasoning",
];
#[rustfmt::skip]
const GRANTS: &[&str] = &[
    "access", "refresh", "auth", "api", " id", "bearer", "session", "security", "secret", "private", "csrf", "xsrf", "reset",
];
#[rustfmt::skip]
const SECRET_KEYS: &[&str] = &[
    "api", "access", "secret", "private", " priv", "subscription", "auth", "master", "signing", "encryption", "decryption",
    "encryptioncustomer", "shared", "license", "functions", "hmac", "jwt", "servicerole",
];
#[rustfmt::skip]
const POSSIBLE_KEYS: &[&str] = &[
    "account", " app", "application", "client", "admin", "session", " ssh", " tls", " ssl", " aes", "deploy", "write",
    "ingest", "ingestion", "insert", "webhook", "developer", "credential", "credentials",
];
/// Words after a name that do not change its meaning, as in `password_confirmation` and `SecretString`.
#[rustfmt::skip]
const SUFFIXES: &[&str] = &[
    " value", " string", " text", " plain", " plaintext", " raw", " base", " hex", " pem", " json", " header", " new", " old",
    " confirm", " confirmation", " repeat", " again",
];
/// Words that make a name a question, as in `has_password`.
const QUESTIONS: &[&str] = &[" has", " is", " num"];

impl Name {
    /// `None` if the name denotes no secret.
    pub(super) fn of(written: &[u8]) -> Option<Self> {
        if !may_denote_secret(written) {
            return None;
        }
        if !written.is_ascii() && ends_in_non_ascii_password(written) {
            return Some(Self::Password);
        }
        let mut letters = Letters::of(written);
        let mut end = letters.count;
        for _ in 0..2 {
            let Some(start) = letters.start_of_any(SUFFIXES, end) else {
                break;
            };
            end = start;
        }
        // `code.value` and `key.text` are too general.
        letters.is_whole &= end == letters.count || letters.start_of("token", end).is_some();
        let last = letters.letters[..end].last()?;
        let mut rows = ENDINGS
            .iter()
            .filter(|(ending, ..)| ending.as_bytes().last() == Some(last));
        let (start, name) = rows.find_map(|(ending, qualifiers, name)| {
            let start = letters.start_of(ending, end)?;
            letters.start_of_any(qualifiers, start).map(|_| (start, *name))
        })?;
        name.filter(|_| letters.start_of_any(QUESTIONS, start).is_none())
    }
}

/// The letters at the end of a name, in lower case.
struct Letters {
    letters: [u8; NAME_BYTES_MAX],
    count: usize,
    /// A bit for each letter that begins a word.
    word_starts: u64,
    /// A bit for each letter that follows a dot.
    after_dots: u64,
    /// Whether the first letter is the first of the name.
    is_whole: bool,
}

impl Letters {
    fn of(written: &[u8]) -> Self {
        let tail = &written[written.len().saturating_sub(NAME_BYTES_MAX)..];
        let mut read = Self {
            letters: [0; _],
            count: 0,
            word_starts: 0,
            after_dots: 0,
            is_whole: tail.len() == written.len(),
        };
        for (at, byte) in tail.iter().enumerate().filter(|(_, byte)| byte.is_ascii_alphabetic()) {
            read.word_starts |= u64::from(starts_word(tail, at)) << read.count;
            read.after_dots |= u64::from(tail[..at].ends_with(b".")) << read.count;
            read.letters[read.count] = byte.to_ascii_lowercase();
            read.count += 1;
        }
        read
    }

    /// Where `pattern`, which is written as in [`ENDINGS`], begins if it ends at `end`.
    fn start_of(&self, pattern: &str, end: usize) -> Option<usize> {
        let (word, needs_boundary) = match pattern.as_bytes() {
            b"^" => return (end == 0 && self.is_whole).then_some(0),
            [word @ .., b'.'] if (self.after_dots >> end) & 1 == 1 => (word, false),
            [b' ', word @ ..] => (word, true),
            word => (word, false),
        };
        let start = end.checked_sub(word.len())?;
        let mut pairs = self.letters[start..end].iter().zip(word);
        (pairs.all(|(letter, wanted)| letter == wanted) && (!needs_boundary || (self.word_starts >> start) & 1 == 1))
            .then_some(start)
    }

    fn start_of_any(&self, patterns: &[&str], end: usize) -> Option<usize> {
        let last = self.letters[..end].last();
        let may_fit =
            |pattern: &&&str| matches!(pattern.as_bytes(), [] | [.., b'^' | b'.']) || pattern.as_bytes().last() == last;
        patterns
            .iter()
            .filter(may_fit)
            .find_map(|pattern| self.start_of(pattern, end))
    }
}

/// Whether the letter at `at` begins a word, as `T` does in `api_Token`, `apiToken` and `APIToken`.
#[inline]
pub(super) fn starts_word(text: &[u8], at: usize) -> bool {
    let Some(before) = text[..at].last().filter(|byte| byte.is_ascii_alphabetic()) else {
        return true;
    };
    text[at].is_ascii_uppercase()
        && (before.is_ascii_lowercase() || text.get(at + 1).is_some_and(u8::is_ascii_lowercase))
}

/// The last three letters of each ending and suffix.
static LAST_LETTERS: Trigrams = {
    let (mut set, mut row) = (Trigrams::EMPTY, 0);
    while row < ENDINGS.len() + SUFFIXES.len() {
        let word = match row.checked_sub(ENDINGS.len()) {
            Some(suffix) => SUFFIXES[suffix],
            None => ENDINGS[row].0,
        };
        match word.as_bytes().last_chunk().expect("an ending has three characters") {
            [b' ', second, third] => set.insert_pair([*second, *third]),
            last => set.insert(*last),
        }
        row += 1;
    }
    set
};

/// A quick test that passes every text that ends in the name of a secret, and few others.
#[inline]
pub(super) fn may_denote_secret(text: &[u8]) -> bool {
    match text.last_chunk() {
        Some(last @ [b'a'..=b'z', b'a'..=b'z', b'a'..=b'z']) => {
            // Most spans have a port, which ends like `passwort`.
            LAST_LETTERS.may_contain(*last) && !text.ends_with(b"port")
        }
        Some(last) if !last.is_ascii() && ends_in_non_ascii_password(text) => true,
        _ => LAST_LETTERS.may_contain(last_letters(text)),
    }
}

fn ends_in_non_ascii_password(text: &[u8]) -> bool {
    NON_ASCII_PASSWORDS.iter().any(|word| text.ends_with(word.as_bytes()))
}

fn last_letters(text: &[u8]) -> [u8; 3] {
    let (mut last, mut missing) = ([0; 3], 3);
    for byte in text.iter().rev().take(NAME_BYTES_MAX) {
        if byte.is_ascii_alphabetic() {
            missing -= 1;
            last[missing] = *byte;
            if missing == 0 {
                break;
            }
        }
    }
    last
}
