//! Finds the secrets of `command-credentials` in command lines and in the commands of Redis.
//!
//! A command is a series of words. They come from a text, from a list in JSON, or from an attribute that is an array.

use std::collections::VecDeque;
use std::ops::Range;

use super::escapes::json_escape;
use super::names::Name;
use super::values::{self, is_placeholder, is_prose};
use super::words::{CONTEXT_BYTES, ends_in, is_among, quoted, word_end};

/// The words that are read at once: `AUTH user password`, and one more to see whether the command ends there.
const WINDOW_WORDS: usize = 4;

/// Programs and subcommands, and their short option that takes a password. Elsewhere `-p` is a port or a flag.
const PASSWORD_OPTIONS: &[(&[&str], &str)] = &[
    (&["redis-cli", "valkey-cli", "redis-benchmark"], "-a"),
    (
        &[
            "sshpass",
            "login",
            "cqlsh",
            "mongo",
            "mongosh",
            "mongodump",
            "mongorestore",
        ],
        "-p",
    ),
    (
        &["sqlcmd", "bcp", "zip", "unzip", "mosquitto_pub", "mosquitto_sub"],
        "-P",
    ),
    (&["ldapsearch", "ldapadd", "ldapmodify", "ldapwhoami"], "-w"),
];
/// Options that begin with these words take no value: `--no-password`.
const FLAGS: [&str; 14] = [
    "no", "ask", "use", "with", "without", "show", "skip", "prompt", "print", "generate", "require", "enable",
    "disable", "allow",
];

#[derive(Debug, Clone, Copy)]
pub(super) struct Word<'t> {
    pub(super) text: &'t [u8],
    /// The caller's position of the word.
    pub(super) at: usize,
    pub(super) starts_command: bool,
}

/// Whether the words are known to be a statement for a database. Elsewhere `auth login` is more likely the name of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Statement,
    Unknown,
}

/// What an earlier word of the command says about the later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Program {
    Unknown,
    /// It takes the password after this option.
    WithOption(&'static str),
    /// `-pPASSWORD`
    Mysql,
    /// `-u user:password`
    Curl,
    /// `user/password@database`
    Sqlplus,
    /// `ACL SETUSER name >password`
    RedisAcl,
    /// `HELLO 3 … AUTH user password`
    RedisHello,
    /// `MIGRATE … AUTH password`
    RedisMigrate,
    /// `CONFIG SET name value`, `HSET key name value`
    RedisPairs,
}

impl Program {
    fn of(words: &[Word<'_>], source: Source) -> Option<Self> {
        let word = words[0].text;
        let file = word.rsplit(|byte| *byte == b'/').next().unwrap_or(word);
        let is_next = |next| words.get(1).is_some_and(|word| is_among(word.text, &[next]));
        let is_redis = source == Source::Statement || word.iter().all(u8::is_ascii_uppercase);
        Some(match file {
            b"mysql" | b"mysqldump" | b"mysqladmin" | b"mysqlsh" | b"mariadb" | b"mariadb-dump" => Self::Mysql,
            b"curl" => Self::Curl,
            b"sqlplus" => Self::Sqlplus,
            b"login" if file != word => return None,
            b"&&" | b"|" | b"||" | b"ssh" | b"scp" => Self::Unknown,
            _ if is_among(word, &["hello"]) && (is_next("2") || is_next("3")) => Self::RedisHello,
            _ if is_among(word, &["acl"]) && is_next("setuser") => Self::RedisAcl,
            _ if is_among(word, &["config", "sentinel"]) && is_next("set") => Self::RedisPairs,
            _ if is_redis && is_among(word, &["hset", "hmset"]) => Self::RedisPairs,
            _ if is_redis && is_among(word, &["migrate"]) => Self::RedisMigrate,
            _ => {
                let mut programs = PASSWORD_OPTIONS.iter();
                Self::WithOption(
                    programs
                        .find(|(names, _)| names.iter().any(|name| name.as_bytes() == file))?
                        .1,
                )
            }
        })
    }
}

/// Whether a text begins with an option that [`find`] may take a secret from.
pub(super) fn may_take_secret(text: &[u8]) -> bool {
    let is_inside = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let option = &text[..text.iter().take(2 * CONTEXT_BYTES).take_while(is_inside).count()];
    let is_short = |(_, known): &(_, &str)| known.as_bytes() == option;
    matches!(option, [b'-', b'p' | b'u' | b'U', ..] | b"--user" | b"--proxy-user")
        || PASSWORD_OPTIONS.iter().any(is_short)
        || Name::of(option).is_some()
}

/// Calls `found` with each word that holds a secret, and the secret's place in it.
pub(super) fn find<'t>(
    words: &mut dyn Iterator<Item = Word<'t>>,
    source: Source,
    found: &mut dyn FnMut(Word<'t>, Range<usize>),
) {
    let (mut window, mut program) = (VecDeque::with_capacity(2 * WINDOW_WORDS), Program::Unknown);
    loop {
        window.extend((&mut *words).take(WINDOW_WORDS - window.len()));
        let all: &[Word<'t>] = window.make_contiguous();
        let Some(first) = all.first() else { return };
        let command = &all[..1 + all[1..].iter().take_while(|word| !word.starts_command).count()];
        let earlier = if first.starts_command {
            Program::Unknown
        } else {
            program
        };
        program = Program::of(command, source).unwrap_or(earlier);
        let secret = in_options(command, program).or_else(|| in_redis(command, program, source));
        let secret = secret.filter(|(word, place)| !is_placeholder(&command[*word].text[place.clone()]));
        let read = secret.as_ref().map_or(1, |(word, _)| word + 1);
        if let Some((word, place)) = secret {
            found(command[word], place);
        }
        window.drain(..read);
    }
}

/// The word and the place of the secret that the first word announces or holds.
fn in_options(words: &[Word<'_>], program: Program) -> Option<(usize, Range<usize>)> {
    let (option, value) = (words[0].text, words.get(1).map(|word| word.text));
    let after = |sign: u8, word: &[u8]| Some(word.iter().position(|byte| *byte == sign)? + 1..word.len());
    match (program, option) {
        (Program::Mysql, [b'-', b'p', _, ..]) => return Some((0, 2..option.len())),
        (Program::Curl, b"-u" | b"-U" | b"--user" | b"--proxy-user") => return Some((1, after(b':', value?)?)),
        (Program::Curl, [b'-', b'u', _, ..] | [b'-', b'-', b'u', b's', b'e', b'r', b'=', ..]) => {
            return Some((0, after(b':', option)?));
        }
        (Program::Sqlplus, [first, ..]) if first.is_ascii_alphabetic() => {
            let end = option.iter().rposition(|byte| *byte == b'@')?;
            return Some((0, after(b'/', &option[..end])?));
        }
        _ => {}
    }
    let (name, value) = (option.strip_prefix(b"-")?, value?);
    let is_option = matches!(value, [b'-', b'-', ..] | [b'-'] | [b'-', _] | b"&&" | b"|" | b"=");
    // A usage message has `--password PASSWORD`.
    let is_metavariable =
        || value.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b'_') && Name::of(value).is_some();
    let is_secret = match program {
        Program::WithOption(known) if known.as_bytes() == option => true,
        _ if !name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte)) =>
        {
            false
        }
        _ if name.split(|byte| *byte == b'-').any(|word| is_among(word, &FLAGS)) => false,
        _ => match Name::of(name)? {
            Name::Ambiguous if ends_in(name, &["token", "pass"]) => values::is_secret(Name::Token, value),
            name => values::is_secret(name, value),
        },
    };
    (is_secret && !is_option && !is_prose(value) && !is_metavariable()).then_some((1, 0..value.len()))
}

/// [`in_options`] for the commands of Redis.
fn in_redis(words: &[Word<'_>], program: Program, source: Source) -> Option<(usize, Range<usize>)> {
    let is_at = |at: usize, keyword| words.get(at).is_some_and(|word| is_among(word.text, &[keyword]));
    let (first, last) = (words[0].text, words[words.len() - 1].text);
    let position = match program {
        Program::RedisAcl if matches!(first, [b'>' | b'<', _, ..]) => return Some((0, 1..first.len())),
        Program::RedisMigrate if is_at(0, "auth") => 1,
        Program::RedisMigrate if is_at(0, "auth2") => 2,
        Program::RedisPairs if !first.contains(&b':') && values::is_secret(Name::of(first)?, words.get(1)?.text) => 1,
        Program::RedisHello if is_at(0, "auth") => 2,
        _ if is_at(0, "auth") && (2..=3).contains(&words.len()) => {
            let is_command = words[0].starts_command && source == Source::Statement;
            // `AUTH LOGIN` is SMTP, and `AUTH failed` is a message.
            let is_likely = first == b"AUTH" && words[0].starts_command && !last.iter().all(u8::is_ascii_uppercase);
            let is_plain = !last.iter().any(|byte| b"/=:".contains(byte));
            let is_announced = first == b"AUTH" || (words[0].starts_command && is_plain && !last.contains(&b'-'));
            let is_secret = is_command || (is_likely && is_plain) || (is_announced && values::looks_random(last));
            is_secret.then_some(words.len() - 1)?
        }
        _ => return None,
    };
    let secret = words.get(position)?.text;
    (!is_prose(secret)).then_some((position, 0..secret.len()))
}

/// The secrets of the commands in a text.
pub(super) fn in_text(text: &[u8], source: Source) -> Vec<Range<usize>> {
    let mut found = Vec::<Range<usize>>::new();
    find(&mut words_of(text), source, &mut |word, place| {
        let mut range = word.at + place.start..word.at + place.end;
        if found.last().is_some_and(|last| range.start < last.end) {
            return;
        }
        // A value in quotes may have spaces.
        range.start += usize::from(matches!(text[range.start], b'\'' | b'"'));
        let opening = match text[..range.start] {
            [.., b'\\', _] => None,
            [.., b'\'' | b'"'] => Some(range.start - 1),
            _ => None,
        };
        if let Some(opening) = opening {
            range.end = range.start + quoted(&text[opening..]).len();
        }
        found.push(range);
    });
    found
}

/// The words of a text. Quotes only separate words, because a message quotes a whole command as often as one argument.
fn words_of(text: &[u8]) -> impl Iterator<Item = Word<'_>> {
    let (mut at, mut starts_command) = (0, true);
    std::iter::from_fn(move || {
        loop {
            let rest = &text[at..];
            let (character, length) = json_escape(rest).unwrap_or((char::from(*rest.first()?), 1));
            // The colon after a key in JSON is no value of that key.
            let ends_key = character == ':' && text[..at].trim_ascii_end().ends_with(b"\"");
            if length > 1 || ends_key || character.is_ascii_whitespace() || "[],;\"'`".contains(character) {
                let is_continued = text[..at].ends_with(b"\\");
                starts_command |= ends_key || character == ';' || (character == '\n' && !is_continued);
                at += length;
                continue;
            }
            let length = match rest {
                // `-p'a b'`
                [b'-', _, b'\'' | b'"', next, ..] if !b" ,]".contains(next) => 4 + word_end(&rest[4..], |_| false),
                _ => word_end(rest, |_| false),
            };
            let word = Word {
                text: &rest[..length],
                at,
                starts_command,
            };
            // A run of punctuation is no word.
            let punctuation = rest.iter().take_while(|byte| b",;`)]}".contains(byte));
            at += if length > 0 { length } else { punctuation.count().max(1) };
            if !matches!(word.text, b"" | b"\\") {
                starts_command = false;
                return Some(word);
            }
        }
    })
}
