//! The roots of a view that lacks spans: a team behind a shared gateway owns no span without a parent, so its topmost own
//! spans take their place.
//!
//! ```text
//! nestedSetParent < 0   ─►   parent = nil
//! ```
//! A foreign parent and one that has not arrived look the same, so no answer depends on foreign spans. `rootName`,
//! `rootServiceName` and `root.` in a query still mean the span without a parent id.

use query::ast::Expr;
use query::field::{Field, Intrinsic};
use query::value::{CompareOp, Static};

/// The query with its tests for a root replaced. A text that is no query, or has no such test, is returned as it is.
pub(super) fn rewrite(text: String) -> String {
    let Some(Ok(mut query)) = text.contains("nestedSetParent").then(|| query::parse(&text)) else {
        return text;
    };
    let mut has_changed = false;
    query.rewrite_comparisons(&mut |comparison| {
        let found = comparison.as_comparison();
        let op = match found.filter(|(field, ..)| **field == Field::intrinsic(Intrinsic::NestedSetParent)) {
            Some((_, CompareOp::Lt, Static::Int(0)) | (_, CompareOp::Le | CompareOp::Eq, Static::Int(-1))) => {
                CompareOp::Eq
            }
            Some((_, CompareOp::Ge, Static::Int(0)) | (_, CompareOp::Gt | CompareOp::Ne, Static::Int(-1))) => {
                CompareOp::Ne
            }
            _ => return,
        };
        *comparison = Expr::Compare {
            op,
            lhs: Expr::Field(Field::intrinsic(Intrinsic::Parent)).into(),
            rhs: Expr::Static(Static::Nil).into(),
        };
        has_changed = true;
    });
    if has_changed { query.to_string() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_for_a_root_are_replaced() {
        for (text, expected) in [
            (
                "{nestedSetParent<0 && true} | rate()",
                "{ parent = nil && true } | rate()",
            ),
            (
                "{ nestedSetParent = -1 } > { nestedSetParent >= 0 }",
                "{ parent = nil } > { parent != nil }",
            ),
        ] {
            assert_eq!(rewrite(text.to_owned()), query::parse(expected).unwrap().to_string());
        }
        for text in [
            "{nestedSetParent=3}",
            r#"{name="nestedSetParent < 0"}"#,
            "{ nestedSetParent < 0",
        ] {
            assert_eq!(rewrite(text.to_owned()), text);
        }
    }
}
