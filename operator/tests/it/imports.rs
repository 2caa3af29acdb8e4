//! Checks the import rules between the operator's top-level modules. Tests and comments are exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Each module with exactly the modules that it imports, all of which are listed before it. So a step never imports a
/// later one; code that two steps need goes into a base module.
#[rustfmt::skip]
const IMPORTS: &[(&str, &str)] = &[
    // Base modules, which import no step of reconciliation.
    ("leader", ""),
    ("names", ""),
    ("parsed", ""),
    ("api", "names parsed"),
    ("net", ""),
    ("quantity", ""),
    ("refusal", ""),
    ("test_yaml", ""),
    ("token", ""),
    ("version", ""),
    ("x509", ""),
    ("cluster", "names quantity"),
    ("ownership", "cluster names"),
    ("ledger", "cluster names token"),
    ("objects", "cluster ledger names token"),
    ("admin", "names objects token"),
    ("grafana_client", "api cluster objects"),
    ("scan_demand", "admin"),
    ("context", "cluster objects scan_demand"),
    ("metrics", "context"),
    // The steps, in the order in which they run.
    ("observe", "admin api cluster context grafana_client ledger names objects ownership quantity refusal token version x509"),
    ("validate", "cluster names objects quantity version"),
    ("name_conflicts", "cluster names objects observe ownership parsed refusal validate"),
    ("plan", "admin cluster ledger names objects observe quantity token version x509"),
    ("apply", "admin api cluster context grafana_client ledger names objects observe ownership plan quantity refusal x509"),
    ("status", "admin api apply cluster context ledger names objects observe ownership parsed plan quantity refusal version"),
    // Callers of the steps.
    ("deletion", "api apply cluster grafana_client names objects observe ownership refusal status validate version"),
    ("orphans", "api apply context observe parsed status"),
    ("storage_move", "apply cluster objects observe ownership plan refusal"),
    ("controller", "admin api apply cluster context deletion name_conflicts observe orphans ownership parsed plan refusal scan_demand status storage_move token validate"),
    ("watching", "context controller names objects observe orphans parsed refusal"),
    ("preview", "cluster ledger names objects observe plan token validate version"),
    ("plugin", "api cluster ledger names objects observe preview refusal"),
];

/// Adds the top-level modules that the code in `path` names; `depth` is the number of modules between it and the root.
fn add_imports(path: &Path, depth: usize, imports: &mut BTreeSet<String>) {
    if path.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            add_imports(&entry.unwrap().path(), depth + 1, imports);
        }
    } else if !path.ends_with("tests.rs") {
        let text = std::fs::read_to_string(path).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        for line in code.lines().filter(|line| !line.trim_start().starts_with("//")) {
            let line = line.replace(&"super::".repeat(depth), "crate::");
            for rest in line.split("crate::").skip(1) {
                // `crate::{a, b}` gives "{a", which is no module and fails the test.
                imports.extend(rest.split([':', ';', ',', ' ', ')']).next().map(str::to_owned));
            }
        }
    }
}

#[test]
fn modules_import_only_earlier_modules() {
    let mut found: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        if !["bin", "lib", "main"].contains(&module) {
            let imports = found.entry(module.to_owned()).or_default();
            add_imports(&path, 1, imports);
            imports.remove(module);
        }
    }
    let mut wrong = Vec::new();
    for (index, (module, listed)) in IMPORTS.iter().enumerate() {
        let imports = found
            .remove(*module)
            .unwrap_or_else(|| panic!("there is no module {module}"));
        let listed: BTreeSet<String> = listed.split_whitespace().map(str::to_owned).collect();
        for import in imports.union(&listed) {
            if !IMPORTS[..index].iter().any(|(earlier, _)| earlier == import) {
                wrong.push(format!(
                    "{module} must not import {import}, which is not listed before it"
                ));
            } else if !listed.contains(import) {
                wrong.push(format!(
                    "{module} imports {import}: add that to IMPORTS if it is intended"
                ));
            } else if !imports.contains(import) {
                wrong.push(format!("{module} no longer imports {import}: remove that from IMPORTS"));
            }
        }
    }
    wrong.extend(found.keys().map(|module| format!("{module} has no row in IMPORTS")));
    assert!(wrong.is_empty(), "{wrong:#?}");
}
