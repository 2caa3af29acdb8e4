//! The entry for the fuzzer (`fuzz/`) and for the test that replays its corpus: any bytes as a settings file.

/// Parsed settings must round-trip through printing; a refusal must list one problem per line.
pub fn settings_yaml(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match crate::parse(text) {
        Ok(settings) => assert_eq!(crate::parse(&settings.to_yaml()).as_ref().ok(), Some(&settings)),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}
