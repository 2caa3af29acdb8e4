//! Checks that the page on limits gives the defaults of the settings.

use std::collections::BTreeMap;

use crate::tidy::workspace;

/// A Markdown table.
pub(crate) struct Table {
    pub(crate) header: Vec<String>,
    pub(crate) rows: Vec<Vec<String>>,
}

fn cells(line: &str) -> Vec<String> {
    let line = line.trim().trim_matches('|').replace("\\|", "\0");
    line.split('|').map(|cell| cell.trim().replace('\0', "\\|")).collect()
}

pub(crate) fn tables(page: &str) -> Vec<Table> {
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
