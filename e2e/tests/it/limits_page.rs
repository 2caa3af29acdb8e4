//! LIMITS.md against the repository: its defaults are those of the settings, and every row has tests that are there.
//!
//! `limits_tests.md` names the tests of each row, by the row's first cell. Names are in backticks. `module::test`
//! is a test function in a file whose path has this module (crates, folders, files, modules in it), `a_test_…` any that
//! begins so, `…_test` any that ends so, `module` and `module::*` all tests of a module, `{a, b}` one of each; words before
//! the last one are modules too. Behind the word "fuzz" come fuzz targets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::tidy::{files, rust_files, shown, workspace};

/// A test function and where it is.
struct Test {
    rooms: BTreeSet<String>,
    name: String,
}

/// Every test function of the repository.
fn tests() -> Vec<Test> {
    let mut found = Vec::new();
    for path in rust_files() {
        let text = std::fs::read_to_string(&path).unwrap();
        let mut rooms: BTreeSet<String> = shown(&path)
            .trim_end_matches(".rs")
            .split('/')
            .map(str::to_owned)
            .collect();
        let modules = text
            .lines()
            .filter_map(|line| line.trim().strip_prefix("mod ")?.strip_suffix(" {"));
        rooms.extend(modules.map(str::to_owned));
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
                let rooms = rooms.clone();
                found.push(Test { rooms, name });
            }
        }
    }
    found
}

/// `a::{b, c}::d` is `a::b::d` and `a::c::d`.
fn spelled_out(name: &str) -> Vec<String> {
    let Some((before, rest)) = name.split_once('{') else {
        return vec![name.to_owned()];
    };
    let (inside, after) = rest.split_once('}').expect("a brace that is closed");
    inside
        .split(',')
        .flat_map(|choice| spelled_out(&format!("{before}{}{after}", choice.trim())))
        .collect()
}

/// Whether some test answers to a name.
fn is_there(tests: &[Test], name: &str) -> bool {
    let mut words: Vec<&str> = name.split([' ', ':']).filter(|word| !word.is_empty()).collect();
    let last = words.pop().expect("a name is not empty");
    let is_meant = |test: &Test| match (last.strip_suffix('…'), last.strip_prefix('…')) {
        (Some(begin), _) => test.name.starts_with(begin),
        (None, Some(end)) => test.name.ends_with(end),
        (None, None) => last == "*" || test.name == last || test.rooms.contains(last),
    };
    tests
        .iter()
        .any(|test| words.iter().all(|room| test.rooms.contains(*room)) && is_meant(test))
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
    let mut names: Vec<String> = quoted(named).flat_map(spelled_out).collect();
    names.extend(quoted(fuzzed).map(str::to_owned));
    let mut wrong: Vec<String> = quoted(named)
        .flat_map(spelled_out)
        .filter(|name| !is_there(tests, name))
        .collect();
    wrong.extend(
        quoted(fuzzed)
            .filter(|target| match target.strip_suffix('*') {
                Some(begin) => !targets.iter().any(|known| known.starts_with(begin)),
                None => !targets.contains(*target),
            })
            .map(|target| format!("fuzz {target}")),
    );
    if names.is_empty() {
        wrong.push(format!("no test: {row}"));
    }
    (names.len(), wrong)
}

/// A table of the page.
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
fn tests_that_limits_name_exist() {
    let (all, targets) = (tests(), fuzz_targets());
    let named = tables("e2e/tests/it/limits_tests.md").pop().unwrap();
    let tables = tables("LIMITS.md");
    assert_eq!(named.header, ["row", "tests"]);
    let of_tables: Vec<&String> = tables.iter().flat_map(|table| &table.rows).map(|row| &row[0]).collect();
    let with_tests: Vec<&String> = named.rows.iter().map(|row| &row[0]).collect();
    assert_eq!(
        of_tables, with_tests,
        "limits_tests.md has a row for each row of LIMITS.md, in the same order"
    );
    let (mut count, mut wrong) = (0, Vec::new());
    for row in &named.rows {
        let (found, failures) = check(&format!("| {} |", row.join(" | ")), &all, &targets);
        count += found;
        wrong.extend(failures);
    }
    assert!(wrong.is_empty() && count > 120, "{count} named, not there: {wrong:#?}");
}

/// Every setting with its default as the example file has them, by its path. `None`: there is none, and a comment names it.
fn defaults() -> BTreeMap<String, Option<String>> {
    let example = std::fs::read_to_string(workspace().join("node/settings/example.yaml")).unwrap();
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
fn defaults_are_those_of_the_settings() {
    let defaults = defaults();
    let (mut compared, mut wrong) = (0, Vec::new());
    for table in tables("LIMITS.md")
        .iter()
        .filter(|table| table.header[1..] == ["default", "setting", "beyond it"])
    {
        for row in table.rows.iter().filter(|row| row[2] != "fixed") {
            let setting = row[2].trim_matches('`');
            let written = row[1].replace([' ', ','], "");
            match defaults.get(setting) {
                None => wrong.push(format!("there is no {setting}")),
                Some(Some(default)) if default != "[]" && *default != written => {
                    wrong.push(format!("{setting} is {default} and not {written}"));
                }
                Some(_) => compared += 1,
            }
        }
    }
    assert!(
        wrong.is_empty() && compared > 40,
        "{compared} are right, but {wrong:#?}"
    );
}

#[test]
fn names_are_read_as_the_page_writes_them() {
    let test = |path: &str, name: &str| Test {
        rooms: path.split('/').map(str::to_owned).collect(),
        name: name.to_owned(),
    };
    let tests = [
        test("node/wire/src/inflate/tests", "a_bomb_is_stopped"),
        test("node/server/tests/it/api", "answers_at_the_limit"),
    ];
    let targets = BTreeSet::from(["block_open".to_owned()]);
    let wrong = |cell: &str| check(&format!("| a | b \\| c | {cell} |"), &tests, &targets);
    for right in [
        "`wire inflate::tests`",
        "`inflate::*`",
        "`a_bomb_is_stopped`",
        "`inflate::tests::{a_bomb_…, …_stopped}`, fuzz `block_*`",
        "`{api, it}::answers_…`, fuzz `block_open`",
    ] {
        assert_eq!(wrong(right).1, Vec::<String>::new(), "{right}");
    }
    for amiss in [
        "`server inflate::tests`",
        "`a_bomb`",
        "`inflate::tests::{a_bomb_…, …_stopping}`",
        "`api::answers_…`, fuzz `block_shut`",
        "`tests`, fuzz `blocks_*`",
        "",
    ] {
        assert_eq!(wrong(amiss).1.len(), 1, "{amiss}");
    }
    assert_eq!(wrong("`wire {inflate, it}::tests`").0, 2);
}
