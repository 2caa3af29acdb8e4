//! `crdgen PATH...`: writes the definitions as YAML into each folder, and their reference to a path that ends in `.md`.

use std::path::Path;

fn main() -> std::io::Result<()> {
    for path in std::env::args().skip(1) {
        let path = Path::new(&path);
        if path.extension().is_some_and(|extension| extension == "md") {
            std::fs::write(path, vivace_crds::reference::page())?;
            continue;
        }
        std::fs::create_dir_all(path)?;
        for (name, yaml) in vivace_crds::crd_yaml() {
            std::fs::write(path.join(name), yaml)?;
        }
    }
    Ok(())
}
