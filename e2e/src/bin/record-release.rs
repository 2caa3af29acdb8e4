//! Records the fixture of what a release stores. `.ci/run record COMMIT` builds the release, and runs this program.

use std::path::PathBuf;

use clap::{Parser, ValueEnum as _};
use vivace_e2e::releases::Feature;
use vivace_e2e::releases::record::record;

#[derive(Parser)]
struct Args {
    /// The release's `vivace`.
    program: PathBuf,
    /// The fixture's name: VERSION-COMMIT.
    name: String,
    /// What the release cannot store.
    #[arg(long, value_delimiter = ',')]
    without: Vec<Feature>,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let mut features = Feature::value_variants().to_vec();
    features.retain(|feature| !args.without.contains(feature));
    println!("{}", record(&args.program, &args.name, features).await?.display());
    Ok(())
}
