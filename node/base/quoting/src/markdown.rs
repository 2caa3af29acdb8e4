//! Text as a code span of Markdown, by the rules of CommonMark.

use crate::terminal;

/// A code span that shows the text as [`terminal::line`] does. Markdown has no empty code span, so an empty text stays empty.
pub fn code(text: &str) -> String {
    let shown = terminal::line(text);
    if shown.is_empty() {
        return shown;
    }
    let longest_run = shown.split(|character| character != '`').map(str::len).max();
    let fence = "`".repeat(longest_run.unwrap_or(0) + 1);
    // A renderer removes one space from each end, unless there are only spaces.
    let is_blank = shown.bytes().all(|byte| byte == b' ');
    let has_fragile_end = shown.starts_with(['`', ' ']) || shown.ends_with(['`', ' ']);
    let padding = if has_fragile_end && !is_blank { " " } else { "" };
    format!("{fence}{padding}{shown}{padding}{fence}")
}
