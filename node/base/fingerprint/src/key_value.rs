//! The fingerprint of the commands of Redis and Memcached: each command with the pattern of its first key.

use crate::words::{has_digit, is_hash, is_random, plain_prefix};

/// Common commands, except those that are also keywords of SQL. In a pipeline they tell a command from a line of a value.
const COMMANDS: [&str; 40] = [
    "GET", "MGET", "GETEX", "MSET", "SETEX", "SETNX", "PSETEX", "DEL", "UNLINK", "EXISTS", "EXPIRE", "PEXPIRE", "TTL",
    "INCR", "INCRBY", "DECR", "HGET", "HMGET", "HGETALL", "HSET", "HMSET", "HDEL", "HINCRBY", "LPUSH", "RPUSH", "LPOP",
    "RPOP", "LRANGE", "LLEN", "SADD", "SREM", "SMEMBERS", "ZADD", "ZREM", "ZRANGE", "ZCARD", "XADD", "PUBLISH", "EVAL",
    "EVALSHA",
];
/// Commands whose first argument is a value, a secret or a script.
const WITHOUT_KEY: [&str; 6] = ["AUTH", "HELLO", "ECHO", "PING", "EVAL", "EVAL_RO"];
/// The distinct commands of a pipeline that are kept.
const PIPELINED_MAX: usize = 8;
/// As many digits of a script's hash tell it from the others.
const SCRIPT_DIGITS: usize = 8;

fn is_among(word: &str, list: &[&str]) -> bool {
    list.iter().any(|known| known.eq_ignore_ascii_case(word))
}

pub(crate) fn begins_with_command(text: &str) -> bool {
    let first = text.split_whitespace().next();
    first.is_some_and(|word| is_among(word, &COMMANDS))
}

pub(crate) fn fingerprint(pipeline: &str) -> String {
    let mut lines = pipeline.lines();
    let mut commands = Vec::from_iter(lines.next().map(command));
    let is_command = |line: &&str| begins_with_command(line) || line.starts_with("SET ") || line.starts_with("set ");
    for next in lines.filter(is_command).map(command) {
        if commands.len() < PIPELINED_MAX && !commands.contains(&next) {
            commands.push(next);
        }
    }
    commands.join(" ")
}

fn command(line: &str) -> String {
    let mut words = line.split_whitespace();
    let name = words.next().unwrap_or_default();
    let Some(first) = words.next() else {
        return name.to_owned();
    };
    let key = if is_among(name, &WITHOUT_KEY) {
        "?".to_owned()
    } else if is_among(name, &["EVALSHA", "EVALSHA_RO"]) && is_hash(first) {
        first[..SCRIPT_DIGITS].to_owned()
    } else {
        key_pattern(first)
    };
    let rest = if key != "?" && words.next().is_some() { " ?" } else { "" };
    format!("{name} {key}{rest}")
}

fn is_id(segment: &str) -> bool {
    let is_version = segment.len() == 2 && segment.starts_with('v');
    (has_digit(segment) && !is_version) || segment.contains(['@', '/', '?']) || is_hash(segment) || is_random(segment)
}

/// A key consists of names and ids between colons. If none looks like an id, the last one is taken for it.
fn key_pattern(key: &str) -> String {
    let mut segments = Vec::<String>::new();
    for segment in key.split(':') {
        // After a prefix, an id may be a token with any separators in it.
        let prefix = if segments.is_empty() { plain_prefix(segment) } else { "" };
        let pattern = match is_id(segment) {
            true if segment.contains('@') => "?".to_owned(),
            true => format!("{prefix}?"),
            false => segment.to_owned(),
        };
        if pattern != "?" || segments.last() != Some(&pattern) {
            segments.push(pattern);
        }
    }
    let has_id = segments.iter().any(|segment| segment.ends_with('?'));
    if let [_, .., last] = segments.as_mut_slice()
        && !has_id
        && !last.is_empty()
    {
        "?".clone_into(last);
    }
    segments.join(":")
}
