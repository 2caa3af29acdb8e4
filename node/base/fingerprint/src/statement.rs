//! Chooses the language of a statement by its database system.

use conventions::{COLLECTION, DATABASE, STATEMENT};

use crate::sql::Dialect;
use crate::{Source, beginning, document, key_value, sql};

const STATEMENT_BYTES_MAX: usize = 16 << 10;
const COLLECTION_BYTES_MAX: usize = 256;

/// The texts of a span about its statement. An absent one is empty.
#[derive(Debug, Clone, Copy, Default)]
pub struct StatementTexts<'a> {
    pub statement: &'a str,
    pub system: &'a str,
    pub collection: &'a str,
}

impl<'a> StatementTexts<'a> {
    /// For each field in order: the places of its text, of which the first with a value counts.
    pub fn sources() -> [Vec<Source>; 3] {
        [&STATEMENT[..], &DATABASE, &COLLECTION].map(Source::of_span)
    }

    /// From the texts at [`StatementTexts::sources`].
    pub fn new([statement, system, collection]: [&'a str; 3]) -> Self {
        Self {
            statement,
            system,
            collection,
        }
    }

    /// The statement with `?` for each value, placeholder or list of them, and without comments. Empty without a statement.
    pub fn fingerprint(&self) -> String {
        let text = beginning(self.statement, STATEMENT_BYTES_MAX).trim();
        match self.system {
            _ if text.is_empty() => String::new(),
            "redis" | "valkey" | "memcached" => key_value::fingerprint(text),
            "mongodb" => document::fingerprint(text, beginning(self.collection, COLLECTION_BYTES_MAX)),
            "elasticsearch" | "opensearch" | "couchdb" => document::fingerprint(text, ""),
            "mysql" | "mariadb" | "neo4j" => sql::fingerprint(text, Dialect::MySql),
            "postgresql"
            | "cockroachdb"
            | "sqlite"
            | "h2"
            | "h2database"
            | "cassandra"
            | "oracle"
            | "oracle.db"
            | "mssql"
            | "microsoft.sql_server" => sql::fingerprint(text, Dialect::Standard),
            _ if text.starts_with(['{', '[']) => document::fingerprint(text, ""),
            _ if key_value::begins_with_command(text) => key_value::fingerprint(text),
            _ => sql::fingerprint(text, Dialect::Other),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SYSTEMS: [&str; 5] = ["", "postgresql", "mysql", "redis", "mongodb"];

    fn fingerprint(system: &str, statement: &str) -> String {
        StatementTexts::new([statement, system, ""]).fingerprint()
    }

    #[track_caller]
    fn check(system: &str, cases: &[(&str, &str)]) {
        for (statement, expected) in cases {
            assert_eq!(fingerprint(system, statement), *expected);
        }
    }

    #[test]
    fn sql_loses_its_values_and_keeps_its_names() {
        let cases = [
            (
                "UPDATE t2\n  SET n = n - 1 WHERE who = 'O''Neil 7'",
                "UPDATE t2 SET n = n - ? WHERE who = ?",
            ),
            (
                r#"SELECT "a" FROM t WHERE b IN (1, -2.5,'x') AND c = $4"#,
                r#"SELECT "a" FROM t WHERE b IN (?) AND c = ?"#,
            ),
            (
                "a IN ($1, $2) OR b IN (%s,%s) OR c IN (@p0, @p1) OR d::int4",
                "a IN (?) OR b IN (?) OR c IN (?) OR d::int4",
            ),
            ("(a, b) IN ((1, 2), (3, 4))", "(a, b) IN ((?))"),
            (
                "INSERT INTO t VALUES (1, now()), (2, NULL) RETURNING a, b",
                "INSERT INTO t VALUES (?, now()) RETURNING a, b",
            ),
            (
                "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c",
                "INSERT INTO t VALUES (?)",
            ),
            (
                "SET a = true, b = N'x' WHERE c IS NULL",
                "SET a = ?, b = ? WHERE c IS NULL",
            ),
            ("SELECT 1 /*traceparent='00-ab-01'*/ -- it's late", "SELECT ?"),
            ("RELEASE SAVEPOINT sa_savepoint_7", "RELEASE SAVEPOINT ?"),
            (
                "SELECT p1_0.id FROM events_2027_01 p1_0",
                "SELECT p1_0.id FROM events_? p1_0",
            ),
        ];
        for system in ["", "postgresql"] {
            check(system, &cases);
        }
    }

    #[test]
    fn the_system_tells_where_a_string_ends() {
        check(
            "postgresql",
            &[(r"a = 'C:\' AND b = E'\'' AND c = $$it's$$", "a = ? AND b = ? AND c = ?")],
        );
        check("mysql", &[(r#"`a` = 'it\'s' AND b = "ann""#, "`a` = ? AND b = ?")]);
    }

    #[test]
    fn a_command_of_redis_keeps_the_pattern_of_its_key() {
        check(
            "redis",
            &[
                ("GET product_1001", "GET product_?"),
                ("GET sess:hGtRbQwXzLmNpKvCdFsAeYuJ", "GET sess:?"),
                ("GET shop:v2:user:ann", "GET shop:v2:user:?"),
                ("HGET user:42:cart apples", "HGET user:?:cart ?"),
                ("MGET user:42 user:ann@example.com", "MGET user:? ?"),
                (
                    "GET celery-task-meta-f47ac10b-58cc-4372-a567-0e02b2c3d479",
                    "GET celery-task-meta-?",
                ),
                ("ZADD leaderboard 7 ann", "ZADD leaderboard ?"),
                ("evalsha 5ab432e88830d573e2fa 2 bull:mail:id ann", "evalsha 5ab432e8 ?"),
                ("EVAL local a = 1\nreturn a 0", "EVAL ?"),
                ("AUTH hunter", "AUTH ?"),
                ("SET a:1 dear\nann\nEXPIRE a:1 60\nSET a:2 x", "SET a:? ? EXPIRE a:? ?"),
            ],
        );
        check("", &[("MGET user:42 user:43", "MGET user:? ?")]);
    }

    #[test]
    fn a_document_keeps_its_collection_and_its_keys() {
        check(
            "mongodb",
            &[
                (
                    r#"{"find": "orders", "filter": {"find": "ann"}}"#,
                    r#"{"find": "orders", "filter": {"find": ?}}"#,
                ),
                ("find {'email': 'a@b', 'paid': True}", "find {'email': ?, 'paid': ?}"),
                (r#"{"n": -3, "$in": ["x", "y"]}"#, r#"{"n": ?, "$in": [?]}"#),
                (
                    r#"{"insert":"a","documents":[{"n":1},{"n":2}]}"#,
                    r#"{"insert":"a","documents":[{"n":?}]}"#,
                ),
                (r#"{"update": {"name": "ann"}}"#, r#"{"update": {"name": ?}}"#),
                (
                    r#"{_id => ObjectId("ab"), note: "cut he"#,
                    "{_id => ObjectId(?), note: ?",
                ),
            ],
        );
        let in_users = |statement| StatementTexts::new([statement, "mongodb", "users"]).fingerprint();
        assert_eq!(in_users(r#"{"name":"?"}"#), r#"users: {"name":?}"#);
        assert_eq!(in_users("find users"), "find users");
    }

    proptest! {
        #[test]
        fn no_part_of_a_string_is_left(secret in "\\PC{0,40}", padding in 0..20_000_usize) {
            let literal = format!("{}{secret}", "x".repeat(padding)).replace('\\', "\\\\").replace('\'', "''");
            for system in ["", "postgresql", "mysql", "mongodb"] {
                prop_assert_eq!(fingerprint(system, &format!("SET a = '{literal}'")), "SET a = ?");
            }
        }

        #[test]
        fn a_fingerprint_is_no_longer_than_its_statement(any in r#"([-(){}\[\],:?'"`$ \n]|VALUES|GET |a|1234|é)*"#) {
            for system in SYSTEMS {
                prop_assert!(fingerprint(system, &any).len() <= any.len());
            }
        }
    }
}
