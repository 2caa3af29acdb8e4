//! Checks that the imports between this crate's modules have no cycles. A folder that only groups modules is no module here.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FOLDERS: [&str; 4] = ["distributed", "execute", "plan", "queries"];

/// For each module, the modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The first segments of the `crate::` paths in `source`, outside comments.
fn imported_modules(source: &str) -> BTreeSet<String> {
    let code: Vec<&str> = source.lines().filter_map(|line| line.split("//").next()).collect();
    let without_folder = |code: String, folder: &&str| code.replace(&format!("crate::{folder}::"), "crate::");
    let code = FOLDERS.iter().fold(code.join("\n"), without_folder);
    let paths = code
        .split("crate::")
        .skip(1)
        .flat_map(|rest| match rest.strip_prefix('{') {
            Some(group) => group.split(';').next().unwrap().split(',').collect(),
            None => vec![rest],
        });
    let first_segment = |path: &str| {
        path.trim()
            .chars()
            .take_while(|c| c.is_alphanumeric() || *c == '_')
            .collect()
    };
    paths.map(first_segment).collect()
}

/// The text of a file, or of all files below a folder.
fn source_of(path: &Path) -> String {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| source_of(&entry.unwrap().path())).collect(),
        Err(_) => std::fs::read_to_string(path).unwrap(),
    }
}

/// The modules that lie on a cycle or between two cycles.
fn cyclic(mut imports: Imports) -> Vec<String> {
    loop {
        let before = imports.clone();
        imports.retain(|module, imported| {
            let others = || before.iter().filter(|(other, _)| *other != module);
            others().any(|(other, _)| imported.contains(other)) && others().any(|(_, theirs)| theirs.contains(module))
        });
        if imports.len() == before.len() {
            return imports.into_keys().collect();
        }
    }
}

#[test]
fn modules_import_each_other_without_cycles() {
    let mut imports = Imports::new();
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let folders = FOLDERS.map(|folder| root.join(folder));
    for entry in folders
        .iter()
        .chain([&root])
        .flat_map(|folder| std::fs::read_dir(folder).unwrap())
    {
        let path = entry.unwrap().path();
        if folders.contains(&path) {
            continue;
        }
        let module = path.file_stem().unwrap().to_str().unwrap().to_owned();
        imports
            .entry(module)
            .or_default()
            .extend(imported_modules(&source_of(&path)));
    }
    assert!(imports["executor"].contains("job"), "no imports were read");
    assert_eq!(cyclic(imports), [""; 0], "move the shared items to a lower module");
}

#[test]
fn a_cycle_is_found_in_every_form_of_import() {
    let sources = [
        ("a", "use crate::b::B; use crate::base::Base;"),
        ("b", "use crate::{base, c::C};"),
        ("c", "fn f() { crate::a::g() }"),
        ("base", "use crate::base::inner; // See crate::a."),
        ("top", "use crate::a;"),
    ];
    let imports = sources.map(|(module, source)| (module.to_owned(), imported_modules(source)));
    assert_eq!(cyclic(imports.into()), ["a", "b", "c"]);
}
