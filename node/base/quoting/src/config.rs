//! Users' text in a configuration file: in YAML, and in the OpenTelemetry Collector's language OTTL.

/// A string in double quotes that YAML and OTTL read alike. It has no single quote and no `$`, so it may also stand inside YAML's
/// single quotes, and the Collector expands no variable in it.
pub fn literal(text: &str) -> String {
    let mut quoted = String::from('"');
    for character in text.chars() {
        let is_plain = character == ' ' || character.is_ascii_graphic() || character.is_alphanumeric();
        match (character, u32::from(character)) {
            ('"' | '\\', _) => quoted.extend(['\\', character]),
            _ if is_plain && !matches!(character, '\'' | '$') => quoted.push(character),
            (_, code @ ..=0xffff) => quoted += &format!("\\u{code:04x}"),
            (_, code) => quoted += &format!("\\U{code:08x}"),
        }
    }
    quoted + "\""
}
