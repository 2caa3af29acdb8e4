//! Checks the pages on limits, unusual input and failure modes: defaults match the settings, and every row has tests.
//!
//! `limits_tests.md` lists the tests of each row, keyed by the row's first cell. Names are in backticks:
//! - `module::test` is a test function in a file whose path contains this module (a crate, folder, file or inline
//!   module); all words before the last are modules;
//! - `a_test_…` is any test with this prefix, and `…_test` any with this suffix;
//! - `module` and `module::*` are all tests of a module;
//! - `{a, b}` expands to one name for each alternative;
//! - names after the word "fuzz" are fuzz targets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::tidy::{files, relative_path, rust_files, workspace};

/// The pages whose rows `limits_tests.md` lists, in its order.
const PAGES: [&str; 3] = [
    "docs/reference/limits.md",
    "docs/reference/unusual-input.md",
    "docs/operate/failure-modes.md",
];

/// A test function and the modules in its path.
struct Test {
    modules_in_path: BTreeSet<String>,
    name: String,
}

/// Every test function of the repository.
fn tests() -> Vec<Test> {
    let mut found = Vec::new();
    for path in rust_files() {
        let text = std::fs::read_to_string(&path).unwrap();
        let mut modules_in_path: BTreeSet<String> = relative_path(&path)
            .trim_end_matches(".rs")
            .split('/')
            .map(str::to_owned)
            .collect();
        let modules = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("mod ")?.strip_suffix(" {"));
        modules_in_path.extend(modules.map(str::to_owned));
        let mut is_test = false;
        for line in text.lines().map(str::trim) {
            is_test |= ["#[test]", "#[tokio::test"]
                .iter()
                .any(|attribute| line.starts_with(attribute));
            let line = line.strip_prefix("async ").unwrap_or(line);
            if let Some((name, _)) = line.strip_prefix("fn ").and_then(|rest| rest.split_once('('))
                && std::mem::take(&mut is_test)
            {
                let name = name.to_owned();
                let modules_in_path = modules_in_path.clone();
                found.push(Test { modules_in_path, name });
            }
        }
    }
    found
}

/// Expands braces: `a::{b, c}::d` becomes `a::b::d` and `a::c::d`.
fn expand_braces(name: &str) -> Vec<String> {
    let Some((before, rest)) = name.split_once('{') else {
        return vec![name.to_owned()];
    };
    let (inside, after) = rest.split_once('}').expect("an unclosed brace");
    inside
        .split(',')
        .flat_map(|choice| expand_braces(&format!("{before}{}{after}", choice.trim())))
        .collect()
}

/// Whether any test matches a name.
fn exists(tests: &[Test], name: &str) -> bool {
    let mut words: Vec<&str> = name.split([' ', ':']).filter(|word| !word.is_empty()).collect();
    let last = words.pop().expect("a name is not empty");
    let is_match = |test: &Test| match (last.strip_suffix('…'), last.strip_prefix('…')) {
        (Some(begin), _) => test.name.starts_with(begin),
        (None, Some(end)) => test.name.ends_with(end),
        (None, None) => last == "*" || test.name == last || test.modules_in_path.contains(last),
    };
    tests
        .iter()
        .any(|test| words.iter().all(|module| test.modules_in_path.contains(*module)) && is_match(test))
}

/// The names of fuzz targets that have a corpus.
fn fuzz_targets() -> BTreeSet<String> {
    let paths = files();
    let below = |folder: &str| {
        let found = paths
            .iter()
            .filter(|path| path.components().any(|part| part.as_os_str() == folder));
        found.map(|path| path.as_path()).collect::<Vec<&Path>>()
    };
    let corpora: BTreeSet<_> = below("corpus")
        .iter()
        .filter_map(|path| path.parent()?.file_name())
        .collect();
    below("fuzz_targets")
        .iter()
        .filter_map(|path| path.file_stem())
        .filter(|target| corpora.contains(target))
        .map(|target| target.to_string_lossy().into_owned())
        .collect()
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The number of tests that a row names, and the row's problems.
fn check(row: &str, tests: &[Test], targets: &BTreeSet<String>) -> (usize, Vec<String>) {
    let row = row.replace("\\|", "/");
    let cell = row.trim_end_matches('|').rsplit('|').next().unwrap_or_default();
    let (named, fuzzed) = cell.split_once("fuzz ").unwrap_or((cell, ""));
    let mut names: Vec<String> = quoted(named).flat_map(expand_braces).collect();
    names.extend(quoted(fuzzed).map(str::to_owned));
    let mut problems: Vec<String> = quoted(named)
        .flat_map(expand_braces)
        .filter(|name| !exists(tests, name))
        .collect();
    problems.extend(
        quoted(fuzzed)
            .filter(|target| match target.strip_suffix('*') {
                Some(begin) => !targets.iter().any(|known| known.starts_with(begin)),
                None => !targets.contains(*target),
            })
            .map(|target| format!("fuzz {target}")),
    );
    if names.is_empty() {
        problems.push(format!("no test: {row}"));
    }
    (names.len(), problems)
}

/// A Markdown table.
struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

fn cells(line: &str) -> Vec<String> {
    let line = line.trim().trim_matches('|').replace("\\|", "\0");
    line.split('|').map(|cell| cell.trim().replace('\0', "\\|")).collect()
}

fn tables(page: &str) -> Vec<Table> {
    let page = std::fs::read_to_string(workspace().join(page)).unwrap();
    let mut tables: Vec<Table> = Vec::new();
    let mut is_inside = false;
    for line in page.lines() {
        match (line.starts_with('|'), is_inside) {
            (true, false) => tables.push(Table {
                header: cells(line),
                rows: Vec::new(),
            }),
            (true, true) if !line.starts_with("|---") => tables.last_mut().unwrap().rows.push(cells(line)),
            _ => {}
        }
        is_inside = line.starts_with('|');
    }
    tables
}

#[test]
fn every_limit_names_existing_tests() {
    let (all, targets) = (tests(), fuzz_targets());
    let named = tables("e2e/tests/it/limits_tests.md").pop().unwrap();
    let tables: Vec<Table> = PAGES.into_iter().flat_map(tables).collect();
    assert_eq!(named.header, ["row", "tests"]);
    let of_tables: Vec<&String> = tables.iter().flat_map(|table| &table.rows).map(|row| &row[0]).collect();
    let with_tests: Vec<&String> = named.rows.iter().map(|row| &row[0]).collect();
    assert_eq!(
        of_tables, with_tests,
        "limits_tests.md has a row for each row of {PAGES:?}, in the same order"
    );
    let (mut count, mut problems) = (0, Vec::new());
    for row in &named.rows {
        let (found, failures) = check(&format!("| {} |", row.join(" | ")), &all, &targets);
        count += found;
        problems.extend(failures);
    }
    assert!(
        problems.is_empty() && count > 120,
        "{count} tests are named; missing: {problems:#?}"
    );
}

/// Every setting's default in the example file, by path. `None` for a setting that is commented out because it has no
/// default.
fn defaults() -> BTreeMap<String, Option<String>> {
    let example = std::fs::read_to_string(workspace().join("node/base/settings/example.yaml")).unwrap();
    let mut found = BTreeMap::new();
    let mut path: Vec<(usize, String)> = Vec::new();
    for line in example.lines() {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        let (is_comment, text) = text.strip_prefix("# ").map_or((false, text), |text| (true, text));
        let Some((key, value)) = text.split_once(':') else {
            continue;
        };
        if key.contains(|letter: char| !letter.is_ascii_lowercase() && !letter.is_ascii_digit() && letter != '_') {
            continue;
        }
        path.retain(|(outer, _)| *outer < indent);
        let before: String = path.iter().map(|(_, name)| format!("{name}.")).collect();
        let value = value.split(" #").next().unwrap_or_default().trim();
        found.insert(format!("{before}{key}"), (!is_comment).then(|| value.to_owned()));
        path.push((indent, key.to_owned()));
    }
    found
}

#[test]
fn documented_defaults_match_the_settings() {
    let defaults = defaults();
    let (mut compared, mut problems) = (0, Vec::new());
    for table in tables("docs/reference/limits.md")
        .iter()
        .filter(|table| table.header[1..] == ["default", "setting", "beyond it"])
    {
        for row in table.rows.iter().filter(|row| row[2] != "fixed") {
            let setting = row[2].trim_matches('`');
            let written = row[1].replace([' ', ','], "");
            match defaults.get(setting) {
                None => problems.push(format!("unknown setting {setting}")),
                Some(Some(default)) if default != "[]" && *default != written => {
                    problems.push(format!("{setting} is {default} and not {written}"));
                }
                Some(_) => compared += 1,
            }
        }
    }
    assert!(
        problems.is_empty() && compared > 40,
        "{compared} defaults match; mismatches: {problems:#?}"
    );
}

#[test]
fn abbreviated_test_names_are_resolved() {
    let test = |path: &str, name: &str| Test {
        modules_in_path: path.split('/').map(str::to_owned).collect(),
        name: name.to_owned(),
    };
    let tests = [
        test("node/ingest/wire/src/inflate/tests", "a_bomb_is_stopped"),
        test("node/server/tests/it/api", "answers_at_the_limit"),
    ];
    let targets = BTreeSet::from(["block_open".to_owned()]);
    let problems = |cell: &str| check(&format!("| a | b \\| c | {cell} |"), &tests, &targets);
    for valid in [
        "`wire inflate::tests`",
        "`inflate::*`",
        "`a_bomb_is_stopped`",
        "`inflate::tests::{a_bomb_…, …_stopped}`, fuzz `block_*`",
        "`{api, it}::answers_…`, fuzz `block_open`",
    ] {
        assert_eq!(problems(valid).1, Vec::<String>::new(), "{valid}");
    }
    for invalid in [
        "`server inflate::tests`",
        "`a_bomb`",
        "`inflate::tests::{a_bomb_…, …_stopping}`",
        "`api::answers_…`, fuzz `block_shut`",
        "`tests`, fuzz `blocks_*`",
        "",
    ] {
        assert_eq!(problems(invalid).1.len(), 1, "{invalid}");
    }
    assert_eq!(problems("`wire {inflate, it}::tests`").0, 2);
}
