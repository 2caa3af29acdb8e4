//! The feature levels. A cluster uses no format or message above its level, so it can roll back to any program that knows that
//! level.

/// The level that this program takes for granted: it refuses a peer that does not know it, and raises a ring to it.
pub const OLDEST_PEER: u32 = 4;
/// The newest level that this program knows.
pub const NEWEST: u32 = 5;
/// The level from which nodes accept scanners.
pub const SCANNERS: u32 = 5;
/// The level from which spans are sampled at ingestion, and the ring holds sampling rates and strategies.
pub const SAMPLING: u32 = 5;
/// The level from which a program takes part in the flush of stopping nodes. Nothing is stored, so the ring need not have it.
pub const ORDERLY_STOP: u32 = 5;
/// The level from which readers save queries and archive traces.
pub const SAVED_WORK: u32 = 5;

#[cfg(test)]
mod tests {
    /// The last released minor version, and its highest level.
    const RELEASED: (&str, u32) = ("0.6.", 4);

    /// The operator refuses a rollback by the minor version, so a released one must keep its level.
    #[test]
    fn a_new_level_has_a_new_minor_version() {
        let (version, level) = RELEASED;
        if env!("CARGO_PKG_VERSION").starts_with(version) {
            assert_eq!(super::NEWEST, level, "raise the minor version in Cargo.toml");
        }
        assert!(
            (super::OLDEST_PEER..=super::NEWEST).contains(&level),
            "nodes roll from the last release"
        );
    }
}
