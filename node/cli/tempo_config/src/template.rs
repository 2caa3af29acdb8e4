//! Reads the literal part of a chart's `config`, which is a Go template of `tempo.yaml`.
//!
//! There is no template engine. A block that depends on one switch in the values is kept or dropped, and other conditional
//! blocks are left out. A reference to a value that `chart` translates becomes null, and any other action a placeholder.
//!
//! **Always holds:** [`Literal::may_hide_retention`] is set if a line that is left out names a retention, or inserts unknown
//! keys unconditionally. Any other omission sets [`Literal::is_partial`], which makes `config` unsupported.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use crate::keys::below;
use crate::yaml::{ACTION, PLACEHOLDER};

static REFERENCE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\.Values\.([\w.]+)").expect("a valid pattern"));
/// An action that only prints a value.
static PRINT: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^\{\{-?\s*(?:toYaml\s+)?\.Values\.([\w.]+)\s*(?:\|\s*(?:quote|toYaml|n?indent \d+)\s*)*-?\}\}$";
    Regex::new(pattern).expect("a valid pattern")
});
/// A line that only opens a block on one value.
static SWITCH: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^\s*\{\{-?\s*if\s+\.Values\.([\w.]+)\s*-?\}\}\s*$").expect("a valid pattern"));
static KEY: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^[\s-]*([a-z_]{1,64}):(?:\s|$)").expect("a valid pattern"));
static RETENTION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\b(block_retention|compaction_disabled)\b").expect("a valid pattern"));

#[derive(Debug, Default)]
pub(crate) struct Literal {
    pub yaml: String,
    /// Whether a condition or an action was left out.
    pub is_partial: bool,
    pub may_hide_retention: bool,
    /// The names of the keys in the lines that were left out.
    pub omitted_keys: BTreeSet<String>,
}

/// The paths of the values that a template refers to.
#[derive(Debug)]
pub(crate) struct References(Vec<String>);

impl References {
    pub(crate) fn of(template: &str) -> Self {
        Self(
            REFERENCE
                .captures_iter(template)
                .map(|found| found[1].to_owned())
                .collect(),
        )
    }

    pub(crate) fn include(&self, path: &str) -> bool {
        self.0.iter().any(|reference| below(path, reference).is_some())
    }
}

/// The first word of an action.
fn keyword(action: &str) -> &str {
    let mut words = action.trim_matches(['{', '}', '-']).split_whitespace();
    words.next().unwrap_or_default()
}

fn opens_block(keyword: &str) -> bool {
    ["if", "with", "range", "define", "block"].contains(&keyword)
}

/// Replaces each block `if .Values.PATH` by its branch in effect, if `switch` knows that value and the block's `else` and
/// `end` have lines of their own.
pub(crate) fn with_switches_set(template: &str, switch: impl Fn(&str) -> Option<bool>) -> String {
    /// An open block, with the indexes of its first line and of its `else`.
    struct Block {
        is_on: Option<bool>,
        start: usize,
        alternative: Option<usize>,
    }
    let lines: Vec<&str> = template.lines().collect();
    // For each line, the number of dropped ranges that begin there, less those that ended before it.
    let mut changes = vec![0_isize; lines.len() + 1];
    let mut open: Vec<Block> = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        for action in ACTION.find_iter(line).map(|found| found.as_str()) {
            let (word, is_alone) = (keyword(action), line.trim() == action);
            if opens_block(word) {
                open.push(Block {
                    is_on: SWITCH.captures(line).and_then(|found| switch(&found[1])),
                    start: index,
                    alternative: None,
                });
            } else if let ("else", Some(block)) = (word, open.last_mut()) {
                let is_plain = action.trim_matches(['{', '}', '-', ' ']) == "else";
                block.is_on = block.is_on.filter(|_| is_alone && is_plain);
                block.alternative = Some(index);
            } else if let Some(block) = open.pop_if(|_| word == "end") {
                let middle = block.alternative.unwrap_or(index);
                let dropped = match block.is_on.filter(|_| is_alone) {
                    Some(true) => [(block.start, block.start), (middle, index)],
                    Some(false) => [(block.start, middle), (index, index)],
                    None => continue,
                };
                for (first, last) in dropped {
                    changes[first] += 1;
                    changes[last + 1] -= 1;
                }
            }
        }
    }
    let mut depth = 0;
    let kept = lines.iter().zip(changes).filter(|(_, change)| {
        depth += change;
        depth == 0
    });
    kept.flat_map(|(line, _)| [*line, "\n"]).collect()
}

/// `is_translated` says whether the value at a path is translated by itself.
pub(crate) fn literal(template: &str, is_translated: impl Fn(&str) -> bool) -> Literal {
    let prints_translated = |action: &str| PRINT.captures(action).is_some_and(|found| is_translated(&found[1]));
    let mut literal = Literal::default();
    let mut depth = 0_usize;
    for line in template.lines() {
        let mut is_conditional = depth > 0;
        let mut has_other_action = false;
        for action in ACTION.find_iter(line).map(|found| found.as_str()) {
            match keyword(action) {
                word if opens_block(word) => depth += 1,
                "end" => depth = depth.saturating_sub(1),
                "else" => {}
                _ => has_other_action |= !prints_translated(action),
            }
            is_conditional |= depth > 0;
        }
        let has_only_actions = ACTION.is_match(line) && ACTION.replace_all(line, "").trim().is_empty();
        if is_conditional || has_only_actions {
            let inserts_unknown_keys = !is_conditional && has_other_action;
            literal.is_partial |= is_conditional || has_other_action;
            literal.may_hide_retention |= inserts_unknown_keys || RETENTION.is_match(line);
            literal
                .omitted_keys
                .extend(KEY.captures(line).map(|found| found[1].to_owned()));
            continue;
        }
        let replaced = ACTION.replace_all(line, |found: &Captures<'_>| {
            let is_whole_value = line.trim_end().ends_with(&format!(": {}", &found[0]));
            if is_whole_value && prints_translated(&found[0]) {
                ""
            } else {
                PLACEHOLDER
            }
        });
        literal.yaml.push_str(&replaced);
        literal.yaml.push('\n');
    }
    literal
}
