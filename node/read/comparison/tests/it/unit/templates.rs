//! Tests of `comparison::templates`.

use comparison::templates::{CHARS_MAX, statement};
use query::value::Static;

#[test]
fn a_long_statement_keeps_its_table() {
    let shortened = |text: &str| statement(&[Static::str(text), Static::Nil]);
    let long = format!("select {} from t2 where id = 7", ["a.column"; 20].join(", "));
    assert_eq!(shortened(&long), "select … from t2 where id = ?");
    assert_eq!(shortened(&"é".repeat(999)).chars().count(), 2 * CHARS_MAX + 1);
}
