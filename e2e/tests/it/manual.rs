//! Checks the documentation against the repository: links resolve, and the notices, conditions, annotations and chart
//! values of nodes and operator are documented. Documented metrics must exist, and the README's figures must be those
//! of the manual.
//!
//! These items are found by patterns in the source, so a test here also fails when the patterns change; update the test
//! then. Checked elsewhere: limits ([`crate::limits_page`]), alerts (the operator's own tests), the README's resource
//! (the tests of `crds`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::limits_page::tables;
use crate::tidy::{files, relative_path, rust_files, workspace};

/// Annotations and labels that the operator writes for itself.
const INTERNAL: &[&str] = &[
    "applied",
    "blocks-at",
    "retried-at",
    "settings",
    "used-as",
    "volume-scope",
    "cleanup",
    "cluster",
    "datasources",
    "generated",
    "grown-at",
    "revoked-for",
    "pods",
    "credentials",
    "immutable",
    "requested",
    "names",
    "namespace",
    "not-after",
    "not-before",
    "pod-hash",
    "renewed-for",
    "restarted-at",
    "retired",
    "retired-at",
    "signed-by",
    "tenant",
    "token",
    "zone",
];

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

fn page(name: &str) -> String {
    read(&workspace().join(name))
}

fn markdown_files() -> impl Iterator<Item = PathBuf> {
    let is_markdown = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "md");
    files().into_iter().filter(is_markdown)
}

/// All documentation pages. Markdown files under `src` belong to a program and are excluded.
fn pages() -> Vec<PathBuf> {
    markdown_files()
        .filter(|path| !relative_path(path).contains("/src/"))
        .collect()
}

/// The Rust code under a folder, without tests.
fn code_below(folder: &str) -> String {
    let paths = rust_files()
        .into_iter()
        .filter(|path| relative_path(path).starts_with(folder) && !relative_path(path).contains("tests"));
    let texts = paths.map(|path| read(&path).split("#[cfg(test)]").next().unwrap_or_default().to_owned());
    texts.collect()
}

/// Lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The targets of a text's links, in their order.
fn link_targets(text: &str) -> impl Iterator<Item = &str> {
    prose(text).flat_map(|line| line.split("](").skip(1).filter_map(|rest| rest.split(')').next()))
}

/// The URL fragment of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    kept.chars()
        .filter(|letter| letter.is_alphanumeric() || [' ', '-', '_'].contains(letter))
        .map(|letter| if letter == ' ' { '-' } else { letter })
        .collect()
}

/// Whether the target of a relative link in the page `from` exists, with its anchor.
fn resolves(from: &Path, target: &str) -> bool {
    let (file, heading) = target.split_once('#').unwrap_or((target, ""));
    let file = match file {
        "" => from.to_owned(),
        file => from.parent().unwrap().join(file),
    };
    let has_heading = || {
        let text = read(&file);
        let mut headings = prose(&text).filter(|line| line.starts_with('#'));
        headings.any(|line| anchor(line.trim_start_matches('#')) == heading)
    };
    file.exists() && (heading.is_empty() || has_heading())
}

#[test]
fn links_resolve() {
    let (mut followed, mut broken) = (0, Vec::new());
    for path in markdown_files() {
        let text = read(&path);
        for target in link_targets(&text).filter(|target| !target.contains("://")) {
            if !resolves(&path, target) {
                broken.push(format!("{}: {target}", relative_path(&path)));
            }
            followed += 1;
        }
    }
    assert!(
        broken.is_empty() && followed > 50,
        "{followed} links, broken: {broken:#?}"
    );
}

/// Code, charts and alerts name pages by their path from the root, some with an anchor.
#[test]
fn pages_named_outside_the_manual_exist() {
    let (mut named, mut broken) = (0, Vec::new());
    let is_in_path = |letter: char| letter.is_ascii_alphanumeric() || "/-_.#".contains(letter);
    for path in files() {
        // Binary files are skipped.
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        for word in text.split(|letter| !is_in_path(letter)) {
            let target = word.rsplit("/blob/main/").next().unwrap().trim_end_matches('.');
            if target.starts_with("docs/") && target.contains(".md") {
                named += 1;
                if !resolves(&workspace().join("README.md"), target) {
                    broken.push(format!("{}: {target}", relative_path(&path)));
                }
            }
        }
    }
    assert!(broken.is_empty() && named > 50, "{named} names, broken: {broken:#?}");
}

/// mdBook leaves a page out of the site unless the table of contents has it.
#[test]
fn the_contents_list_every_page() {
    let contents = page("docs/SUMMARY.md");
    let listed: BTreeSet<&str> = link_targets(&contents).collect();
    let pages = pages().into_iter().map(|path| relative_path(&path));
    let missing: Vec<String> = pages
        .filter_map(|path| Some(path.strip_prefix("docs/")?.to_owned()))
        .filter(|path| path != "SUMMARY.md" && !listed.contains(path.as_str()))
        .collect();
    assert!(missing.is_empty(), "missing: {missing:?}");
}

#[test]
fn the_introduction_has_the_reading_order_of_the_contents() {
    let (contents, introduction) = (page("docs/SUMMARY.md"), page("docs/README.md"));
    let (_, manual) = contents.split_once("\n# Manual\n").unwrap();
    let (manual, _) = manual.split_once("\n# ").unwrap();
    let (table, _) = introduction.split_once("\n## ").unwrap();
    assert_eq!(
        Vec::from_iter(link_targets(table)),
        Vec::from_iter(link_targets(manual))
    );
}

/// The string literal at the start of `text`.
fn quoted(text: &str) -> Option<&str> {
    text.trim_start().strip_prefix('"')?.split('"').next()
}

#[test]
fn every_node_notice_is_documented() {
    let code = code_below("node/");
    let patterns = ["NOTICE: &str = ", "SUBJECT: &str = ", ".set_of(", "notices.set("];
    let subjects: BTreeSet<&str> = patterns
        .iter()
        .flat_map(|pattern| code.split(pattern).skip(1).filter_map(quoted))
        .collect();
    let page = page("docs/operate/runbook.md");
    let missing: Vec<_> = subjects
        .iter()
        .filter(|subject| !page.contains(&format!("\n| `{subject}` |")))
        .collect();
    assert!(
        missing.is_empty() && subjects.len() >= 8,
        "of {subjects:?} missing: {missing:?}"
    );
}

/// Whether a text has the form of a Kubernetes condition reason.
fn is_reason(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_ascii_uppercase())
        && text.contains(|letter: char| letter.is_ascii_lowercase())
        && text.chars().all(|letter| letter.is_ascii_alphabetic())
}

#[test]
fn every_condition_and_reason_is_documented() {
    let code = code_below("operator/src");
    let mut reasons = BTreeSet::new();
    for (at, _) in code.match_indices('"') {
        let before = code[..at].trim_end();
        let precedes_reason = [
            "reason:",
            "stall(",
            "set(",
            "set_unknown(",
            "true,",
            "false,",
            "Some((",
            "&str =",
        ]
        .iter()
        .any(|end| before.ends_with(end));
        reasons.extend(quoted(&code[at..]).filter(|text| precedes_reason && is_reason(text)));
    }
    // The reasons in the match arms of `reason` functions.
    for function in code
        .split("reason(")
        .skip(1)
        .filter(|text| text.contains("-> &'static str"))
    {
        let body = function.split("\n}").next().unwrap_or_default();
        reasons.extend(
            body.split("=> ")
                .skip(1)
                .filter_map(quoted)
                .filter(|text| is_reason(text)),
        );
    }
    // This is the reason of an event only; the status carries the same information.
    reasons.remove("VersionChanged");
    // A step of an operation, and an alert.
    reasons.retain(|name| !["Soak", "VivaceServiceChanged"].contains(name));
    let page = page("docs/kubernetes/conditions.md");
    let missing: Vec<_> = reasons
        .iter()
        .filter(|reason| !page.contains(&format!("`{reason}`")))
        .collect();
    assert!(
        missing.is_empty() && reasons.len() > 60,
        "of {} missing: {missing:?}",
        reasons.len()
    );
}

#[test]
fn every_annotation_is_documented() {
    let code = code_below("operator/src");
    let page = page("docs/kubernetes/configure.md");
    let names: BTreeSet<&str> = code
        .split("&str = \"tracing.vivace.dev/")
        .skip(1)
        .filter_map(|rest| rest.split('"').next())
        .filter(|name| !INTERNAL.contains(name))
        .collect();
    let missing: Vec<_> = names
        .iter()
        .filter(|name| !page.contains(&format!("\n| `{name}`")))
        .collect();
    assert!(
        missing.is_empty() && names.len() >= 7,
        "of {names:?} missing: {missing:?}"
    );
}

#[test]
fn every_chart_value_is_documented() {
    let values: BTreeMap<String, serde_json::Value> =
        serde_saphyr::from_str(&page("charts/vivace/values.yaml")).unwrap();
    let page = page("docs/kubernetes/install.md");
    let (_, section) = page.split_once("\n## The chart's values").unwrap();
    let section = section.split("\n## ").next().unwrap();
    let is_named = |key: &str| section.contains(&format!("`{key}`")) || section.contains(&format!("`{key}."));
    let missing: Vec<_> = values.keys().filter(|key| !is_named(key)).collect();
    assert!(missing.is_empty(), "missing: {missing:?}");
}

#[test]
fn metrics_in_the_manual_exist() {
    let code = code_below("node/") + &code_below("operator/src");
    let pages = pages()
        .into_iter()
        .filter(|path| relative_path(path).starts_with("docs/operate/"));
    let page: String = pages.map(|path| prose(&read(&path)).collect::<String>()).collect();
    let named: BTreeSet<&str> = page
        .split('`')
        .skip(1)
        .step_by(2)
        .filter(|text| !text.contains(['{', ' ']))
        .filter_map(|text| text.strip_prefix("vivace_").or(text.strip_prefix("tracing_operator_")))
        .collect();
    let missing: Vec<_> = named
        .iter()
        .filter(|name| {
            let bare = ["_total", "_seconds"]
                .iter()
                .filter_map(|ending| name.strip_suffix(ending));
            let whole = format!("vivace_{name}");
            !bare
                .chain([**name, &whole])
                .any(|name| code.contains(&format!("\"{name}\"")))
        })
        .collect();
    assert!(
        missing.is_empty() && named.len() > 20,
        "of {named:?} missing: {missing:?}"
    );
}

const BUILDS: &str = "docs/development/building.md";
const PERFORMANCE: &str = "docs/reference/performance.md";
const SIZING: &str = "docs/operate/sizing.md";

/// The figures in the README's sentences: its words, the page that is the source, and the words there. `{}` stands for
/// the figure.
const HEADLINE_FIGURES: &[(&str, &str, &str)] = &[
    (
        "takes {} minutes on two fast",
        BUILDS,
        "`cargo vivace` takes {} minutes on two fast",
    ),
    ("over {} on slow ones", BUILDS, "over {} on slow ones"),
    ("take {} CPU-minutes to build", BUILDS, "--workspace`: the build | {} |"),
    ("to build and {} to run", BUILDS, "--workspace`: the tests | {} |"),
    ("node with {} GiB", PERFORMANCE, "budgets of a {} GiB pod"),
    ("from {} services", PERFORMANCE, "come from {} services"),
    (
        "That is {} million spans",
        PERFORMANCE,
        "holds an hour of {} million spans",
    ),
    ("at {} bytes each", PERFORMANCE, "merged blocks for a span | {} |"),
    (
        "receives {} spans a second",
        PERFORMANCE,
        "while the hour arrives | {} |",
    ),
    ("measured at up to {} spans", SIZING, "measured at up to {} spans"),
];

/// Whether a text is a number or a range, such as `1,500` or `4 to 8`.
fn is_figure(text: &str) -> bool {
    let is_in_number = |letter: char| letter.is_ascii_digit() || ",.".contains(letter);
    text.split(" to ")
        .all(|number| !number.is_empty() && number.chars().all(is_in_number))
}

/// The figure in place of `{}` in `words`. Fails unless the page has exactly one.
fn figure(name: &str, words: &str) -> String {
    let text = page(name);
    let (before, after) = words.split_once("{}").unwrap();
    let found: Vec<&str> = text
        .split(before)
        .skip(1)
        .filter_map(|rest| Some(rest.split_once(after)?.0))
        .filter(|between| is_figure(between))
        .collect();
    assert_eq!(found.len(), 1, "{name} must say {words:?} once, found {found:?}");
    found[0].to_owned()
}

/// The cells of a page's table of query times, by the names of their row and column.
fn query_times(name: &str) -> BTreeMap<(String, String), String> {
    let mut found = BTreeMap::new();
    for table in tables(name) {
        if !table.header.iter().any(|column| column == "cold, ms") {
            continue;
        }
        for row in &table.rows {
            for (column, cell) in table.header.iter().zip(row).skip(1) {
                let earlier = found.insert((row[0].clone(), column.clone()), cell.clone());
                assert!(earlier.is_none(), "{name} has the query {:?} twice", row[0]);
            }
        }
    }
    found
}

#[test]
fn readme_figures_match_the_manual() {
    let mut problems = Vec::new();
    for &(words, source, source_words) in HEADLINE_FIGURES {
        let written = figure("README.md", words);
        let measured = figure(source, source_words);
        if written != measured {
            problems.push(format!("{words:?} is {written}, but {measured} in {source}"));
        }
    }
    let times = query_times("README.md");
    let measured_times = query_times(PERFORMANCE);
    for (query, written) in &times {
        let measured = measured_times.get(query);
        if measured != Some(written) {
            problems.push(format!("{query:?} is {written}, but {measured:?} in {PERFORMANCE}"));
        }
    }
    assert!(
        problems.is_empty() && times.len() >= 8,
        "{} query times, mismatches: {problems:#?}",
        times.len()
    );
}
