//! Bounds the cost of compiling a client's regular expressions, from their syntax alone.
//!
//! The library bounds only the compiled program. Before that it expands every class, and without regard to case it visits each
//! character of each class: `(?i)\p{Any}` takes as long as a million letters.
//!
//! Out of scope: the queries in settings and stored policies, which the administrator has written.

use model::limit::GroupedDigits;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, ClassUnicode, Flag, Flags, GroupKind};
use regex_syntax::hir::{Class, HirKind};

use super::value_set::ValueSet;
use super::{Pattern, compile_regex};
use crate::error::{Error, Result};
use crate::lex::{Sym, Tok, lex_unfinished};
use crate::limits;
use crate::value::Static;

const ALL_CHARS: usize = char::MAX as usize + 1;

/// Refuses the queries of one request, finished or not, if their regular expressions together are too costly to compile. Call it
/// before any other function gets a client's query. Every other fault of a query is left to the parser.
///
/// Errors: [`Error::Invalid`], which names the limit.
///
/// ```
/// assert!(query::check_patterns(&[r"{ name =~ `(?i)[\s\S]*timeout[\s\S]*` }"]).is_ok());
/// assert!(query::check_patterns(&[&format!("{{ name =~ `(?i){}` }}", r"\p{Any}".repeat(120))]).is_err());
/// ```
pub fn check_patterns(queries: &[&str]) -> Result<()> {
    let mut cost = Cost::default();
    for query in queries {
        let patterns = patterns_of(query);
        if patterns.len() > limits::REGEXES_MAX {
            let message = format!("query has more than {} regular expressions", limits::REGEXES_MAX);
            return Err(Error::invalid(message));
        }
        patterns.iter().try_for_each(|pattern| cost.add(pattern))?;
    }
    Ok(())
}

/// The strings after `=~` and `!~`, also in brackets.
fn patterns_of(query: &str) -> Vec<std::sync::Arc<str>> {
    let mut patterns = Vec::new();
    let mut is_after_operator = false;
    for token in lex_unfinished(query) {
        match token.tok {
            Tok::Sym(Sym::ParenOpen) => continue,
            Tok::Literal(Static::Str(ref pattern)) if is_after_operator => patterns.push(pattern.clone()),
            _ => {}
        }
        is_after_operator = matches!(token.tok, Tok::Sym(Sym::Match | Sym::NotMatch));
    }
    patterns
}

/// The sums over the patterns so far.
#[derive(Debug, Default)]
struct Cost {
    pattern_bytes: usize,
    unicode_classes: usize,
    class_members: usize,
    folded_chars: usize,
    program_bytes: usize,
}

impl Cost {
    fn add(&mut self, pattern: &str) -> Result<()> {
        let expression = ValueSet::split(pattern).map_or_else(|| pattern.to_owned(), |(_, others)| others.join("|"));
        self.pattern_bytes += expression.len();
        within(
            self.pattern_bytes,
            limits::QUERY_BYTES_MAX,
            "bytes, apart from lists of values such as a|b|c",
        )?;
        let translated = Pattern::new(&expression);
        let Ok(syntax) = ast::parse::Parser::new().parse(translated.text()) else {
            return Ok(());
        };
        let classes = Classes {
            cost: self,
            text: translated.text(),
            depth: 0,
            chars: 0,
            ignores_case: false,
        };
        ast::visit(&syntax, classes)?;
        drop(syntax);
        // A pattern that is too large has taken as long as the largest.
        self.program_bytes += compile_regex(pattern).map_or(limits::REGEX_BYTES_MAX, |regex| regex.program_bytes());
        within(self.program_bytes, limits::REGEXES_BYTES_MAX, "bytes once compiled")
    }
}

fn within(count: usize, max: usize, what: &str) -> Result<()> {
    if count > max {
        let max = GroupedDigits(max as u64);
        return Err(Error::invalid(format!(
            "regular expressions have more than {max} {what}"
        )));
    }
    Ok(())
}

/// Adds the classes of one pattern to a [`Cost`].
struct Classes<'a> {
    cost: &'a mut Cost,
    text: &'a str,
    /// The brackets and set operations around the current member. Each of them folds its characters again.
    depth: usize,
    /// The characters that are folded if any part of the pattern ignores case.
    chars: usize,
    ignores_case: bool,
}

impl Classes<'_> {
    fn add_flags(&mut self, flags: &Flags) {
        self.ignores_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
    }

    fn count_unicode_class(&mut self) -> Result<()> {
        self.cost.unicode_classes += 1;
        within(
            self.cost.unicode_classes,
            limits::REGEX_UNICODE_CLASSES_MAX,
            r"Unicode classes such as \pL",
        )
    }

    /// Returns the characters that the class adds to a bracket around it.
    fn add_unicode_class(&mut self, class: &ClassUnicode) -> Result<usize> {
        self.count_unicode_class()?;
        let written = &self.text[class.span.start.offset..class.span.end.offset];
        let members = match regex_syntax::parse(written).map(regex_syntax::hir::Hir::into_kind) {
            Ok(HirKind::Class(Class::Unicode(set))) => set.iter().map(|range| range.len()).sum(),
            _ => 1,
        };
        // A class is folded before it is negated.
        self.chars += if class.is_negated() {
            ALL_CHARS - members
        } else {
            members
        };
        Ok(members)
    }
}

impl ast::Visitor for Classes<'_> {
    type Output = ();
    type Err = Error;

    fn finish(self) -> Result<()> {
        self.cost.folded_chars += if self.ignores_case { self.chars } else { 0 };
        let what = r"characters in classes that ignore case; (?i)[\s\S] has over a million, and a dot none";
        within(self.cost.folded_chars, limits::REGEX_FOLDED_CHARS_MAX, what)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<()> {
        match node {
            Ast::Flags(set) => self.add_flags(&set.flags),
            Ast::Group(group) if let GroupKind::NonCapturing(flags) = &group.kind => self.add_flags(flags),
            Ast::ClassUnicode(class) => drop(self.add_unicode_class(class)?),
            Ast::ClassPerl(_) => self.count_unicode_class()?,
            Ast::ClassBracketed(_) => self.depth = 1,
            _ => {}
        }
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<()> {
        let members = match item {
            ClassSetItem::Empty(_) | ClassSetItem::Union(_) => return Ok(()),
            ClassSetItem::Literal(_) => 1,
            ClassSetItem::Range(range) => range.end.c as usize - range.start.c as usize + 1,
            ClassSetItem::Ascii(class) if !class.negated => 128,
            ClassSetItem::Bracketed(class) if !class.negated => 0,
            ClassSetItem::Ascii(_) | ClassSetItem::Bracketed(_) => ALL_CHARS,
            ClassSetItem::Perl(_) => self.count_unicode_class().map(|()| ALL_CHARS)?,
            ClassSetItem::Unicode(class) => self.add_unicode_class(class)?,
        };
        self.chars += members * self.depth;
        self.depth += usize::from(matches!(item, ClassSetItem::Bracketed(_)));
        self.cost.class_members += 1;
        within(
            self.cost.class_members,
            limits::REGEX_CLASS_MEMBERS_MAX,
            "characters and ranges in brackets",
        )
    }

    fn visit_class_set_item_post(&mut self, item: &ClassSetItem) -> Result<()> {
        self.depth -= usize::from(matches!(item, ClassSetItem::Bracketed(_)));
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn visit_class_set_binary_op_post(&mut self, _: &ClassSetBinaryOp) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }
}
