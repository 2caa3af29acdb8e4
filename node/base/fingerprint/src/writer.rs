//! Writes the tokens of a statement, and shortens its lists: their lengths depend on the values.

use std::ops::Range;

use crate::words::push_name;

/// A bracket that has not been closed.
struct Open {
    start: usize,
    /// The brackets before it in the same list.
    previous: Option<Range<usize>>,
    /// Whether the list is a row of `VALUES`. Only the first row is kept, even if the others differ.
    is_row: bool,
}

#[derive(Default)]
pub(crate) struct Writer {
    out: String,
    open: Vec<Open>,
    /// The brackets that were closed last.
    closed: Range<usize>,
    has_closed_row: bool,
}

impl Writer {
    pub(crate) fn depth(&self) -> usize {
        self.open.len()
    }

    pub(crate) fn space(&mut self) {
        if !self.out.is_empty() && !self.out.ends_with(' ') {
            self.out.push(' ');
        }
    }

    pub(crate) fn name(&mut self, name: &str) {
        push_name(&mut self.out, name);
    }

    pub(crate) fn literal(&mut self) {
        let is_negative = |rest: &str| without_end_space(rest).ends_with(['(', '[', ',', ':', '=', '<', '>']);
        if self.out.strip_suffix('-').is_some_and(is_negative) {
            self.out.pop();
        }
        match self.before_comma().filter(|list| list.ends_with('?')) {
            Some(list) => self.out.truncate(list.len()),
            None => self.out.push('?'),
        }
    }

    pub(crate) fn punctuation(&mut self, text: &str) {
        if matches!(text, "(" | "[" | "{") {
            self.open_bracket();
        }
        self.out.push_str(text);
        if matches!(text, ")" | "]" | "}") {
            self.close_bracket();
        }
    }

    /// Whether the last word is this one, in any case.
    #[inline]
    pub(crate) fn follows(&self, word: &str) -> bool {
        let written = without_end_space(&self.out).as_bytes();
        let start = written.len().saturating_sub(word.len());
        let is_whole = || written[..start].last().is_none_or(|byte| matches!(byte, b' ' | b')'));
        written[start..].eq_ignore_ascii_case(word.as_bytes()) && is_whole()
    }

    /// Whether a value must come next.
    pub(crate) fn expects_value(&self) -> bool {
        without_end_space(&self.out).ends_with(['(', ',', '='])
    }

    /// Drops the rest of a list that the sender has cut.
    pub(crate) fn finish(mut self) -> String {
        let cut_row = self.open.iter().filter(|open| open.is_row);
        if let Some(previous) = cut_row.filter_map(|open| open.previous.as_ref()).next() {
            self.out.truncate(previous.end);
        }
        self.out.truncate(self.out.trim_end_matches([' ', ',']).len());
        self.out
    }

    fn before_comma(&self) -> Option<&str> {
        Some(without_end_space(without_end_space(&self.out).strip_suffix(',')?))
    }

    fn open_bracket(&mut self) {
        let continues_list = self.before_comma().is_some_and(|list| list.len() == self.closed.end);
        self.open.push(Open {
            start: self.out.len(),
            previous: continues_list.then(|| self.closed.clone()),
            is_row: self.follows("VALUES") || (continues_list && self.has_closed_row),
        });
    }

    fn close_bracket(&mut self) {
        let Some(open) = self.open.pop() else { return };
        self.has_closed_row = open.is_row;
        let is_repeated = |previous: &Range<usize>| open.is_row || self.out[previous.clone()] == self.out[open.start..];
        self.closed = open.previous.filter(is_repeated).unwrap_or(open.start..self.out.len());
        self.out.truncate(self.closed.end);
    }
}

/// [`str::trim_end`], without decoding a character if the text ends in ASCII and at most one space.
#[inline]
fn without_end_space(text: &str) -> &str {
    match text.as_bytes() {
        [.., b'!'..=b'~'] => text,
        [.., b'!'..=b'~', b' '] => &text[..text.len() - 1],
        _ => text.trim_end(),
    }
}
