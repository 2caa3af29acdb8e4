//! The framing of gRPC's messages.

/// Adds gRPC's prefix to a message: the flag for "not compressed" and the length.
pub fn frame(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    [&[0][..], &length.to_be_bytes(), message].concat()
}
